"""The inverted index of a column: for each term, the ascending positions at which it occurs.

Positions count through all rows of the column. They are split into pages, each with its own dict, so that even one huge
text makes no dict or array large. Patterns search a page's vocabulary, which is one string, at the speed of `find`.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterator
from typing import Any, Final

import numpy as np
from numpy.typing import NDArray

from raftkv import Steps
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.patterns import BOUNDARY, TermPattern
from raftkv.extensions.search.language.stems import stem_of

PAGE_POSITIONS = 1 << 21
PAGE_TERMS: Final = 80_000
PAGE_VOCABULARY_BYTES: Final = 1 << 20
BATCH_POSITIONS = 1 << 14

_TERM_OVERHEAD_BYTES: Final = 130

Integers = NDArray[np.integer[Any]]


class Page:
    __slots__ = ("offsets", "postings", "start", "stop", "vocabulary", "words_by_stem")

    def __init__(self, start: int) -> None:
        self.start = self.stop = start
        self.postings: dict[bytes, int | array[int]] = {}  # most terms occur once, and an int is smaller
        self.words_by_stem: dict[bytes, tuple[bytes, ...]] = {}
        self.vocabulary = bytearray(BOUNDARY)
        self.offsets = array("I", [0])  # of the boundaries, because a term may contain that byte

    def is_full(self) -> bool:
        return (
            self.stop - self.start >= PAGE_POSITIONS
            or len(self.postings) >= PAGE_TERMS
            or len(self.vocabulary) >= PAGE_VOCABULARY_BYTES
        )

    def learn(self, term: bytes, language: str | None) -> None:
        self.vocabulary += term + BOUNDARY
        self.offsets.append(len(self.vocabulary) - 1)
        if language is not None and (stem := stem_of(term, language)) != term:
            self.words_by_stem[stem] = (*self.words_by_stem.get(stem, ()), term)

    def expand(self, pattern: TermPattern, pace: SlicePace) -> Steps[set[bytes]]:
        terms = set()
        for fragment in pattern.fragments():
            for term in self._containing(fragment):
                if pattern.matches(term):
                    terms.add(term)
                if pace.spend(pattern.cost_us(term)):
                    yield
            if pace.spend(3 + len(self.vocabulary) / 500):
                yield
        return terms

    def _containing(self, fragment: bytes) -> Iterator[bytes]:
        vocabulary, offsets = self.vocabulary, self.offsets
        start, end = 0, offsets[-1]
        while 0 <= (found := vocabulary.find(fragment, start)) < end:
            following = bisect_right(offsets, found)
            start = offsets[following]
            yield bytes(vocabulary[offsets[following - 1] + 1 : start])


class Terms:
    """`language` is that of the stemmer, or None."""

    __slots__ = ("_language", "pages")

    def __init__(self, language: str | None) -> None:
        self._language = language
        self.pages = [Page(0)]

    def add(self, terms: list[bytes], start: int) -> int:
        """Add terms at consecutive positions, and return the estimated growth in bytes."""
        page = self.pages[-1]
        if page.is_full():
            page = Page(start)
            self.pages.append(page)
        postings: dict[bytes, Any] = page.postings
        size = 4 * len(terms)
        for position, term in enumerate(terms, start):
            found = postings.get(term)
            if type(found) is array:
                found.append(position)
            elif found is None:
                postings[term] = position
                page.learn(term, self._language)
                size += _TERM_OVERHEAD_BYTES + 2 * len(term)
            else:
                postings[term] = array("I", (found, position))
        page.stop = start + len(terms)
        return size

    def find(self, pattern: TermPattern, span: range, take: Callable[[Integers], None], pace: SlicePace) -> Steps[None]:
        """Pass the pattern's positions within `span` to `take`, in batches and in any order."""
        batch = array("I")
        for page in self.pages:
            if page.stop <= span.start or page.start >= span.stop:
                continue
            if pattern.form != "exact":
                terms = yield from page.expand(pattern, pace)
            elif pattern.stem is None or self._language is None:
                terms = {pattern.text}
            else:
                terms = {pattern.text, pattern.stem, *page.words_by_stem.get(pattern.stem, ())}
            for term in terms:
                found = page.postings.get(term, ())
                positions = (found,) if isinstance(found, int) else found
                first, last = bisect_left(positions, span.start), bisect_left(positions, span.stop)
                for start in range(first, last, BATCH_POSITIONS):
                    part = positions[start : min(start + BATCH_POSITIONS, last)]
                    batch.extend(part)
                    if len(batch) >= BATCH_POSITIONS:
                        take(np.frombuffer(batch, np.uint32))
                        batch = array("I")
                    if pace.spend(len(part) / 100):
                        yield
                if pace.spend(3):
                    yield
        if batch:
            take(np.frombuffer(batch, np.uint32))
