"""Commands on ranges of a sorted set: list, count, store or remove the members of a range.

A range is given by places (0 is the lowest score), by scores, or by names. Each kind is first converted to places,
because the members are kept in the order of their scores.

The old commands, such as ZRANGEBYSCORE and ZREVRANGE, are ZRANGE with fixed options, as in Redis.
"""

from collections.abc import Callable, Iterable, Iterator
from functools import partial
from operator import itemgetter
from typing import Any, Final, NamedTuple

from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import NULL_ARRAY, Error, LazyItems, Pairs, Reply, as_replies
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.limits import REFERRED_PER_UNIT
from raftkv.redis.engine.packed import packed
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.engine.versions import VALKEY_9_2_OPTIONS_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import index_range, integer
from raftkv.redis.lookups import missing_key
from raftkv.redis.math.double import parse_limit
from raftkv.redis.types.order import Pair
from raftkv.redis.types.zset.value import NameRange, ScoreRange, SortedSet

command: Final = Specs("sorted-set", acl="sortedset")

_NOT_A_SCORE: Final = Error("ERR min or max is not a float")
_NOT_A_NAME: Final = Error("ERR min or max not valid string range item")
_LIMIT_NEEDS_BY: Final = Error("ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX")
_NO_SCORES_BY_NAME: Final = Error("ERR syntax error, WITHSCORES not supported in combination with BYLEX")

Places = Callable[[SortedSet], tuple[int, int]]
"""Finds a range in a sorted set, as places: (first, end). `end` is not included."""


# The limits of a range


def _by_place(low: bytes, high: bytes, *, reverse: bool = False) -> Places:
    """Read ``start stop`` (see `index_range`). In reverse, place 0 has the highest score. Raises Refused."""
    start, stop = integer(low), integer(high)

    def places(found: SortedSet) -> tuple[int, int]:
        length = len(found)
        first, end = index_range(start, stop, length)
        return (length - end, length - first) if reverse and end else (first, end)

    return places


def score_range(low: bytes, high: bytes) -> ScoreRange:
    """Read limits such as ``1``, ``(1.5`` and ``-inf``. A parenthesis excludes the limit itself. Raises Refused."""
    limits = [parse_limit(text.removeprefix(b"(")) for text in (low, high)]
    if limits[0] is None or limits[1] is None:
        raise Refused(_NOT_A_SCORE)
    return ScoreRange(limits[0], limits[1], low.startswith(b"("), high.startswith(b"("))


def name_range(low: bytes, high: bytes) -> NameRange:
    """Read limits such as ``[a``, ``(b``, ``-`` and ``+``. A bracket includes the limit and a parenthesis excludes it.
    A minus is before all names, and a plus is after all names. Raises Refused."""
    for text in (low, high):
        if text not in (b"-", b"+") and text[:1] not in (b"[", b"("):
            raise Refused(_NOT_A_NAME)
    is_empty = low == b"+" or high == b"-"
    return NameRange(
        None if low in (b"-", b"+") else low[1:],
        None if high in (b"-", b"+") else high[1:],
        low.startswith(b"("),
        high.startswith(b"("),
        is_empty,
    )


def _by_name(db: Database, low: bytes, high: bytes) -> Places:
    """Read the limits of a range of names. Return a function that finds the range. Raises Refused."""
    names = name_range(low, high)
    of_lowest_score = db.keyspace.is_first_version
    return lambda found: found.places_by_name(names, of_lowest_score=of_lowest_score)


# List and store


class _RangeOptions(NamedTuple):
    """The options of ZRANGE.

    by: how the range is given: RANK, SCORE or LEX.
    offset, count_max: the values of LIMIT; a negative count means all.
    needs_key: XX. The reply for a missing key is null.
    """

    by: bytes
    reverse: bool
    with_scores: bool
    offset: int
    count_max: int
    needs_key: bool


