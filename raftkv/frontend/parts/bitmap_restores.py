"""RESTORE of a Roaring bitmap, as Redis 8.12 dumps it.

No log entry may run the library that reads such a payload. So the member with the client converts it into the payload
of a string, in steps between the commands of other clients. The command waits in the client's queue meanwhile, and then
is executed like any other, also in MULTI and RAFT.ONCE.

A wrong payload becomes another one that is wrong in the same way. The machine then replies the error, after its checks
of the key and the options. The machine also refuses the bitmaps that are not converted: those of scripts, and those
whose strings would not fit into a command.
"""

from collections.abc import Generator
from typing import Final, Protocol, Self

from raftkv.commands.command import Command
from raftkv.frontend.part import FrontendPart, PartClient
from raftkv.machine.envelope import inside_once
from raftkv.redis.engine.versions import NEWEST
from raftkv.redis.handlers.dumping import DUMPED_BYTES_MAX
from raftkv.redis.rdb import Malformed, roaring, type_numbers
from raftkv.redis.rdb.fields import FieldReader, encoded_length
from raftkv.redis.rdb.payload import WrongFooter, check_footer, type_in, with_footer
from raftkv.runtime.member import Member
from raftkv.runtime.user_code.module_loader import ModuleLoader
from raftkv.wire.limits import command_bytes

_PAYLOAD: Final = 3
"""The position among the arguments of RESTORE."""

_STRING: Final = bytes((type_numbers.STRING,))
_MALFORMED: Final = with_footer(_STRING + b"\xff")
_WRONG_FOOTER: Final = b""


class RestoringClient(PartClient, Protocol):
    pipeline_bytes: int

    def update_memory_usage(self) -> None: ...


class BitmapRestores(FrontendPart[RestoringClient]):
    """Converts one payload at a time, because some bytes may become 64 MB. bytes_max: the size of a command."""

    def __init__(self, member: Member, bytes_max: int) -> None:
        super().__init__(member)
        self._bytes_max = bytes_max
        self._modules = ModuleLoader()
        self._waiting: dict[RestoringClient, tuple[list[bytes], Generator[None, None, bytes]]] = {}
        """Client -> its command, and the steps of the conversion."""

    def is_needed(self, spec: Command, argv: list[bytes]) -> bool:
        """Whether this is a RESTORE of a bitmap whose string fits into the command."""
        if spec.name != "restore" and not spec.is_system:
            return False
        inner = inside_once(argv)
        if len(inner) <= _PAYLOAD or inner[0].lower() != b"restore" or type_in(inner[_PAYLOAD]) != type_numbers.BITMAP:
            return False
        try:
            length = FieldReader(inner[_PAYLOAD], at=1).length()
        except Malformed:
            return False
        return length <= DUMPED_BYTES_MAX and command_bytes(argv) + length <= self._bytes_max

    def add(self, client: RestoringClient, argv: list[bytes]) -> None:
        """Keep the client busy until the payload in `argv` is replaced."""
        if not self._waiting:
            self.member.event_loop.call_in_turn(self)
        client.busy = True
        self._waiting[client] = argv, _as_string(inside_once(argv)[_PAYLOAD])

    def resume(self) -> None:
        client = next(iter(self._waiting))
        try:
            if client.closed or (self._modules.load([roaring.LIBRARY]) and self._step(client)):
                del self._waiting[client]
                client.finish(b"")
        except Exception as error:
            self._waiting.pop(client, None)
            client.fail(error)
        if self._waiting:
            self.member.event_loop.call_in_turn(self)

    def _step(self, client: RestoringClient) -> bool:
        """Return whether the payload is replaced."""
        argv, steps = self._waiting[client]
        try:
            next(steps)
        except StopIteration as end:
            argv[len(argv) - len(inside_once(argv)) + _PAYLOAD] = end.value
            client.pipeline_bytes += len(end.value)
            client.update_memory_usage()
            return True
        return False

    def adopt(self, client: RestoringClient, before: Self) -> None:
        if client in before._waiting:
            self.add(client, before._waiting[client][0])


def _as_string(payload: bytes) -> Generator[None, None, bytes]:
    """Return the payload of the string with the same bits. Yields after each step."""
    reader = FieldReader(payload, at=1)
    reader.unpacking_room = 2 * DUMPED_BYTES_MAX
    try:
        check_footer(payload, NEWEST)
        bitmap = roaring.RoaringBitmap(reader)
    except WrongFooter:
        return _WRONG_FOOTER
    except Malformed:
        return _MALFORMED
    pieces = []
    for piece in bitmap.pieces():
        pieces.append(piece)
        yield
    return with_footer(_STRING + encoded_length(bitmap.length) + roaring.joined(pieces, bitmap.length))
