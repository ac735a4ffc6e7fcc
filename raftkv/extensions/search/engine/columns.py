"""One field of a segment. A column is an append-only sequence of entries: words, tags, numbers, points or vectors.

A row can have any number of entries, and `owners` gives the row of each. Data lies in `array` and `bytearray` objects,
which numpy reads in place. They cannot grow while numpy refers to them, so no such view may live across a `yield`.
"""

from __future__ import annotations

import struct
from array import array
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, MutableSequence
from typing import Any, Final

import numpy as np
from msgspec import Struct
from numpy.typing import NDArray

from raftkv import Steps
from raftkv.extensions.search.engine import vectors
from raftkv.extensions.search.engine.terms import Integers, Terms
from raftkv.extensions.search.engine.vectors import Floats, InvalidValue
from raftkv.extensions.search.language.literals import is_on_earth, number_in
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.schema import Schema
from raftkv.extensions.search.language.words import PIECE_BYTES, indexed_tags, lowered, words_of
from raftkv.extensions.search.model import Field

SORTED_BYTES_MAX: Final = 256
"""Strings are sorted by this many of their first bytes."""

WEIGHT_MAX: Final = 1e30
"""Weights and weighted scores are capped, so that no score overflows."""
ROW_BYTES_MAX = 256 << 20
"""Many fields can name the same large value, so a row could be far larger than its document."""

BLOCK_BYTES = 16 << 20
BLOCK_ENTRIES: Final = 32_768

_COUNTED_WORDS_MAX: Final = 80_000
"""In a text with more distinct words, the highest frequency is that within a part of the text."""
_POINT_BYTES_MAX: Final = 128
_STRING_OVERHEAD_BYTES: Final = 48
_pack_row: Final = struct.Struct("H").pack
_pack_double: Final = struct.Struct("d").pack

Mask = NDArray[np.bool_]


class NewRow(Struct):
    """A row that is being added. Each column contributes to its totals."""

    number: int
    size: int = 0
    length: float = 0.0
    """The weighted number of words."""
    highest_frequency: float = 0.0


class Column:
    def __init__(self, field: Field) -> None:
        self.field = field
        self.owners = array("H")
        self.present = array("H")  # the rows that have a value
        self.nulls = array("H")  # the rows whose JSON path matches only null or an empty array
        self.sort_values: MutableSequence[Any] = array("d") if field.kind == "NUMERIC" else []  # parallel to present
        self.size = 0

    def _grow(self, row: NewRow, size: int) -> None:
        self.size += size
        row.size += size
        if row.size > ROW_BYTES_MAX:
            raise InvalidValue(f"at most {ROW_BYTES_MAX >> 20} MiB of index data for one document")

    def span(self, row_count: int) -> range:
        """Return the entries of the first rows."""
        owners = self.owners
        return range(bisect_left(owners, row_count) if owners and owners[-1] >= row_count else len(owners))

    def owners_of(self, entries: Integers) -> Integers:
        return np.frombuffer(self.owners, np.uint16).take(entries)

    def present_rows(self, row_count: int) -> Integers:
        return np.frombuffer(self.present[: bisect_left(self.present, row_count)], np.uint16)

    def null_rows(self, row_count: int) -> Integers:
        return np.frombuffer(self.nulls[: bisect_left(self.nulls, row_count)], np.uint16)

    def slots(self, rows: Integers) -> Integers:
        """Return each row's index in `sort_values`, or -1."""
        count = int(rows.max()) + 1
        if count <= len(self.present) and self.present[count - 1] == count - 1:
            return rows
        present = self.present_rows(count)
        slots = np.full(count, -1)
        slots[present] = np.arange(len(present))
        return slots[rows]


class TermColumn(Column):
    """A TEXT or TAG field."""

    def __init__(self, field: Field, schema: Schema) -> None:
        super().__init__(field)
        is_stemmed = field.kind == "TEXT" and not field.no_stem
        self.terms = Terms(schema.definition.language if is_stemmed else None)
        self.weight = min(max(float(field.weight), 1 / WEIGHT_MAX), WEIGHT_MAX) if field.weight > 0 else 0.0
        self._stop_words = schema.stop_words

    def add(self, row: NewRow, values: list[Any], pace: SlicePace) -> Steps[None]:
        first = self._string(values[0])[:SORTED_BYTES_MAX]
        self.present.append(row.number)
        self.sort_values.append(lowered(first) if self.field.is_normalized else first)
        row.size += _STRING_OVERHEAD_BYTES + len(first)
        add = self._add_texts if self.field.kind == "TEXT" else self._add_tags
        return add(row, [] if self.field.no_index else values, pace)

    def _add_tags(self, row: NewRow, values: list[Any], pace: SlicePace) -> Steps[None]:
        for value in map(self._string, values):
            for tags in indexed_tags(value, self.field):
                self._append(row, tags)
                if pace.spend(4 + len(tags) + min(len(value), PIECE_BYTES) / 20):
                    yield

    def _add_texts(self, row: NewRow, values: list[Any], pace: SlicePace) -> Steps[None]:
        counts: Counter[bytes] = Counter()
        highest = 0
        for text in map(self._string, values):
            if not text and self.field.index_empty:
                self._append(row, [b""])
            for words in words_of(text, self._stop_words):
                self._append(row, words)
                row.length += self.weight * len(words)
                counts.update(words)
                if len(counts) > _COUNTED_WORDS_MAX:
                    highest = max(highest, *counts.values())
                    counts.clear()
                if pace.spend(len(words) + min(len(text), PIECE_BYTES) / 20):
                    yield
            self.owners.append(row.number)  # an unused position, so that no phrase spans two values
            row.size += self.owners.itemsize
            if pace.spend(6):
                yield
        highest = max(highest, max(counts.values(), default=0))
        row.highest_frequency = max(row.highest_frequency, self.weight * highest)

    def _append(self, row: NewRow, terms: list[bytes]) -> None:
        size = self.terms.add(terms, len(self.owners)) + self.owners.itemsize * len(terms)
        self.owners.frombytes(_pack_row(row.number) * len(terms))
        self._grow(row, size)

    def _string(self, value: object) -> bytes:
        if type(value) is bytes:
            return value
        if type(value) is str:
            return value.encode()
        if type(value) is bool and self.field.kind == "TAG":
            return b"true" if value else b"false"
        raise InvalidValue("a string")


