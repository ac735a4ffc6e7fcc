"""Which group a command needs. The client's member asks this to choose a group, and that group asks it again.

Nearly every command needs the group of its client's database. The machine refuses what reaches from there into a
database of another group: MOVE, COPY, SWAPDB, and SELECT or FLUSHALL in a script.

In a spread database, a command needs the group of its slot. One without keys counts as slot 0. Several slots are
refused even if one group has them all, so that a move breaks no application.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from hashlib import sha256
from typing import Final

import msgspec

from raftkv.commands.keys import ALL_KEYS_COMMANDS, SlotFinder, hash_slot
from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import CROSS_SLOT, across_groups, needs_whole
from raftkv.commands.replies import Error
from raftkv.commands.slots import SPREAD, DatabaseOwner
from raftkv.group.request import Request, databases_of, names_of, share_in
from raftkv.group.system.groups import NEVER_MOVED
from raftkv.machine.internal_commands import EXEC, LATER_READS, WATCH, as_sent, decode_transaction
from raftkv.redis.registry import COMMANDS
from raftkv.settings import FIRST_GROUP

ALL_GROUPS: Final = -1
"""The client's member sends the command to each group, and each one takes it."""

ALL_OWNERS: Final = -2
"""The command is about all keys of a spread database, or of the cluster. Each group that has some does its share
(`gathering.py`)."""

_FIXED: Final = {
    **dict.fromkeys((b"raft.settings", b"raft.users", b"configure", b"addlibraries"), FIRST_GROUP),
    b"raft.groups": ALL_GROUPS,
    b"flushall": ALL_OWNERS,
}
_FIXED_SUBCOMMANDS: Final = {
    b"function": dict.fromkeys((b"load", b"delete", b"flush", b"restore"), FIRST_GROUP),
    b"script": dict.fromkeys((b"load", b"flush"), ALL_GROUPS),
    b"raft.session": dict.fromkeys((b"open", b"keepalive", b"close"), ALL_GROUPS),
}
_SPECIAL: Final = frozenset({*_FIXED, *_FIXED_SUBCOMMANDS, b"exec", b"swapdb", b"onbehalf", b"raft.once"})
_SLOTS: Final = SlotFinder(COMMANDS)


def unwrapped(argv: list[bytes]) -> list[bytes]:
    """Return the command inside ONBEHALF, LIMITED and RAFT.ONCE."""
    return as_sent(argv[3:] if len(argv) > 3 and argv[0].lower() == b"raft.once" else argv)


def fixed_group(argv: list[bytes]) -> int | None:
    """Return FIRST_GROUP, ALL_GROUPS or ALL_OWNERS if the group of a command depends on no database."""
    name = argv[0].lower()
    if name in _FIXED_SUBCOMMANDS and len(argv) > 1:
        return _FIXED_SUBCOMMANDS[name].get(argv[1].lower())
    return _FIXED.get(name)


def _slots_of(argv: list[bytes]) -> set[int]:
    """Like `SlotFinder.slots_of`, for internal commands, too."""
    if argv[0] == WATCH:
        return _SLOTS.slots_of([b"EXISTS", *argv[1:]])
    return _SLOTS.slots_of(argv[1:] if argv[0] == LATER_READS and len(argv) > 1 else argv)


