"""Sorted sets in RDB."""

from collections.abc import Callable, Iterator, Mapping
from math import inf, isnan
from typing import Final

from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Value
from raftkv.redis.math.double import leading_double, plain_doubles
from raftkv.redis.rdb import Malformed, listpack, type_numbers, ziplist
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget, MemberEncoder
from raftkv.redis.rdb.fields import FieldReader, FieldWriter, Unpack, encoded_string
from raftkv.redis.rdb.forms import RdbCodec, RdbForm, check_count, names_of_pairs
from raftkv.redis.rdb.importing import Arguments, added_by
from raftkv.redis.rdb.walk import DOUBLE_BYTES, ValueWalk, skip_string
from raftkv.redis.types.order import Pair
from raftkv.redis.types.zset.value import COMPACT, SortedSet, scores_in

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
        if value.is_compact and writer.try_listpack(_listpack_elements(pairs)):
            return type_numbers.ZSET_LISTPACK
        writer.put_length(len(value))
        for score, name in reversed(pairs):  # in reverse order, because Redis can read this faster
            writer.put_string(name)
            writer.put_double(score)
        return type_numbers.ZSET_2

    def export_pieces(self, writer: FieldWriter, pieces: list[bytes], decode: Callable[[list[bytes]], Value]) -> int:
        if pieces[0] == COMPACT:
            pairs = sorted(zip(scores_in(pieces), pieces[1::2], strict=True))
            if writer.try_listpack(_listpack_elements(pairs)):
                return type_numbers.ZSET_LISTPACK
        return super().export_pieces(writer, pieces, decode)

    def encoder(self, first_pieces: list[bytes], target: ExportTarget, *, is_large: bool) -> ChunkEncoder | None:
        return _Encoder(type_numbers.ZSET_2, SortedSet) if is_large else None


class _Encoder(MemberEncoder):
    def encode_members(self, pieces: list[bytes]) -> Iterator[bytes]:
        for name, score in zip(pieces[::2], pieces[1::2], strict=True):
            yield encoded_string(name) + score[::-1]  # a snapshot has the highest byte first


def _listpack_elements(pairs: list[Pair]) -> list[bytes]:
    elements: list[bytes] = []
    for score, name in pairs:
        is_whole = score.is_integer() and abs(score) <= _INTEGER_SCORE_MAX
        elements += name, b"%d" % int(score) if is_whole else b"%.17g" % score
    return elements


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
    return lambda reader, thresholds: _compact(reader.members(unpack), thresholds)


def _compact(elements: list[bytes], thresholds: Thresholds) -> SortedSet:
    names, texts = names_of_pairs(elements), [text[:_SCORE_TEXT_MAX] for text in elements[1::2]]
    numbers = plain_doubles(texts) or map(leading_double, texts)
    scores = _scores(list(zip(names, [number or 0.0 for number in numbers], strict=True)))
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
