"""Which commands of a Redis can be one transaction in a cluster with several groups.

A transaction has whole databases of one group, or one sharded database. One of them is its *home*, in which the import
notes how far it is (`carrier.py`).
"""

from collections.abc import Mapping
from typing import NamedTuple

from raftkv.addresses import FIRST_GROUP
from raftkv.client.status import GroupList
from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import ACROSS_GROUPS, COPIES_TOO_MUCH, IS_SHARDED
from raftkv.errors import CommandError


class Layout(NamedTuple):
    """The cluster when the import began. Databases may have moved since.

    firsts: database -> the first one that a transaction may have together with it. Empty: the cluster has one group.
    for_functions: a whole database of group 1, if there is one.
    streams: the databases in which groups have their streams of changes.
    homes: the databases that have been homes so far.
    sharded: the databases whose slots are in several groups.
    prefixes: (database, prefix) for each key prefix that has its own placement.
    """

    firsts: Mapping[int, int] = {}
    for_functions: int = 0
    streams: tuple[int, ...] = (0,)
    homes: tuple[int, ...] = (0,)
    sharded: frozenset[int] = frozenset()
    prefixes: frozenset[tuple[int, bytes]] = frozenset()

    def prefix_of(self, database: int, key: bytes) -> bytes:
        """Return the prefix that decides, together with the slot, which group has this key."""
        matching = (prefix for number, prefix in self.prefixes if number == database and key.startswith(prefix))
        return max(matching, key=len, default=b"")

    def home_of(self, database: int) -> int:
        """A home stays its own home. In the transaction of another one, FLUSHDB would delete its state for good."""
        return database if database in self.homes else self.firsts.get(database, 0)

    def places(self, database: int, args: list[bytes]) -> list[tuple[int, list[bytes]]]:
        """Return the commands, with their databases, that have the effect of this one in a cluster with several groups.
        If there are several, it does no harm to repeat them."""
        name = args[0].upper()
        if name == b"FLUSHALL":
            return [(each, [b"FLUSHDB", *args[1:]]) for each in sorted(self.firsts, key=self.home_of)]
        if name == b"FUNCTION":
            return [(self.for_functions, args)]
        first = databases_named(database, args)[0]
        return [(first if first in self.firsts else database, args)]

    def spans_groups(self, database: int, args: list[bytes]) -> bool:
        """Whether the cluster would refuse a command for this reason."""
        return len({self.firsts[each] for each in databases_named(database, args) if each in self.firsts}) > 1


def layout_of(groups: GroupList) -> Layout:
    whole = {group.number: group.databases for group in groups.values()}
    firsts = {each: databases[0] for databases in whole.values() for each in databases}
    sharded = {each.db: each.db for group in groups.values() for each in group.slots}
    prefixes = frozenset((each.db, each.prefix.encode()) for group in groups.values() for each in group.slots)
    for_functions = min(whole.get(FIRST_GROUP, ()), default=0)
    return Layout(firsts | sharded, for_functions, sharded=frozenset(sharded), prefixes=prefixes)


def is_out_of_reach(error: CommandError) -> bool:
    """Whether something was refused because its keys are in other groups or slots.

    This searches the text, because the refusal may be quoted in the error of a script or a transaction."""
    return any(text in str(error) for text in ("CROSSSLOT ", ACROSS_GROUPS, IS_SHARDED, COPIES_TOO_MUCH))


def databases_named(database: int, args: list[bytes]) -> tuple[int, int]:
    """Return the databases from which and to which a command brings keys. Only MOVE, COPY and SWAPDB have two."""
    name = args[0].upper()
    if name == b"SWAPDB" and len(args) == 3:
        return _number(args[1]), _number(args[2])
    if name == b"MOVE" and len(args) >= 3:
        return database, _number(args[2])
    if name == b"COPY" and b"DB" in (options := [arg.upper() for arg in args[3:-1]]):
        return database, _number(args[4 + options.index(b"DB")])
    return database, database


def _number(text: bytes) -> int:
    """-1 if it is none."""
    number = parse_integer(text)
    return -1 if number is None else number
