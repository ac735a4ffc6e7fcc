"""How much work a command will be, computed before it is executed.

The work of most commands follows from the length of the command line: GET, HSET, ZADD. Their specs have no cost. DEL
and SMEMBERS have none either, because their work is done later, a slice at a time. SPOP, ZPOPMIN and LTRIM have none,
because nobody can remove more members than somebody has added.

The other commands can be much work though they are short, such as ``SORT list`` on a long list. The spec of such a
command has a field `cost`: a function from this module. It returns the number of *cost units* that the command will
take; a cost unit is about a microsecond (raftkv/redis/engine/limits.py).

The rules for a cost function:

- It looks only at the arguments and at the sizes of values. So it is quick, and all members count the same.
- It does not complain about wrong arguments. The command itself refuses them, which is no work.
- It charges only work that is certain. If a command can end early, its handler counts the rest (`add_work`).
- It changes only with the machine's version. Otherwise members would refuse different commands, and diverge.
"""

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from raftkv.commands.command import Command
from raftkv.commands.numbers import INT64_MAX, parse_integer
from raftkv.commands.replies import Reply
from raftkv.redis.engine.database import Database, Handler
from raftkv.redis.engine.limits import NEW_BYTES_PER_UNIT, edit_cost
from raftkv.redis.engine.values import LISTED_MAX, Stored, type_name
from raftkv.redis.engine.versions import (
    COUNTED_WORK_SINCE,
    DATABASES_COUNT_SINCE,
    MEDIUM_COLLECTIONS_SINCE,
    REDIS_8_REPLIES_SINCE,
    SMALL_COLLECTIONS_SINCE,
)
from raftkv.redis.handlers.arguments import asks_for_names, index_range, remembering
from raftkv.redis.rdb import type_numbers
from raftkv.redis.types.expiring import Expiring
from raftkv.redis.types.list.chunked_list import CHUNK_MAX
from raftkv.redis.types.list.value import List
from raftkv.redis.types.stream.value import Stream
from raftkv.redis.types.string.rope import EDIT_BYTES_MAX, STRING_BYTES_MAX, Rope


class Cost(msgspec.Struct, frozen=True, gc=False):
    """The work of one command.

    units: the cost units that are charged before it begins.
    repeated: how many of these cost units come from the arguments alone, beyond one walk over the data. For instance,
        ZUNION of one key, given ten times, walks over the data ten times: nine of the ten walks are repeated.
    further: the most that its handler adds with `add_work`.
    """

    units: int = 0
    repeated: int = 0
    further: int = 0

    @property
    def estimate(self) -> int:
        """The worst case. It may admit a transaction or split a pipeline, but must not refuse anything."""
        return self.units + self.further


CostFunction = Callable[[Database, list[bytes]], Cost]

STRING_BYTES_PER_UNIT: Final = 1024
"""How many bytes of a string are read or copied in one cost unit."""

PAYLOAD_BYTES_PER_UNIT: Final = 32
"""How many bytes of a payload for DUMP or RESTORE are written or read in one cost unit."""

_MEMBER_BYTES_PER_UNIT: Final = 4
"""The same for a payload with members, which become objects."""

_COMPRESSED: Final = b"\xc3"
"""The first byte of each compressed string in a payload. A few of its bytes may become hundreds of members."""

_DIGITS_PER_UNIT: Final = 64
"""How many digits of a floating-point number are computed in one cost unit."""

_SEEK_COST: Final = 8
"""The cost units to find the first element in a large value."""

_PATTERN_BYTE_COST: Final = 16
"""The cost units to translate one byte of a pattern such as ``user:*``."""

_TRANSLATED_BYTES_PER_UNIT: Final = 32
"""How many bytes of a pattern are examined in one cost unit, if it is translated already."""


def spending(spec: Command, handler: Handler) -> Handler:
    """Return a handler that first takes the cost units of the command from the budget, if the spec asks for that."""
    cost = spec.cost
    if cost is None or spec.cost_use != "spent first":
        return handler

    def spend(db: Database, argv: list[bytes]) -> Reply:
        needed = cost(db, argv)
        db.keyspace.budget.spend(needed.units, needed.repeated)
        return handler(db, argv)

    return spend


