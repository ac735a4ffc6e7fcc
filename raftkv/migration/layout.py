"""Which group of a cluster gets a command of a Redis. In a transaction, the selected database decides that."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from raftkv.commands.numbers import parse_integer


class Layout(NamedTuple):
    """groups: database -> its group. Empty: the cluster has one group.
    homes: for each group with databases, the one that has its own keys (`own_keys.py`). That of group 1 is the first.
    """

    groups: Mapping[int, int] = {}
    homes: tuple[int, ...] = (0,)

    def places(self, database: int, args: list[bytes]) -> list[tuple[int, list[bytes]]]:
        """Return the commands, with their databases, that have the effect of this one in a cluster with several groups.
        If there are several, it does no harm to repeat them."""
        name = args[0].upper()
        if name == b"FLUSHALL":
            return [(each, [b"FLUSHDB", *args[1:]]) for each in sorted(self.groups, key=self.groups.__getitem__)]
        if name in (b"FUNCTION", b"SCRIPT"):
            return [(home, args) for home in (self.homes if name == b"SCRIPT" else self.homes[:1])]
        first = databases_named(database, args)[0]
        return [(first if first in self.groups else database, args)]

    def spans_groups(self, database: int, args: list[bytes]) -> bool:
        """Whether the cluster would refuse a command for this reason."""
        return len({self.groups[each] for each in databases_named(database, args) if each in self.groups}) > 1


def databases_named(database: int, args: list[bytes]) -> tuple[int, int]:
    """Return the databases from which and to which a command brings keys. Only MOVE, COPY and SWAPDB have two."""
    name = args[0].upper()
    if name == b"SWAPDB" and len(args) == 3:
        return _number(args[1]), _number(args[2])
    if name == b"MOVE" and len(args) == 3:
        return database, _number(args[2])
    if name == b"COPY" and b"DB" in (options := [arg.upper() for arg in args[3:-1]]):
        return database, _number(args[4 + options.index(b"DB")])
    return database, database


def _number(text: bytes) -> int:
    """-1 if it is none."""
    number = parse_integer(text)
    return -1 if number is None else number
