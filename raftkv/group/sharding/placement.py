"""Which group a command needs. The client's member asks this to choose a group, and that group asks it again.

Nearly every command needs the group of its client's database. The machine refuses what reaches from there into a
database of another group: MOVE, COPY, SWAPDB, and SELECT or FLUSHALL in a script.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import across_groups
from raftkv.commands.replies import Error
from raftkv.commands.slots import DatabaseOwner
from raftkv.group.request import Request, databases_of, names_of
from raftkv.machine.internal_commands import as_sent, decode_transaction
from raftkv.settings import FIRST_GROUP

ALL_GROUPS: Final = 0
"""The client's member sends the command to each group, and each one takes it."""

_FIXED: Final = {
    **dict.fromkeys((b"raft.settings", b"raft.users", b"configure", b"addlibraries"), FIRST_GROUP),
    **dict.fromkeys((b"flushall", b"raft.groups"), ALL_GROUPS),
}
_FIXED_SUBCOMMANDS: Final = {
    b"function": dict.fromkeys((b"load", b"delete", b"flush", b"restore"), FIRST_GROUP),
    b"script": dict.fromkeys((b"load", b"flush"), ALL_GROUPS),
    b"raft.session": dict.fromkeys((b"open", b"keepalive", b"close"), ALL_GROUPS),
}
_SPECIAL: Final = frozenset({*_FIXED, *_FIXED_SUBCOMMANDS, b"exec", b"swapdb", b"onbehalf", b"raft.once"})


def unwrapped(argv: list[bytes]) -> list[bytes]:
    """Return the command inside ONBEHALF, LIMITED and RAFT.ONCE."""
    return as_sent(argv[3:] if len(argv) > 3 and argv[0].lower() == b"raft.once" else argv)


def fixed_group(argv: list[bytes]) -> int | None:
    """Return FIRST_GROUP or ALL_GROUPS if the group of a command depends on no database."""
    name = argv[0].lower()
    if name in _FIXED_SUBCOMMANDS and len(argv) > 1:
        return _FIXED_SUBCOMMANDS[name].get(argv[1].lower())
    return _FIXED.get(name)


class Placement:
    """`owners`: as in `GroupTable`. `databases`: how many there are."""

    def __init__(self, owners: Mapping[int, DatabaseOwner], databases: int) -> None:
        self.owners = owners
        self.groups = dict.fromkeys(range(databases), FIRST_GROUP)
        """Database -> its group."""

        self.groups.update({number: owner.group for number, owner in owners.items() if number < databases})
        self.with_databases = sorted({*self.groups.values()})

    def group_of_plain(self, commands: list[list[bytes]], databases: Mapping[int, int]) -> int | None:
        """Return the group of all these commands, if it is one and their databases tell it. Hot."""
        if not _SPECIAL.isdisjoint(names_of(commands)):
            return None
        groups = set(map(self.groups.get, databases_of(commands, databases)))
        return groups.pop() if len(groups) == 1 else None

    def groups_of(self, request: Request) -> list[int | Error]:
        """Return for each command its group, ALL_GROUPS, or the error if it needs several."""
        return [
            self._group_of(unwrapped(argv), request.databases.get(at, 0)) for at, argv in enumerate(request.commands)
        ]

    def is_for(self, group: int, request: Request) -> bool:
        """Whether `group` may execute all commands of a request. A command for all groups has the flag `system` if its
        member sends it to each of them. A member that is behind in its log may not know of the others."""
        if not request.commands or self.group_of_plain(request.commands, request.databases) == group:
            return True
        return all(each == group or (each == ALL_GROUPS and request.system) for each in self.groups_of(request))

    def _group_of(self, argv: list[bytes], database: int) -> int | Error:
        name, selected = argv[0].lower(), self.groups.get(database, FIRST_GROUP)
        if name == b"swapdb" and len(argv) > 1 and (first := parse_integer(argv[1])) is not None:
            return self.groups.get(first, selected)
        if name == b"exec" and len(argv) == 2:
            groups = self._groups_of_transaction(argv[1]) or {selected}
            return groups.pop() if len(groups) == 1 else across_groups(groups)
        fixed = fixed_group(argv)
        return selected if fixed is None else fixed

    def _groups_of_transaction(self, packed: bytes) -> set[int]:
        try:
            transaction = decode_transaction(packed)
        except msgspec.DecodeError:
            return set()
        groups = {self.groups.get(database, FIRST_GROUP) for database, _, _ in transaction.watched}
        for position, argv in enumerate(transaction.commands):
            if argv and argv[0].lower() == b"flushall":
                groups.update(self.with_databases)
            elif argv and fixed_group(argv) == FIRST_GROUP:
                groups.add(FIRST_GROUP)
            else:
                groups.add(self.groups.get(transaction.databases.get(position, 0), FIRST_GROUP))
        return groups
