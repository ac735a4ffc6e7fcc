"""Write values in the form in which Redis 7.0 writes them, according to their encoding (OBJECT ENCODING).

Where the order of members matters, the bytes are the same as Redis's. Where it does not matter (hashes and sets with
the encoding "hashtable"), Redis writes members in the order of its hash table, and raftkv in the order of insertion. A
list is cut into nodes as if its elements had been pushed at the right end. In Redis the cuts depend on the history of
the list.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain
from typing import Final

from raftkv.redis.engine.values import Value
from raftkv.redis.rdb import intset, listpack, type_numbers
from raftkv.redis.rdb.fields import FieldWriter
from raftkv.redis.types.hash.expiring_rdb import write_expiring_hash
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.list.value import List
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.stream.rdb import write_stream
from raftkv.redis.types.stream.value import Stream
from raftkv.redis.types.string.rope import String
from raftkv.redis.types.zset.value import SortedSet

_NODE_BYTES_MAX: Final = 8192
"""The largest size of a list node with Redis's default list-max-listpack-size (-2)."""

_EMPTY_BYTES: Final = len(listpack.join([]))
_ENTRY_OVERHEAD: Final = 8
"""When Redis checks whether a node has room for an element, it adds this many bytes to the element's length."""

_INTEGER_SCORE_MAX: Final = 2.0**62
"""A listpack stores whole scores up to this limit as integers."""


def write_value(writer: FieldWriter, value: Value) -> int:
    """Write the value. Return the number of its type."""
    if isinstance(value, String):
        writer.put_string(value[:])
        return type_numbers.STRING
    if isinstance(value, Hash):
        return _hash(writer, value)
    if isinstance(value, Set):
        return _set(writer, value)
    if isinstance(value, SortedSet):
        return _sorted_set(writer, value)
    if isinstance(value, Stream):
        return write_stream(writer, value)
    assert isinstance(value, List), value.type_name
    return _list(writer, value)


def _hash(writer: FieldWriter, value: Hash) -> int:
    if value.deadlines and (type_number := write_expiring_hash(writer, value)) is not None:
        return type_number
    if value.is_compact:
        writer.put_string(listpack.pack(chain.from_iterable(value.members.items())))
        return type_numbers.HASH_LISTPACK
    writer.put_length(len(value))
    writer.put_strings(chain.from_iterable(value.members.items()))
    return type_numbers.HASH


def _set(writer: FieldWriter, value: Set) -> int:
    if value.is_compact:
        writer.put_string(intset.pack(list(map(int, value.listed()))))
        return type_numbers.SET_INTSET
    writer.put_length(len(value))
    writer.put_strings(value.members)
    return type_numbers.SET


def _sorted_set(writer: FieldWriter, value: SortedSet) -> int:
    pairs = value.pairs(0, len(value))
    if value.is_compact:
        writer.put_string(listpack.pack(element for score, name in pairs for element in (name, _score_text(score))))
        return type_numbers.ZSET_LISTPACK
    writer.put_length(len(value))
    for score, name in reversed(pairs):  # in reverse order, because Redis can read this faster
        writer.put_string(name)
        writer.put_double(score)
    return type_numbers.ZSET_2


def _score_text(score: float) -> bytes:
    if abs(score) <= _INTEGER_SCORE_MAX and score.is_integer():
        return b"%d" % int(score)
    return b"%.17g" % score


def _list(writer: FieldWriter, value: List) -> int:
    nodes = list(_nodes(iter(value.elements)))
    writer.put_length(len(nodes))
    for node in nodes:
        writer.put_length(type_numbers.PACKED)
        writer.put_string(node)
    return type_numbers.LIST_QUICKLIST_2


def _nodes(elements: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the listpacks of a list, each of at most about _NODE_BYTES_MAX bytes."""
    entries: list[bytes] = []
    size = _EMPTY_BYTES
    for element in elements:
        if entries and size + len(element) + _ENTRY_OVERHEAD > _NODE_BYTES_MAX:
            yield listpack.join(entries)
            entries, size = [], _EMPTY_BYTES
        entries.append(listpack.entry(element))
        size += len(entries[-1])
    yield listpack.join(entries)