class PointColumn(Column):
    """A NUMERIC, GEO or VECTOR field: each entry has the same number of floats."""

    def __init__(self, field: Field) -> None:
        super().__init__(field)
        self._blocks: list[bytearray] = []  # one large buffer would be copied whenever it grows
        if field.vector is not None:
            self._type, self._width = vectors.stored_type(field.vector), field.vector.dimensions
        else:
            self._type, self._width = np.dtype(np.float64), 2 if field.kind == "GEO" else 1
        self._block_entries = min(BLOCK_ENTRIES, BLOCK_BYTES // (self._width * self._type.itemsize) + 1)

    def add(self, row: NewRow, values: list[Any], pace: SlicePace) -> Steps[None]:
        if self.field.kind == "NUMERIC":
            self.sort_values.append(_number(values[0]))
        elif self.field.kind == "GEO" and self.field.sortable:
            point = b"%r,%r" % struct.unpack("2d", _point(values[0]))
            self.sort_values.append(point)
            row.size += _STRING_OVERHEAD_BYTES + len(point)
        self.present.append(row.number)
        for value in values:
            entry = self._encoded(value)
            if len(self.owners) % self._block_entries == 0:
                self._blocks.append(bytearray())
            self._blocks[-1] += entry
            self.owners.append(row.number)
            self._grow(row, len(entry) + self.owners.itemsize)
            if pace.spend(10 + self._width / 20):
                yield

    def _encoded(self, value: object) -> bytes:
        options = self.field.vector
        if options is None:
            return _point(value) if self.field.kind == "GEO" else _pack_double(_number(value))
        vector = vectors.from_blob(value, options) if type(value) is bytes else vectors.from_numbers(value, options)
        return vector.tobytes()

    def select(self, within: Mask, test: Callable[[Floats], Mask], pace: SlicePace) -> Steps[Mask]:
        """Return the rows of `within` that have an entry that passes the test."""
        found = np.zeros(len(within), np.bool_)
        yield from self._scan(within, lambda rows, points: found.put(rows.compress(test(points)), True), pace)
        return found & within

    def lowest(self, within: Mask, measure: Callable[[Floats], Floats], pace: SlicePace) -> Steps[Floats]:
        """Return the lowest measure among the entries of each row of `within`, or NaN. Other rows are undefined."""
        found = np.full(len(within), np.nan)
        yield from self._scan(within, lambda rows, points: np.fmin.at(found, rows, measure(points)), pace)
        return found

    def _scan(self, within: Mask, visit: Callable[[Integers, Floats], None], pace: SlicePace) -> Steps[None]:
        stop = self.span(len(within)).stop
        step = self._block_entries
        entry_cost_us = 0.01 if self.field.kind == "NUMERIC" else 0.05 + self._width / 2000
        for start in range(0, stop, step):
            block = slice(start, min(start + step, stop))
            rows = np.frombuffer(self.owners[block], np.uint16)
            wanted = within.take(rows)
            count = int(np.count_nonzero(wanted))
            if 4 * count > len(rows):  # copying the wanted entries would cost more than visiting all
                visit(rows, self._points(block))
            elif count:
                visit(rows.compress(wanted), self._points(block).compress(wanted, axis=0))
            if pace.spend(20 + len(rows) / 500 + count * entry_cost_us):
                yield

    def _points(self, block: slice) -> Floats:
        data = self._blocks[block.start // self._block_entries]
        return np.frombuffer(data, self._type).reshape(-1, self._width)[: block.stop - block.start]


def _number(value: object) -> float:
    if type(value) is int or type(value) is float:
        return float(value)
    number = number_in(value) if type(value) is bytes else None
    if number is None:
        raise InvalidValue("a number")
    return number


def _point(value: object) -> bytes:
    text = value.encode() if type(value) is str else value
    if type(text) is bytes and len(text) <= _POINT_BYTES_MAX:
        match [number_in(part) for part in text.replace(b",", b" ", 1).split()]:
            case [float(longitude), float(latitude)] if is_on_earth(longitude, latitude):
                return _pack_double(longitude) + _pack_double(latitude)
    raise InvalidValue("longitude,latitude")
