"""Where a pipeline is cut if its commands need several groups.

A pipeline keeps its order, so each part waits for the replies to the one before. In a spread database, the group
changes with nearly every command. Such a run of commands goes as one transaction across groups instead
(`transactions/`).
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache
from itertools import chain, groupby
from typing import Final

from raftkv.commands.command import READ, WRITE
from raftkv.commands.failures import EARLIER_FAILED
from raftkv.commands.replies import Error, Reply
from raftkv.group.deferral import give_replies
from raftkv.group.request import Request, apart, names_of
from raftkv.redis.used_keys import CommandKeys
from raftkv.sharding.placement import ALL_GROUPS, ALL_OWNERS, SEVERAL_GROUPS, Placement
from raftkv.sharding.scatter import Plan, Routes, Step, step_of
from raftkv.wire.resp_values import unavailability_in

PARTS_MAX: Final = 3
"""A transaction across groups takes as many commits as this many parts."""


def stops_of(groups: Sequence[int | Error]) -> list[int]:
    """Return the position behind each part. `groups`: see `Placement.groups_of`."""
    alone = {group for group in set(groups) if _goes_alone(group)}
    stops = [stop for stop in range(1, len(groups)) if groups[stop - 1] != groups[stop] or groups[stop] in alone]
    return [*stops, len(groups)]


def _goes_alone(group: int | Error) -> bool:
    return isinstance(group, Error) or group in (ALL_GROUPS, ALL_OWNERS, SEVERAL_GROUPS)


@cache
def _joinable(keys: CommandKeys) -> frozenset[bytes]:
    """Return the commands that do the same in a transaction. Scripts would share one limit there, and could be ended
    halfway."""
    return frozenset(
        name
        for name, spec in keys.commands.items()
        if (spec.keys[0] or "movablekeys" in spec.flags)
        and "blocking" not in spec.flags
        and spec.cost_use != "upper limit"
    )


def may_all_join(commands: list[list[bytes]], keys: CommandKeys) -> bool:
    return _joinable(keys).issuperset(names_of(commands))


def joining(stops: list[int], request: Request, groups: Sequence[object], placement: Placement) -> list[int]:
    """Return fewer `stops`: more than PARTS_MAX parts in a row are one, if they may go as a transaction."""
    if len(stops) <= PARTS_MAX:
        return stops
    joinable = _joinable(placement.keys)
    if SEVERAL_GROUPS in groups:  # a command on copies may be refused for their size, so it goes alone
        steps, pairs = placement.keys.key_steps, zip(request.commands, groups, strict=True)
        groups = [None if group == SEVERAL_GROUPS and argv[0] not in steps else group for argv, group in pairs]
    is_one_run = may_all_join(request.commands, placement.keys) and {*map(type, groups)} == {int}
    if is_one_run and placement.spread_for(request.commands, request.databases):  # hot
        return stops[-1:]
    database_of = request.databases.get
    databases = [
        database_of(at, 0) if argv[0] in joinable and type(group) is int else None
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


def in_order(request: Request, stops: list[int], keys: CommandKeys) -> Plan[None]:
    """Send each part when the one before is answered, and not at all if that one may not have been executed. So nobody
    sees a later command without the earlier ones. The error of an executed command ends nothing, as in Redis. Nor does
    a failed read, which has no effect that could come late."""
    replies: list[Reply] = []
    for stop in stops:
        part = step_of(request, Step(), len(replies), stop)
        part.size_bytes = max(part.size_bytes, sum(map(len, chain(*part.commands))))  # it may have the long value
        replies += (yield {stop: part})[stop]
        if unavailability_in(replies[-1]) and not _only_reads(part, keys):
            break
    unsent = len(request.commands) - len(replies)
    give_replies(request.responder, replies + [EARLIER_FAILED] * unsent)


def client_by_client(routes: Routes, request: Request) -> Plan[None]:
    """Route the commands of each client separately."""
    for each in apart(request):
        routes.start(each)
    yield from ()


def _only_reads(part: Request, keys: CommandKeys) -> bool:
    if part.kind is READ:
        return True
    specs = (keys.resolve(argv).spec for argv in part.commands)
    return all(spec is not None and spec.kind is not WRITE for spec in specs)
