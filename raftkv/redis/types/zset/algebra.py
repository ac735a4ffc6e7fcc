"""Commands that combine several sorted sets: ZUNION, ZINTER, ZDIFF, their STORE forms, and ZINTERCARD.

The input may also have plain sets. Their members have the score 1.
"""

from collections.abc import Callable, Iterable, Mapping
from functools import partial
from math import isnan
from operator import add
from typing import Final, NamedTuple

from raftkv.commands.refusals import NEGATIVE_LIMIT, SYNTAX, WRONG_TYPE, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.values import Packed
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import at_least, double, integer
from raftkv.redis.types.set.algebra import count_within, within, without
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.zset.ranges import pairs_reply, store_sorted_set
from raftkv.redis.types.zset.value import SortedSet

command: Final = Specs("sorted-set", acl="sortedset")

_NOT_A_WEIGHT: Final = Error("ERR weight value is not a float")


class _Input(NamedTuple):
    """One of the sets, with its weight."""

    scores: Mapping[bytes, float | None]
    """Name -> score; a plain set has None or an integer there, which is no score."""

    weight: float
    is_counted: bool
    """Whether each member has the score 1, for AGGREGATE COUNT."""

    def weighted(self, names: list[bytes]) -> list[float]:
        """Return the scores of these members, multiplied by the weight."""
        weight = self.weight
        if self.is_counted:
            return [weight] * len(names)
        scores = map(self.scores.get, names)
        return _without_nan([weight * score if type(score) is float else weight for score in scores])


def _without_nan(values: Iterable[float]) -> list[float]:
    """Replace NaN, the result of adding or multiplying certain infinities, by 0, as Redis does."""
    return [0.0 if isnan(value) else value for value in values]


Aggregate = Callable[[float, float], float]
_AGGREGATES: Final[dict[bytes, Aggregate]] = {b"SUM": add, b"MIN": min, b"MAX": max, b"COUNT": add}


class _Request(NamedTuple):
    """What the client asks for. `limit`: stop after this number of members; 0 for all."""

    inputs: list[_Input]
    aggregate: Aggregate
    with_scores: bool
    limit: int


def _read_request(db: Database, argv: list[bytes], at: int, allowed: frozenset[bytes]) -> _Request:
    """Read ``numkeys key [key ...]`` and the options from position `at` on. `allowed`: the options that the command
    has. Raises Refused."""
    count = integer(argv[at])
    if count < 1:
        raise Refused(Error(f"ERR at least 1 input key is needed for '{argv[0].lower().decode()}' command"))
    names, args = argv[at + 1 : at + 1 + count], argv[at + 1 + count :]
    if len(names) < count:
        raise Refused(SYNTAX)
    scores_at = {name: _scores(db, name) for name in dict.fromkeys(names)}  # so no key is unpacked twice
    found = [scores_at[name] for name in names]
    weights, with_scores, limit = [1.0] * count, False, 0
    aggregate = b"SUM"
    position = 0  # to cut off what was read would take hours if an option is repeated a million times
    while position < len(args):
        arg, left = args[position].upper(), len(args) - position - 1
        position += 1
        if arg not in allowed:
            raise Refused(SYNTAX)
        if arg == b"WEIGHTS" and left >= count:
            weights = [double(text, _NOT_A_WEIGHT) for text in args[position : position + count]]
            position += count
        elif arg == b"AGGREGATE" and left and args[position].upper() in _AGGREGATES:
            aggregate = args[position].upper()
            if aggregate == b"COUNT" and not db.keyspace.has_0_3_options:
                raise Refused(SYNTAX)
            position += 1
        elif arg == b"WITHSCORES":
            with_scores = True
        elif arg == b"LIMIT" and left:
            limit = at_least(0, args[position], NEGATIVE_LIMIT)
            position += 1
        else:
            raise Refused(SYNTAX)
    inputs = [_Input(scores, weight, aggregate == b"COUNT") for scores, weight in zip(found, weights, strict=True)]
    return _Request(inputs, _AGGREGATES[aggregate], with_scores, limit)


