"""Adds and removes documents, and compacts segments.

A changed document gets a new row, and its old row dies. When half of a segment is dead, compaction indexes its live
documents again and frees it. Writes and compaction append to different segments, because each may pause within a row.
"""

from collections import defaultdict
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import count
from typing import Final

from raftkv import KeyReader, Steps
from raftkv.extensions.search.engine.columns import NewRow
from raftkv.extensions.search.engine.documents import NO_FINGERPRINT, Extracted, Hashes, JsonDocuments
from raftkv.extensions.search.engine.key_filter import KeyFilter
from raftkv.extensions.search.engine.segment import IndexSegment, Snapshot
from raftkv.extensions.search.engine.vectors import InvalidValue
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.schema import Schema
from raftkv.extensions.search.model import IndexDefinition, Statistics

DEAD_BYTES_MIN = 256 * 1024
"""Less is not worth a compaction."""

_KEY_TABLES: Final = 256
"""One dict of all keys would stop the member while it grows."""
_ADDRESSES_PER_SEGMENT: Final = 1 << 16


class SearchIndex:
    def __init__(self, keys: KeyReader, definition: IndexDefinition) -> None:
        self.schema = Schema(definition)
        self.documents = (JsonDocuments if definition.on == "JSON" else Hashes)(keys, definition)
        self.segments: dict[int, IndexSegment] = {}
        self.counters = Statistics()
        self.open_searches = 0
        self._filter = KeyFilter(definition, self.documents) if definition.filter else None
        self._addresses: defaultdict[int, dict[bytes, int]] = defaultdict(dict)
        self._segment_numbers = count()
        self._growing: dict[bool, IndexSegment] = {}  # by whether compaction fills it
        self._wasteful: dict[int, IndexSegment] = {}
        self._retired: list[IndexSegment] = []

    def locate(self, key: bytes) -> tuple[IndexSegment, int] | None:
        address = self._table_of(key).get(key)
        if address is None:
            return None
        number, row = divmod(address, _ADDRESSES_PER_SEGMENT)
        return self.segments[number], row

    @contextmanager
    def snapshot(self) -> Iterator[Snapshot]:
        snapshot = {segment: segment.snapshot() for segment in self.segments.values() if segment.keys}
        for segment in snapshot:
            segment.readers += 1
        try:
            yield snapshot
        finally:
            for segment in snapshot:
                segment.readers -= 1

    def update(self, key: bytes, pace: SlicePace, *, compacts: bool = False) -> Steps[None]:
        old = self.locate(key)
        try:
            document = yield from self.documents.extract(key, pace)
            if document and self._filter and not (yield from self._filter.passes(key, pace)):
                document = None
        except InvalidValue as error:
            self._count_failure(key, f"expected {error}".encode())
            document = None
        new = None
        if document is not None:
            is_same = old is not None and old[0].fingerprints[old[1]] == document.fingerprint != NO_FINGERPRINT
            if old and is_same and not self._is_observed(old[0]):
                return
            self.counters.rows += 1
            new = yield from self._add(self._segment_to_fill(compacts), key, document, pace)
        if compacts and self.locate(key) != old:  # a write has overtaken the compaction
            if new:
                self._kill(*new)
            return
        if old:
            self._kill(*old)
        if new:
            self._table_of(key)[key] = new[0].number * _ADDRESSES_PER_SEGMENT + new[1]
        elif old:
            del self._table_of(key)[key]
        self.counters.documents += bool(new) - bool(old)

    def _is_observed(self, segment: IndexSegment) -> bool:
        """Searches and compaction take a live row as proof that its key was not written while they paused."""
        return self.open_searches > 0 or segment.number in self._wasteful

    def _add(
        self, segment: IndexSegment, key: bytes, document: Extracted, pace: SlicePace
    ) -> Steps[tuple[IndexSegment, int] | None]:
        row = NewRow(len(segment.keys))
        is_valid = True
        for field, values in zip(self.schema.definition.fields, document.values, strict=True):
            if not values:
                continue
            column = segment.columns.get(field.name) or segment.add_column(field, self.schema)
            if values[0] is None:
                column.nulls.append(row.number)
                continue
            try:
                yield from column.add(row, values, pace)
            except InvalidValue as error:
                self._count_failure(key, field.name + f": expected {error}".encode())
                is_valid = False
                break
        segment.commit(row, key, document.fingerprint)
        if is_valid:
            return segment, row.number
        self._kill(segment, row.number)
        return None

    def _count_failure(self, key: bytes, reason: bytes) -> None:
        self.counters.failures += 1
        self.counters.last_failure = reason
        self.counters.last_failed_key = key

    def _table_of(self, key: bytes) -> dict[bytes, int]:
        return self._addresses[(hash(key) >> 24) % _KEY_TABLES]  # the dict itself uses the low bits

    def _segment_to_fill(self, compacts: bool) -> IndexSegment:
        segment = self._growing.get(compacts)
        if segment is None or segment.is_full():
            segment = self._growing[compacts] = IndexSegment(next(self._segment_numbers))
            self.segments[segment.number] = segment
        return segment

    def _kill(self, segment: IndexSegment, row: int) -> None:
        segment.kill(row)
        if segment.dead_size >= DEAD_BYTES_MIN and 2 * segment.dead_size > segment.size:
            self._wasteful[segment.number] = segment

    def needs_compaction(self) -> bool:
        return bool(self._wasteful) or any(not segment.readers for segment in self._retired)

    def compact(self, pace: SlicePace) -> Steps[None]:
        """Empty the most wasteful segment, and free the empty segments that no search reads."""
        if self._wasteful:
            segment = max(self._wasteful.values(), key=lambda each: each.dead_size / each.size)
            self._growing = {role: each for role, each in self._growing.items() if each is not segment}
            row = -1
            while (row := segment.alive.find(True, row + 1)) >= 0:
                yield from self.update(segment.keys[row], pace, compacts=True)
                if pace.spend(10):
                    yield
            del self._wasteful[segment.number], self.segments[segment.number]
            self._retired.append(segment)
        for segment in [each for each in self._retired if not each.readers]:
            yield from segment.free(pace)
            self._retired.remove(segment)

    def free(self, pace: SlicePace) -> Steps[None]:
        while self._addresses:
            if pace.spend(len(self._addresses.popitem()[1]) / 5):
                yield
        for segment in (*self.segments.values(), *self._retired):
            yield from segment.free(pace)
