"""The memory budget that the queries and cursors of one member share. It is no part of the replicated state.

Together they may hold as much as remains free below `maxmemory`, so a query fails long before a write does. A full
member must still answer small queries. So there is an *allowance*, which queries always get, and which causes neither
eviction nor -OOM for writes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from typing import Final

from raftkv.commands.refusals import Refused

ALLOWANCE_SHARE: Final = 32
"""The allowance is one part in this many of `maxmemory`."""

ALLOWANCE_BYTES_MIN: Final = 1 << 20
_MEASURE_INTERVAL_BYTES: Final = 64 * 1024

Reserve = Callable[[int], None]
"""Reserves so many more bytes, or raises `Refused`. A negative number releases them."""


class QueryMemory:
    """limit_bytes: `maxmemory`, or 0. used_bytes: what counts towards it, including the queries."""

    def __init__(self, limit_bytes: Callable[[], int] = lambda: 0, used_bytes: Callable[[], int] = lambda: 0) -> None:
        self.reserved_bytes = 0
        self.unfinished_view_bytes: Callable[[], int] = lambda: 0
        self._limit_bytes = limit_bytes
        self._used_bytes = used_bytes
        self._unmeasured_bytes = 0

    @property
    def allowance_bytes(self) -> int:
        return max(self._limit_bytes() // ALLOWANCE_SHARE, ALLOWANCE_BYTES_MIN)

    def _free_bytes(self) -> float:
        return (self._limit_bytes() - self._used_bytes()) if self._limit_bytes() else inf

    def _budget_bytes(self) -> float:
        """Eviction begins about one allowance below the limit."""
        return max(self.allowance_bytes, self._free_bytes() - self.allowance_bytes)

    def available_bytes(self) -> float:
        return self._budget_bytes() - self.reserved_bytes

    def is_overdrawn(self) -> bool:
        """Whether the data need memory that was free when it was reserved."""
        if self.reserved_bytes <= self.allowance_bytes + _MEASURE_INTERVAL_BYTES:
            return False
        return self.reserved_bytes > 2 * (self._free_bytes() - self.allowance_bytes)

    def room_for_views(self) -> float:
        """How much a view that is being built may still grow. It may exceed the limit by one allowance, so that a full
        member can rebuild its views after a restart."""
        return self._free_bytes() + self.reserved_bytes + self.allowance_bytes

    def exempt_bytes(self) -> int:
        """The memory that must neither evict keys nor fail writes. Unfinished views may yet turn out too large."""
        view_bytes = min(self.unfinished_view_bytes(), 4 * self.allowance_bytes)
        return min(self.reserved_bytes, self.allowance_bytes) + view_bytes

    @contextmanager
    def reservation(self) -> Iterator[Reserve]:
        held_bytes = 0

        def reserve(size_bytes: int) -> None:
            nonlocal held_bytes
            if size_bytes > 0:
                self._check(size_bytes)
            held_bytes += size_bytes
            self.reserved_bytes += size_bytes

        try:
            yield reserve
        finally:
            self.reserved_bytes -= held_bytes

    def _check(self, size_bytes: int) -> None:
        self._unmeasured_bytes += size_bytes
        if self._unmeasured_bytes < _MEASURE_INTERVAL_BYTES:
            return
        if size_bytes > self.available_bytes():
            raise Refused(
                "OOM the query needs more memory than 'maxmemory' leaves for queries and cursors."
                " Ask for fewer rows or fields, close cursors, or try again later"
            )
        self._unmeasured_bytes = 0
