"""Finds the hashes of a database whose fields expire next.

A hash knows the deadlines of its fields (types/expiring_hash.py). The database has a heap with one *live* entry for
each hash that has deadlines: the entry that the hash itself refers to. This entry is never later than the
first deadline of the hash, and is corrected when it reaches the top. Nobody tells the heap that a hash is gone, so SET
and DEL pay nothing. The other entries are dropped at the top. If they outnumber the live ones, all entries go to a
second heap, and the live ones come back, a few at a time.

The heaps are no part of the state. `first` depends on the hashes alone.
"""

from __future__ import annotations

from collections.abc import Mapping
from heapq import heappop, heappush, heapreplace
from typing import Final

from raftkv.redis.engine.lazy_free import free_later
from raftkv.redis.engine.values import Stored
from raftkv.redis.types.expiring_hash import ExpiringHash

STALE_SPARE: Final = 1024
"""The heap may always have this many entries more than it needs."""

CLEANED_ENTRIES: Final = 8
"""Each new entry cleans this many, if there are too many."""

_Entry = tuple[int, bytes]
"""(time, key)"""


class HashQueue:
    """The methods take the `values` of the database.

    count: how many hashes have deadlines. A removed hash counts until its memory is freed.
    """

    __slots__ = ("_heap", "_old_heap", "count")

    def __init__(self) -> None:
        self._heap: list[_Entry] = []
        self._old_heap: list[_Entry] = []
        self.count = 0

    def __len__(self) -> int:
        """Return the number of entries, live or not."""
        return len(self._heap) + len(self._old_heap)

    def free(self) -> None:
        """The database does not use this queue any more."""
        free_later(self._heap)
        free_later(self._old_heap)

    def enter(self, values: Mapping[bytes, Stored], key: bytes, value: ExpiringHash, first_ms: int) -> None:
        """Give the hash at `key` a new entry, with its first deadline."""
        if value.queue is not self:
            value.leave_queue()
            value.queue = self
            self.count += 1
        value.entry = (first_ms, key)
        heappush(self._heap, value.entry)
        if self._old_heap:
            for entry in self._old_heap[-CLEANED_ENTRIES:]:  # without its end, a heap is still a heap
                if _owner(values, entry) is not None:
                    heappush(self._heap, entry)
            del self._old_heap[-CLEANED_ENTRIES:]
        elif len(self._heap) > 2 * self.count + STALE_SPARE:
            self._heap, self._old_heap = [], self._heap

    def first(self, values: Mapping[bytes, Stored]) -> tuple[int, bytes, ExpiringHash] | None:
        """Return the earliest deadline of any field, the key, and its hash. Of several keys, this is the lowest."""
        new, old = self._heap, self._old_heap
        while new or old:
            heap = old if old and (not new or old[0] < new[0]) else new
            queued_ms, key = entry = heap[0]
            value = _owner(values, entry)
            if value is None:
                heappop(heap)
            elif (first_ms := value.first_deadline_ms()) == queued_ms:
                return first_ms, key, value
            else:
                value.entry = (first_ms, key)
                heapreplace(heap, value.entry)
        return None


def _owner(values: Mapping[bytes, Stored], entry: _Entry) -> ExpiringHash | None:
    """Return the hash of an entry, or None if the entry is not live."""
    value = values.get(entry[1])
    return value if type(value) is ExpiringHash and value.entry is entry else None
