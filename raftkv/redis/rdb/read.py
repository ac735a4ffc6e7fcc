"""Read values from RDB, in all types that Redis 7.0 can read, and in those that later versions have added for them.

The encoding of the value follows Redis's rules. For some types only the number of members counts, for others also their
lengths. Redis checks listpacks and intsets only if `sanitize-dump-payload` is set, and a wrong one may crash it later.
raftkv always checks them. As in Redis, a collection must have members, and none may come twice.
"""

from __future__ import annotations

from collections.abc import Callable, Sized
from functools import partial
from itertools import chain
from math import inf, isnan
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Collection, Value
from raftkv.redis.math.double import leading_double
from raftkv.redis.rdb import Malformed, intset, listpack, type_numbers, ziplist, zipmap
from raftkv.redis.rdb.fields import FieldReader, Unpack
from raftkv.redis.types.hash.expiring import ExpiringHash
from raftkv.redis.types.hash.expiring_rdb import dated_fields
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.list.chunked_list import ChunkedList
from raftkv.redis.types.list.value import List
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.stream.rdb import read_stream
from raftkv.redis.types.zset.value import SortedSet

_SCORE_TEXT_MAX: Final = 127
"""Redis reads only this many characters of a score in a listpack."""

_ASCII_SCORES: Final = {253: None, 254: inf, 255: -inf}
"""Special lengths of a score that is written as text -> the score. None means "not a number"."""


def read_value(type_number: int, reader: FieldReader, thresholds: Thresholds) -> Value:
    """Read the value at the reader's position. Raises Malformed, also for an unknown type."""
    if type_number == type_numbers.STRING:
        return reader.string()
    if type_number in type_numbers.STREAMS:
        return read_stream(reader, type_number)
    if type_number not in _READERS:
        raise Malformed(f"unknown type: {type_number}")
    value = _READERS[type_number](reader, thresholds)
    if not value:
        raise Malformed("a collection without members")
    return value


# Lists


def _list(reader: FieldReader, thresholds: Thresholds) -> List:  # noqa: ARG001
    return List(ChunkedList(reader.string() for _ in range(reader.count())))


def _list_of_ziplists(reader: FieldReader, thresholds: Thresholds) -> List:  # noqa: ARG001
    return List(ChunkedList(element for _ in range(reader.count()) for element in reader.members(ziplist.unpack)))


def _list_of_nodes(reader: FieldReader, thresholds: Thresholds) -> List:  # noqa: ARG001
    return List(ChunkedList(chain.from_iterable(_node(reader) for _ in range(reader.count()))))


def _node(reader: FieldReader) -> list[bytes]:
    container, content = reader.length(), reader.string()
    if container == type_numbers.PACKED:
        return reader.members_of(listpack.unpack, content)
    if container != type_numbers.PLAIN or not content:
        raise Malformed("a node of a list has an unknown form")
    return [content]


def _list_of_one_ziplist(reader: FieldReader, thresholds: Thresholds) -> List:  # noqa: ARG001
    return List(ChunkedList(reader.members(ziplist.unpack)))


# Sets


def _set(reader: FieldReader, thresholds: Thresholds) -> Set:
    return _set_of([reader.string() for _ in range(reader.count())], thresholds)


def _small_set(reader: FieldReader, thresholds: Thresholds) -> Set:
    return _set_of(reader.members(listpack.unpack), thresholds)


def _set_of(names: list[bytes], thresholds: Thresholds) -> Set:
    members = dict.fromkeys(names)
    _check_count(members, len(names))
    fits = len(names) <= thresholds.set_max_intset_entries
    return Set(members, is_compact=fits and all(parse_integer(member) is not None for member in members))


def _set_of_integers(reader: FieldReader, thresholds: Thresholds) -> Set:
    members = dict.fromkeys(b"%d" % member for member in reader.members(intset.unpack))
    return Set(members, is_compact=len(members) <= thresholds.set_max_intset_entries)


# Hashes


def _hash(reader: FieldReader, thresholds: Thresholds) -> Hash:
    return _hash_of([(reader.string(), reader.string()) for _ in range(reader.count())], thresholds, sees_lengths=True)


def _hash_from_zipmap(reader: FieldReader, thresholds: Thresholds) -> Hash:
    return _hash_of(reader.members(zipmap.unpack), thresholds, sees_lengths=True)


def _hash_from(unpack: Unpack[bytes]) -> Callable[[FieldReader, Thresholds], Hash]:
    return lambda reader, thresholds: _hash_of(_paired(reader.members(unpack)), thresholds, sees_lengths=False)


