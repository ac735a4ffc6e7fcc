"""Commands on lists: LPUSH, LRANGE, LMOVE and others.

The elements are kept in chunks, so that changes at both ends are quick (chunked_list.py). BLPOP and
the other commands that wait for an element are in blocking.py.
"""

from itertools import islice
from typing import Any, Final, NamedTuple

from raftkv.commands.numbers import INT64_MIN
from raftkv.commands.refusals import INDEX_OUT_OF_RANGE, NO_SUCH_KEY, SYNTAX, Refused
from raftkv.commands.replies import NULL_ARRAY, OK, Error, LazyItems, Reply, as_replies, wrong_arity
from raftkv.commands.specs import Specs
from raftkv.compiled import has_compiled
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.limits import REFERRED_PER_UNIT
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.engine.versions import REDIS_8_REPLIES_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import (
    NO_COUNT,
    at_least,
    index_range,
    integer,
    multi_pop_options,
    option_pairs,
    signed_count,
)
from raftkv.redis.types.list.value import List

command: Final = Specs("list", acl="list")

_ZERO_RANK: Final = Error(
    "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start"
    " from the end of the list"
)


# The ends of a list


@command("lpush", -3, "write denyoom fast", keys="RW insert")
def lpush(db: Database, argv: list[bytes]) -> Reply:
    name, elements = argv[1], argv[2:]
    target = db.fetch_to_add(name, List, elements)
    target.elements.extend_left(elements)
    db.put_or_touch(name, target)
    return len(target)


@command("rpush", -3, "write denyoom fast", keys="RW insert")
@has_compiled
def rpush(db: Database, argv: list[bytes]) -> Reply:
    name, elements = argv[1], argv[2:]
    target = db.fetch_to_add(name, List, elements)
    target.elements.extend_right(elements)
    db.put_or_touch(name, target)
    return len(target)


@command("lpushx", -3, "write denyoom fast", keys="RW insert", event="lpush")
def lpushx(db: Database, argv: list[bytes]) -> Reply:
    return 0 if db.fetch_stored(argv[1]) is None else lpush(db, argv)


@command("rpushx", -3, "write denyoom fast", keys="RW insert", event="rpush")
def rpushx(db: Database, argv: list[bytes]) -> Reply:
    return 0 if db.fetch_stored(argv[1]) is None else rpush(db, argv)


def _pop(db: Database, argv: list[bytes], *, left: bool) -> Reply:
    if len(argv) > 3:
        return wrong_arity("lpop" if left else "rpop")
    count = at_least(0, argv[2]) if len(argv) == 3 else None
    target = db.fetch_to_remove(argv[1], List)
    if target is None:
        return None if count is None else NULL_ARRAY
    if count is None:
        element = target.elements.pop_left() if left else target.elements.pop_right()
        db.touch_or_remove(argv[1], target)
        return element
    return remove_from_end(db, argv[1], target, count, left=left) if count else []


def remove_from_end(db: Database, name: bytes, target: List, count: int, *, left: bool) -> list[Reply] | LazyItems:
    """Remove up to `count` elements from the left or the right end, and return them."""
    length = len(target)
    count = min(count, length)
    if count > LISTED_MAX:
        return _remove_many(db, name, target, count, left=left)
    pop = target.elements.pop_left if left else target.elements.pop_right
    taken = [pop() for _ in range(count)]
    db.touch_or_remove(name, target)
    return as_replies(taken)


def _remove_many(db: Database, name: bytes, target: List, count: int, *, left: bool) -> LazyItems:
    """Like `remove_from_end`, for so many elements that the reply is made slice by slice."""
    elements, length = target.elements, len(target)
    taken = elements.part(0, count) if left else elements.part(length - count, length)
    if count == length:
        db.remove(name, is_drained=True)
    else:
        elements.trim(*((count, length) if left else (0, length - count)))
        db.touch(name)
    return LazyItems(count, lambda: taken if left else reversed(taken))


@command("lpop", -2, "write fast", keys="RW access delete")
def lpop(db: Database, argv: list[bytes]) -> Reply:
    return _pop(db, argv, left=True)


@command("rpop", -2, "write fast", keys="RW access delete")
def rpop(db: Database, argv: list[bytes]) -> Reply:
    return _pop(db, argv, left=False)


def read_lmpop(args: list[bytes]) -> tuple[list[bytes], bool, int]:
    return multi_pop_options(args, b"LEFT", b"RIGHT")


@command("lmpop", -4, "write", keys="RW access delete counted at 1")
def lmpop(db: Database, argv: list[bytes]) -> Reply:
    """Use the first key that has a list."""
    names, left, count_max = read_lmpop(argv[1:])
    for name in names:
        target = db.fetch_to_remove(name, List)
        if target is not None:
            return [name, remove_from_end(db, name, target, count_max, left=left)]
    return NULL_ARRAY