def add_work(db: Database, units: int) -> None:
    """Count the work of a command that can end early. Older entries have paid for its worst case."""
    if units and not db.keyspace.is_before(COUNTED_WORK_SINCE):
        db.keyspace.budget.add(units)


def ending_early(worst_case: CostFunction) -> CostFunction:
    """The cost of a command whose handler calls `add_work`."""

    def cost(db: Database, argv: list[bytes]) -> Cost:
        worst = worst_case(db, argv)
        if not worst.units or db.keyspace.is_before(COUNTED_WORK_SINCE):
            return worst
        return Cost(min(worst.units, _SEEK_COST), worst.repeated, further=worst.units)

    return cost


def add_bytes(db: Database, elements: Iterable[bytes], times: int = 1, copies: int = 0) -> None:
    """Count the work of reading each byte of `elements`, `times` times. Nobody knows this work before the command
    starts, and a script can ask for it thousands of times. `copies`: how often the arguments have each element copied.
    Raises Refused if they do so too often."""
    if not db.keyspace.is_first_version:
        size = sum(map(len, elements))
        db.keyspace.budget.add((times + copies) * size // NEW_BYTES_PER_UNIT, copies * size // STRING_BYTES_PER_UNIT)


def add_digits(db: Database, number: bytes) -> None:
    """Count the work for a number such as 1e4900, which has thousands of digits."""
    if len(number) > _DIGITS_PER_UNIT and not db.keyspace.is_first_version:
        db.keyspace.budget.add(len(number) // _DIGITS_PER_UNIT)


def counting_unpacked(db: Database, count: Callable[[int], None]) -> Callable[[int], None] | None:
    """Return a function that counts each compressed string of a payload as work, before the string is unpacked. The
    string may be a hundred times longer than in the payload. `count`: a method of the budget."""
    if db.keyspace.is_first_version:
        return None
    return lambda size: count(size // NEW_BYTES_PER_UNIT)


# Sizes and arguments


def length_of(value: Stored) -> int:
    """The length of a string, or the number of members of a collection. For a stream, these are its entries and groups.
    `len(stream)` looks at each group, and there may be a million of them."""
    return value.length + len(value.groups) if type(value) is Stream else len(value)


def _members(db: Database, name: bytes) -> int:
    """The number of members of the collection at a key; 0 for a string or a missing key."""
    value = db.peek_stored(name)
    return 0 if value is None or type(value) is bytes or type(value) is Rope else length_of(value)


def _string_bytes(db: Database, name: bytes) -> int:
    """The length of the string at a key; 0 for another type or a missing key."""
    value = db.peek_stored(name)
    return len(value) if type(value) is bytes or type(value) is Rope else 0


def _number_at(args: list[bytes], position: int) -> int:
    """The integer at a position; 0 if there is none."""
    number = parse_integer(args[position]) if position < len(args) else None
    return number or 0


def _count_option(argv: list[bytes], start: int, default: int) -> int:
    """The number after the option COUNT; the largest one if the option is repeated."""
    found = [_number_at(argv, at + 1) for at in range(start, len(argv) - 1) if argv[at].upper() == b"COUNT"]
    return max(found, default=default)


def _counted_keys(argv: list[bytes], count_position: int) -> list[bytes]:
    """The keys that follow their number: ``2 key1 key2``."""
    return argv[count_position + 1 : count_position + 1 + max(0, _number_at(argv, count_position))]


# Small collections. A member may have to unpack them (engine/packed.py). All members count this work, whether they do
# it or not.

_ELEMENTS_OF_MEMBER: Final = {"hash": 2, "zset": 2, "set": 1, "list": 1}
_SMALL_ELEMENTS_MAX: Final = 64
_PACKED_MEMBERS_MAX: Final = 512
_PACKED_PER_UNIT: Final = 32
"""How many elements of a packed collection are unpacked in one cost unit."""

_FREE_KEYS: Final = 100
_USED_KEYS_MAX: Final = 1024

_UNPACKING_GROUPS: Final = frozenset({"hash", "set", "sorted-set", "list", "geo"})
_UNPACKING_OTHERS: Final = frozenset({"copy", "dump", "move", "object", "rename", "renamenx", "sort", "sort_ro"})
_NEVER_UNPACKING: Final = frozenset(
    {"hget", "hmget", "hgetall", "hexists", "hlen", "hstrlen", "hkeys", "hvals", "hdel"}
    | {"srem", "sismember", "smembers", "scard", "zrem", "zscore", "zcard", "llen", "lrange"}
)
"""Like a cost function, these sets must not change within a version of the machine."""


def _unpacking_cost(db: Database, name: bytes) -> int:
    value = db.peek_stored(name)
    width = _ELEMENTS_OF_MEMBER.get(type_name(value))
    if value is None or width is None or db.keyspace.is_before(SMALL_COLLECTIONS_SINCE):
        return 0
    elements = width * len(value)
    if db.keyspace.is_before(MEDIUM_COLLECTIONS_SINCE):
        return elements // 2 if elements <= _SMALL_ELEMENTS_MAX else 0
    return elements // _PACKED_PER_UNIT if len(value) <= _PACKED_MEMBERS_MAX else 0


def counting_small(spec: Command, handler: Handler) -> Handler:
    """Return a handler for scripts that first counts each small collection that the script has not used lately. A
    script with few keys pays nothing. If a command has several keys, each of its arguments is taken for one."""
    if spec.name in _NEVER_UNPACKING or not (spec.group in _UNPACKING_GROUPS or spec.name in _UNPACKING_OTHERS):
        return handler
    end = 2 if spec.keys == (1, 1, 1) and len(spec.key_specs) == 1 else None

    def count(db: Database, argv: list[bytes]) -> Reply:
        used = db.keyspace.script_keys
        if end and len(used) < _FREE_KEYS:  # a frequent case
            used.add((db.number, argv[1]))
            return handler(db, argv)
        for name in argv[1:end]:
            if (key := (db.number, name)) not in used:
                used.add(key)
                if len(used) > _FREE_KEYS:
                    if units := _unpacking_cost(db, name):
                        db.keyspace.budget.spend(units)
                    if len(used) > _USED_KEYS_MAX:
                        used.clear()
        return handler(db, argv)

    return count


# One collection


def walk(members_per_unit: int, key_position: int = 1) -> CostFunction:
    """The cost of a command that looks at each member of one collection."""

    def cost(db: Database, argv: list[bytes]) -> Cost:
        return Cost(_members(db, argv[key_position]) // members_per_unit if key_position < len(argv) else 0)

    return cost


def walked_in_script(db: Database, argv: list[bytes], value: Stored) -> int:
    """Return how many elements or bytes count for `Spec.script_walk`. A list is walked from its nearer end."""
    length, name = length_of(value), argv[0].lower()
    if name == b"copy" or db.keyspace.is_before(COUNTED_WORK_SINCE):
        return length
    if name == b"bitcount":
        return _bytes_in_range(argv, length)
    index = abs(_number_at(argv, 2))
    return 2 * max(0, min(index, length - index))


def random_members(db: Database, argv: list[bytes]) -> Cost:
    """The cost of SRANDMEMBER, HRANDFIELD and ZRANDMEMBER. With a negative count they may return a member several
    times, so a small collection can have a very long reply."""
    count = _number_at(argv, 2)
    members = _members(db, argv[1])
    if count >= 0 or not members:
        return Cost(min(count, members))
    if -count > INT64_MAX // (len(argv) - 2):  # the command itself refuses so large a count
        return Cost()
    return Cost(-count, max(0, -count - members))


def _scan(cursor_position: int) -> CostFunction:
    def cost(db: Database, argv: list[bytes]) -> Cost:
        if len(argv) <= cursor_position + 1:
            return Cost()
        members = _members(db, argv[1]) if cursor_position == 2 else len(db.values)
        args = argv[cursor_position + 1 :]
        is_in_pairs = not (db.keyspace.has_0_3_options and asks_for_names(args))
        names = min(_count_option(argv, cursor_position + 1, 0), members)
        return Cost(names + sum([_pattern_cost(db, each) for each in (args[1::2] if is_in_pairs else args)]))

    return cost


def _pattern_cost(db: Database, pattern: bytes) -> int:
    """Return the cost of translating a pattern. Only a script's last pattern counts as translated, because a script can
    use more than the cache holds."""
    if pattern == db.keyspace.script_pattern:
        return len(pattern) // _TRANSLATED_BYTES_PER_UNIT
    return len(pattern) * _PATTERN_BYTE_COST


scan_keys: Final = _scan(cursor_position=1)
scan_members: Final = _scan(cursor_position=2)


def sort(db: Database, argv: list[bytes], members_max: int = INT64_MAX) -> Cost:
    members = min(_members(db, argv[1]), members_max)
    patterns = [argv[at + 1] for at in range(2, len(argv) - 1) if argv[at].upper() in (b"GET", b"BY")]
    # For each member and each pattern, SORT builds a key as long as the pattern, and looks it up.
    lookup_bytes = len(patterns) * STRING_BYTES_PER_UNIT // 3 + sum(map(len, patterns))
    repeated = members * lookup_bytes // STRING_BYTES_PER_UNIT
    return Cost(members * 2 + repeated, repeated)


def copy(db: Database, argv: list[bytes]) -> Cost:
    """The cost of COPY. The copy of a list shares nearly all of its memory with the list (`ChunkedList.copy`)."""
    stream = _stream(db, argv, 1)
    if stream is not None:  # the next command may need its own copy of a group with all consumers
        return Cost(len(stream) // 5)
    if isinstance(stored := db.values.get(argv[1]), Expiring):  # expired fields are copied, too
        return Cost(len(stored) // 5 + len(stored.deadlines))
    members = _members(db, argv[1])
    if type_name(db.peek_stored(argv[1])) != List.type_name:
        return Cost(members // 5)
    if db.keyspace.is_first_version:
        return Cost()
    return Cost(min(members, 2 * CHUNK_MAX) // _REFERENCES_PER_UNIT + members // _SHARED_PER_UNIT)


def moved_elements(db: Database, argv: list[bytes]) -> Cost:
    """The cost of LMOVEM and BLMOVEM. Their count is the last argument but one."""
    return Cost(min(max(0, _number_at(argv, len(argv) - 2)), _members(db, argv[1])) // MOVED_PER_UNIT)


MOVED_PER_UNIT: Final = 3
"""How many elements move from one list to another in one cost unit."""


def moved_members(db: Database, argv: list[bytes]) -> Cost:
    """The most that ZMOVE and BZMOVE can cost."""
    count = _count_option(argv, 4, INT64_MAX if argv[3].upper() == b"BYSCORE" else 0)
    return Cost(min(count, _members(db, argv[1])) * MOVED_MEMBER_COST if count > 1 else 0)


MOVED_MEMBER_COST: Final = 2
"""The cost units to move a member from one sorted set to another."""


def memory_usage(db: Database, argv: list[bytes]) -> Cost:
    stream = _stream(db, argv, 2)
    if stream is not None:
        return Cost(_groups_and_consumers(stream))
    if len(argv) < 5:
        return Cost()
    members = _members(db, argv[2])
    return Cost(min(_number_at(argv, 4) or members, members) // 2)


_REFERENCES_PER_UNIT: Final = NEW_BYTES_PER_UNIT // 8
"""How many elements of a list are copied in one cost unit."""

_SHARED_PER_UNIT: Final = 5000
"""How many elements of a list are shared with its copy in one cost unit."""


# Several collections


LeadingSize = Callable[[list[int]], int]
"""The sizes of the operands -> how many members of each a command looks at, at most."""


def _each_set_once(db: Database, names: list[bytes], leading: LeadingSize) -> Cost:
    sizes = {name: _members(db, name) for name in names}
    if not sizes or db.keyspace.is_before(COUNTED_WORK_SINCE):
        return Cost(sum(sizes.values()) // 2)
    most = leading([*sizes.values()])
    unpacking = sum([_unpacking_cost(db, name) for name, size in sizes.items() if size > most])
    return Cost(sum([min(size, most) for size in sizes.values()]) // 2 + unpacking)


def sets(first_key: int, leading: LeadingSize) -> CostFunction:
    """The cost of a command that looks at each set once, however often the client names it. All arguments from position
    `first_key` on are keys."""
    return lambda db, argv: _each_set_once(db, argv[first_key:], leading)


def counted_sets(count_position: int, leading: LeadingSize) -> CostFunction:
    """Like `sets`, for a command that has the number of keys before the keys."""
    return lambda db, argv: _each_set_once(db, _counted_keys(argv, count_position), leading)


def first_size(sizes: list[int]) -> int:
    """The `LeadingSize` of a difference. That of a union is `max`, and that of an intersection `min`."""
    return sizes[0]


def add_lookups(db: Database, names: list[bytes], members: int) -> None:
    """Count the work to look for so many members in each of these keys."""
    distinct = set(names)
    add_work(db, max(members * len(distinct) // 2, sum([_unpacking_cost(db, name) for name in distinct])))


def _each_name(
    cost_for: Callable[[list[int]], int],
    names_in: Callable[[list[bytes]], list[bytes]],
    size_of: Callable[[Database, bytes], int],
) -> CostFunction:
    """The cost of a command that works on a value as often as the client names its key. `cost_for` gets the size of
    each value."""

    def cost(db: Database, argv: list[bytes]) -> Cost:
        names = names_in(argv)
        if len(names) == 1:
            return Cost(cost_for([size_of(db, names[0])]))
        sizes = {name: size_of(db, name) for name in names}
        units = cost_for([sizes[name] for name in names])
        return Cost(units, 0 if len(sizes) == len(names) else units - cost_for([*sizes.values()]))

    return cost


def sorted_set_union(count_position: int) -> CostFunction:
    return _each_name(sum, lambda argv: _counted_keys(argv, count_position), _members)


def sorted_set_intersection(count_position: int) -> CostFunction:
    """The cost of looking for each member of the smallest sorted set in all the others."""
    searching = _each_name(
        lambda sizes: min(sizes, default=0) * len(sizes), lambda argv: _counted_keys(argv, count_position), _members
    )

    def cost(db: Database, argv: list[bytes]) -> Cost:
        found, names = searching(db, argv), set(_counted_keys(argv, count_position))
        unpacking = sum(_unpacking_cost(db, name) for name in names) if len(names) > 2 else 0
        return Cost(max(found.units, unpacking), found.repeated)

    return cost


# Keys and databases


def match_keys(db: Database, argv: list[bytes]) -> Cost:
    """The cost of KEYS. ``KEYS *`` compares nothing, and its reply is made a slice at a time."""
    return Cost(0 if argv[1] == b"*" else len(db.values) // 6 + len(argv[1]) * _PATTERN_BYTE_COST)


def random_key(db: Database, argv: list[bytes]) -> Cost:  # noqa: ARG001
    """The cost of RANDOMKEY if nearly all keys have just expired. It then looks for one that exists."""
    return Cost(len(db.values) // _PEEKED_PER_UNIT if db.overdue else 0)


_PEEKED_PER_UNIT: Final = 4
"""How many keys are looked at in one cost unit."""


def watched_keys(db: Database, argv: list[bytes]) -> Cost:  # noqa: ARG001
    """The cost of commands that replace whole databases: they look at each watched key."""
    return Cost(db.keyspace.watches.count)


def all_databases(db: Database, argv: list[bytes]) -> Cost:  # noqa: ARG001
    """The cost of FLUSHALL: it looks at each database, and at each watched key."""
    databases = 0 if db.keyspace.is_before(DATABASES_COUNT_SINCE) else len(db.keyspace.databases)
    return Cost(databases + db.keyspace.watches.count)


def dump(db: Database, argv: list[bytes]) -> Cost:
    stream = _stream(db, argv, 1)
    if stream is not None:
        return Cost(len(stream))
    return Cost(_members(db, argv[1]) + _string_bytes(db, argv[1]) // PAYLOAD_BYTES_PER_UNIT)


def restore(db: Database, argv: list[bytes]) -> Cost:  # noqa: ARG001
    return Cost(len(argv[3]) // PAYLOAD_BYTES_PER_UNIT)


def restoring_cost(payload: bytes) -> int:
    """Return about how many cost units RESTORE will take. A pipeline ends when it has too many. Nobody knows the
    members and compressed strings of a payload before they are read, and then `Budget.add` counts them."""
    is_string = payload[:1] == bytes([type_numbers.STRING])
    if _COMPRESSED in (payload[1:2] if is_string else payload):
        return len(payload)
    return len(payload) // (PAYLOAD_BYTES_PER_UNIT if is_string else _MEMBER_BYTES_PER_UNIT)


# Strings


def read_string(db: Database, argv: list[bytes]) -> Cost:
    return Cost(_string_bytes(db, argv[1]) // STRING_BYTES_PER_UNIT)


def read_range(db: Database, argv: list[bytes]) -> Cost:
    """The cost of GETRANGE and BITCOUNT."""
    length = _string_bytes(db, argv[1])
    if length < STRING_BYTES_PER_UNIT or db.keyspace.is_before(COUNTED_WORK_SINCE):
        return Cost(length // STRING_BYTES_PER_UNIT)
    units = _bytes_in_range(argv, length) // STRING_BYTES_PER_UNIT
    return Cost(max(units, length // _FROZEN_BYTES_PER_UNIT) if units else 0)


_FROZEN_BYTES_PER_UNIT: Final = 1024 * 1024
"""A long reply refers to a frozen copy of the whole string, which takes one cost unit for this many bytes."""


def _bytes_in_range(argv: list[bytes], length: int) -> int:
    """How many bytes of a string ``key [start end [BYTE|BIT]]`` selects."""
    if len(argv) < 4:
        return length
    per_byte = 8 if argv[-1].upper() == b"BIT" else 1
    first, end = index_range(_number_at(argv, 2), _number_at(argv, 3), length * per_byte)
    return (end - first) // per_byte


@ending_early
def bit_offsets(db: Database, argv: list[bytes]) -> Cost:
    """The cost of BITRANGEINTARRAY."""
    length = _string_bytes(db, argv[1])
    if b"BIT" not in map(bytes.upper, argv[4:]):
        length = _bytes_in_range([*argv[:4], b"BYTE"], length)
    limit = _number_at(argv, len(argv) - 1) if argv[-2].upper() == b"LIMIT" else OFFSETS_MAX
    return Cost(length // STRING_BYTES_PER_UNIT + min(8 * length, max(0, limit), OFFSETS_MAX) // OFFSETS_PER_UNIT)


OFFSETS_MAX: Final = 2_000_000
"""The most offsets in a reply of BITRANGEINTARRAY. One SETBIT makes a string with four billion bits."""

OFFSETS_PER_UNIT: Final = 4
"""How many offsets of bits are listed in one cost unit."""


def lcs(db: Database, argv: list[bytes]) -> Cost:
    return Cost((_string_bytes(db, argv[1]) + _string_bytes(db, argv[2])) // 2)


bitop: Final = _each_name(
    lambda sizes: sum(sizes) // STRING_BYTES_PER_UNIT + (max(sizes) if sizes else 0) // NEW_BYTES_PER_UNIT,
    lambda argv: argv[3:],
    _string_bytes,
)


def hyperloglogs(db: Database, argv: list[bytes]) -> Cost:  # noqa: ARG001
    """The cost of PFCOUNT and PFMERGE. All HyperLogLogs have the same number of registers."""
    names = len(argv) - 1
    return Cost(_REGISTERS_COST * names, _REGISTERS_COST * (names - len(set(argv[1:]))) if names > 1 else 0)


_REGISTERS_COST: Final = 200
"""The cost units to read the registers of a HyperLogLog."""


_BIT_IN_ROPE: Final = Cost(EDIT_BYTES_MAX // NEW_BYTES_PER_UNIT)
"""The result of `_edit` for one bit inside a `Rope`. Many clients set bits of long strings all the time, so `setbit`
does not compute this cost again."""


def _edit(db: Database, argv: list[bytes], end: int, edits: int = 1) -> Cost:
    """The cost of edits up to byte number `end`."""
    value = db.peek_stored(argv[1])
    return Cost(edit_cost(value if type(value) is bytes or type(value) is Rope else b"", end, edits))


def setrange(db: Database, argv: list[bytes]) -> Cost:
    return _edit(db, argv, _number_at(argv, 2))


def setbit(db: Database, argv: list[bytes]) -> Cost:
    end = _number_at(argv, 2) // 8
    value = db.peek_stored(argv[1])
    if type(value) is Rope and end <= len(value):
        return _BIT_IN_ROPE
    return _edit(db, argv, end)


def bitfield(db: Database, argv: list[bytes]) -> Cost:
    return _edit(db, argv, min(_highest_byte(argv[2:]), STRING_BYTES_MAX), len(argv) // 4)


@remembering
def _highest_byte(args: list[bytes]) -> int:
    """The highest byte that BITFIELD may use. Offsets stand among types and values. To keep this quick, every number is
    taken for an offset, and the largest one counts. An offset `n` counts bits; an offset `#n` counts integers of up to
    8 bytes."""
    ends = [_number_at([arg[1:]], 0) * 8 if arg[:1] == b"#" else _number_at([arg], 0) // 8 for arg in args]
    return max(ends, default=0)


# Streams


def _stream(db: Database, argv: list[bytes], position: int) -> Stream | None:
    """The stream whose key is at a position; None if there is none."""
    value = db.peek_stored(argv[position]) if position < len(argv) else None
    return value if isinstance(value, Stream) else None


def _stream_length(db: Database, name: bytes) -> int:
    value = db.peek_stored(name)
    return value.length if isinstance(value, Stream) else 0


@ending_early
def stream_range(db: Database, argv: list[bytes]) -> Cost:
    """The cost of XRANGE. A long reply is made later, a piece at a time, but its entries are counted before."""
    return Cost(_stream_length(db, argv[1]) // COUNTED_PER_UNIT)


def listing_cost(db: Database, argv: list[bytes]) -> int:
    """Return the cost units to read the entries that XRANGE lists at once. A pipeline ends when it has too many."""
    if argv[2] == argv[3]:
        return ENTRY_COST
    return ENTRY_COST * min(_count_option(argv, 4, LISTED_MAX), LISTED_MAX, _stream_length(db, argv[1]))


@ending_early
def stream_read(db: Database, argv: list[bytes]) -> Cost:
    """The cost of XREAD and XREADGROUP."""
    at, count, group_name, claims = 1, INT64_MAX, b"", False
    while at < len(argv) and (arg := argv[at].upper()) != b"STREAMS":
        if arg == b"GROUP" and at + 1 < len(argv):
            group_name = argv[at + 1]
        if arg == b"COUNT":
            count = _number_at(argv, at + 1)
            count = count if count > 0 else INT64_MAX
        elif arg in (b"MAXCOUNT", b"CLAIM") and db.keyspace.has_0_3_options:
            claims = claims or arg == b"CLAIM"
            if arg == b"MAXCOUNT" and count == INT64_MAX:
                count = max(1, _number_at(argv, at + 1))
        at += _OPTION_ARGS.get(arg, 1)
    names = argv[at + 1 :]
    del names[len(names) // 2 :]
    is_group = argv[0].upper() == b"XREADGROUP"
    sizes = dict.fromkeys(names, 0)
    for name in sizes:
        pending = _pending(db, name, group_name) if is_group else 0  # a group may still know deleted entries
        claimed = _claiming(db, name, group_name, count) // ENTRY_COST if claims else 0
        sizes[name] = min(count, _stream_length(db, name) + pending) + 1 + claimed
    units = sum(map(sizes.__getitem__, names))
    return Cost(ENTRY_COST * units, ENTRY_COST * (units - sum(sizes.values())))


def stream_info(db: Database, argv: list[bytes]) -> Cost:
    """The cost of XINFO. A long list of groups or consumers is made while it is being sent, but it is sorted before."""
    stream, what = _stream(db, argv, 2), argv[1].upper()
    if stream is not None and what == b"GROUPS":
        return Cost(_groups_and_consumers(stream))
    if stream is not None and what == b"CONSUMERS":
        return Cost(_consumers(stream, argv))
    if len(argv) <= 3:
        return Cost(0 if stream is None or stream.producers is None else len(stream.producers))
    if stream is None:
        return Cost(_members(db, argv[2]))
    shown = _number_at(argv, 5) if len(argv) > 5 else SHOWN_DEFAULT
    if shown <= 0 or db.keyspace.is_before(COUNTED_WORK_SINCE):
        return Cost(len(stream))
    listed = (1 + shown) * (1 + _groups_and_consumers(stream))
    return Cost(min(len(stream), listed + (0 if stream.producers is None else len(stream.producers))))


SHOWN_DEFAULT: Final = 10
"""How many entries each list of XINFO STREAM FULL has without COUNT."""


@ending_early
def stream_pending(db: Database, argv: list[bytes]) -> Cost:
    """The cost of XPENDING."""
    if len(argv) > 3:
        return Cost(_pending(db, argv[1], argv[2]))
    stream = _stream(db, argv, 1)
    return Cost(0 if stream is None else _consumers(stream, argv))


@ending_early
def stream_autoclaim(db: Database, argv: list[bytes]) -> Cost:
    """The cost of XAUTOCLAIM. It looks at ten entries for each one that it may return."""
    count = _count_option(argv, 6, 100)
    return Cost(ENTRY_COST * min(10 * max(0, count), _pending(db, argv[1], argv[2])))


CLAIMED_IDS_MAX: Final = 50_000


def stream_claim(db: Database, argv: list[bytes]) -> Cost:
    """The cost of XCLAIM and XNACK. Each ID may be in another node, and the whole node has to be read."""
    ids = max(0, len(argv) - 5)
    if db.keyspace.is_before(REDIS_8_REPLIES_SINCE):
        return Cost(_NODE_COST * ids, _NODE_COST * ids)
    return Cost(_NODE_COST * min(ids, CLAIMED_IDS_MAX))  # the handlers refuse more


def _claiming(db: Database, name: bytes, group_name: bytes, count: int) -> int:
    """The cost units of CLAIM to find the oldest pending entries, and to read them."""
    stream, pending = _stream(db, [name], 0), _pending(db, name, group_name)
    return 0 if stream is None else pending // ORDERED_PER_UNIT + finding_cost(stream, min(pending, count + PASSED_MAX))


def finding_cost(stream: Stream, count: int) -> int:
    """Return the cost units to find this many entries, which may be anywhere in a stream."""
    return ENTRY_COST * count + _NODE_COST * min(count, stream.node_count)


def _pending(db: Database, name: bytes, group_name: bytes) -> int:
    value = db.peek_stored(name)
    group = value.groups.get(group_name) if isinstance(value, Stream) else None
    return 0 if group is None else len(group.pending)


def _groups_and_consumers(stream: Stream) -> int:
    return sum([1 + len(group.consumers) for group in stream.groups.values()])


def _consumers(stream: Stream, argv: list[bytes]) -> int:
    """The number of consumers in the group that is the last argument."""
    group = stream.groups.get(argv[-1])
    return 0 if group is None else len(group.consumers)


_OPTION_ARGS: Final = {b"GROUP": 3, b"COUNT": 2, b"BLOCK": 2}
"""The options of XREAD and XREADGROUP that have values, and how many arguments each takes, with its name."""

ENTRY_COST: Final = 2
"""The cost units to deliver an entry to a consumer."""

ORDERED_PER_UNIT: Final = 500
"""Among how many pending entries the oldest one is found in one cost unit."""

PASSED_MAX: Final = 100
"""CLAIM passes over pending entries that were deleted. If it meets more than this many, it removes them as XAUTOCLAIM
does. Otherwise each call would have to look at all of them again."""

_NODE_COST: Final = 40
"""The cost units to read a node of a stream."""

COUNTED_PER_UNIT: Final = 1000
"""How many entries of a range are counted in one cost unit."""
