"""The memory budget that the queries and cursors of one member share. It is no part of the replicated state.

Together they may hold as much as remains free below `maxmemory`, so a query fails long before a write does. A full
member must still answer small queries. So there is an *allowance*, which queries always get. Their memory causes
neither eviction nor -OOM for writes.

Queries and abandoned builds also leave fragmented memory behind. As RSS exceeds its usual bound (`runtime/memory.py`),
builds stop first, then queries, and only then do the data pay for it.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from math import inf
from typing import Final

from raftkv.commands.refusals import Refused

ALLOWANCE_SHARE: Final = 32
"""The allowance is one part in this many of `maxmemory`."""

HOST_SHARE: Final = 4
"""Without a memory limit, the budget is one part in this many of the memory of the machine or container."""

MEASUREMENT_AGE_MS_MAX: Final = 20
"""Measuring used memory reads thousands of pages, so queries share one measurement for this long."""

ALLOWANCE_BYTES_MIN: Final = 1 << 20
_CHECK_INTERVAL_BYTES: Final = 64 * 1024
_GRANTED_BYTES: Final = 16 * 1024
"""A reservation always gets this much, so that FT.INFO works while the budget is exhausted."""

_BUILD_SLACK: Final = 2
_QUERY_SLACK: Final = 3
_DATA_SLACK: Final = 5
"""By how many allowances RSS may exceed its usual bound before builds, queries and the data are affected."""

Reserve = Callable[[int], None]
"""Reserves so many more bytes, or raises `Refused`. A negative number releases them."""


class Charge:
    """Memory that counts towards the budget for as long as this object lives."""

    def __init__(self, memory: QueryMemory, size_bytes: int) -> None:
        self._memory, self._size_bytes = memory, size_bytes
        memory.reserved_bytes += size_bytes

    def release(self, size_bytes: int) -> None:
        self._size_bytes -= size_bytes
        self._memory.reserved_bytes -= size_bytes

    def __del__(self) -> None:
        self.release(self._size_bytes)


class QueryMemory:
    """Accounts for the memory that queries reserve.

    limit_bytes: `maxmemory`, the automatic limit, or 0. used_bytes: what counts towards it, including the queries.
    resident_room_bytes: how far RSS is below its usual bound. default_bytes: the budget without a limit.
    """

    def __init__(
        self,
        limit_bytes: Callable[[], int] = lambda: 0,
        used_bytes: Callable[[], int] = lambda: 0,
        resident_room_bytes: Callable[[], float] = lambda: inf,
        default_bytes: float = inf,
        now_ms: Callable[[], int] = lambda: 0,
    ) -> None:
        self.reserved_bytes = 0
        self.unfinished_view_bytes: Callable[[], int] = lambda: 0
        self._limit_bytes = limit_bytes
        self._used_bytes = used_bytes
        self._resident_room_bytes = resident_room_bytes
        self._default_bytes = default_bytes
        self._now_ms = now_ms
        self._unchecked_bytes = 0
        self._measured_ms = -inf
        self._used_without_queries_bytes = 0

    @property
    def allowance_bytes(self) -> int:
        return max(self._limit_bytes() // ALLOWANCE_SHARE, ALLOWANCE_BYTES_MIN)

    def _free_bytes(self) -> float:
        return (self._limit_bytes() - self._used_bytes()) if self._limit_bytes() else inf

    def _estimated_free_bytes(self) -> int:
        """Like `_free_bytes`, from a recent measurement and the reservations since then."""
        if self._now_ms() - self._measured_ms > MEASUREMENT_AGE_MS_MAX:
            self._measure()
        return self._limit_bytes() - self._used_without_queries_bytes - self.reserved_bytes

    def _measure(self) -> None:
        self._used_without_queries_bytes = self._used_bytes() - self.reserved_bytes
        self._measured_ms = self._now_ms()

    def available_bytes(self) -> float:
        if not self._limit_bytes():
            return self._default_bytes - self.reserved_bytes
        allowance_bytes = self.allowance_bytes
        # Eviction begins about one allowance below the limit.
        free_bytes = self._estimated_free_bytes() - allowance_bytes
        resident_room_bytes = self._resident_room_bytes() + _QUERY_SLACK * allowance_bytes
        return max(allowance_bytes - self.reserved_bytes, min(free_bytes - self.reserved_bytes, resident_room_bytes))

    def is_scarce(self) -> bool:
        """Whether a new query should wait for the running ones."""
        return self.reserved_bytes > self.allowance_bytes // 2 and self.reserved_bytes > self.available_bytes()

    def is_overdrawn(self) -> bool:
        """Whether the data need memory that was free when it was reserved."""
        if self.reserved_bytes <= self.allowance_bytes + _CHECK_INTERVAL_BYTES:
            return False
        return self.reserved_bytes > 2 * (self._free_bytes() - self.allowance_bytes)

    def room_for_views(self) -> float:
        """How much a view that is being built may still grow. It may exceed the limit by one allowance, so that a full
        member can rebuild its views after a restart."""
        room_bytes = self._free_bytes() + self.reserved_bytes + self.allowance_bytes
        if not self._limit_bytes() or self.unfinished_view_bytes() <= self.allowance_bytes:
            return room_bytes
        return min(room_bytes, self._resident_room_bytes() + _BUILD_SLACK * self.allowance_bytes)

    def exempt_bytes(self) -> int:
        """The memory that must neither evict keys nor fail writes. Unfinished views may yet turn out too large."""
        return self.reserved_bytes + min(self.unfinished_view_bytes(), 4 * self.allowance_bytes)

    def slack_bytes(self) -> int:
        """By how much queries and builds may have raised RSS above its usual bound."""
        return _DATA_SLACK * min(self.exempt_bytes(), self.allowance_bytes)

    def charge(self, size_bytes: int) -> Charge:
        """Count a finished result until it is sent. This is never refused."""
        return Charge(self, size_bytes)

    @contextmanager
    def reservation(self) -> Iterator[Reserve]:
        held_bytes = 0

        def reserve(size_bytes: int) -> None:
            nonlocal held_bytes
            if size_bytes > 0 and held_bytes + size_bytes > _GRANTED_BYTES:
                self._check(size_bytes, held_bytes)
            held_bytes += size_bytes
            self.reserved_bytes += size_bytes

        try:
            yield reserve
        finally:
            self.reserved_bytes -= held_bytes

    def _check(self, size_bytes: int, held_bytes: int) -> None:
        """Unless a query is alone, it must leave as much as it holds. So the largest ones fail first."""
        self._unchecked_bytes += size_bytes
        if self._unchecked_bytes < _CHECK_INTERVAL_BYTES:
            return
        margin_bytes = min(held_bytes, self.reserved_bytes - held_bytes)
        if not self._has_room(size_bytes + margin_bytes):
            raise Refused(
                "OOM the query needs more memory than is left for queries and cursors (see 'maxmemory')."
                " Ask for fewer rows or fields, close cursors, or try again later"
            )
        self._unchecked_bytes = 0

    def _has_room(self, size_bytes: int) -> bool:
        if size_bytes <= self.available_bytes():
            return True
        self._measure()  # keys may just have been deleted
        return size_bytes <= self.available_bytes()