def read_side(arg: bytes) -> bool:
    """Whether the argument is LEFT. Raises Refused unless it is LEFT or RIGHT."""
    side = arg.upper()
    if side not in (b"LEFT", b"RIGHT"):
        raise Refused(SYNTAX)
    return side == b"LEFT"


@command("lmove", 5, "write denyoom", keys="RW access delete; RW insert at 2", only_moves=True)
def lmove(db: Database, argv: list[bytes]) -> Reply:
    return move(db, argv[1], argv[2], from_left=read_side(argv[3]), to_left=read_side(argv[4]))


@command("rpoplpush", 3, "write denyoom", keys="RW access delete; RW insert at 2", only_moves=True)
def rpoplpush(db: Database, argv: list[bytes]) -> Reply:
    return move(db, argv[1], argv[2], from_left=False, to_left=True)


def move(db: Database, source_name: bytes, target_name: bytes, *, from_left: bool, to_left: bool) -> Reply:
    """Source and target may be the same list: then the element moves from one end to the other."""
    source = db.fetch_to_remove(source_name, List)
    if source is None:
        return None
    target = db.fetch_to_remove(target_name, List)  # refuses another type before anything changes
    element = source.elements.pop_left() if from_left else source.elements.pop_right()
    if type(target) is not List:  # missing or packed. If it is the source, the pop has made room.
        target = db.fetch_to_add(target_name, List, [element])
    (target.elements.push_left if to_left else target.elements.push_right)(element)
    db.put_or_touch(target_name, target)
    db.touch_or_remove(source_name, source)
    return element


class MoveOptions(NamedTuple):
    """What LMOVEM moves: from `least` to `most` elements. `keeps_order`: BULK. Otherwise they are pushed one by one."""

    from_left: bool
    to_left: bool
    least: int = 1
    most: int = 1
    keeps_order: bool = False


def read_batch(from_left: bool, to_left: bool, args: list[bytes]) -> MoveOptions:
    """Read ``[COUNT|EXACTLY count OBO|BULK]``. Raises Refused."""
    match [arg.upper() for arg in args]:
        case []:
            return MoveOptions(from_left, to_left)
        case [b"COUNT" | b"EXACTLY" as how, text, order]:
            count = at_least(1, text, NO_COUNT)
            if order in (b"OBO", b"BULK"):
                return MoveOptions(from_left, to_left, count if how == b"EXACTLY" else 1, count, order == b"BULK")
    raise Refused(SYNTAX)


MOVING_BATCH: Final[dict[str, Any]] = {
    "only_moves": True,
    "keys": "RW access delete; RW insert at 2",
    "cost": costs.moved_elements,
    "cost_use": "upper limit",
    "version": 11,
    "in_redis": False,
}
"""What the specs of LMOVEM and BLMOVEM share."""


@command("lmovem", -5, "write denyoom", **MOVING_BATCH)
def lmovem(db: Database, argv: list[bytes]) -> Reply:
    return move_batch(db, argv[1], argv[2], read_batch(read_side(argv[3]), read_side(argv[4]), argv[5:]))


def move_batch(db: Database, source_name: bytes, target_name: bytes, batch: MoveOptions) -> Reply:
    """Return the elements in their new order. All are taken before the first is pushed, also within one list."""
    source = db.fetch_to_remove(source_name, List)
    if source is None or len(source) < batch.least:
        return NULL_ARRAY
    db.fetch_to_remove(target_name, List)  # refuses another type before anything changes
    count = min(batch.most, len(source))
    db.keyspace.budget.spend(count // costs.MOVED_PER_UNIT)
    pop = source.elements.pop_left if batch.from_left else source.elements.pop_right
    moved = [pop() for _ in range(count)]
    is_reversed = not batch.from_left if batch.keeps_order else batch.to_left
    if is_reversed:
        moved.reverse()
    target = db.fetch_to_add(target_name, List, moved)
    if batch.to_left:
        target.elements.extend_left(moved[::-1])
    else:
        target.elements.extend_right(moved)
    db.put_or_touch(target_name, target)
    db.touch_or_remove(source_name, source)
    return LazyItems(count, lambda: moved) if count > LISTED_MAX else as_replies(moved)


# Positions in a list


@command("llen", 2, "readonly fast", keys="RO")
def llen(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], List)
    return 0 if found is None else len(found)


def _read_index(text: bytes, length: int) -> int | None:
    """Return an index that counts from the left; None if it is outside the list. Raises Refused."""
    index = integer(text)
    if index < 0:
        index += length
    return index if 0 <= index < length else None


@command("lindex", 3, "readonly", keys="RO access", script_walk=10_000)
def lindex(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], List)
    if found is None:
        return None
    index = _read_index(argv[2], len(found))
    return None if index is None else found.elements.get(index)


