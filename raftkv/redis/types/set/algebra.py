"""Commands that combine several sets: SINTER, SUNION, SDIFF, and their STORE and CARD forms.

The members of a result have the order of the sets that they come from. This order must not come from a Python set,
where it differs between processes: the order of a stored result is a part of the state, and must be the same on all
members of the cluster.
"""

import itertools
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from itertools import chain, compress, islice
from typing import Any, Final

from raftkv.commands.refusals import NEGATIVE_LIMIT, NO_KEYS, SYNTAX, TOO_MANY_KEYS
from raftkv.commands.replies import Reply, SetReply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.packed import packed
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import at_least
from raftkv.redis.types.set.expiring import ExpiringSet
from raftkv.redis.types.set.value import Set, are_integers

command: Final = Specs("set", acl="set")


_FILTERS_MAX: Final = 8
"""How many `filter` objects are nested. They are quick, but thousands of them would overflow the stack."""

Sets = list[Set | None]
"""The sets in the order of the command line; None for a missing key."""


def _intersection(sets: Sets) -> Iterable[bytes]:
    present = [each for each in sets if each is not None]
    if len(present) < len(sets):
        return ()
    smallest, *others = sorted(present, key=len)
    return within(smallest.listed(), (each.members for each in others))


def within(names: Iterable[bytes], others: Iterable[Mapping[bytes, Any]]) -> Iterable[bytes]:
    """Return the names that all the others have, in the order of `names`."""
    rest = _without_repeats(others)
    for members in rest[:_FILTERS_MAX]:
        names = filter(members.__contains__, names)
    if len(rest) <= _FILTERS_MAX:
        return names
    further = rest[_FILTERS_MAX:]
    return (name for name in names if all(name in members for members in further))


def _without_repeats(groups: Iterable[Mapping[bytes, Any]]) -> list[Mapping[bytes, Any]]:
    """Keep each mapping once, however often the client has named its key."""
    return [*{id(members): members for members in groups}.values()]


def _union(sets: Sets) -> Iterable[bytes]:
    present = {id(each): each for each in sets if each is not None}
    return dict.fromkeys(chain.from_iterable(each.listed() for each in present.values()))


def _difference(sets: Sets) -> Iterable[bytes]:
    first = sets[0]
    if first is None:
        return ()
    return without(first.listed(), (each.members for each in sets[1:] if each is not None))


def without(names: Iterable[bytes], others: Iterable[Mapping[bytes, Any]]) -> Iterable[bytes]:
    """Return the names that none of the others has, in the order of `names`.

    Each of the others takes as many cost units as the smaller side has members: either its members are removed from the
    result, or the rest of the result is looked up in it. So thousands of others are not much work.
    """
    remaining = dict.fromkeys(names)
    for members in _without_repeats(others):
        if len(members) < len(remaining):
            for member in members:
                remaining.pop(member, None)
        else:
            remaining = dict.fromkeys([member for member in remaining if member not in members])
    return remaining


def _list(combine: Callable[[Sets], Iterable[bytes]], db: Database, argv: list[bytes]) -> Reply:
    return SetReply([*combine([db.peek_as(name, Set) for name in argv[1:]])])


def _store(combine: Callable[[Sets], Iterable[bytes]], db: Database, argv: list[bytes]) -> Reply:
    """An empty result removes the key."""
    if db.overdue:
        db.remove_expired_members(argv)
    sets: Sets = [db.fetch_to_remove(name, Set) for name in argv[2:]]
    members = ever_added = dict.fromkeys(combine(sets))
    if combine is _difference and _redis_removes(sets):
        # In this case, Redis first adds all members of the first set to the result, and then removes some. If a
        # member that is removed later has changed the encoding, the encoding stays changed.
        assert sets[0] is not None
        ever_added = dict.fromkeys(sets[0].members)
        members = dict.fromkeys([member for member in ever_added if member in members])
    is_small = len(ever_added) <= db.keyspace.thresholds.set_max_intset_entries
    if ever_added is not members and sets[0] is not None and sets[0].deadlines:
        is_small = False
    result = Set(members, is_compact=is_small and are_integers([*ever_added]))
    if deadlines := _deadlines_of(
        db, members, sets[:1] if combine is _difference else sets, is_union=combine is _union
    ):
        db.replace(argv[1], ExpiringSet(members, deadlines))
        db.note_deadlines(argv[1])
    elif result:
        db.replace(argv[1], packed(result))
    elif db.fetch_stored(argv[1]) is not None:
        db.remove(argv[1])
    return len(result)


