"""One field of a segment. A column is an append-only sequence of entries: words, tags, numbers, points or vectors.

A row can have any number of entries, and `owners` gives the row of each. Data lies in `array` and `bytearray` objects,
which numpy reads in place. They cannot grow while numpy refers to them, so no such view may live across a `yield`.
"""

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
from raftkv.extensions.search.engine import quantization, vectors
from raftkv.extensions.search.engine.terms import Integers, Terms
from raftkv.extensions.search.engine.vectors import Floats, InvalidValue
from raftkv.extensions.search.language.literals import is_on_earth, number_in
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.schema import Schema
from raftkv.extensions.search.language.words import PIECE_BYTES, indexed_tags, lowered, words_of
from raftkv.extensions.search.model import Field

SORTED_BYTES_MAX: Final = 256
"""A column keeps so many of the first bytes of a string, for sorting (`sort_values.py`)."""
_NORMALIZED_BYTES_MAX: Final = 4 * SORTED_BYTES_MAX
"""The lower case of these bytes is longer than SORTED_BYTES_MAX, even without a character that the cut has broken."""

WEIGHT_MAX: Final = 1e30
"""Weights and weighted scores are capped, so that no score overflows."""
ROW_BYTES_MAX = 256 << 20
"""Many fields can name the same large value, so a row could be far larger than its document."""

BLOCK_BYTES = 16 << 20
BLOCK_ENTRIES: Final = 32_768
GATHERED_ROWS_MAX = 100
"""It is faster to look up this many rows than to visit all blocks."""

_COUNTED_WORDS_MAX: Final = 80_000
"""In a text with more distinct words, the highest frequency is that within a part of the text."""
_POINT_BYTES_MAX: Final = 128
_STRING_OVERHEAD_BYTES: Final = 48
_pack_row: Final = struct.Struct("H").pack
_pack_double: Final = struct.Struct("d").pack

Mask = NDArray[np.bool_]
Entries = NDArray[Any]
Visit = Callable[[Integers, Entries], None]
"""Takes some entries, and the row of each."""


class NewRow(Struct):
    """A row that is being added. Each column contributes to its totals."""

    number: int
    size: int = 0
    quantized_size: int = 0
    """The part of `size` that only members with compiled code have. It must not decide whether a row is indexed."""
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
        if row.size - row.quantized_size > ROW_BYTES_MAX:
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
        slots: Integers = np.full(count, -1)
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
        first = self.sort_string(values[0], _NORMALIZED_BYTES_MAX)[:SORTED_BYTES_MAX]
        self.present.append(row.number)
        self.sort_values.append(first)
        row.size += _STRING_OVERHEAD_BYTES + len(first)
        add = self._add_texts if self.field.kind == "TEXT" else self._add_tags
        return add(row, [] if self.field.no_index else values, pace)

    def sort_string(self, value: object, bytes_max: int | None = None) -> bytes:
        text = self._string(value)[:bytes_max]
        return lowered(text) if self.field.is_normalized else text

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


