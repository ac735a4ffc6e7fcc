"""Sending a reply that is too long to be encoded at once, piece by piece.

One piece leaves in each pass of the event loop, so that other clients are served in between. The next one waits until
the client has taken the last. So only one piece of the reply is copied at any time, however slow the client is.
"""

from collections.abc import Callable, Iterator, Sequence, Sized
from itertools import chain
from typing import Final

import msgspec

from raftkv.commands.replies import Encoded, Excerpt, Reply
from raftkv.machine.query_memory import Charge
from raftkv.net.event_loop import Transport
from raftkv.redis.engine.lazy_free import release_in_slices
from raftkv.redis.engine.tables import COPIED_BYTES_MAX
from raftkv.wire.resp_encode import encode_in_pieces

_ITEM_BYTES: Final = 64
"""The memory that an item of a long array is taken to need, besides a string that may be a copy."""

_SAMPLED_ITEMS: Final = 16


class HugeReplySender(msgspec.Struct, eq=False):
    """Sends `pieces` to `connection`, and then calls `on_sent`, unless the connection is closed before.

    size_bytes: the memory that the reply takes until then.
    on_sent: gets `messages`. They have to wait, because between two pieces they would destroy the reply.
    charge: keeps the reply of a query in the budget for queries.
    """

    connection: Transport
    pieces: Iterator[bytes]
    size_bytes: int
    on_sent: Callable[[bytes], None]
    on_error: Callable[[Exception], None]
    messages: bytearray = bytearray()
    is_scheduled: bool = False
    charge: Charge | None = None

    def resume(self) -> None:
        """Send the next piece, if the client has taken the last one. Called at the beginning, and by the event loop."""
        self.is_scheduled = False
        if self.connection.closed or self.connection.has_kept:
            return None  # when the client has taken the last piece, `schedule` is called
        try:
            piece = next(self.pieces, None)
        except Exception as error:
            return self.on_error(error)
        if piece is None:
            return self.on_sent(bytes(self.messages))
        if piece:
            self.connection.send_soon(piece)
        return self.schedule()

    def schedule(self) -> None:
        """Go on when it is this connection's turn."""
        if not self.is_scheduled:
            self.is_scheduled = True
            self.connection.event_loop.call_in_turn(self)


def pieces_of(replies: Sequence[Reply], resp3: bool) -> Iterator[bytes]:
    """Encode replies piece by piece. Empty pieces follow while they are freed, because they may own millions of
    objects."""
    return chain(encode_in_pieces(replies, resp3), (b"" for _ in release_in_slices(list(replies))))


def kept_bytes(reply: Reply) -> int:
    """About how much memory a long reply keeps until it has been sent."""
    if isinstance(reply, bytes):
        return len(reply)
    if isinstance(reply, Encoded):
        return len(reply.data)
    if isinstance(reply, Excerpt):
        return reply.held_bytes
    if isinstance(reply, list):
        return len(reply) * (_ITEM_BYTES + _mean_copied_bytes(reply))
    return len(reply) * _ITEM_BYTES if isinstance(reply, Sized) else _ITEM_BYTES


def _mean_copied_bytes(items: list[Reply]) -> int:
    """The reply to MGET has its own copies of short strings, and only refers to long ones."""
    sample = items[:: len(items) // _SAMPLED_ITEMS + 1]
    lengths = [len(item) for item in sample if type(item) is bytes and len(item) <= COPIED_BYTES_MAX]
    return sum(lengths) // max(1, len(sample))
