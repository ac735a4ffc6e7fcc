"""The smallest useful machine: one register with three commands. Copy it to begin a machine of your own.

``SET value`` writes the register. ``GET`` reads it linearizably. ``DIRTYGET`` reads the value that this member has now,
which may be stale.
"""

import hashlib
from collections.abc import Iterator

from raftkv.commands.command import Command, Kind, command_table
from raftkv.commands.replies import OK, Reply, unknown_command, wrong_arity
from raftkv.machine.interface import Context, ReadContext, StateMachine

__all__ = ["RegisterMachine"]


class RegisterMachine(StateMachine):
    """Hold one value: bytes, or None before the first SET."""

    name = "register"

    def __init__(self) -> None:
        self.value: bytes | None = None
        self.commands = command_table(_SPECS)

    def handle_write(self, context: Context, commands: list[list[bytes]]) -> list[Reply]:
        return [self._answer(argv) for argv in commands]

    def handle_read(self, context: ReadContext, commands: list[list[bytes]]) -> list[Reply]:
        return [self._answer(argv) for argv in commands]

    def state_hash(self) -> bytes:
        return hashlib.sha256(self._encoded()).digest()

    def snapshot(self) -> Iterator[bytes]:
        yield self._encoded()

    def restore(self, slices: Iterator[bytes]) -> None:
        content = b"".join(slices)
        self.value = None if content == b"none" else content.removeprefix(b"some")

    def _encoded(self) -> bytes:
        return b"none" if self.value is None else b"some" + self.value

    def _answer(self, argv: list[bytes]) -> Reply:
        spec = self.commands.get(argv[0].lower()) if argv else None
        if spec is None:
            return unknown_command(argv)
        return spec.handler(self, argv) if len(argv) == spec.arity else wrong_arity(spec.name)


def _set(machine: RegisterMachine, argv: list[bytes]) -> Reply:
    machine.value = argv[1]
    return OK


def _get(machine: RegisterMachine, argv: list[bytes]) -> Reply:  # noqa: ARG001
    return machine.value


_SPECS = (
    Command(name="set", arity=2, kind=Kind.WRITE, handler=_set, flags=("write",), summary="Writes the value"),
    Command(name="get", arity=1, kind=Kind.READ, handler=_get, flags=("readonly",), summary="Reads the value"),
    Command(name="dirtyget", arity=1, kind=Kind.DIRTY, handler=_get, flags=("readonly",), summary="Reads, maybe stale"),
)