def _read_options(
    db: Database, args: list[bytes], by: bytes | None, reverse: bool | None, *, stores: bool
) -> _RangeOptions:
    """Read the options of ZRANGE or of one of the old commands. `by` and `reverse`: what the old command has fixed;
    None if an option may set it. Raises Refused."""
    with_scores, offset, count, needs_key = False, 0, -1, False
    at = 0
    while at < len(args):
        arg = args[at].upper()
        if arg == b"WITHSCORES" and not stores:
            with_scores = True
        elif arg == b"LIMIT" and len(args) - at > 2:
            offset, count = integer(args[at + 1]), integer(args[at + 2])
            at += 2
        elif arg == b"REV" and reverse is None:
            reverse = True
        elif arg in (b"BYLEX", b"BYSCORE") and by is None:
            by = arg.removeprefix(b"BY")
        elif arg == b"XX" and not stores and not db.keyspace.is_before(VALKEY_9_2_OPTIONS_SINCE):
            needs_key = True
        else:
            raise Refused(SYNTAX)
        at += 1
    by = by or b"RANK"
    if count != -1 and by == b"RANK":
        raise Refused(_LIMIT_NEEDS_BY)
    if with_scores and by == b"LEX":
        raise Refused(_NO_SCORES_BY_NAME)
    return _RangeOptions(by, bool(reverse), with_scores, offset, count, needs_key)


def _finder(db: Database, options: _RangeOptions, low: bytes, high: bytes) -> Places:
    """Read the two limits, and return a function that finds the range in a sorted set. Raises Refused."""
    if options.by == b"RANK":
        return _by_place(low, high, reverse=options.reverse)
    if options.reverse:  # then the client gives the higher limit first
        low, high = high, low
    if options.by == b"SCORE":
        scores = score_range(low, high)
        return lambda found: _limit(*found.places_by_score(scores), options)
    by_name = _by_name(db, low, high)
    return lambda found: _limit(*by_name(found), options)


def _limit(first: int, end: int, options: _RangeOptions) -> tuple[int, int]:
    """Cut a range as LIMIT says. In reverse, the offset counts from the end of the range."""
    length = end - first
    if options.offset < 0 or options.offset >= length:
        return 0, 0
    count = length - options.offset if options.count_max < 0 else min(options.count_max, length - options.offset)
    if options.reverse:
        return end - options.offset - count, end - options.offset
    return first + options.offset, first + options.offset + count


_listing: Final = partial(
    command,
    arity=-4,
    flags="readonly",
    keys="RO access",
    new_options=(VALKEY_9_2_OPTIONS_SINCE, lambda argv: b"XX" in map(bytes.upper, argv[4:])),
)


