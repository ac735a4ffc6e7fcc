"""Which keys of a spread database a command may use. They decide its group, and which locks it has to wait for.

A command that has one key, or that can be split (`Command.scope`), uses the keys that it names. Any other may use
its whole slot, as a script does.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping

import msgspec

from raftkv.commands.command import WRITE, Command, Scope
from raftkv.commands.keys import SLOTS, SlotFinder
from raftkv.compiled import has_compiled
from raftkv.machine.internal_commands import EXEC, INTERNAL_SCOPES, LATER_READS, as_sent, decode_transaction
from raftkv.redis.engine.locks import KeySet

KeySteps = dict[bytes, int]
"""The name of each *simple* command -> how many arguments belong to each of its keys, or 0 if it has only one key."""


def unwrapped(argv: list[bytes]) -> list[bytes]:
    """Return the command inside ONBEHALF, LIMITED and RAFT.ONCE."""
    return as_sent(argv[3:] if len(argv) > 3 and argv[0].lower() == b"raft.once" else argv)


def simple_keys_of(argv: list[bytes], steps: KeySteps) -> list[bytes]:
    """Empty if the command is not simple."""
    if not argv or (step := steps.get(argv[0])) is None:
        return []
    if not step:
        return argv[1:2]
    return [] if (len(argv) - 1) % step else argv[1::step]


@has_compiled
def simple_keys(commands: list[list[bytes]], steps: KeySteps) -> list[bytes] | None:
    """Return the keys of these commands, if all are simple. Hot."""
    of_each = [simple_keys_of(argv, steps) for argv in commands]
    return [key for keys in of_each for key in keys] if all(of_each) else None


class CommandKeys:
    """The lookups for the commands of one machine. `commands`: name, in lower and in upper case -> spec."""

    def __init__(self, commands: Mapping[bytes, Command]) -> None:
        self.commands = commands
        self._slots = SlotFinder(commands)
        self.with_one_key = self._slots.with_one_key
        self.only_reading = frozenset(name for name, spec in commands.items() if spec.kind is not WRITE)
        splittable = {name: spec.keys[2] for name, spec in commands.items() if spec.scope == "each key"}
        self.key_steps: KeySteps = splittable | dict.fromkeys(self.with_one_key, 0)

    def spec_of(self, argv: list[bytes]) -> Command | None:
        """Return the spec of a command, or that of its subcommand."""
        spec = self.commands.get(argv[0]) or self.commands.get(argv[0].lower())
        return None if spec is None else spec.meant(argv)

    def scope_of(self, argv: list[bytes]) -> Scope:
        spec = self.spec_of(argv)
        return INTERNAL_SCOPES.get(argv[0].upper(), "keys") if spec is None else spec.scope

    def split_step(self, argv: list[bytes]) -> int:
        """Return how many arguments belong to each key, if the command can be split by its keys. Otherwise 0."""
        if (spec := self.spec_of(argv)) is None:
            return int(self.scope_of(argv) == "each key")
        return spec.keys[2] if spec.scope == "each key" else 0

    def writes_all_keys(self, argv: list[bytes]) -> bool:
        spec = self.spec_of(argv)
        return spec is not None and spec.kind is WRITE and spec.scope in ("database", "all databases")

    def add_keys_of(self, argv: list[bytes], used: KeySet) -> bool:
        """Add what a command uses. False: it needs several slots in one group, which a spread database refuses."""
        if argv[0] in self.with_one_key:
            used.keys += argv[1:2]
        elif step := self.split_step(argv):
            used.keys += argv[1::step] if (len(argv) - 1) % step == 0 else ()
        else:
            slots = self._slots.slots_of(argv[1:] if argv[0] == LATER_READS and len(argv) > 1 else argv)
            used.slots += slots
            return len(slots) < 2
        return True

    def keys_used(
        self,
        commands: list[list[bytes]],
        databases: Mapping[int, int],
        spread: Iterable[int],
        *,
        only_written: bool = False,
    ) -> list[KeySet]:
        """Return what commands use in the `spread` databases, transactions and FLUSHALL included.
        `only_written`: without what they only read or watch."""
        used = {number: KeySet(number) for number in spread}
        if 0 in used and not databases and not only_written and (keys := simple_keys(commands, self.key_steps)):
            return [KeySet(0, keys)]
        self._add_all(commands, databases, used, (EXEC,), only_written)
        return [each for each in used.values() if each.keys or each.slots]

    def _add_all(
        self,
        commands: list[list[bytes]],
        databases: Mapping[int, int],
        used: Mapping[int, KeySet],
        opened: Container[bytes],
        only_written: bool,
    ) -> None:
        for position, command in enumerate(commands):
            own = used.get(databases.get(position, 0))
            if not command or (only_written and as_sent(command)[0] in self.only_reading):
                continue
            if command[0] in self.with_one_key:
                if own is not None:
                    own.keys += command[1:2]
                continue
            argv = unwrapped(command)
            if argv[0] in opened and len(argv) == 2:
                self._add_transaction(argv[1], used, only_written)
            elif self.writes_all_keys(argv):
                for each in used.values():
                    if each is own or self.scope_of(argv) == "all databases":
                        each.slots = [*range(SLOTS)]
            elif own is not None:
                self.add_keys_of(argv, own)

    def _add_transaction(self, packed: bytes, used: Mapping[int, KeySet], only_written: bool) -> None:
        try:
            transaction = decode_transaction(packed)
        except msgspec.DecodeError:
            return
        for database, key, _ in transaction.watched:
            if database in used and not only_written:
                used[database].keys.append(key)
        self._add_all(transaction.commands, transaction.databases, used, (), only_written)
