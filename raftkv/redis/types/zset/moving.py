"""Commands that move members from one sorted set to another: ZMOVE and ZMOVEMEMBER. BZMOVE is in handlers/blocking.py.

A member keeps its score, and replaces the score that it had in the target. Nothing moves from a key to itself.
"""

from typing import Any, Final, NamedTuple

from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import NULL_ARRAY, Error, LazyItems, Reply, wrong_arity
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import NO_COUNT, at_least
from raftkv.redis.types.order import Pair
from raftkv.redis.types.zset.commands import NOT_BOTH_XX_NX, remove_from_end
from raftkv.redis.types.zset.ranges import remove_places, score_range
from raftkv.redis.types.zset.value import ScoreRange, SortedSet

command: Final = Specs("sorted-set", acl="sortedset")

MOVING: Final[dict[str, Any]] = {
    "only_moves": True,
    "keys": "RW access delete; RW update at 2",
    "version": 20,
    "in_redis": False,
}
"""What the specs of these commands share."""

_COUNT_NOT_POSITIVE: Final = Error("ERR Number of members must be a positive integer")
_COUNT_DIFFERS: Final = Error("ERR The `num-members` parameter must match the number of arguments")
_NO_MEMBERS: Final = Error("ERR Mandatory argument MEMBERS is missing")


class MovedRange(NamedTuple):
    """Up to `most` members with the lowest or the highest scores. `scores`: only those in this range count."""

    lowest: bool
    most: int
    scores: ScoreRange | None = None


def read_end(text: bytes) -> bool:
    """Read MIN or MAX. Return whether it is MIN. Raises Refused."""
    if (end := text.upper()) not in (b"MIN", b"MAX"):
        raise Refused(SYNTAX)
    return end == b"MIN"


def read_count(args: list[bytes], default: int = 1) -> int:
    """Read ``[COUNT count]``. Raises Refused."""
    if not args:
        return default
    if len(args) != 2 or args[0].upper() != b"COUNT":
        raise Refused(SYNTAX)
    return at_least(1, args[1], NO_COUNT)


def read_selection(args: list[bytes]) -> MovedRange:
    """Read the arguments after the keys of ZMOVE. Raises Refused."""
    if args[0].upper() != b"BYSCORE":
        return MovedRange(read_end(args[0]), read_count(args[1:]))
    if len(args) < 3:
        raise Refused(wrong_arity("zmove"))
    scores = score_range(args[1], args[2])
    return MovedRange(lowest=True, most=read_count(args[3:], INT64_MAX), scores=scores)


def read_members(args: list[bytes]) -> tuple[list[bytes], set[bytes]]:
    """Read the arguments after the keys of ZMOVEMEMBER. Return the members and the conditions. Raises Refused."""
    names: list[bytes] = []
    conditions: set[bytes] = set()
    at = 0
    while at < len(args):
        arg = args[at].upper()
        at += 1
        if arg in (b"NX", b"XX") and arg not in conditions:
            conditions.add(arg)
        elif arg == b"MEMBERS" and not names and at < len(args):
            end = at + 1 + at_least(1, args[at], _COUNT_NOT_POSITIVE)
            if end > len(args):
                raise Refused(_COUNT_DIFFERS)
            names, at = args[at + 1 : end], end
        else:
            raise Refused(SYNTAX)
    if not names:
        raise Refused(_NO_MEMBERS)
    if len(conditions) > 1:
        raise Refused(NOT_BOTH_XX_NX)
    return names, conditions


@command("zmove", -4, "write denyoom", cost=costs.moved_members, cost_use="upper limit", **MOVING)
def zmove(db: Database, argv: list[bytes]) -> Reply:
    return move_selected(db, argv[1], argv[2], read_selection(argv[3:]))


def move_selected(db: Database, source_name: bytes, target_name: bytes, selection: MovedRange) -> Reply:
    source = db.fetch_to_remove(source_name, SortedSet)
    if source is None or db.fetch_to_remove(target_name, SortedSet) is source:
        return NULL_ARRAY
    first, end = (0, len(source)) if selection.scores is None else source.places_by_score(selection.scores)
    count = min(selection.most, end - first)
    if count > 1:
        db.keyspace.budget.spend(count * costs.MOVED_MEMBER_COST)
    if selection.scores is None:
        pairs = remove_from_end(db, source_name, source, count, lowest=selection.lowest)
    else:
        pairs = source.pairs(first, first + count)
        remove_places(db, source_name, source, first, first + count)
    return _add_moved(db, target_name, pairs)


@command("zmovemember", -6, "write denyoom", **MOVING)
def zmovemember(db: Database, argv: list[bytes]) -> Reply:
    """NX and XX ask whether the target has a member. One that fails the condition stays in the source."""
    names, conditions = read_members(argv[3:])
    source = db.fetch_to_remove(argv[1], SortedSet)
    if source is None or (target := db.fetch_to_remove(argv[2], SortedSet)) is source:
        return NULL_ARRAY
    if conditions:
        present = () if target is None else target.members
        names = [name for name in names if (name in present) == (b"XX" in conditions)]
    pairs: list[Pair] = []
    for name in names:
        if (score := source.members.get(name)) is not None:
            source.discard(name)
            pairs.append((score, name))
    if pairs:
        db.touch_or_remove(argv[1], source)
    return _add_moved(db, argv[2], pairs)


def _add_moved(db: Database, target_name: bytes, pairs: list[Pair]) -> Reply:
    """Add the members that have left the source, and return the reply."""
    if not pairs:
        return NULL_ARRAY
    target = db.fetch_to_add(target_name, SortedSet, [name for _, name in pairs])
    is_changed = False
    for score, name in pairs:
        if target.members.get(name) != score:
            target.set_score(name, score, db.keyspace.thresholds)
            is_changed = True
    if is_changed:
        db.put_or_touch(target_name, target)
    if len(pairs) > LISTED_MAX:
        return LazyItems(len(pairs), lambda: ([name, score] for score, name in pairs))
    return [[name, score] for score, name in pairs]
