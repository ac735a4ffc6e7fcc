"""Which keys of a sharded database a command may use. They decide its group, and which locks it has to wait for.

A command uses the keys that it names. A script or SORT may also use their slot (`engine/reach.py`).
"""

from collections.abc import Mapping
from itertools import pairwise
from typing import Final

import msgspec

from raftkv.acl.rights import SCRIPTS
from raftkv.commands.command import WRITE, Command, Scope
from raftkv.commands.keys import keys_of
from raftkv.commands.slots import WHOLE_SLOT, DatabaseOwner
from raftkv.compiled import has_compiled
from raftkv.machine.envelope import Envelope, decode_envelope, unwrap
from raftkv.machine.internal_commands import (
    CHANGE_CATALOG,
    COPY_KEYS,
    INTERNAL_SCOPES,
    LATER_READS,
    READ_CATALOG,
    WATCH,
    WatchedTransaction,
    decode_needs,
)
from raftkv.redis.engine.catalog import CATALOG_KEY
from raftkv.redis.engine.locks import KeySet
from raftkv.redis.engine.reach import common_slot

KeySteps = dict[bytes, int]
"""The name of each *simple* command -> how many arguments belong to each of its keys, or 0 if it has only one key."""

COUNTED: Final = -2
"""The step of a script, which says how many keys it has. Only `CommandKeys.route_steps` has scripts."""

_KEY_COUNTS: Final = {b"%d" % count: count for count in range(1, 100)}

_REACHING: Final = frozenset(b"eval eval_ro evalsha evalsha_ro fcall fcall_ro sort sort_ro".split())


_RESOLVED_BYTES_MAX: Final = 1024 * 1024
_ARG_BYTES: Final = 100
"""About how much memory a resolved command takes for each argument, beside its content."""


class ResolvedCommand(msgspec.Struct, frozen=True, gc=False):
    """What routing, locking and splitting ask about a command. They share it, and must not change its parts.

    spec: None for an internal or unknown command. keys: those that it names. transaction: that of an internal EXEC.
    """

    command: list[bytes]
    envelope: Envelope
    spec: Command | None
    scope: Scope
    keys: list[bytes]
    transaction: WatchedTransaction | None


def _counted_keys(argv: list[bytes]) -> list[bytes]:
    """Return the keys of a script. Empty unless it has a usual number of them."""
    end = 3 + _KEY_COUNTS.get(argv[2], 0) if len(argv) > 3 else 0
    return argv[3:end] if end <= len(argv) else []


def simple_keys_of(argv: list[bytes], steps: KeySteps) -> list[bytes]:
    """Return the keys of a simple command, or an empty list for any other."""
    if not argv or (step := steps.get(argv[0])) is None:
        return []
    if not step:
        return argv[1:2]
    if step == COUNTED:
        return _counted_keys(argv)
    return [] if (len(argv) - 1) % step else argv[1::step]


@has_compiled
def simple_keys(commands: list[list[bytes]], steps: KeySteps) -> list[bytes] | None:
    """Return the keys of these commands, if all are simple."""
    of_each = [simple_keys_of(argv, steps) for argv in commands]
    return [key for keys in of_each for key in keys] if all(of_each) else None


