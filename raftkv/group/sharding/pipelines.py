"""Where a pipeline is cut if its commands need several groups.

A pipeline keeps its order, so each part waits for the replies to the one before. In a spread database, the group
changes with nearly every command. Such a run of commands goes as one transaction across groups instead
(`coordinator.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import compress, count, groupby
from operator import itemgetter, ne, or_
from typing import Final

from raftkv.commands.replies import Error
from raftkv.group.request import Request
from raftkv.group.sharding.placement import ALL_GROUPS, ALL_OWNERS, SEVERAL_GROUPS, Placement
from raftkv.redis.registry import COMMANDS

PARTS_MAX: Final = 3
"""A transaction across groups takes as many commits as this many parts."""

_MAY_JOIN: Final = frozenset(
    name
    for name, spec in COMMANDS.items()
    if (spec.keys[0] or "movablekeys" in spec.flags) and "blocking" not in spec.flags and spec.cost_use != "upper limit"
)
"""The commands that do the same in a transaction. Scripts would share one limit there, and could be ended halfway."""


def stops_of(groups: Sequence[int | Error]) -> list[int]:
    """Return the position behind each part. `groups`: see `Placement.groups_of`."""
    alone = {each for each in {*groups} if each in (ALL_GROUPS, ALL_OWNERS, SEVERAL_GROUPS) or isinstance(each, Error)}
    is_last = map(or_, map(ne, groups, groups[1:]), map(alone.__contains__, groups))
    return [*compress(count(1), is_last), len(groups)]


def joining(stops: list[int], request: Request, groups: Sequence[int | Error], placement: Placement) -> list[int]:
    """Return fewer `stops`: more than PARTS_MAX parts in a row are one, if they may go as a transaction."""
    if len(stops) <= PARTS_MAX:
        return stops
    may_all_join = _MAY_JOIN.issuperset(map(itemgetter(0), request.commands)) and {*map(type, groups)} == {int}
    if may_all_join and placement.spread_for(request.commands, request.databases):  # hot
        return stops[-1:]
    database_of = request.databases.get
    databases = [
        database_of(at, 0) if argv[0] in _MAY_JOIN and type(group) is int else None
        for at, (argv, group) in enumerate(zip(request.commands, groups, strict=True))
    ]
    left, start = {*stops}, 0
    for database, run in groupby(databases):
        stop = start + len(list(run))
        if database in placement.spread and len(inside := left.intersection(range(start + 1, stop))) >= PARTS_MAX:
            left.difference_update(inside)
            left.update((start or stop, stop))
        start = stop
    return sorted(left)