class Placement:
    """`owners`: as in `GroupTable`. `databases`: how many there are."""

    def __init__(self, owners: Mapping[int, DatabaseOwner], databases: int) -> None:
        self.owners = owners
        self._owners = {number: owners.get(number, NEVER_MOVED) for number in range(databases)}
        self.groups = {number: owner.group for number, owner in self._owners.items()}
        """Database -> its group, or SPREAD."""

        self.spread = {number: owner.by_slot for number, owner in self._owners.items() if owner.is_spread}
        """Spread database -> the group of each slot."""

        self.holders = {number: owner.groups for number, owner in self._owners.items()}
        """Database -> the groups that have slots of it."""

        self.with_databases = sorted({group for groups in self.holders.values() for group in groups})
        self._shares: dict[tuple[int, int | None], bytes] = {}

    def group_of_plain(self, commands: list[list[bytes]], databases: Mapping[int, int]) -> int | None:
        """Return the group of all these commands, if it is one and their databases and keys tell it. Hot."""
        if not _SPECIAL.isdisjoint(names_of(commands)):
            return None
        groups: set[int | Error | None] = set(map(self.groups.get, databases_of(commands, databases)))
        if SPREAD in groups:
            groups = set(self.groups_of(commands, databases))
        group = groups.pop() if len(groups) == 1 else None
        return group if isinstance(group, int) and group >= FIRST_GROUP else None

    def groups_of(self, commands: list[list[bytes]], databases: Mapping[int, int]) -> list[int | Error]:
        """Return `group_of` for each command. Hot in a spread database."""
        spread, database_of, with_one_key = self.spread.get, databases.get, _SLOTS.with_one_key
        return [
            by_slot[hash_slot(argv[1])]
            if (by_slot := spread(database_of(at, 0))) and argv[0] in with_one_key and len(argv) > 1
            else self.group_of(argv, database_of(at, 0))
            for at, argv in enumerate(commands)
        ]

    def group_of(self, command: list[bytes], database: int) -> int | Error:
        """Return the group of a command, ALL_GROUPS, ALL_OWNERS, or the error if no group can execute it."""
        argv = unwrapped(command)
        name, group = argv[0].lower(), fixed_group(argv)
        if name == b"swapdb" and len(argv) > 1 and (first := parse_integer(argv[1])) in self.groups:
            return self._group_of_slots((), first or 0)
        if argv[0] == EXEC and len(argv) == 2:
            return self._group_of_transaction(argv[1], database)
        if group is None and database in self.spread:
            is_question = name == b"script" and len(argv) > 1 and argv[1].lower() == b"exists"
            if not is_question and name not in ALL_KEYS_COMMANDS:
                return self._group_of_slots(_slots_of(argv), database)
            group = ALL_OWNERS
        if group == ALL_OWNERS and command[0].lower() == b"raft.once":
            # A move brings the source's numbers to the target, which would then take its own share for done.
            return _one_of(self.with_databases) if name == b"flushall" else needs_whole(database)
        return self.groups.get(database, FIRST_GROUP) if group is None else group

    def is_for(self, group: int, request: Request) -> bool:
        """Whether `group` may execute all commands of a request. A command for all groups has the flag `system` if its
        member sends it to each of them. A member that is behind in its log may not know of the others."""
        commands, databases = request.commands, request.databases
        if share := share_in(request):
            return share == self.share_of(group, request)
        if not commands or self.group_of_plain(commands, databases) == group:
            return True
        groups = self.groups_of(commands, databases)
        return all(each == group or (each == ALL_GROUPS and request.system) for each in groups)

    # ---- commands for ALL_OWNERS. Their request has only this command

    def owners_for(self, request: Request) -> list[int]:
        database = _database_of(request)
        return self.with_databases if database is None else self.holders.get(database, [FIRST_GROUP])

    def share_of(self, group: int, request: Request) -> bytes:
        """Return a digest of the slots that `group` has of the databases that the command is about."""
        database = _database_of(request)
        if (group, database) not in self._shares:
            slots = [owner.slots_of(group) for number, owner in self._owners.items() if database in (None, number)]
            self._shares[group, database] = sha256(msgspec.msgpack.encode(slots)).digest()
        return self._shares[group, database]

    # ---- commands with several keys

    def _group_of_slots(self, slots: Iterable[int], database: int) -> int | Error:
        if database not in self.spread:
            return self.groups.get(database, FIRST_GROUP)
        slot, *others = {*slots} or {0}
        return CROSS_SLOT if others else self.spread[database][slot]

    def _group_of_transaction(self, packed: bytes, selected: int) -> int | Error:
        try:
            transaction = decode_transaction(packed)
        except msgspec.DecodeError:
            return self._group_of_slots((), selected)
        databases = {database for database, _, _ in transaction.watched}
        slots = {hash_slot(key) for database, key, _ in transaction.watched if database in self.spread}
        groups: set[int] = set()
        for position, argv in enumerate(map(as_sent, transaction.commands)):
            database, fixed = transaction.databases.get(position, 0), fixed_group(argv) if argv else None
            if fixed in (ALL_OWNERS, FIRST_GROUP):
                groups.update(self.with_databases if fixed == ALL_OWNERS else [FIRST_GROUP])
                continue
            databases.add(database)
            if argv and database in self.spread:
                if argv[0].lower() in ALL_KEYS_COMMANDS:
                    return needs_whole(database)
                slots |= _SLOTS.slots_of(argv)
        if len(databases) > 1 and (spread := databases & self.spread.keys()):
            return needs_whole(min(spread))
        for database in databases if databases or groups else [selected]:
            if isinstance(group := self._group_of_slots(slots, database), Error):
                return group
            groups.add(group)
        return _one_of(sorted(groups))


def _one_of(groups: list[int]) -> int | Error:
    return groups[0] if len(groups) == 1 else across_groups(groups)


def _database_of(request: Request) -> int | None:
    """None: all of them."""
    return None if unwrapped(request.commands[0])[0].lower() == b"flushall" else request.databases.get(0, 0)
