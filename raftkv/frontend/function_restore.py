"""FUNCTION RESTORE of many libraries, outside of MULTI.

To translate a library takes a millisecond or more, and only then are the names of its functions known. If the entry had
the payload, every member would stop for thousands of libraries. So the member with the client translates them, one at a
time between the commands of other clients. The entry has the texts with these names (`ADD_LIBRARIES`). The other
members translate a library at its first call, as they do after a snapshot.
"""

from collections.abc import Iterator, Sequence
from typing import Final

from raftkv.commands.command import Command, Kind
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Encoded
from raftkv.frontend.frontend import ClientState
from raftkv.frontend.internal_requests import InternalRequest
from raftkv.frontend.no_reply import NoReply

SHORT_BYTES: Final = 1024
"""A payload of this size has too few libraries to matter."""


def is_long(spec: Command, argv: list[bytes]) -> bool:
    """Whether this is a FUNCTION RESTORE that may have many libraries."""
    return spec.name == "function" and len(argv) > 2 and len(argv[2]) > SHORT_BYTES and argv[1].lower() == b"restore"


def execute(client: ClientState, _spec: Command, argv: list[bytes]) -> NoReply:
    steps = client.frontend.replica.machine_info.preparing_restore(argv)
    client.frontend.event_loop.call_in_turn(_Restore(client, argv, steps))
    return client.answer_later()


class _Restore(InternalRequest):
    def __init__(self, client: ClientState, argv: list[bytes], steps: Iterator[list[bytes] | None]) -> None:
        super().__init__(client, argv)
        self._steps = steps

    def resume(self) -> None:
        frontend = self.client.frontend
        try:
            command = next(self._steps)
        except Refused as refused:
            return self.client.answer(refused.reply, self.resp3)
        except Exception as error:
            return self.client.fail(error)
        if command is None:
            return frontend.event_loop.call_in_turn(self)
        if sum(map(len, command)) > frontend.commands.bytes_max:
            command = self.argv
        self.submit(Kind.WRITE, command, sum(map(len, command)))
        return None

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.client.answer(Encoded(replies[0]), self.resp3)
