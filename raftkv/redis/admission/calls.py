"""The commands of a transaction, as admission sees them.

A *metered* command can be much more work than its arguments are long, so it takes its cost from a budget.
"""

from collections.abc import Iterator, Mapping
from itertools import product
from typing import Final

import msgspec

from raftkv.commands.command import WRITE, Command, fits
from raftkv.commands.specs import Spec
from raftkv.machine.envelope import decode_envelope, name_in_effects, unwrap
from raftkv.redis.engine.database import Keyspace

FIRST_OPTION: Final = {"set": 3, "delex": 2, "xadd": 2, "xtrim": 2, "xdelex": 2, "xackdel": 2}
"""The commands that an option can make metered -> where their options begin."""

_METERED_OPTIONS: Final = frozenset(
    bytes(spelling)
    for option in (b"IFDEQ", b"IFDNE", b"ACKED", b"DELREF")
    for spelling in product(*zip(option, option.lower(), strict=True))
)
"""In every mix of upper and lower case, so that no argument has to be converted."""


class QueuedCall(msgspec.Struct, gc=False):
    """One command of a transaction.

    spec: None for the effects of a command on copies.
    keys: their names, whatever their databases are. None: it may use any key.
    """

    argv: list[bytes]
    database: int
    spec: Command | None
    keys: list[bytes] | None
    writes: bool
    is_metered: bool

    @property
    def edits_in_place(self) -> bool:
        """Whether the command may edit a value. False: it only reads, replaces or deletes whole values, as SUNIONSTORE
        does."""
        return not (isinstance(self.spec, Spec) and self.spec.replaces)


def has_more_metered(specs: Mapping[bytes, Command], commands: list[list[bytes]], count_max: int) -> bool:
    """Whether more than `count_max` of these commands may be metered or be scripts."""
    count = 0
    for argv in commands:
        spec = specs.get(argv[0]) if argv else None
        if spec is None or spec.cost is not None or (len(argv) > 3 and has_metered_option(spec, argv)):
            count += 1
            if count > count_max:
                return True
    return False


def has_metered_option(spec: Command, argv: list[bytes]) -> bool:
    return spec.name in FIRST_OPTION and not _METERED_OPTIONS.isdisjoint(argv[FIRST_OPTION[spec.name] :])


def _spec_of(keyspace: Keyspace, argv: list[bytes]) -> Command | None:
    """Return the command's spec, or None if the machine rejects the command before it calls a handler."""
    specs = keyspace.registry.commands
    spec = (specs.get(argv[0]) or specs.get(argv[0].lower())) if argv else None
    if spec is None or not fits(spec.arity, len(argv)):
        return None
    version = spec.meant(argv).version if spec.subcommands else spec.version
    return None if keyspace.is_before(version) else spec


def scripts_in(keyspace: Keyspace, commands: list[list[bytes]]) -> Iterator[list[bytes]]:
    """Yield the commands that run or manage scripts and functions."""
    specs = keyspace.registry.commands
    for command in commands:
        if command and command[0] in specs and specs[command[0]].group != "scripting":
            continue
        argv = unwrap(command)
        spec = _spec_of(keyspace, argv)
        if spec is not None and spec.group == "scripting":
            yield argv


def calls_in(keyspace: Keyspace, commands: list[list[bytes]], databases: Mapping[int, int]) -> Iterator[QueuedCall]:
    """Yield the valid commands that this group executes, except scripts, which have their own limit."""
    specs = keyspace.registry.commands
    for position, argv in enumerate(commands):
        database = databases.get(position, 0)
        if not argv or not 0 <= database < len(keyspace.databases):
            continue
        if argv[0] not in specs:
            envelope = decode_envelope(argv)
            if envelope.needs is not None:
                continue
            argv = envelope.argv
        spec = _spec_of(keyspace, argv)
        if spec is not None and spec.group != "scripting":
            is_metered = spec.cost is not None or has_metered_option(spec, argv)
            yield QueuedCall(argv, database, spec, _keys_of(keyspace, spec, argv), spec.kind is WRITE, is_metered)
        elif name_in_effects(argv) is not None:
            yield QueuedCall(argv, database, spec=None, keys=None, writes=True, is_metered=False)


def relevant_calls(calls: list[QueuedCall]) -> list[QueuedCall]:
    """Return the metered commands, and the writes on which they depend. Other keys need not be copied."""
    relevant: list[QueuedCall] = []
    needed: set[bytes] = set()
    needs_all = False
    for call in reversed(calls):
        is_needed = needs_all or call.keys is None or not needed.isdisjoint(call.keys)
        if call.is_metered or (call.writes and is_needed):
            relevant.append(call)
            needed.update(call.keys or ())
            needs_all = needs_all or call.keys is None
    return relevant[::-1]


def _keys_of(keyspace: Keyspace, spec: Command, argv: list[bytes]) -> list[bytes] | None:
    if spec.name == "sort" and any(b"*" in arg for arg in argv[2:]):
        return None
    return keyspace.registry.keys.named_keys(argv) or None
