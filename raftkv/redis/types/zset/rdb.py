"""Sorted sets in RDB."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from math import inf, isnan
from typing import Final

from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.math.double import leading_double
from raftkv.redis.rdb import Malformed, listpack, type_numbers, ziplist
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget, MemberEncoder
from raftkv.redis.rdb.fields import FieldReader, FieldWriter, Unpack, encoded_string
from raftkv.redis.rdb.forms import RdbCodec, RdbForm, check_count, paired
from raftkv.redis.rdb.importing import Arguments, added_by
from raftkv.redis.rdb.walk import DOUBLE_BYTES, ValueWalk, skip_string
from raftkv.redis.types.zset.value import SortedSet

_SCORE_TEXT_MAX: Final = 127
"""Redis reads only this many characters of a score in a listpack."""

_ASCII_SCORES: Final = {253: None, 254: inf, 255: -inf}
"""Special lengths of a score that is written as text -> the score. None means "not a number"."""

_INTEGER_SCORE_MAX: Final = 2.0**62
"""A listpack stores whole scores up to this limit as integers."""


class SortedSetRdb(RdbCodec):
    def forms(self) -> Mapping[int, RdbForm]:
        return {
            type_numbers.ZSET: RdbForm(_sorted_set_with_texts, _skip_with_texts, added_by(b"ZADD", _scored_with_text)),
            type_numbers.ZSET_2: RdbForm(_sorted_set, _skip, added_by(b"ZADD", _scored)),
            type_numbers.ZSET_ZIPLIST: RdbForm(_sorted_set_from(ziplist.unpack), skip_string),
            type_numbers.ZSET_LISTPACK: RdbForm(_sorted_set_from(listpack.unpack), skip_string),
        }

    def write(self, writer: FieldWriter, value: SortedSet) -> int:
        pairs = value.pairs(0, len(value))
        if value.is_compact and writer.try_listpack(
            [each for score, name in pairs for each in (name, _score_text(score))]
        ):
            return type_numbers.ZSET_LISTPACK
        writer.put_length(len(value))
        for score, name in reversed(pairs):  # in reverse order, because Redis can read this faster
            writer.put_string(name)
            writer.put_double(score)
        return type_numbers.ZSET_2

    def encoder(self, first_pieces: list[bytes], target: ExportTarget, *, is_large: bool) -> ChunkEncoder | None:
        return _Encoder(type_numbers.ZSET_2, SortedSet) if is_large else None


class _Encoder(MemberEncoder):
    def encode_members(self, pieces: list[bytes]) -> Iterator[bytes]:
        for name, score in zip(pieces[::2], pieces[1::2], strict=True):
            yield encoded_string(name) + score[::-1]  # a snapshot has the highest byte first


def _score_text(score: float) -> bytes:
    if abs(score) <= _INTEGER_SCORE_MAX and score.is_integer():
        return b"%d" % int(score)
    return b"%.17g" % score


# Read


def _sorted_set(reader: FieldReader, thresholds: Thresholds) -> SortedSet:
    return _large(reader, thresholds, reader.double)


def _sorted_set_with_texts(reader: FieldReader, thresholds: Thresholds) -> SortedSet:
    return _large(reader, thresholds, lambda: _text_score(reader))


def _large(reader: FieldReader, thresholds: Thresholds, read_score: Callable[[], float]) -> SortedSet:
    scores = _scores([(reader.string(), read_score()) for _ in range(reader.count())])
    return SortedSet.made_of(scores, thresholds)


def _text_score(reader: FieldReader) -> float:
    """Read a score that is written as text. Raises Malformed."""
    length = reader.byte()
    score = _ASCII_SCORES[length] if length in _ASCII_SCORES else leading_double(reader.take(length))
    if score is None:
        raise Malformed("a score is not a number")
    return score


def _sorted_set_from(unpack: Unpack[bytes]) -> Callable[[FieldReader, Thresholds], SortedSet]:
    return lambda reader, thresholds: _compact(paired(reader.members(unpack)), thresholds)


def _compact(pairs: list[tuple[bytes, bytes]], thresholds: Thresholds) -> SortedSet:
    scores = _scores([(name, leading_double(text[:_SCORE_TEXT_MAX]) or 0.0) for name, text in pairs])
    return SortedSet(scores, is_compact=len(scores) <= thresholds.zset_max_listpack_entries)


def _scores(pairs: list[tuple[bytes, float]]) -> dict[bytes, float]:
    scores = dict(pairs)
    check_count(scores, len(pairs))
    if any(map(isnan, scores.values())):
        raise Malformed("a score is not a number")
    return scores


# Import


def _skip(walk: ValueWalk) -> None:
    for _ in range(walk.length()):
        walk.skip_strings(1)
        walk.at += DOUBLE_BYTES


def _skip_with_texts(walk: ValueWalk) -> None:
    for _ in range(walk.length()):
        walk.skip_strings(1)
        text_bytes = walk.data[walk.at]
        walk.at += 1 if text_bytes in _ASCII_SCORES else 1 + text_bytes


def _scored(reader: FieldReader) -> Arguments:
    name = reader.string()
    return [repr(reader.double()).encode(), name]


def _scored_with_text(reader: FieldReader) -> Arguments:
    name = reader.string()
    return [repr(_text_score(reader)).encode(), name]