def _scores(db: Database, name: bytes) -> Mapping[bytes, float | None]:
    found = db.peek_stored(name)
    if found is None:
        return {}
    if isinstance(found, (SortedSet, Set, Packed)) and found.type_name in ("zset", "set"):
        return found.members
    raise Refused(WRONG_TYPE)


# Combine the inputs. The result is name -> score.


def _union(request: _Request) -> dict[bytes, float]:
    result: dict[bytes, float] = {}
    aggregate = request.aggregate
    for each in sorted([each for each in request.inputs if each.scores], key=lambda each: len(each.scores)):
        names = [*each.scores]
        for name, score in zip(names, each.weighted(names), strict=True):
            total = aggregate(result[name], score) if name in result else score
            result[name] = 0.0 if isnan(total) else total
    return result


def _intersection(request: _Request) -> dict[bytes, float]:
    smallest, *others = sorted(request.inputs, key=lambda each: len(each.scores))
    names = [*within(smallest.scores, (each.scores for each in others))]
    if not names:
        return {}
    scores = smallest.weighted(names)
    for each in others:
        scores = _without_nan(map(request.aggregate, scores, each.weighted(names), strict=False))
    return dict(zip(names, scores, strict=True))


def _difference(request: _Request) -> dict[bytes, float]:
    first, *others = request.inputs
    names = [*without(first.scores, (each.scores for each in others))]
    return dict(zip(names, first.weighted(names), strict=True))


Combine = Callable[[_Request], dict[bytes, float]]
_WEIGHING: Final = frozenset({b"WEIGHTS", b"AGGREGATE"})
_OPTIONS: Final[dict[Combine, frozenset[bytes]]] = {
    _union: _WEIGHING,
    _intersection: _WEIGHING,
    _difference: frozenset(),
}


def _list(combine: Combine, db: Database, argv: list[bytes]) -> Reply:
    request = _read_request(db, argv, 1, _OPTIONS[combine] | {b"WITHSCORES"})
    members = combine(request)
    if not db.keyspace.is_scripting:  # a script counts the bytes when it reads the reply
        costs.add_bytes(db, members)  # those with the same score are compared
    pairs = sorted(zip(members.values(), members, strict=True))
    return pairs_reply(pairs, with_scores=request.with_scores)


def _store(combine: Combine, db: Database, argv: list[bytes]) -> Reply:
    if db.overdue:
        db.remove_expired_members(argv)
    return store_sorted_set(db, argv[1], combine(_read_request(db, argv, 2, _OPTIONS[combine])))


_reading: Final = partial(command, arity=-3, flags="readonly", keys="RO access counted at 1")
_reading("zunion", cost=costs.sorted_set_union(1))(partial(_list, _union))
_reading("zinter", cost=costs.sorted_set_intersection(1))(partial(_list, _intersection))
_reading("zdiff", cost=costs.counted_sets(1, costs.first_size))(partial(_list, _difference))

_storing: Final = partial(
    command, arity=-4, flags="write denyoom", keys="OW update; RO access counted at 2", replaces=True
)
_storing("zunionstore", cost=costs.sorted_set_union(2))(partial(_store, _union))
_storing("zinterstore", cost=costs.sorted_set_intersection(2))(partial(_store, _intersection))
_storing("zdiffstore", cost=costs.counted_sets(2, costs.first_size))(partial(_store, _difference))


@_reading("zintercard", cost=costs.ending_early(costs.sorted_set_intersection(count_position=1)))
def zintercard(db: Database, argv: list[bytes]) -> Reply:
    request = _read_request(db, argv, 1, frozenset({b"LIMIT"}))
    smallest, *others = sorted([each.scores for each in request.inputs], key=len)
    return count_within(db, argv[2 : 2 + len(request.inputs)], smallest, others, request.limit)
