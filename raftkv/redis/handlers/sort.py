"""SORT and SORT_RO: sort the elements of a list, a set or a sorted set.

The elements are compared by their own values, or by values that BY looks up. GET returns looked-up values instead of
the elements. Both take a pattern. For the element ``7``:

    weight_*          the string at the key weight_7
    data_*->price     the field "price" of the hash at the key data_7
    #                 the element itself (only for GET)
"""

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any, Final, NamedTuple, cast

from raftkv.commands.refusals import SYNTAX, WRONG_TYPE, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.packed import packed
from raftkv.redis.engine.reach import Reach
from raftkv.redis.engine.values import Packed, Value, type_name
from raftkv.redis.engine.versions import COUNTED_WORK_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import integer
from raftkv.redis.math.double import c_text, parse_double, plain_doubles
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.list.chunked_list import ChunkedList
from raftkv.redis.types.list.value import List
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.string.rope import ROPE_BYTES_MIN, String
from raftkv.redis.types.zset.value import SortedSet

_SKIPPED_PER_UNIT: Final = 5000
"""How many elements before the offset of LIMIT are skipped in one cost unit."""


def _cost(db: Database, argv: list[bytes]) -> costs.Cost:
    """A page of a list or sorted set in its stored order costs only its own elements (`_stored_part`)."""
    found = db.peek_stored(argv[1])
    if found is not None and type_name(found) in ("list", "zset") and not db.keyspace.is_before(COUNTED_WORK_SINCE):
        with suppress(Refused):
            options = _options(argv[2:], may_store=True)
            if options.is_unsorted:
                page = len(_limit(range(len(found)), options))
                return costs.sort(db, argv, page + min(max(0, options.start), len(found)) // _SKIPPED_PER_UNIT)
    return costs.sort(db, argv)


command: Final = Specs("generic", acl="set sortedset list dangerous", cost=_cost, script_steps=10)


_NOT_NUMBERS: Final = Error("ERR One or more scores can't be converted into double")
_LONG_BYTES_MAX: Final = 1024 * 1024 * 1024
"""The largest total length of the long strings that one SORT looks up."""

_TOO_LONG: Final = Error(
    "ERR the strings that BY or GET look up are too long: together more than 1 GB; nothing was sorted"
)
_OTHER_SLOTS: Final = Error(
    "CROSSSLOT In a spread database, a pattern of BY or GET needs the hash tag of the sorted key before its *"
)


class _Options(NamedTuple):
    """The options of SORT.

    descending: DESC was given.
    as_text: ALPHA was given. Otherwise the values are compared as numbers.
    by: the pattern of BY; None to compare the elements themselves.
    is_unsorted: a BY without an asterisk was given, which means "do not sort". A later BY does not change this.
    start, count_max: the values of LIMIT; a negative count means all.
    get_patterns: the patterns of GET, in their order.
    target: the key to store the result at; None to return it.
    """

    descending: bool = False
    as_text: bool = False
    by: bytes | None = None
    is_unsorted: bool = False
    start: int = 0
    count_max: int = -1
    get_patterns: Sequence[bytes] = ()
    target: bytes | None = None


def _options(args: list[bytes], *, may_store: bool) -> _Options:
    """Read the options. Raises Refused."""
    options, at = _Options(), 0
    get_patterns: list[bytes] = []
    while at < len(args):
        arg, left = args[at].upper(), len(args) - at - 1
        if arg == b"ALPHA":
            options = options._replace(as_text=True)
        elif arg in (b"ASC", b"DESC"):
            options = options._replace(descending=arg == b"DESC")
        elif arg == b"LIMIT" and left >= 2:
            options = options._replace(start=integer(args[at + 1]), count_max=integer(args[at + 2]))
            at += 2
        elif arg == b"STORE" and left >= 1 and may_store:
            options = options._replace(target=args[at + 1])
            at += 1
        elif arg == b"BY" and left >= 1:
            options = options._replace(by=args[at + 1], is_unsorted=options.is_unsorted or b"*" not in args[at + 1])
            at += 1
        elif arg == b"GET" and left >= 1:
            get_patterns.append(args[at + 1])
            at += 1
        else:
            raise Refused(SYNTAX)
        at += 1
    return options._replace(get_patterns=get_patterns)


@command(
    "sort",
    -2,
    "write denyoom",
    keys="RO access; RO access unknown; OW update unknown",
    event="l:sortstore",
    replaces=True,
)
def sort(db: Database, argv: list[bytes], *, may_store: bool = True) -> Reply:
    options = _options(argv[2:], may_store=may_store)
    reach = db.keyspace.reach_of(db.number, argv[1:2] if options.target is None else [argv[1], options.target])
    if reach is not None and not reaches_patterns(reach, [options.by or b"", *options.get_patterns]):
        raise Refused(_OTHER_SLOTS, is_limit=True)
    if may_store and db.overdue:
        db.remove_expired_members(argv)
    found = db.peek(argv[1])
    if options.is_unsorted and isinstance(found, List | SortedSet):
        elements = _stored_part(found, options)
        costs.add_bytes(db, elements, 0, len(options.get_patterns))
    else:
        elements = _elements_of(found)
        costs.add_bytes(db, elements, 1, len(options.get_patterns))
        if not options.is_unsorted:
            elements = _in_order(db, elements, options)
        elif options.target is not None or db.keyspace.is_scripting:
            # As in Redis, a list that is made from a set is always sorted if it is stored or a script gets it.
            elements = _in_order(db, elements, options._replace(by=None, as_text=True))
        elements = _limit(elements, options)
    values: list[bytes | None] = [*elements]
    if options.get_patterns:
        values = _look_up_all(db, options.get_patterns, elements)
    if options.target is None:
        return [*values]
    if values:
        db.replace(options.target, packed(List(ChunkedList(value or b"" for value in values))))
    elif db.fetch_stored(options.target) is not None:
        db.remove(options.target)
    return len(values)


def reaches_patterns(reach: Reach, patterns: list[bytes]) -> bool:
    """Whether these patterns of BY and GET name only keys within reach."""
    return all(reach.has_all_from(pattern.partition(b"*")[0]) for pattern in patterns if b"*" in pattern)


def _stored_part(found: List | SortedSet, options: _Options) -> list[bytes]:
    """Return the elements that LIMIT chooses, in the order in which they are stored, or with DESC from the end. Many
    applications read a long list in pages like this, with GET."""
    places = range(len(found))[:: -1 if options.descending else 1]
    chosen = _limit(places, options)
    if not chosen:
        return []
    first, behind = min(chosen[0], chosen[-1]), max(chosen[0], chosen[-1]) + 1
    if isinstance(found, List):
        elements = found.elements.range(first, behind)
    else:
        elements = found.names(first, behind)
    return elements[::-1] if options.descending else elements


def _elements_of(found: Value | None) -> list[bytes]:
    """The elements in the order in which they are stored. Raises Refused for a value of another type."""
    if found is None:
        return []
    if isinstance(found, List):
        return list(found.elements)
    if isinstance(found, Set):
        return found.listed()
    if isinstance(found, SortedSet):
        return found.names(0, len(found))
    raise Refused(WRONG_TYPE)


def _limit[S: (list[bytes], range)](elements: S, options: _Options) -> S:
    start = max(0, options.start)
    return elements[start:] if options.count_max < 0 else elements[start : start + options.count_max]


def _in_order(db: Database, elements: list[bytes], options: _Options) -> list[bytes]:
    """Sort the elements by their own values or by those that BY looks up. Raises Refused."""
    by = options.by
    values: Sequence[bytes | None] = elements if by is None else _look_up_all(db, (by,), elements)
    if not options.as_text:
        return _in_order_of_numbers(elements, _as_numbers(values), descending=options.descending)
    if options.target is None:  # then Redis compares up to the first NUL byte, as the C library does
        values = [value if value is None or 0 not in value else value[: value.index(0)] for value in values]
    if None in values:  # a missing value comes before all others, also before an empty one
        values = [b"" if value is None else b"+" + value for value in values]
    return _sorted_by(elements, values, descending=options.descending)


def _sorted_by(elements: list[bytes], values: Sequence[Any], *, descending: bool) -> list[bytes]:
    """Sort each element by the value at its position. Elements with equal values keep their order."""
    # `sorted` asks for the key of each element in turn, and `next(rest, element)` returns the next value. To sort
    # positions instead takes twice as long.
    return sorted(elements, key=partial(next, iter(values)), reverse=descending)


def _in_order_of_numbers(elements: list[bytes], numbers: list[float], *, descending: bool) -> list[bytes]:
    """Sort the elements by their numbers, and those with the same number by their texts."""
    ordered = _sorted_by(elements, numbers, descending=descending)
    different = len(set(numbers))
    if different == len(elements) or different == len(set(elements)):
        return ordered  # this is much quicker than to compare pairs
    pairs = sorted(zip(sorted(numbers, reverse=descending), ordered, strict=True), reverse=descending)
    return [element for _, element in pairs]


def _as_numbers(values: Sequence[bytes | None]) -> list[float]:
    """Convert all values to numbers. Raises Refused."""
    numbers = None if None in values else plain_doubles(cast(Sequence[bytes], values))
    return numbers or [_as_number(value) for value in values]


def _as_number(text: bytes | None) -> float:
    """Convert a value to a number. A missing or empty value counts as 0. Raises Refused."""
    if text is None:
        return 0.0
    text = c_text(text)
    number = parse_double(text) if text else 0.0
    if number is None:
        raise Refused(_NOT_NUMBERS)
    return number


def _look_up_all(db: Database, patterns: Sequence[bytes], elements: list[bytes]) -> list[bytes | None]:
    """Look up all patterns for the first element, then all patterns for the second one, and so on. Raises Refused."""
    found = [_look_up(db, pattern, element) for element in elements for pattern in patterns]
    # Check the lengths before converting ropes to bytes: twenty sparse strings would take 10 GB of memory.
    long_bytes = sum(size for each in found if each is not None and (size := len(each)) >= ROPE_BYTES_MIN)
    if long_bytes > _LONG_BYTES_MAX and db.keyspace.budget.refuses_repeated:
        raise Refused(_TOO_LONG, is_limit=True)
    return [each if each is None else each[:] for each in found]


def _look_up(db: Database, pattern: bytes, element: bytes) -> String | None:
    """Return the value of a pattern for an element; None if there is no such string."""
    if pattern == b"#":
        return element
    before, star, after = pattern.partition(b"*")
    if not star:
        return None
    after, arrow, field = after.partition(b"->")
    if arrow and not field:
        after += arrow
    key = before + element + after
    if db.keyspace.observers is not None:
        db.keyspace.observers.on_read(db.number, [key])
    found = db.peek_stored(key)
    if field:
        return found.members.get(field) if isinstance(found, (Hash, Packed)) and found.type_name == "hash" else None
    return found if isinstance(found, String) else None


command("sort_ro", -2, "readonly", keys="RO access; RO access unknown")(partial(sort, may_store=False))
