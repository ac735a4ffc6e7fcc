"""Where a pipeline is cut if its commands need several groups.

A pipeline keeps its order, so each part waits for the replies to the one before. In a sharded database, the group
changes with nearly every command. Such a run of commands goes as one transaction across groups instead
(`transactions/`).
"""

from collections.abc import Iterator, Sequence
from functools import cache
from itertools import chain, groupby
from typing import Final

from raftkv.commands.command import READ, WRITE
from raftkv.commands.failures import EARLIER_FAILED, SHED, SHED_AS_OLD
from raftkv.commands.replies import Reply
from raftkv.redis.used_keys import CommandKeys
from raftkv.replica.deferral import give_replies
from raftkv.replica.request import Request, apart, names_of
from raftkv.sharding.placement import CommandRoute, Fanout, Placement
from raftkv.sharding.scatter import Plan, Routes, Step, step_of
from raftkv.wire.resp_values import unavailability_in

PARTS_MAX: Final = 3
"""A transaction across groups takes as many commits as this many parts."""


def stops_of(routes: Sequence[CommandRoute]) -> list[int]:
    """Return the position after each part. A part is a run of commands for one group, or any other single command."""
    stops = [
        stop for stop in range(1, len(routes)) if routes[stop - 1] != routes[stop] or type(routes[stop]) is not int
    ]
    return [*stops, len(routes)]


@cache
def _joinable(keys: CommandKeys) -> frozenset[bytes]:
    """Return the commands that do the same in a transaction. Scripts would share one limit there, and their commit
    could not be undone."""
    return frozenset(
        name
        for name, spec in keys.commands.items()
        if (spec.keys[0] or "movablekeys" in spec.flags)
        and "blocking" not in spec.flags
        and spec.cost_use != "upper limit"
    )


def may_all_join(commands: list[list[bytes]], keys: CommandKeys) -> bool:
    return _joinable(keys).issuperset(names_of(commands))


def merge_parts(stops: list[int], request: Request, routes: Sequence[CommandRoute], placement: Placement) -> list[int]:
    """Merge each long run of parts into one cross-shard transaction, which takes fewer commits. Return the stops."""
    if len(stops) <= PARTS_MAX:
        return stops
    alone = _routed_alone(request.commands, routes, placement.keys)
    is_one_run = not alone and may_all_join(request.commands, placement.keys)
    if is_one_run and placement.spread_for(request.commands, request.databases):  # a frequent case
        return stops[-1:]
    merged = set(stops)
    start = 0
    for database, run in groupby(_joinable_databases(request, alone, placement.keys)):
        stop = start + len(list(run))
        inside = merged.intersection(range(start + 1, stop))
        if database in placement.sharded and len(inside) >= PARTS_MAX:
            merged -= inside
            merged |= {start, stop}
        start = stop
    merged.discard(0)
    return sorted(merged)


def _routed_alone(commands: list[list[bytes]], routes: Sequence[CommandRoute], keys: CommandKeys) -> set[int]:
    """Return the positions of the commands that neither have one group nor can be split. One that runs on copies must
    not join others, because it may be refused for their size."""
    if {*map(type, routes)} == {int}:  # a frequent case
        return set()
    alone = set()
    cross_shard = Fanout.CROSS_SHARD
    for position, route in enumerate(routes):
        if type(route) is not int and (route is not cross_shard or commands[position][0] not in keys.key_steps):
            alone.add(position)
    return alone


def _joinable_databases(request: Request, alone: set[int], keys: CommandKeys) -> Iterator[int | None]:
    """Yield the database of each command, or None if it cannot join a transaction."""
    joinable = _joinable(keys)
    for position, argv in enumerate(request.commands):
        if argv[0] in joinable and position not in alone:
            yield request.databases.get(position, 0)
        else:
            yield None


def in_order(request: Request, stops: list[int], keys: CommandKeys) -> Plan[None]:
    """Send each part when the one before is answered, and not at all if that one may not have been executed. So nobody
    sees a later command without the earlier ones. The error of an executed command ends nothing, as in Redis. Nor does
    a failed read, which has no effect that could come late, unless it was shed."""
    replies: list[Reply] = []
    for stop in stops:
        part = step_of(request, Step(may_be_shed=True), len(replies), stop)
        part.size_bytes = max(part.size_bytes, sum(map(len, chain(*part.commands))))  # it may have the long value
        replies += (yield {stop: part})[stop]
        failure = unavailability_in(replies[-1])
        if failure and (failure in (SHED, SHED_AS_OLD) or not _only_reads(part, keys)):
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
