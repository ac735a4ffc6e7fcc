"""Exact vector search: lower bounds exclude most rows, and the others get their exact distances."""

import math
from functools import cached_property, partial
from typing import Final

import numpy as np

from raftkv import Refused, Steps
from raftkv.extensions.search.engine import vectors
from raftkv.extensions.search.engine.columns import Mask, PointColumn
from raftkv.extensions.search.engine.quantization import QuantizedQuery
from raftkv.extensions.search.engine.segment import IndexSegment
from raftkv.extensions.search.engine.vectors import Floats, InvalidValue
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.tree import VectorRange
from raftkv.extensions.search.model import VectorOptions

ELEMENTS_MIN = 1_000_000
"""If the vectors that pass the filter have fewer elements in total, the plain scan is faster."""
SPARE_ROWS = 32
"""The lowest bounds need not belong to the nearest rows, so a sample has this many more."""
_NARROWING_COUNT_MAX: Final = 10_000
"""With more neighbors, a radius excludes too little to pay for its selection."""


class VectorScan:
    """One vector clause in the segments of one snapshot. With a `count` of neighbors, its radius shrinks as it goes."""

    def __init__(self, clause: VectorRange, pace: SlicePace, count: int = 0) -> None:
        self._clause = clause
        self._pace = pace
        self._count = count if count <= _NARROWING_COUNT_MAX else 0
        self._radius = clause.radius
        self._nearest: Floats = np.empty(0)
        self._target: _Target | None = None

    def distances(self, segment: IndexSegment, within: Mask) -> Steps[Floats]:
        """Return a distance for each row of `within` that has a vector in the radius, and NaN for all others."""
        found = np.full(len(within), np.nan)
        column = segment.columns.get(self._clause.field)
        if not isinstance(column, PointColumn) or (options := column.field.vector) is None:
            return found
        if self._target is None:
            self._target = _Target(self._clause.vector, options)
        if self._pace.spend(20 + options.dimensions / 100 + len(within) / 500):
            yield
        measure = partial(self._measure, column, self._target, found)
        if column.quantized is not None and self._gains_by_bounds(within, options):
            bounds = yield from column.lowest(within, self._target.quantized.lower_bounds, self._pace, column.quantized)
            within = within & (bounds <= self._radius)
            sample_size = self._count + SPARE_ROWS
            if self._count and np.count_nonzero(within) > 4 * sample_size:
                sample = within & (bounds <= np.partition(bounds[within], sample_size)[sample_size])
                yield from measure(sample)
                within = within & ~sample & (bounds <= self._radius)
        yield from measure(within)
        found[found > self._radius] = np.nan
        return found

    def _gains_by_bounds(self, within: Mask, options: VectorOptions) -> bool:
        rows = int(np.count_nonzero(within))
        can_exclude = self._radius < math.inf or 0 < 4 * self._count < rows
        return can_exclude and rows * options.dimensions >= ELEMENTS_MIN

    def _measure(self, column: PointColumn, target: _Target, found: Floats, rows: Mask) -> Steps[None]:
        """Store the exact distances of the rows in `found`. No row may come twice, or the radius shrinks too far."""
        if not rows.any():
            return
        distances = (yield from column.lowest(rows, target.distances, self._pace))[rows]
        found[rows] = distances
        if self._count:
            self._narrow(distances)

    def _narrow(self, distances: Floats) -> None:
        self._nearest = np.concatenate((self._nearest, distances[distances <= self._radius]))
        if len(self._nearest) >= self._count:
            self._nearest = np.partition(self._nearest, self._count - 1)[: self._count]
            self._radius = self._nearest.item(-1)


class _Target:
    """The vector of a query."""

    def __init__(self, blob: bytes, options: VectorOptions) -> None:
        try:
            self._vector = vectors.from_blob(blob, options)
        except InvalidValue as error:
            raise Refused(f"The query vector must be {error}") from None
        self._options = options

    def distances(self, block: Floats) -> Floats:
        return vectors.distances(block, target=self._vector, metric=self._options.metric)

    @cached_property
    def quantized(self) -> QuantizedQuery:
        return QuantizedQuery(self._vector, self._options.metric)
