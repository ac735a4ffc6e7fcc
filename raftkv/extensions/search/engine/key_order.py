"""The order of a segment's keys, which breaks ties in the same way on all members.

Shorter keys come first, and then their bytes decide. So `doc:9` precedes `doc:10`, as in Redis's order of insertion.
Rows are put in their places while they are indexed, because sorting a million tied keys would take a search a second.
"""

from bisect import bisect
from collections import defaultdict

import numpy as np

from raftkv.extensions.search.engine.terms import Integers

BATCH_ROWS = 512
"""New rows are placed together, because one at a time would mostly miss the CPU's cache."""


class KeyOrder:
    def __init__(self, keys: list[bytes]) -> None:
        """`keys`: the segment's own list, by row."""
        self._keys = keys
        self._placed = 0
        self._rows_by_length: defaultdict[int, Integers] = defaultdict(lambda: np.empty(0, np.uint16))
        self._ranks: Integers = np.empty(0, np.uint16)

    def on_row_added(self) -> None:
        if len(self._keys) - self._placed >= BATCH_ROWS:
            self._place_new_rows()

    def ranks(self, rows: Integers) -> Integers:
        """Return numbers that sort like the keys of these rows, which must be ascending."""
        if len(rows) > 0 and rows[-1] >= len(self._ranks):
            self._place_new_rows()
            ordered = np.concatenate([self._rows_by_length[length] for length in sorted(self._rows_by_length)])
            self._ranks = np.empty_like(ordered)
            self._ranks.put(ordered, np.arange(len(ordered), dtype=np.uint16))
        return self._ranks[rows]

    def _place_new_rows(self) -> None:
        key_of = self._keys.__getitem__
        new_by_length = defaultdict(list)
        for row in sorted(range(self._placed, len(self._keys)), key=key_of):
            new_by_length[len(key_of(row))].append(row)
        for length, new in new_by_length.items():
            old = self._rows_by_length[length].data
            places = [bisect(old, key_of(row), key=key_of) for row in new]
            self._rows_by_length[length] = np.insert(old, places, new)
        self._placed = len(self._keys)
