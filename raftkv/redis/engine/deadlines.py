"""The deadlines of a database's keys, and a heap of (time, key) to find the next one.

The heap may be out of date. One rule always holds: each key that expires has an entry in the heap that is not later
than its deadline. So a later deadline does not touch the heap. (A session that is renewed at each visit does this all
the time.) The entry is corrected when it reaches the top of the heap. Entries of keys that are gone, or that no longer
expire, are dropped there too. If they outnumber the live entries, the heap is cleaned: all entries go to a second heap,
`old_deadlines`, and from there the live ones come back, a few at a time. (To build a new heap for a million keys would
take half a second.) Meanwhile, the first entry of the second heap is in the first heap, too, and stands for all others.
"""

from __future__ import annotations

from heapq import heapify, heappop, heappush, heapreplace
from typing import Final

STALE_SPARE: Final = 1024
"""The heap may always have this many entries more than it needs."""

CLEANED_ENTRIES: Final = 8
"""Each new or removed deadline cleans this many entries, if there are too many."""


class Deadlines:
    """The lower half of a `Database`. expires: key -> deadline. deadlines: the heap."""

    __slots__ = ("deadline_sum_ms", "deadlines", "expires", "old_deadlines")

    def _reset_deadlines(self) -> None:
        self.expires: dict[bytes, int] = {}
        self.deadlines: list[tuple[int, bytes]] = []
        self.old_deadlines: list[tuple[int, bytes]] = []
        self.deadline_sum_ms = 0

    def first_deadline_ms(self) -> int | None:
        """Return the exact earliest deadline of this database. This corrects the top of the heap."""
        heap, expires, old = self.deadlines, self.expires, self.old_deadlines
        while heap:
            queued_ms, key = heap[0]
            deadline_ms = expires.get(key)
            if deadline_ms == queued_ms:
                return queued_ms
            if old and old[0] is heap[0]:
                heappop(old)
                if old:
                    heappush(heap, old[0])
            if deadline_ms is None or deadline_ms < queued_ms:  # no longer expires, or an earlier entry stands for it
                heappop(heap)
            else:
                heapreplace(heap, (deadline_ms, key))
        return None

    def stale_entries(self) -> int:
        """Return about how many entries of the heaps are out of date."""
        return max(0, len(self.deadlines) + len(self.old_deadlines) - len(self.expires))

    def _limit_stale_entries(self) -> None:
        # Otherwise a key that is set and deleted a million times would leave a million entries until their time comes.
        if self.old_deadlines:
            self._clean_heap()
        elif len(self.deadlines) > 2 * len(self.expires) + STALE_SPARE:
            self.old_deadlines = self.deadlines
            self.deadlines = [self.old_deadlines[0]]

    def _clean_heap(self) -> None:
        """Take some entries from the second heap. The end of a heap can be cut off, and the rest is still a heap."""
        old, expires = self.old_deadlines, self.expires
        taken = old[-CLEANED_ENTRIES:]
        del old[-CLEANED_ENTRIES:]
        for queued_ms, key in taken:
            deadline_ms = expires.get(key)
            if deadline_ms is not None and deadline_ms >= queued_ms:
                heappush(self.deadlines, (deadline_ms, key))
        if not old and len(self.deadlines) > 2 * len(expires) + STALE_SPARE:
            self._rebuild_heap()  # some keys have many entries, because their deadline went to and fro

    def _rebuild_heap(self) -> None:
        self.deadlines = [(deadline_ms, key) for key, deadline_ms in self.expires.items()]
        heapify(self.deadlines)
