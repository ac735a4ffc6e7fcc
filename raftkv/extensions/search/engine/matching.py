"""Evaluates a query in one segment.

Each node narrows a mask of rows, so an expensive clause visits only the rows that the cheap ones have left. Masks are
shared and never changed in place. An array of scores belongs to whoever receives it.
"""

from functools import partial

import numpy as np

from raftkv import Steps
from raftkv.extensions.search.engine import vectors
from raftkv.extensions.search.engine.columns import WEIGHT_MAX, Mask, PointColumn
from raftkv.extensions.search.engine.neighbors import VectorScan
from raftkv.extensions.search.engine.proximity import close_together
from raftkv.extensions.search.engine.scoring import Scoring, rows_with
from raftkv.extensions.search.engine.segment import IndexSegment
from raftkv.extensions.search.engine.vectors import Floats
from raftkv.extensions.search.language import tree
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.model import GeoFilter, NumericFilter

Matches = tuple[Mask, Floats | None]
"""The matching rows, and a score for every row, which is 0 unless it matches. None stands for all zeros."""


class Matcher:
    def __init__(self, segment: IndexSegment, scoring: Scoring | None, pace: SlicePace) -> None:
        self.segment = segment
        self._scoring = scoring
        self._pace = pace

    def match(self, node: tree.Node, within: Mask) -> Steps[Matches]:
        if self._pace.spend(10 + len(within) / (500 if self._scoring else 5000)):
            yield
        match node:
            case tree.Tags(field, patterns):
                return (yield from rows_with(self.segment, within, (field,), patterns, self._pace)), None
            case tree.Word():
                return (yield from self._word(node, within))
            case tree.Intersection():
                return (yield from self._intersection(node, within))
            case tree.Union():
                return (yield from self._union(node, within))
            case tree.Everything():
                return self._everything(within)
            case tree.Not(child):
                found, _ = yield from Matcher(self.segment, None, self._pace).match(child, within)
                return within & ~found, None
            case tree.Optional(child):
                _, scores = yield from self.match(child, within)
                return within, scores
            case tree.Weighted(child, weight):
                found, scores = yield from self.match(child, within)
                return found, None if scores is None else np.minimum(scores * min(weight, WEIGHT_MAX), WEIGHT_MAX)
            case tree.Missing(field):
                return self._missing(field, within), None
            case tree.VectorRange():
                distances = yield from VectorScan(node, self._pace).distances(self.segment, within)
                return ~np.isnan(distances), None
            case _:
                return (yield from self._range(node, within)), None

    def _word(self, word: tree.Word, within: Mask) -> Steps[Matches]:
        if self._scoring is None:
            return (yield from rows_with(self.segment, within, word.fields, (word.pattern,), self._pace)), None
        rows, frequencies = yield from self._scoring.occurrences(self.segment, within, word, self._pace)
        if self._pace.spend(15 + len(rows) / 80):
            yield
        found, scores = np.zeros(len(within), np.bool_), np.zeros(len(within))
        found[rows] = True
        scores[rows] = self._scoring.of_term(self.segment, rows, frequencies, self._scoring.idf[word])
        scores[found & ~within] = 0
        return found & within, scores

    def _everything(self, within: Mask) -> Matches:
        if self._scoring is None:
            return within, None
        return within, self._scoring.of_term(self.segment, np.arange(len(within)), within.astype(np.float64), idf=1)

    def _intersection(self, node: tree.Intersection, within: Mask) -> Steps[Matches]:
        total = None
        for child in sorted(node.children, key=lambda each: isinstance(each, tree.VectorRange | GeoFilter)):
            within, scores = yield from self.match(child, within)
            if not within.any():
                return within, None
            total = _sum(total, scores)
        within = yield from close_together(node, self.segment, within, self._pace)
        return within, None if total is None else total * within

    def _union(self, node: tree.Union, within: Mask) -> Steps[Matches]:
        united = np.zeros(len(within), np.bool_)
        total = None
        for child in node.children:
            found, scores = yield from self.match(child, within)
            united |= found
            total = _sum(total, scores)
        return united, total

    def _missing(self, field: bytes, within: Mask) -> Mask:
        found = within.copy()
        if column := self.segment.columns.get(field):
            found[column.present_rows(len(within))] = False
            found[column.null_rows(len(within))] = False
        return found

    def _range(self, node: NumericFilter | GeoFilter, within: Mask) -> Steps[Mask]:
        column = self.segment.columns.get(node.field)
        if not isinstance(column, PointColumn):
            return np.zeros(len(within), np.bool_)
        return (yield from column.select(within, partial(_is_in_range, node), self._pace))


def _is_in_range(node: NumericFilter | GeoFilter, points: Floats) -> Mask:
    if isinstance(node, GeoFilter):
        return vectors.meters(points, node) <= node.radius_m
    numbers = points[:, 0]
    above = numbers > node.low if node.excludes_low else numbers >= node.low
    below = numbers < node.high if node.excludes_high else numbers <= node.high
    return above & below


def _sum(total: Floats | None, scores: Floats | None) -> Floats | None:
    if total is None:
        return scores
    if scores is not None:
        total += scores
    return total