def _hash_of(pairs: list[tuple[bytes, bytes]], thresholds: Thresholds, *, sees_lengths: bool) -> Hash:
    members = dict(pairs)
    _check_count(members, len(pairs))
    is_compact = len(members) <= thresholds.hash_max_listpack_entries
    if is_compact and sees_lengths:
        longest = thresholds.hash_max_listpack_value
        is_compact = all(len(element) <= longest for pair in pairs for element in pair)
    return Hash(members, is_compact=is_compact)


def _expiring_hash(reader: FieldReader, thresholds: Thresholds, type_number: int) -> Hash:
    fields = list(dated_fields(reader, type_number))
    sees_lengths = type_number not in (type_numbers.HASH_LISTPACK_WITH_DATES, type_numbers.CANDIDATE_HASH_LISTPACK)
    plain = _hash_of([(field, value) for field, value, _ in fields], thresholds, sees_lengths=sees_lengths)
    deadlines = {field: date_ms - reader.date_ahead_ms for field, _, date_ms in fields if date_ms is not None}
    return ExpiringHash(dict(plain.members), deadlines, is_compact=plain.is_compact)


# Sorted sets


def _sorted_set(reader: FieldReader, thresholds: Thresholds) -> SortedSet:
    return _large(reader, thresholds, reader.double)


def _sorted_set_with_texts(reader: FieldReader, thresholds: Thresholds) -> SortedSet:
    return _large(reader, thresholds, lambda: text_score(reader))


def _large(reader: FieldReader, thresholds: Thresholds, read_score: Callable[[], float]) -> SortedSet:
    scores = _scores([(reader.string(), read_score()) for _ in range(reader.count())])
    return SortedSet.made_of(scores, thresholds)


def text_score(reader: FieldReader) -> float:
    """Read a score that is written as text. Raises Malformed."""
    length = reader.byte()
    score = _ASCII_SCORES[length] if length in _ASCII_SCORES else leading_double(reader.take(length))
    if score is None:
        raise Malformed("a score is not a number")
    return score


def _sorted_set_from(unpack: Unpack[bytes]) -> Callable[[FieldReader, Thresholds], SortedSet]:
    return lambda reader, thresholds: _compact(_paired(reader.members(unpack)), thresholds)


def _compact(pairs: list[tuple[bytes, bytes]], thresholds: Thresholds) -> SortedSet:
    scores = _scores([(name, leading_double(text[:_SCORE_TEXT_MAX]) or 0.0) for name, text in pairs])
    return SortedSet(scores, is_compact=len(scores) <= thresholds.zset_max_listpack_entries)


def _scores(pairs: list[tuple[bytes, float]]) -> dict[bytes, float]:
    scores = dict(pairs)
    _check_count(scores, len(pairs))
    if any(map(isnan, scores.values())):
        raise Malformed("a score is not a number")
    return scores


def _paired(elements: list[bytes]) -> list[tuple[bytes, bytes]]:
    if len(elements) % 2:
        raise Malformed("the last pair is incomplete")
    return list(zip(elements[::2], elements[1::2], strict=True))


def _check_count(members: Sized, count: int) -> None:
    if len(members) != count:
        raise Malformed("a member comes twice")


_READERS: Final[dict[int, Callable[[FieldReader, Thresholds], Collection]]] = {
    type_numbers.LIST: _list,
    type_numbers.SET: _set,
    type_numbers.SET_LISTPACK: _small_set,
    type_numbers.ZSET: _sorted_set_with_texts,
    type_numbers.HASH: _hash,
    type_numbers.ZSET_2: _sorted_set,
    type_numbers.HASH_ZIPMAP: _hash_from_zipmap,
    type_numbers.LIST_ZIPLIST: _list_of_one_ziplist,
    type_numbers.SET_INTSET: _set_of_integers,
    type_numbers.ZSET_ZIPLIST: _sorted_set_from(ziplist.unpack),
    type_numbers.HASH_ZIPLIST: _hash_from(ziplist.unpack),
    type_numbers.LIST_QUICKLIST: _list_of_ziplists,
    type_numbers.HASH_LISTPACK: _hash_from(listpack.unpack),
    type_numbers.ZSET_LISTPACK: _sorted_set_from(listpack.unpack),
    type_numbers.LIST_QUICKLIST_2: _list_of_nodes,
    **{number: partial(_expiring_hash, type_number=number) for number in type_numbers.EXPIRING_HASHES},
}