@command("lset", 4, "write denyoom", keys="RW update", script_walk=10_000)
def lset(db: Database, argv: list[bytes]) -> Reply:
    target = db.fetch_to_add(argv[1], List, argv[3:])
    if not target:
        return NO_SUCH_KEY
    index = _read_index(argv[2], len(target))
    if index is None:
        return INDEX_OUT_OF_RANGE
    target.elements.set(index, argv[3])
    db.touch(argv[1])
    return OK


@command("lrange", 4, "readonly", keys="RO access", script_walk=10_000)
def lrange(db: Database, argv: list[bytes]) -> Reply:
    start, stop = integer(argv[2]), integer(argv[3])
    found = db.peek_as(argv[1], List)
    if found is None:
        return []
    first, end = index_range(start, stop, len(found))
    if end - first > LISTED_MAX:
        db.keyspace.spend_on_reply((end - first) // REFERRED_PER_UNIT)
        part = found.elements.part(first, end)
        return LazyItems(len(part), lambda: part)
    return as_replies(found.elements.range(first, end)) if end else []


@command("ltrim", 4, "write", keys="RW delete", script_steps=8)
def ltrim(db: Database, argv: list[bytes]) -> Reply:
    start, stop = integer(argv[2]), integer(argv[3])
    target = db.fetch_to_remove(argv[1], List)
    if target is None:
        return OK
    length = len(target)
    first, end = index_range(start, stop, length)
    if end:
        target.elements.trim(first, end)
        db.touch(argv[1])
        if 2 * (end - first) <= length:  # so packing is less work than it was to add the removed elements
            db.pack(argv[1])
    else:
        db.remove(argv[1])
    return OK


_SEARCHED_PER_UNIT: Final = 25
_search_cost: Final = costs.ending_early(costs.walk(_SEARCHED_PER_UNIT))


@command("linsert", 5, "write denyoom", keys="RW insert", cost=_search_cost)
def linsert(db: Database, argv: list[bytes]) -> Reply:
    _, name, where, pivot, element = argv
    where = where.upper()
    if where not in (b"BEFORE", b"AFTER"):
        return SYNTAX
    target = db.fetch_to_add(name, List, [element])
    if not target:
        return 0
    index = next(target.elements.places_of(pivot, len(target)), None)
    costs.add_work(db, (len(target) if index is None else index) // _SEARCHED_PER_UNIT)
    if index is None:
        return -1
    target.elements.insert(index + (where == b"AFTER"), element)
    db.touch(name)
    return len(target)


@command("lrem", 4, "write", keys="RW delete", cost=_search_cost)
def lrem(db: Database, argv: list[bytes]) -> Reply:
    count = _from_either_end(db, argv[2])
    target = db.fetch_to_remove(argv[1], List)
    if target is None:
        return 0
    removed, searched = target.elements.remove(argv[3], abs(count) or len(target), from_right=count < 0)
    costs.add_work(db, searched // _SEARCHED_PER_UNIT)
    if removed:
        db.touch_or_remove(argv[1], target)
    return removed


@command("lpos", -3, "readonly", keys="RO access", cost=_search_cost, script_steps=5)
def lpos(db: Database, argv: list[bytes]) -> Reply:
    """``LPOS key element [RANK rank] [COUNT count] [MAXLEN length]``. A rank of 2 skips the first match; a negative
    rank searches from the right. Without COUNT the reply is one position instead of an array."""
    rank, count, length_max = _position_options(db, argv[3:])
    found = db.peek_as(argv[1], List)
    if found is None:
        return None if count is None else []
    length = len(found)
    first, count_max = min(abs(rank) - 1, length), 1 if count is None else min(count, length) or length
    places = found.elements.places_of(argv[2], length_max or length, from_right=rank < 0)
    chosen = list(islice(places, first, first + count_max))
    searched = chosen[-1] if len(chosen) == count_max else min(length_max or length, length)
    costs.add_work(db, searched // _SEARCHED_PER_UNIT)
    positions: list[Reply] = [length - 1 - place if rank < 0 else place for place in chosen]
    if count is None:
        return positions[0] if positions else None
    return positions


def _from_either_end(db: Database, text: bytes) -> int:
    """Read a number whose sign tells at which end to begin. Raises Refused."""
    return integer(text) if db.keyspace.is_before(REDIS_8_REPLIES_SINCE) else signed_count(text)


def _position_options(db: Database, args: list[bytes]) -> tuple[int, int | None, int]:
    """Return (rank, count, how many elements to look at; 0 for all). Raises Refused."""
    rank, count, length_max = 1, None, 0
    for arg, text in option_pairs(args, b"RANK", b"COUNT", b"MAXLEN"):
        if arg == b"RANK":
            rank = _from_either_end(db, text)
            if rank == 0:
                raise Refused(_ZERO_RANK)
            if rank == INT64_MIN:  # C cannot negate this number, so Redis 7.0 skips no match
                rank = -1
        elif arg == b"COUNT":
            count = at_least(0, text, Error("ERR COUNT can't be negative"))
        else:
            length_max = at_least(0, text, Error("ERR MAXLEN can't be negative"))
    return rank, count, length_max
