"""Selects the best rows of each segment, and merges these sorted runs lazily.

Rows are ordered by a value, then by key (`key_order.py`). Rows without a value come last in both directions. Runs are
arrays, because a million Python objects would take too long to sort or to free.
"""

import heapq
from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Any

import numpy as np

from raftkv import Steps
from raftkv.extensions.search.engine.columns import SORTED_BYTES_MAX
from raftkv.extensions.search.engine.segment import IndexSegment
from raftkv.extensions.search.engine.sort_values import SortValues
from raftkv.extensions.search.engine.terms import Integers
from raftkv.extensions.search.engine.vectors import Floats
from raftkv.extensions.search.language.pace import SlicePace

STRINGS_PER_RUN = 4096
SURPLUS_ROWS_MIN = 100
"""It is faster to sort fewer surplus rows than to discard them first."""

_Run = Iterator[tuple[Any, int, bytes, IndexSegment, int]]
"""Value, length of the key, key, segment and row."""


class Ranking:
    def __init__(self, count: int, descending: bool, sort_values: SortValues) -> None:
        self._sort_values = sort_values
        self._count = count
        self._descending = descending
        self._added_rows: list[Integers] = []
        self._runs: list[_Run] = []
        self._runs_without_value: list[_Run] = []

    def add_numbers(self, segment: IndexSegment, rows: Integers, values: Floats) -> None:
        self._runs.append(self._best(segment, rows, values))

    def add_without_value(self, segment: IndexSegment, rows: Integers) -> None:
        if len(rows):
            self._runs_without_value.append(self._best(segment, rows, np.zeros(len(rows))))

    def add_by_field(self, segment: IndexSegment, rows: Integers, field: bytes, pace: SlicePace) -> Steps[None]:
        column = segment.columns.get(field)
        if column is None:
            self.add_without_value(segment, rows)
            return
        slots = column.slots(rows)
        if slots is not rows:
            self.add_without_value(segment, rows[slots < 0])
            rows, slots = rows[slots >= 0], slots[slots >= 0]
        values = column.sort_values
        if not isinstance(values, list):
            self.add_numbers(segment, rows, np.asarray(values)[slots])
            return
        for start in range(0, len(rows), STRINGS_PER_RUN):
            part = slice(start, start + STRINGS_PER_RUN)
            yield from self._add_strings(segment, rows[part], [values[slot] for slot in slots[part].tolist()])
            if pace.spend(len(rows[part]) / 2):
                yield

    def take_rows(self) -> Integers:
        """Return the rows that have entered a run since the last call, in ascending order."""
        added, self._added_rows = self._added_rows, []
        return np.sort(np.concatenate(added))

    def merged(self) -> Iterator[tuple[IndexSegment, int]]:
        with_value = heapq.merge(*self._runs, reverse=self._descending)
        without_value = heapq.merge(*self._runs_without_value, reverse=self._descending)
        return (entry[-2:] for entry in islice(chain(with_value, without_value), self._count))

    def _add_strings(self, segment: IndexSegment, rows: Integers, values: list[bytes]) -> Steps[None]:
        """Add a segment's best rows as a run, when sorting by a string.

        `values`: the beginnings of the strings. Rows that begin like the last of the best ones may overtake it.
        """
        by_key = segment.key_order.ranks(rows).argsort().tolist()
        best = self._best_strings(by_key, values)
        if cut := {values[at] for at in best if len(values[at]) == SORTED_BYTES_MAX}:
            for at in by_key:
                if values[at] in cut:
                    values[at] = yield from self._sort_values.completed(segment, int(rows[at]), values[at])
            best = self._best_strings(by_key, values)
        self._added_rows.append(rows[best])
        self._runs.append(_run(segment, rows[best], [values[at] for at in best]))

    def _best_strings(self, by_key: list[int], values: list[bytes]) -> list[int]:
        order = sorted(by_key, key=values.__getitem__)
        return (order[::-1] if self._descending else order)[: self._count]

    def _best(self, segment: IndexSegment, rows: Integers, values: Floats) -> _Run:
        if len(rows) > self._count + SURPLUS_ROWS_MIN:
            costs = -values if self._descending else values
            kept = (costs <= np.partition(costs, self._count)[self._count]).nonzero()[0]
            rows, values = rows[kept], values[kept]
        order = np.lexsort((segment.key_order.ranks(rows), values))
        best = (order[::-1] if self._descending else order)[: self._count]
        self._added_rows.append(rows[best])
        return _run(segment, rows[best], values[best].data)


def _run(segment: IndexSegment, rows: Integers, values: Iterable[Any]) -> _Run:
    for value, row in zip(values, rows.data, strict=True):
        key = segment.keys[row]
        yield value, len(key), key, segment, row
