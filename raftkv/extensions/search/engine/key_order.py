"""The order of a segment's keys, which breaks ties in the same way on all members.

Shorter keys come first, and then their bytes decide. So `doc:9` precedes `doc:10`, as in Redis's order of insertion.
Each row is put in its place when it is added, because sorting a million tied keys would take a search a second.
"""

from __future__ import annotations

from array import array
from bisect import insort
from collections import defaultdict

import numpy as np

from raftkv.extensions.search.engine.terms import Integers


class KeyOrder:
    def __init__(self, keys: list[bytes]) -> None:
        """`keys`: the segment's own list, by row."""
        self._keys = keys
        self._rows_by_length: defaultdict[int, array[int]] = defaultdict(lambda: array("H"))
        self._ranks: Integers = np.empty(0, np.uint16)

    def add(self, row: int) -> None:
        insort(self._rows_by_length[len(self._keys[row])], row, key=self._keys.__getitem__)

    def ranks(self, rows: Integers) -> Integers:
        """Return numbers that sort like the keys of these rows, which must be ascending."""
        if len(rows) > 0 and rows[-1] >= len(self._ranks):
            ordered = b"".join(self._rows_by_length[length] for length in sorted(self._rows_by_length))
            self._ranks = np.empty(len(self._keys), np.uint16)
            self._ranks.put(np.frombuffer(ordered, np.uint16), np.arange(len(self._keys), dtype=np.uint16))
        return self._ranks[rows]
