"""Find the keys among the arguments of a command, and the hash slot of a key.

A command's key specs say where its keys are. A key spec has a start (an index, or the argument after a keyword)
and a rule how to continue (a range with a step, or a number of keys that is itself an argument). Key specs cannot
describe SORT, SET, BITFIELD, XREAD and EXEC completely. Redis has extra code for such commands, and so has this file.

A sharded database is divided by hash slots (`slots.py`). Redis Cluster clients use them to find the member for a key.
"""

import re
from binascii import crc_hqx
from collections.abc import Iterator, Mapping, Sequence
from functools import cache
from itertools import compress, product, repeat
from operator import mod, not_
from string import ascii_letters, digits
from typing import Any, Final

from raftkv.commands.command import Command
from raftkv.commands.numbers import parse_integer
from raftkv.compiled import has_compiled

_SORT_VALUES: Final = {b"limit": 2, b"get": 1, b"by": 1}
"""Option of SORT -> how many arguments after it belong to it. STORE is not here: `_target_of_sort` handles it, argument
by argument as in Redis."""

OLD_READ_OPTIONS: Final = {b"block": 1, b"count": 1, b"group": 2, b"noack": 0}
_READ_OPTIONS: Final = {**OLD_READ_OPTIONS, b"claim": 1, b"maxcount": 1, b"maxsize": 1}
"""Option of XREAD or XREADGROUP -> how many arguments after it belong to it. An option that is missing here hides the
keys from the rules of users."""

_CONDITION_ARGS: Final = {b"IFEQ": 3, b"IFNE": 3, b"NX": 2, b"XX": 2}
"""Condition of EXEC -> how many arguments it has, with its name."""

Keys = list[tuple[bytes, list[str]]]
"""(key, flags of its key spec that say what the command does with it)"""


def keys_of(spec: Command, argv: list[bytes]) -> Keys | None:
    """Return the keys of a command, or None if the arguments make no sense."""
    if not spec.key_specs:
        first, last, step = spec.keys
        if not first:
            return []
        stop = last if last >= 0 else len(argv) + last
        return [(argv[position], []) for position in range(first, stop + 1, step or 1)]
    keys: Keys = []
    for key_spec in spec.key_specs:
        if _is_target_of_sort(spec, key_spec):
            positions: Sequence[int] | None = _target_of_sort(argv)
        elif spec.name == "exec":
            positions = keys_of_conditions(argv)
        elif spec.name in ("xread", "xreadgroup"):
            positions = streams_to_read(argv)
        else:
            positions = _positions(key_spec, argv)
        if positions is None:
            return [] if "no_mandatory_keys" in spec.flags else None
        flags = _flags(spec, key_spec, argv)  # once: MSET may have a million keys
        keys += [(argv[position], flags) for position in positions]
    return keys


def _is_target_of_sort(spec: Command, key_spec: Mapping[str, Any]) -> bool:
    return spec.name == "sort" and "OW" in key_spec["flags"]


def _target_of_sort(argv: list[bytes]) -> range:
    """Return the position after the last STORE that is an option, and not the value of another option."""
    found, position = range(0), 2
    while position < len(argv) - 1:
        option = argv[position].lower()
        if option == b"store":
            found = range(position + 1, position + 2)
        position += 1 + _SORT_VALUES.get(option, 0)
    return found