class CommandKeys:
    """The lookups for the commands of one machine. `commands`: name, in lower and in upper case -> spec."""

    def __init__(self, commands: Mapping[bytes, Command]) -> None:
        self.commands = commands
        self.with_one_key = frozenset(
            name for name, spec in commands.items() if spec.keys == (1, 1, 1) and "movablekeys" not in spec.flags
        )
        """The names of the commands whose only key is their first argument. These are most."""

        reads = (name for name, spec in commands.items() if spec.kind is not WRITE)
        self.only_reading = frozenset({*reads, COPY_KEYS, READ_CATALOG})
        splittable = {
            name: spec.keys[2] for name, spec in commands.items() if spec.scope == "each key" and spec.keys[1] == -1
        }
        self.key_steps: KeySteps = splittable | dict.fromkeys(self.with_one_key, 0)
        scripts = (name for name, spec in commands.items() if spec.name in SCRIPTS)
        self.route_steps: KeySteps = self.key_steps | dict.fromkeys(scripts, COUNTED) | {WATCH: 1}
        """Only for finding the group of a command. A script cannot be split, and its locks cover more than its keys."""

        self._resolved: dict[int, ResolvedCommand] = {}
        """By the `id` of the command. Each entry keeps its command alive, so no other list can get this id."""

        self._resolved_bytes = 0

    def resolve(self, command: list[bytes]) -> ResolvedCommand:
        """Work out the envelope, the spec and the keys of a command. The result is cached for the next steps on its
        way, since a command's list never changes."""
        resolved = self._resolved.get(id(command))
        if resolved is not None:
            return resolved
        envelope = decode_envelope(command)
        argv = envelope.argv
        spec = self.spec_of(argv)
        keys = argv[1:2] if argv[0] in self.with_one_key else self._keys_named_in(argv, spec)
        resolved = ResolvedCommand(command, envelope, spec, _scope_of(argv, spec), keys, envelope.transaction())
        size_bytes = sum(map(len, command)) + _ARG_BYTES * len(command)
        if self._resolved_bytes + size_bytes > _RESOLVED_BYTES_MAX:
            self._resolved = {}
            self._resolved_bytes = 0
        if size_bytes <= _RESOLVED_BYTES_MAX:
            self._resolved[id(command)] = resolved
            self._resolved_bytes += size_bytes
        return resolved

    def spec_of(self, argv: list[bytes]) -> Command | None:
        """Return the spec of a command, or that of its subcommand."""
        spec = self.commands.get(argv[0]) or self.commands.get(argv[0].lower())
        return None if spec is None else spec.meant(argv)

    def scope_of(self, argv: list[bytes]) -> Scope:
        return _scope_of(argv, self.spec_of(argv))

    def split_step(self, argv: list[bytes]) -> int:
        """Return how many arguments belong to each key, if the command can be split by its keys. Otherwise 0."""
        return _split_step(argv, self.spec_of(argv))

    def cut_after_keys(self, argv: list[bytes]) -> tuple[list[bytes], list[bytes]]:
        """Return the part of a command that can be split, and the last arguments, which each piece needs."""
        end = _end_of_keys(argv, self.spec_of(argv))
        return argv[:end], argv[end:]

    def writes_all_keys(self, argv: list[bytes]) -> bool:
        return _writes_all_keys(self.spec_of(argv))

    def named_keys(self, argv: list[bytes]) -> list[bytes]:
        """A command whose arguments make no sense has none: it fails before it looks at a key."""
        if argv[0] in self.with_one_key:
            return argv[1:2]
        return self._keys_named_in(argv, self.spec_of(argv))

    def _keys_named_in(self, argv: list[bytes], spec: Command | None) -> list[bytes]:
        if argv[0] == COPY_KEYS:
            return argv[2:]
        if argv[0] in (READ_CATALOG, CHANGE_CATALOG):
            return [CATALOG_KEY]
        if argv[0] == LATER_READS and len(argv) > 1:
            return self.named_keys(argv[1:])
        if step := _split_step(argv, spec):
            end = _end_of_keys(argv, spec)
            return argv[1:end:step] if (min(end, len(argv)) - 1) % step == 0 else []
        return _keys_by_spec(spec, argv) if spec is not None and spec.takes(len(argv)) else []

    def add_keys_of(self, command: list[bytes], used: KeySet, owner: DatabaseOwner) -> None:
        """Add what a command uses."""
        if command[0] in self.with_one_key:
            used.keys += command[1:2]
            return
        resolved = self.resolve(command)
        envelope, keys = resolved.envelope, resolved.keys
        if envelope.needs is not None:
            used.keys += decode_needs(envelope.needs).keys
            return
        used.keys += keys
        if envelope.shard is not None:
            used.slots = [*range(WHOLE_SLOT + 1)]
        elif envelope.argv[0].lower() in _REACHING and (slot := common_slot(owner, keys)) is not None:
            used.slots.append(slot)
            used.keys += [] if keys else [b""]  # it stands for the empty prefix

    def keys_used(
        self,
        commands: list[list[bytes]],
        databases: Mapping[int, int],
        sharded: Mapping[int, DatabaseOwner],
        *,
        only_written: bool = False,
    ) -> list[KeySet]:
        """Return what commands use in the sharded databases (`sharded`), transactions and FLUSHALL included.
        `only_written`: without what they only read or watch."""
        used = {number: KeySet(number) for number in sharded}
        if 0 in used and not databases and not only_written and (keys := simple_keys(commands, self.key_steps)):
            return [KeySet(0, keys)]
        self._add_all(commands, databases, sharded, used, only_written)
        return [each for each in used.values() if each.keys or each.slots]

    def _add_all(
        self,
        commands: list[list[bytes]],
        databases: Mapping[int, int],
        sharded: Mapping[int, DatabaseOwner],
        used: Mapping[int, KeySet],
        only_written: bool,
        *,
        are_queued: bool = False,
    ) -> None:
        for position, command in enumerate(commands):
            own = used.get(databases.get(position, 0))
            if not command or (only_written and unwrap(command)[0] in self.only_reading):
                continue
            if command[0] in self.with_one_key:
                if own is not None:
                    own.keys += command[1:2]
                continue
            resolved = self.resolve(command)
            if resolved.transaction is not None and not are_queued:
                self._add_transaction(resolved.transaction, sharded, used, only_written)
            elif _writes_all_keys(resolved.spec):
                for each in used.values():
                    if each is own or resolved.scope == "all databases":
                        each.slots = [*range(WHOLE_SLOT + 1)]
            elif own is not None:
                self.add_keys_of(command, own, sharded[own.database])

    def _add_transaction(
        self,
        transaction: WatchedTransaction,
        sharded: Mapping[int, DatabaseOwner],
        used: Mapping[int, KeySet],
        only_written: bool,
    ) -> None:
        for database, key, _ in transaction.watched:
            if database in used and not only_written:
                used[database].keys.append(key)
        self._add_all(transaction.commands, transaction.databases, sharded, used, only_written, are_queued=True)


def _scope_of(argv: list[bytes], spec: Command | None) -> Scope:
    return INTERNAL_SCOPES.get(argv[0].upper(), "keys") if spec is None else spec.scope


def _split_step(argv: list[bytes], spec: Command | None) -> int:
    if _scope_of(argv, spec) != "each key":
        return 0
    return 1 if spec is None else spec.keys[2]


def _end_of_keys(argv: list[bytes], spec: Command | None) -> int:
    return len(argv) if spec is None else max(1, len(argv) + 1 + spec.keys[1])


def _writes_all_keys(spec: Command | None) -> bool:
    return spec is not None and spec.kind is WRITE and spec.scope in ("database", "all databases")


def _keys_by_spec(spec: Command, argv: list[bytes]) -> list[bytes]:
    if "movablekeys" not in spec.flags:
        first, last, step = spec.keys
        return argv[first : last + 1 or None : step] if first else []
    if spec.name in SCRIPTS and (keys := _counted_keys(argv)):  # hot, and `keys_of` is slow
        return keys
    if spec.name in ("georadius", "georadiusbymember"):  # the key specs find the first STORE, but the last one counts
        return [argv[1], *(key for option, key in pairwise(argv[5:]) if option.lower() in (b"store", b"storedist"))]
    return [key for key, _ in keys_of(spec, argv) or ()]