@_listing("zrange")
def zrange(db: Database, argv: list[bytes], reverse: bool = False) -> Reply:
    """List a range of members. Leaderboards ask by rank all the time, so the forms with no other option than
    WITHSCORES do without `_list`."""
    with_scores = len(argv) > 4
    if with_scores and (len(argv) > 5 or argv[4].upper() != b"WITHSCORES"):
        return _list(db, argv, b"RANK", reverse) if reverse else _list(db, argv)
    start, stop = integer(argv[2]), integer(argv[3])
    found = db.peek_as(argv[1], SortedSet)
    if found is None:
        return []
    length = len(found.members)
    first, end = index_range(start, stop, length)
    if reverse:
        first, end = length - end, length - first
    if end - first > LISTED_MAX:
        db.keyspace.spend_on_reply(length // REFERRED_PER_UNIT)
    elif not (reverse or with_scores):
        return found.names(first, end)  # type: ignore[return-value]
    return range_reply(found, first, end, reverse=reverse, with_scores=with_scores)


@_listing("zrevrange")
def zrevrange(db: Database, argv: list[bytes]) -> Reply:
    return zrange(db, argv, reverse=True)


def _list(db: Database, argv: list[bytes], by: bytes | None = None, reverse: bool | None = None) -> Reply:
    options = _read_options(db, argv[4:], by, reverse, stores=False)
    find = _finder(db, options, argv[2], argv[3])
    found = db.peek_as(argv[1], SortedSet)
    if found is None:
        return missing_key(db, argv, NULL_ARRAY) if options.needs_key else []
    first, end = find(found)
    if end - first > LISTED_MAX:
        db.keyspace.spend_on_reply(len(found) // REFERRED_PER_UNIT)
    return range_reply(found, first, end, reverse=options.reverse, with_scores=options.with_scores)


def range_reply(found: SortedSet, first: int, end: int, *, reverse: bool, with_scores: bool) -> Reply:
    """The members from place `first` up to `end`, which is not included."""
    step = -1 if reverse else 1
    if end - first <= LISTED_MAX:
        if with_scores:
            return Pairs([(name, score) for score, name in found.pairs(first, end)[::step]])
        return as_replies(found.names(first, end)[::step])
    if found.is_compact:
        return pairs_reply(found.pairs(first, end)[::step], with_scores=with_scores)
    items = found.lazy_items(first, end, backwards=reverse, with_scores=with_scores)
    return Pairs(items) if with_scores else items


def pairs_reply(pairs: list[Pair], *, with_scores: bool) -> Reply:
    """Make a reply of the pairs. The reply keeps a long list and reads it later, so the caller must not change it."""
    items_of = _names_with_scores if with_scores else _names
    items: list[Any] | LazyItems = (
        LazyItems(len(pairs), lambda: items_of(pairs)) if len(pairs) > LISTED_MAX else [*items_of(pairs)]
    )
    return Pairs(items) if with_scores else items


def _names_with_scores(pairs: Iterable[Pair]) -> Iterator[Any]:
    return map(itemgetter(1, 0), pairs)


def _names(pairs: Iterable[Pair]) -> Iterator[Any]:
    return map(itemgetter(1), pairs)


_listing("zrangebyscore")(partial(_list, by=b"SCORE", reverse=False))
_listing("zrevrangebyscore")(partial(_list, by=b"SCORE", reverse=True))
_listing("zrangebylex")(partial(_list, by=b"LEX", reverse=False))
_listing("zrevrangebylex")(partial(_list, by=b"LEX", reverse=True))


@command(
    "zrangestore",
    -5,
    "write denyoom",
    keys="OW update; RO access at 2",
    cost=costs.walk(members_per_unit=1, key_position=2),
    cost_use="upper limit",
    replaces=True,
)
def zrangestore(db: Database, argv: list[bytes]) -> Reply:
    options = _read_options(db, argv[5:], None, None, stores=True)
    find = _finder(db, options, argv[3], argv[4])
    found = db.fetch_to_remove(argv[2], SortedSet)
    first, end = (0, 0) if found is None else find(found)
    db.keyspace.budget.spend(end - first)
    pairs = [] if found is None else found.pairs(first, end)
    if options.reverse:
        pairs.reverse()
    return store_sorted_set(db, argv[1], {name: score for score, name in pairs})


def store_sorted_set(db: Database, key_name: bytes, members: dict[bytes, float]) -> int:
    """Store a result, or remove the key if the result is empty. Return the number of members."""
    if members:
        costs.add_bytes(db, members)  # those with the same score are compared
        db.replace(key_name, packed(SortedSet.made_of(members, db.keyspace.thresholds)))
    elif db.fetch_stored(key_name) is not None:
        db.remove(key_name)
    return len(members)


# Count


@command("zcount", 4, "readonly fast", keys="RO access", script_steps=5)
def zcount(db: Database, argv: list[bytes]) -> Reply:
    scores = score_range(argv[2], argv[3])
    return _count(db, argv[1], lambda found: found.places_by_score(scores))


@command("zlexcount", 4, "readonly fast", keys="RO access")
def zlexcount(db: Database, argv: list[bytes]) -> Reply:
    return _count(db, argv[1], _by_name(db, argv[2], argv[3]))


def _count(db: Database, key_name: bytes, places: Places) -> int:
    found = db.peek_as(key_name, SortedSet)
    if found is None:
        return 0
    first, end = places(found)
    return end - first


# Remove


@command("zremrangebyrank", 4, "write", keys="RW delete", script_steps=10)
def zremrangebyrank(db: Database, argv: list[bytes]) -> Reply:
    return _remove_range(db, argv[1], _by_place(argv[2], argv[3]))


@command("zremrangebyscore", 4, "write", keys="RW delete", script_steps=10)
def zremrangebyscore(db: Database, argv: list[bytes]) -> Reply:
    scores = score_range(argv[2], argv[3])
    return _remove_range(db, argv[1], lambda found: found.places_by_score(scores))


@command("zremrangebylex", 4, "write", keys="RW delete")
def zremrangebylex(db: Database, argv: list[bytes]) -> Reply:
    return _remove_range(db, argv[1], _by_name(db, argv[2], argv[3]))


def _remove_range(db: Database, key_name: bytes, places: Places) -> int:
    target = db.fetch_to_remove(key_name, SortedSet)
    if target is None:
        return 0
    first, end = places(target)
    if end - first == len(target):
        db.keyspace.deliveries.purge(db.number, key_name)
    remove_places(db, key_name, target, first, end)
    return end - first


def remove_places(db: Database, key_name: bytes, target: SortedSet, first: int, end: int) -> None:
    """Remove the members from place `first` up to `end`, which is not included."""
    if end - first == len(target):
        db.remove(key_name, is_drained=True)
    elif first < end:
        target.discard_at(first, end)
        db.touch(key_name)