def _deadlines_of(db: Database, members: Mapping[bytes, Any], sets: Sets, *, is_union: bool) -> dict[bytes, int]:
    """A member of a union gets the latest of its deadlines, and any other the earliest. As in Redis, a set in which it
    has none does not count."""
    deadlines: dict[bytes, int] = {}
    for source in _without_repeats(each.deadlines for each in sets if each is not None and each.deadlines):
        running_ms, choose = db.keyspace.now.running_ms, max if is_union else min
        names = list(within(*((source, [members]) if len(source) < len(members) else (members, [source]))))
        db.keyspace.budget.add(len(names))
        for name in names:
            deadlines[name] = choose(deadlines.get(name, source[name]), source[name], key=running_ms)
    return deadlines


def _redis_removes(sets: Sets) -> bool:
    """Whether Redis would compute this difference by removing the members of the other sets from a copy of the first
    set. It chooses this way if it expects less work than from looking up each member."""
    first = sets[0]
    if first is None:
        return False
    present = [each for each in sets if each is not None]
    return len(first) * len(present) // 2 > sum(map(len, present))


_listing: Final = partial(command, arity=-2, flags="readonly", keys="RO access at 1 to -1")
_listing("sinter", cost=costs.sets(1, min))(partial(_list, _intersection))
_listing("sunion", cost=costs.sets(1, max))(partial(_list, _union))
_listing("sdiff", cost=costs.sets(1, costs.first_size))(partial(_list, _difference))

_storing: Final = partial(command, arity=-3, flags="write denyoom", replaces=True)
_storing("sinterstore", keys="RW update; RO access at 2 to -1", cost=costs.sets(2, min))(partial(_store, _intersection))
_storing("sunionstore", keys="OW update; RO access at 2 to -1", cost=costs.sets(2, max))(partial(_store, _union))
_storing("sdiffstore", keys="OW update; RO access at 2 to -1", cost=costs.sets(2, costs.first_size))(
    partial(_store, _difference)
)


def _count(combine: Callable[[Sets], Iterable[bytes]], db: Database, argv: list[bytes]) -> Reply:
    """``SINTERCARD numkeys key [key ...] [LIMIT limit]``. A limit of 0 means no limit. SUNIONCARD also takes APPROX,
    and counts exactly nevertheless."""
    count = at_least(1, argv[1], NO_KEYS)
    if count > len(argv) - 2:
        return TOO_MANY_KEYS
    names, rest, limit = argv[2 : 2 + count], iter(argv[2 + count :]), 0
    for arg in map(bytes.upper, rest):
        if arg == b"LIMIT" and (text := next(rest, None)) is not None:
            limit = at_least(0, text, NEGATIVE_LIMIT)
        elif arg != b"APPROX" or combine is not _union:
            return SYNTAX
    sets = [db.peek_as(name, Set) for name in names]
    if combine is not _intersection:
        return len([*islice(combine(sets), limit or None)])
    present = [each for each in sets if each is not None]
    if len(present) < len(sets):
        return 0
    smallest, *others = sorted(present, key=len)
    return count_within(db, names, smallest.members, (each.members for each in others), limit)


def count_within(
    db: Database, keys: list[bytes], names: Iterable[bytes], others: Iterable[Mapping[bytes, Any]], limit: int
) -> int:
    """Count the names that all the others have, up to `limit` unless it is 0. With a limit, the cost depends on the
    order of `names`, so that order has to be the same on all members."""
    numbers = itertools.count(1)  # advances with each name that is taken
    found = len([*islice(within(compress(names, numbers), others), limit or None)])
    costs.add_lookups(db, keys, next(numbers) - 1)
    return found


_counting: Final = partial(command, arity=-3, flags="readonly", keys="RO access counted at 1")
_counting("sintercard", cost=costs.ending_early(costs.counted_sets(1, min)))(partial(_count, _intersection))
_counting("sunioncard", cost=costs.counted_sets(1, max), version=11, in_redis=False)(partial(_count, _union))
_counting("sdiffcard", cost=costs.counted_sets(1, costs.first_size), version=11, in_redis=False)(
    partial(_count, _difference)
)