def streams_to_read(argv: list[bytes], options: Mapping[bytes, int] = _READ_OPTIONS) -> range | None:
    """Return the positions of the keys of XREAD: the first half of the arguments after STREAMS. None: the options
    before it make no sense."""
    position = 1
    while position < len(argv) and (option := argv[position].lower()) in options:
        position += 1 + options[option]
    count = len(argv) - position - 1
    if position >= len(argv) or argv[position].lower() != b"streams" or count < 2 or count % 2:
        return None
    return range(position + 1, position + 1 + count // 2)


def keys_of_conditions(argv: list[bytes]) -> list[int] | None:
    """Return the position of the key in each condition of EXEC. None: the conditions make no sense."""
    positions, at = [], 1
    while at < len(argv) and (length := _CONDITION_ARGS.get(argv[at].upper())):
        positions.append(at + 1)
        at += length
    return positions if at == len(argv) else None


def split_streams(argv: list[bytes]) -> list[tuple[bytes, list[bytes]]]:
    """Return each key of XREAD or XREADGROUP, with the same command for this key alone."""
    keys = streams_to_read(argv) or range(0)
    return [(argv[at], [*argv[: keys.start], argv[at], argv[at + len(keys)]]) for at in keys]


def _positions(key_spec: Mapping[str, Any], argv: list[bytes]) -> range | None:
    """Return the positions of the keys that one spec describes, or None if the arguments make no sense."""
    begin = _begin(key_spec["begin_search"], argv)
    find = key_spec["find_keys"]
    if begin is None or find["type"] == "unknown":
        return range(0)
    how = find["spec"]
    if find["type"] == "keynum":
        count_at = begin + how["keynumidx"]
        count = parse_integer(argv[count_at]) if count_at < len(argv) else None
        if count is None or count < 1:
            return None
        first, step = begin + how["firstkey"], how["keystep"]
        last = first + (count - 1) * step
    else:
        first, step = begin, how["keystep"]
        last = _last_of_range(first, how["lastkey"], how["limit"], len(argv))
    return range(first, last + 1, step) if first <= last < len(argv) else None


def _last_of_range(first: int, last: int, limit: int, length: int) -> int:
    """Return the position of the last key. `last` counts from `first`. If it is negative, it counts from the end of all
    arguments, or from the end of the first 1/`limit` of the arguments that are left."""
    if last >= 0:
        return first + last
    return length + last if limit <= 1 else first + (length - first) // limit + last


def _begin(search: Mapping[str, Any], argv: list[bytes]) -> int | None:
    """Return the position where the keys begin, or None if the keyword is missing."""
    how = search["spec"]
    if search["type"] == "index":
        return int(how["index"])
    if search["type"] == "keyword":
        return next(_behind_keyword(how["keyword"].lower().encode(), how["startfrom"], argv), None)
    return None


def _behind_keyword(keyword: bytes, start: int, argv: list[bytes]) -> Iterator[int]:
    """Yield the positions after each `keyword`. The search goes forwards from `start`, or backwards if `start` is
    negative and so counts from the end."""
    positions = range(start, len(argv) - 1) if start >= 0 else range(len(argv) + start, 0, -1)
    return (position + 1 for position in positions if argv[position].lower() == keyword)


def _flags(spec: Command, key_spec: Mapping[str, Any], argv: list[bytes]) -> list[str]:
    """Return what the command does with the keys of this spec."""
    flags: list[str] = [flag for flag in key_spec["flags"] if flag != "variable_flags"]
    if spec.name == "set" and not any(arg.lower() == b"get" for arg in argv[3:]):
        # The spec describes SET with GET, which also reads the key. A condition such as IFEQ looks at the value.
        return ["RW" if any(arg[:2].lower() == b"if" for arg in argv[3:]) else "OW", "update"]
    if spec.name == "delex" and len(argv) == 2:
        return ["RM", "delete"]
    if spec.name == "bitfield" and _only_gets(argv):
        return ["RO", "access"]
    return flags


def _only_gets(argv: list[bytes]) -> bool:
    """Whether this BITFIELD only reads. The answer is False if its arguments make no sense."""
    position = 2
    while position < len(argv):
        length = {b"get": 3, b"overflow": 2}.get(argv[position].lower())
        if length is None or position + length > len(argv):
            return False
        position += length
    return True


SLOTS: Final = 16384


@has_compiled
def hash_slot(key: bytes) -> int:
    """Return the slot of `key`. If the key has text between its first "{" and the next "}", only this text counts."""
    start = key.find(b"{")
    if start >= 0:
        end = key.find(b"}", start + 1)
        if end > start + 1:
            key = key[start + 1 : end]
    return crc_hqx(key, 0) % SLOTS


def hash_slots(keys: Sequence[bytes]) -> Iterator[int]:
    """The slot of each key. Quicker than `hash_slot` for many keys without a hash tag."""
    if b"{" in b"".join(keys):
        return map(hash_slot, keys)
    return map(mod, map(crc_hqx, keys, repeat(0)), repeat(SLOTS))


def tag_of(slot: int, start: bytes = b"") -> bytes:
    """Return four letters or digits that have this slot behind `start`, unless `start` has a hash tag. The checksum is
    linear, so one half tells the other."""
    halves = _halves()
    wanted = ((half, slot ^ crc_hqx(start + half + bytes(2), 0) % SLOTS) for half in halves.values())
    return next(half + halves[rest] for half, rest in wanted if rest in halves)


@cache
def _halves() -> dict[int, bytes]:
    """Slot -> two letters or digits that have it, for about a quarter of the slots."""
    return {hash_slot(half): half for half in map(bytes, product((digits + ascii_letters).encode(), repeat=2))}


_MANY_KEYS: Final = 8
_up_to_tag: Final = re.compile(rb"[^{]*\{[^}]+\}").match


def slots_of_keys(keys: Sequence[bytes]) -> set[int]:
    """Return the slots of these keys, but at most two: a second one is a reason to refuse."""
    if len(keys) > _MANY_KEYS and (tagged := _up_to_tag(keys[0])):  # others that begin like this have its slot
        keys = [keys[0], *compress(keys, map(not_, map(bytes.startswith, keys, repeat(tagged[0]))))]
    slots: set[int] = set()
    for key in keys:
        slots.add(hash_slot(key))
        if len(slots) > 1:
            break
    return slots
