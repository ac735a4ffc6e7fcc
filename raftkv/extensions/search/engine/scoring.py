"""TF-IDF and BM25.

A query's word counts as one term together with all that it stands for: other forms of its stem, or the expansions of a
pattern. `*` counts as a term that occurs once and has an IDF of 1. Filters add nothing to a score.
"""

import math
from collections.abc import Iterable
from functools import partial
from typing import Final

import numpy as np

from raftkv import Refused, Steps
from raftkv.extensions.search.engine.columns import Mask, TermColumn
from raftkv.extensions.search.engine.segment import LENGTH_SCALE, IndexSegment, Snapshot
from raftkv.extensions.search.engine.terms import Integers
from raftkv.extensions.search.engine.vectors import Floats
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.patterns import TermPattern
from raftkv.extensions.search.language.tree import Word
from raftkv.extensions.search.model import Reserve, Scorer

REMEMBERED_ROWS_MAX = 2_000_000
"""So many rows that the count has found need not be found again for their scores."""
_ROWS_PER_ENTRY: Final = 200

_K1: Final = 1.2
_B: Final = 0.75


def rows_with(
    segment: IndexSegment,
    within: Mask,
    fields: Iterable[bytes],
    patterns: Iterable[TermPattern],
    pace: SlicePace,
    frequencies: Floats | None = None,
) -> Steps[Mask]:
    """Return the rows of `within` in which a pattern occurs, and add the weighted occurrences to `frequencies`."""
    found = np.zeros(len(within), np.bool_)

    def take(column: TermColumn, positions: Integers) -> None:
        rows = column.owners_of(positions).astype(np.intp)
        found[rows] = True
        if frequencies is not None:
            np.add.at(frequencies, rows, column.weight)

    for name in sorted(fields):  # the order of additions decides the rounding
        column = segment.columns.get(name)
        if isinstance(column, TermColumn):
            span = column.span(len(within))
            for pattern in patterns:
                yield from column.terms.find(pattern, span, partial(take, column), pace)
        if pace.spend(5):
            yield
    return found & within


class Scoring:
    def __init__(self, scorer: Scorer, document_score: float) -> None:
        self._is_bm25 = scorer == "BM25STD"
        self._document_score = document_score
        self._average_length = 1.0
        self.idf: dict[Word, float] = {}
        self._remembered: dict[tuple[int, Word], tuple[Integers, Floats]] = {}

    def count(self, snapshot: Snapshot, words: set[Word], pace: SlicePace, reserve: Reserve) -> Steps[None]:
        """Gather the statistics of all segments, which every score depends on. The snapshot must be of this slice."""
        documents = 0
        length = sum(segment.scaled_length for segment in snapshot) / LENGTH_SCALE
        room = REMEMBERED_ROWS_MAX
        containing = dict.fromkeys(words, 0)
        for segment, alive in snapshot.items():
            documents += int(np.count_nonzero(alive))
            if pace.spend(5 + len(alive) / 1000):
                yield
            for word in words:
                rows, frequencies = yield from self.occurrences(segment, alive, word, pace)
                containing[word] += len(rows)
                room -= len(rows) + _ROWS_PER_ENTRY
                if room > 0 and self._make_room(rows.nbytes + frequencies.nbytes, reserve):
                    self._remembered[segment.number, word] = rows, frequencies
                else:
                    room = 0
        if length > 0:
            self._average_length = length / documents
        self.idf = {word: self._idf(documents, count) for word, count in containing.items()}

    def _make_room(self, size_bytes: int, reserve: Reserve) -> bool:
        """If memory is short, forget all rows: the search may need that memory, and can find them again."""
        try:
            reserve(size_bytes)
        except Refused:
            reserve(-sum(rows.nbytes + frequencies.nbytes for rows, frequencies in self._remembered.values()))
            self._remembered.clear()
            return False
        return True

    def occurrences(
        self, segment: IndexSegment, within: Mask, word: Word, pace: SlicePace
    ) -> Steps[tuple[Integers, Floats]]:
        """Return the rows with the word, at least those of `within`, and its weighted frequency in each."""
        if remembered := self._remembered.get((segment.number, word)):
            return remembered
        frequencies = np.zeros(len(within))
        found = yield from rows_with(segment, within, word.fields, (word.pattern,), pace, frequencies)
        if pace.spend(15 + len(within) / 1000):
            yield
        rows = found.nonzero()[0]
        return rows, frequencies[rows]

    def _idf(self, documents: int, containing: int) -> float:
        if self._is_bm25:
            return math.log(1 + (documents - containing + 0.5) / (containing + 0.5))
        return math.floor(math.log2(1 + documents / max(containing, 1)))

    def of_term(self, segment: IndexSegment, rows: Integers, frequencies: Floats, idf: float) -> Floats:
        """Computes in place, because a new array costs more than the arithmetic."""
        if self._is_bm25:
            divisors = np.frombuffer(segment.lengths)[rows]
            divisors *= _K1 * _B / self._average_length
            divisors += _K1 * (1 - _B)
            divisors += frequencies
            idf *= _K1 + 1
        else:
            divisors = np.frombuffer(segment.highest_frequencies)[rows]
        scores: Floats = np.divide(frequencies, divisors, out=divisors)
        scores *= self._document_score * idf
        return scores
