"""What a stream remembers of its producers, so that it adds a repeated message once (XADD with IDMP).

A producer gives each message a name. The stream remembers the newest `size_max` names of each producer, each for
`duration_s` seconds.

There may be a million producers, so nobody looks for those that have gone quiet. Producers are in two generations.
Whoever adds a message joins the young one. Once in `duration_s`, the old generation is dropped as a whole, and the
young one becomes the old one.

All times are running times (`Context.time_ms`).
"""

from collections.abc import Callable, Iterator
from copy import copy
from itertools import chain, islice
from typing import Any, Final, Self

import msgspec

from raftkv.commands.numbers import INT64_MIN
from raftkv.redis.engine.lazy_free import free_later
from raftkv.redis.engine.sizes import block_bytes

DURATION_S_MAX: Final = 86_400
SIZE_MAX: Final = 10_000

_MESSAGE_BYTES: Final = 220
"""The memory of a message with a short name."""

_PRODUCER_BYTES: Final = 300
_MESSAGES_IN_PIECE: Final = 100


class _Messages(dict[bytes, tuple[int, int]]):
    """The messages of a producer, oldest first: name -> (ID of its entry, when it came). Copies of a stream share them
    until one changes them. owner: see `Producers._owner`."""

    __slots__ = ("owner",)
    owner: object


class Producers:
    """The recent messages of a stream's producers.

    duration_s, size_max: the settings of XCFGSET.
    added, duplicates: how many messages were ever added, and how many were repeated.
    """

    def __init__(self, duration_s: int = 100, size_max: int = 100) -> None:
        self.duration_s, self.size_max = duration_s, size_max
        self.added = self.duplicates = 0
        self._young: dict[bytes, _Messages] = {}
        self._old: dict[bytes, _Messages] = {}
        self._turn_ms = INT64_MIN
        """From then on, the old generation has no message that is remembered."""

        self._owner = object()
        """The `owner` of those messages that no copy uses."""

    def __len__(self) -> int:
        """Return how many messages take memory. Some of them may be forgotten."""
        return sum(map(len, self._young.values())) + sum(map(len, self._old.values()))

    def __del__(self, free_later: Callable[[dict[Any, Any]], None] = free_later) -> None:
        free_later(self._young)
        free_later(self._old)

    def find(self, producer: bytes, name: bytes, now_ms: int) -> int | None:
        """Return the ID that a message has got, or None if it is new or forgotten."""
        messages = self._young.get(producer) or self._old.get(producer)
        found = messages.get(name) if messages else None
        return found[0] if found is not None and now_ms - found[1] < 1000 * self.duration_s else None

    def add(self, producer: bytes, name: bytes, entry_id: int, now_ms: int) -> None:
        """Remember a message that has come now, and forget what is too old."""
        if now_ms >= self._turn_ms:
            free_later(self._old)
            self._old, self._young, self._turn_ms = self._young, {}, now_ms + 1000 * self.duration_s
        self.put(producer, name, entry_id, now_ms)
        self.added += 1

    def put(self, producer: bytes, name: bytes, entry_id: int, came_ms: int) -> None:
        """Remember a message as the newest one of its producer."""
        messages = self._young.get(producer) or self._old.pop(producer, None)
        if messages is None or messages.owner is not self._owner:
            messages = _Messages(messages or ())
            messages.owner = self._owner
        self._young[producer] = messages
        messages.pop(name, None)
        if len(messages) >= self.size_max:
            del messages[next(iter(messages))]
        messages[name] = entry_id, came_ms

    def each(self, now_ms: int = INT64_MIN) -> Iterator[tuple[bytes, list[tuple[bytes, int]]]]:
        """Yield each producer that is remembered at this time, with the names and IDs of its messages."""
        forgotten_ms = now_ms - 1000 * self.duration_s
        for producer, messages in chain(self._old.items(), self._young.items()):
            if kept := [(name, entry_id) for name, (entry_id, came_ms) in messages.items() if came_ms > forgotten_ms]:
                yield producer, kept

    def with_settings(self, duration_s: int, size_max: int) -> Producers:
        """Return what takes the place of this object after XCFGSET. As in Redis, a change forgets all messages."""
        if (duration_s, size_max) == (self.duration_s, self.size_max):
            return self
        changed = Producers(duration_s, size_max)
        changed.added, changed.duplicates = self.added, self.duplicates
        return changed

    def shift(self, shift_ms: int) -> None:
        """Change to a running time that is ahead by `shift_ms`. There must be no copy."""
        self._turn_ms = max(INT64_MIN, self._turn_ms + shift_ms)
        for messages in chain(self._old.values(), self._young.values()):
            messages.update({name: (entry_id, came_ms + shift_ms) for name, (entry_id, came_ms) in messages.items()})

    def copy(self) -> Self:
        copied = copy(self)
        copied._young, copied._old = self._young.copy(), self._old.copy()
        self._owner, copied._owner = object(), object()
        return copied

    def size_bytes(self) -> int:
        return block_bytes(self) + (len(self._young) + len(self._old)) * _PRODUCER_BYTES + len(self) * _MESSAGE_BYTES

    # Snapshots

    def pieces(self) -> Iterator[bytes]:
        """Yield pieces of a snapshot: the numbers, then both generations. An empty piece ends a generation."""
        yield _encode((self.duration_s, self.size_max, self.added, self.duplicates, self._turn_ms))
        for generation in (self._old, self._young):
            for producer, messages in generation.items():
                rest = ((name, *divmod(entry_id, 2**64), came_ms) for name, (entry_id, came_ms) in messages.items())
                while part := list(islice(rest, _MESSAGES_IN_PIECE)):
                    yield _encode((producer, part))
            yield b""

    @classmethod
    def from_pieces(cls, pieces: Iterator[bytes]) -> Self:
        made = cls.from_head(next(pieces))
        for _ in range(2):
            made.add_piece(b"")
            while piece := next(pieces):
                made.add_piece(piece)
        return made

    @staticmethod
    def skip_pieces(pieces: Iterator[bytes]) -> None:
        for _ in range(2):
            while next(pieces):
                pass

    @classmethod
    def from_head(cls, piece: bytes) -> Self:
        made = cls()
        made.duration_s, made.size_max, made.added, made.duplicates, made._turn_ms = _decode_head(piece)
        return made

    def add_piece(self, piece: bytes, shift_ms: int = 0) -> None:
        """Add messages to the young generation. An empty piece begins the next generation."""
        if not piece:
            self._old, self._young = self._young, {}
            return
        producer, part = _decode_messages(piece)
        for name, time_ms, sequence, came_ms in part:
            self.put(producer, name, time_ms << 64 | sequence, came_ms + shift_ms)


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_head: Final = msgspec.msgpack.Decoder(tuple[int, int, int, int, int]).decode
_decode_messages: Final = msgspec.msgpack.Decoder(tuple[bytes, list[tuple[bytes, int, int, int]]]).decode