class Blocks:
    """Entries of one type, in several buffers. One large buffer would be copied whenever it grows."""

    def __init__(self, entry_type: np.dtype[Any], entry_cost_us: float) -> None:
        self.entry_cost_us = entry_cost_us
        self.entries_per_block = min(BLOCK_ENTRIES, BLOCK_BYTES // entry_type.itemsize + 1)
        self._type = entry_type
        self._buffers = [bytearray()]

    def append(self, entry: bytes) -> None:
        if len(self._buffers[-1]) == self.entries_per_block * len(entry):
            self._buffers.append(bytearray())
        self._buffers[-1] += entry

    def read(self, block: slice) -> Entries:
        return np.frombuffer(self._buffers[block.start // self.entries_per_block], self._type, block.stop - block.start)

    def gather(self, entries: Integers) -> Entries:
        size = self._type.itemsize
        places = (divmod(entry, self.entries_per_block) for entry in entries.tolist())
        parts = [memoryview(self._buffers[block])[at * size : (at + 1) * size] for block, at in places]
        return np.frombuffer(b"".join(parts), self._type)


class PointColumn(Column):
    """A NUMERIC, GEO or VECTOR field: each entry has the same number of floats."""

    def __init__(self, field: Field) -> None:
        super().__init__(field)
        if field.vector is not None:
            self._type, self._width = vectors.stored_type(field.vector), field.vector.dimensions
        else:
            self._type, self._width = np.dtype(np.float64), 2 if field.kind == "GEO" else 1
        self._has_several = False  # whether any row has more than one entry
        entry_cost_us = 0.01 if field.kind == "NUMERIC" else 0.05 + self._width / 2000
        self._points = Blocks(np.dtype((self._type, (self._width,))), entry_cost_us)
        record_type = None if field.vector is None else quantization.record_type(field.vector)
        self.quantized = None if record_type is None else Blocks(record_type, 0.02 + self._width / 10_000)

    def add(self, row: NewRow, values: list[Any], pace: SlicePace) -> Steps[None]:
        if self.field.kind == "NUMERIC":
            self.sort_values.append(_number(values[0]))
        elif self.field.kind == "GEO" and self.field.sortable:
            point = b"%r,%r" % struct.unpack("2d", _point(values[0]))
            self.sort_values.append(point)
            row.size += _STRING_OVERHEAD_BYTES + len(point)
        self.present.append(row.number)
        self._has_several |= len(values) > 1
        for value in values:
            entry = self._encoded(value)
            self._points.append(entry)
            self.owners.append(row.number)
            size = len(entry) + self.owners.itemsize
            if self.quantized is not None:
                record = quantization.quantized(np.frombuffer(entry, self._type))
                self.quantized.append(record)
                row.quantized_size += len(record)
                size += len(record)
            self._grow(row, size)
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

        def visit(rows: Integers, points: Floats) -> None:
            found.put(rows.compress(test(points)), True)

        yield from self._scan(self._points, within, visit, pace)
        return found & within

    def lowest(
        self, within: Mask, measure: Callable[[Entries], Floats], pace: SlicePace, blocks: Blocks | None = None
    ) -> Steps[Floats]:
        """Return the lowest measure among the entries of each row of `within`, or NaN. Other rows are undefined."""
        found = np.full(len(within), np.nan)

        def visit(rows: Integers, entries: Entries) -> None:
            if self._has_several:
                np.fmin.at(found, rows, measure(entries))
            else:
                found[rows] = measure(entries)

        blocks = blocks or self._points
        gathered_max = min(GATHERED_ROWS_MAX, blocks.entries_per_block // 4)  # they are copied without a pause
        are_few = not self._has_several and np.count_nonzero(within) <= gathered_max
        traverse = self._gather if are_few else self._scan
        yield from traverse(blocks, within, visit, pace)
        return found

    def _gather(self, blocks: Blocks, within: Mask, visit: Visit, pace: SlicePace) -> Steps[None]:
        entries = self._first_entries(within.nonzero()[0].astype(np.uint16))
        if len(entries):
            visit(self.owners_of(entries), blocks.gather(entries))
        if pace.spend(30 + len(entries) * (1 + blocks.entry_cost_us)):
            yield

    def _first_entries(self, rows: Integers) -> Integers:
        owners = np.frombuffer(self.owners, np.uint16)
        starts = owners.searchsorted(rows)
        return starts.compress(starts < owners.searchsorted(rows, "right"))

    def _scan(self, blocks: Blocks, within: Mask, visit: Visit, pace: SlicePace) -> Steps[None]:
        stop = self.span(len(within)).stop
        step = blocks.entries_per_block
        for start in range(0, stop, step):
            block = slice(start, min(start + step, stop))
            rows = np.frombuffer(self.owners[block], np.uint16).astype(np.intp)
            wanted = within.take(rows)
            count = int(np.count_nonzero(wanted))
            if 4 * count > len(rows):  # copying the wanted entries would cost more than visiting all
                visit(rows, blocks.read(block))
            elif count:
                visit(rows.compress(wanted), blocks.read(block).compress(wanted, axis=0))
            if pace.spend(20 + len(rows) / 500 + count * blocks.entry_cost_us):
                yield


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
