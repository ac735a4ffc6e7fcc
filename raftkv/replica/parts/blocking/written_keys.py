"""Finds out which awaited keys the commands of an entry may write. The leader needs this for each entry while clients
wait, so it takes about 0.1 microseconds for most commands."""

from collections.abc import Container, Mapping
from typing import Final

import msgspec

from raftkv.commands.command import Command, Kind
from raftkv.commands.keys import keys_of
from raftkv.machine.transactions import commands_inside
from raftkv.replica.system.machine import SystemMachine

_SCRIPTS: Final = "scripting"


class Written(msgspec.Struct, gc=False):
    """The keys that some commands may write.

    keys: (database, key) -> how many elements the commands may add to it, at most.
    is_all: whether they may write or unlock further keys, whose names are not among their arguments.
    has_scripts: whether they include scripts, whose further keys do not count for `is_all`.
    """

    keys: dict[tuple[int, bytes], int] = {}
    is_all: bool = False
    has_scripts: bool = False

    def add(self, database: int, key: bytes, argv: list[bytes]) -> None:
        """A command adds at most one element for each argument after the key. Commands such as RENAME may add more.
        The leader notices that afterwards."""
        self.keys[database, key] = self.keys.get((database, key), 0) + max(1, len(argv) - 2)


class KeyFinder:
    def __init__(self, system_machine: SystemMachine) -> None:
        self._system_machine = system_machine
        self._machine = system_machine.machine
        specs = self._machine.commands.items()
        self._write_one = frozenset(name for name, spec in specs if spec.kind is not Kind.WRITE or _has_one_key(spec))
        """Commands that write at most one key, which is their first argument. These are nearly all."""

        self._blocking = frozenset(name for name, spec in specs if spec.kind is Kind.WRITE and spec.wait_ms is not None)

    def competes(self, commands: list[list[bytes]], awaited: Container[bytes]) -> bool:
        """Whether a blocking write among `commands` has an awaited key as an argument."""
        return any(arg in awaited for argv in commands if argv and argv[0].lower() in self._blocking for arg in argv)

    def find(self, commands: list[list[bytes]], databases: Mapping[int, int], awaited: Container[bytes]) -> Written:
        """Look at `commands`, which may be anything that clients send. `awaited`: the keys that matter."""
        written = Written()
        for position, argv in enumerate(commands):
            if len(argv) < 2 or argv[0] not in self._write_one:
                self._look_closer(argv, databases.get(position, 0), awaited, written)
            elif argv[1] in awaited and self._machine.commands[argv[0]].kind is Kind.WRITE:
                written.add(databases.get(position, 0), argv[1], argv)
        return written

    def targets(self, waiting: list[bytes], awaited: Container[bytes]) -> list[bytes]:
        """Return the awaited keys to which the command of a waiting client adds something."""
        argv = self._system_machine.inner(waiting) or waiting
        spec = self._machine.commands.get(argv[0].lower())
        if spec is None or len(spec.key_specs) < 2 or not spec.takes(len(argv)):
            return []
        return [key for key, flags in keys_of(spec, argv) or () if "insert" in flags and key in awaited]

    def _look_closer(self, argv: list[bytes], database: int, awaited: Container[bytes], written: Written) -> None:
        if self._system_machine.is_system(argv):
            written.is_all = written.is_all or self._system_machine.hook.may_serve_waiters(argv)
            argv = self._system_machine.inner(argv) or []
        for inner in commands_inside(self._machine, argv):
            if len(inner) > 1 and inner[0] in self._write_one and inner[1] not in awaited:
                continue
            spec = self._machine.commands.get(inner[0].lower()) if inner else None
            if spec is None or spec.kind is not Kind.WRITE or not spec.takes(len(inner)):
                continue
            keys = keys_of(spec, inner) if spec.key_specs or spec.keys[0] else []
            if spec.group == _SCRIPTS:
                written.has_scripts = True
            elif not (spec.key_specs or spec.keys[0]):
                written.is_all = True
            for key, _ in keys or ():
                if key in awaited:
                    written.add(database, key, inner)


def _has_one_key(spec: Command) -> bool:
    return spec.keys == (1, 1, 1) and len(spec.key_specs) < 2 and spec.group != _SCRIPTS
