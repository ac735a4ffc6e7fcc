"""How much memory this process uses, and whether that is more than its limit.

**Used memory** is the program and its live objects (`compiled/allocations.pyx`, or else `BlockEstimate`). Resident
memory (RSS) would not do: freed memory stays with the process, so a server that was full once would stay full.

**Fragmentation** is the rest of RSS. Memory that small values have left cannot hold large ones, and the reverse, so RSS
can grow while used memory does not. When RSS is clearly above the limit, malloc returns its free pages to the system.
If that is not enough, a part of the limit is withheld from the data, in proportion to the excess of RSS. So slight
fragmentation costs a cache few keys, and deleting data makes room even if RSS does not fall.
"""

import ctypes
import sys
from collections.abc import Callable
from typing import Final

from raftkv import compiled
from raftkv.portable.resources import release_free_pages, resident_bytes
from raftkv.redis.engine import lazy_free
from raftkv.runtime.clock import computed_ms

LOOK_INTERVAL_MS: Final = 100
"""How often the limit is checked."""

GROWTH_BYTES: Final = 4 * 1024 * 1024
"""When RAM has grown by this much, it is measured again before the next entry: one short command may take 512 MB."""

HIGHER: Final = 1.01
"""RAM that has grown by this factor is a new peak."""

NEARLY_FULL: Final = 0.95
"""Used memory is measured when this part of the limit is in RAM."""

RESIDENT_RATIO: Final = 1.04
"""RSS may be so many times the limit before anything is withheld."""

WITHHELD_PER_BYTE: Final = 12
"""How many bytes are withheld for each byte of RSS above its bound."""

WITHHELD_SHARE_MAX: Final = 0.9
"""At most this part of the data's memory is withheld, until RSS exceeds its bound by FAR_ABOVE_SHARE of the limit."""

FAR_ABOVE_SHARE: Final = 0.25

TRIM_INTERVAL_MS: Final = 500
"""While RSS stays too high, free pages are returned at most so often, and in a hundredth of the time. While it grows,
this may take a tenth of the time."""


def _count_allocations() -> Callable[[], int] | None:
    """Install the allocator hooks, and return what reads their count. None: they are not built, or Python does not use
    its default allocators (PYTHONMALLOC, tracemalloc)."""
    module = compiled.module("allocations")
    allocator_name = getattr(ctypes.pythonapi, "_PyMem_GetCurrentAllocatorName", None)
    if module is None or allocator_name is None:
        return None
    allocator_name.restype = ctypes.c_char_p
    if allocator_name() != b"pymalloc":
        return None
    module.install()
    live_bytes: Callable[[], int] = module.live_bytes
    return live_bytes


_live_bytes: Final = _count_allocations()
lazy_free.pace.live_bytes = _live_bytes


class BaseMemory:
    """What the process uses without any data.

    It is measured when this module is imported, and again when everything is imported (`server/app.py`). A gauge is
    made later, when snapshot and log have been read. It would take their data for a part of the program, and deleting
    them would never help.
    """

    def __init__(self) -> None:
        self.is_member = False
        """Whether the process is `raftkv serve`, and not an application that embeds a member."""

        self.measure()

    def measure(self) -> None:
        """Measure again. No data may have been read yet."""
        self.size_bytes = resident_bytes()
        self.blocks = sys.getallocatedblocks()
        self.live_bytes = _live_bytes() if _live_bytes else 0


PROGRAM: Final = BaseMemory()


class BlockEstimate:
    """Estimates used memory without the allocator hooks. Each live block counts with the average size that a block had
    when there were most of them::

        used = program + log + data, and at most all of RAM
        data = data at that time * blocks / blocks at that time + growth of RAM since then

    The log has few large blocks of known size, so it counts apart. Deleting a few large values shows only when their
    pages are returned to the system. Counting blocks takes a fraction of a millisecond for each gigabyte.
    """

    def __init__(
        self, idle_blocks: Callable[[], int], log_bytes: Callable[[], int], data_bytes: Callable[[], int]
    ) -> None:
        """`idle_blocks` tells how many blocks belong to no data, such as those that are left over from deleted keys.
        They are small, and would otherwise count like values. `log_bytes` tells the size of all log entries in
        memory. `data_bytes` estimates the size of all data, and is asked only if Python counts no blocks."""
        self._idle_blocks, self._log_bytes, self._data_bytes = idle_blocks, log_bytes, data_bytes
        self._height_bytes = resident_bytes()
        """The most RAM that was in use."""

        self._height_log_bytes = log_bytes()
        """The size of the log at that time."""

        self._blocks_max = self._count()
        self._blocks_bytes = max(0, self._height_bytes - PROGRAM.size_bytes - self._height_log_bytes)
        """The size of all blocks when there were most of them, without the program and the log."""

        self._extra_bytes = 0
        """How much RAM has grown since then, without the growth of the log."""

    def _count(self) -> int:
        """Return the number of blocks, or another number that rises and falls with the data."""
        blocks = sys.getallocatedblocks()
        return blocks - self._idle_blocks() if blocks else self._data_bytes()

    def used_bytes(self) -> int:
        resident, log_bytes = resident_bytes(), self._log_bytes()
        blocks = self._count()
        if resident > self._height_bytes:
            grown = resident - self._height_bytes - max(0, log_bytes - self._height_log_bytes)
            self._extra_bytes += max(0, grown)
            self._height_bytes, self._height_log_bytes = resident, log_bytes
        known_bytes = PROGRAM.size_bytes + log_bytes
        share = max(0.0, (blocks - PROGRAM.blocks) / max(1, self._blocks_max - PROGRAM.blocks))
        used = min(resident, known_bytes + int(self._blocks_bytes * share) + self._extra_bytes)
        if blocks >= self._blocks_max:
            self._blocks_max, self._blocks_bytes, self._extra_bytes = blocks, max(0, used - known_bytes), 0
        return used

    def is_new_peak(self, resident: int) -> bool:
        return resident > self._height_bytes * HIGHER


class MemoryGauge:
    def __init__(
        self,
        idle_blocks: Callable[[], int] = lambda: 0,
        log_bytes: Callable[[], int] = lambda: 0,
        data_bytes: Callable[[], int] = resident_bytes,
        uncounted_bytes: Callable[[], int] = lambda: 0,
        exempt_bytes: Callable[[], int] = lambda: 0,
        slack_bytes: Callable[[], int] = lambda: 0,
    ) -> None:
        """`uncounted_bytes` tells how much memory may be used on top of the limit. So does `exempt_bytes`, which
        is also left out of `excess_bytes`. `slack_bytes` tells how much RSS that may cost. See `BlockEstimate`
        for the rest."""
        self._estimate = BlockEstimate(idle_blocks, log_bytes, data_bytes)
        self._uncounted_bytes = uncounted_bytes
        self._exempt_bytes = exempt_bytes
        self._slack_bytes = slack_bytes
        self._peak_slack_bytes = 0
        """Since RSS was last clearly below the limit. Freed memory may stay resident."""

        self._resident_bytes = resident_bytes()
        self._tolerated_bytes = 0
        """RSS up to this withholds nothing: it is older than the limit, or data far above the limit have needed it."""

        self.grace_bytes = 0
        """RSS may always exceed the limit by this much."""

        self.withheld_bytes = 0
        """The part of the limit that data may not use, because of fragmentation."""

        self._trimmed_ms = self._trim_took_ms = 0
        self._looked_ms = 0
        self._limit_bytes = self._bound_bytes = 0
        self.excess_bytes = 0
        """How much more than the limit was used or withheld when `look` last measured. Negative: less."""

        self.exceeded_ms = 0
        """For how long memory was full since the start, all times together."""

        self._full_since_ms: int | None = None
        self._shared_key: object = None
        self._shared_bytes = 0

    def used_bytes(self) -> int:
        """About how many bytes are in use: RAM without memory that is free for new values."""
        if _live_bytes is None:
            return self._estimate.used_bytes()
        return min(resident_bytes(), PROGRAM.size_bytes + max(0, _live_bytes() - PROGRAM.live_bytes))

    def shared_used_bytes(self, state: object, now_ms: int) -> int:
        """Like `used_bytes`, which reads thousands of pages. Callers with an equal `state` share one measurement, for
        at most LOOK_INTERVAL_MS."""
        key = state, now_ms // LOOK_INTERVAL_MS
        if key != self._shared_key:
            self._shared_key, self._shared_bytes = key, self.used_bytes()
        return self._shared_bytes

    def is_due(self, now_ms: int) -> bool:
        return now_ms - self._looked_ms >= LOOK_INTERVAL_MS

    def look(self, limit_bytes: int, now_ms: int) -> bool:
        """Measure if it is time to. Return whether this was the case. `limit_bytes` of 0: there is no limit."""
        is_due = limit_bytes != self._limit_bytes or self.is_due(now_ms)
        if not is_due and not (limit_bytes and resident_bytes() > self._resident_bytes + GROWTH_BYTES):
            return False
        if limit_bytes != self._limit_bytes:
            self._tolerated_bytes, self._peak_slack_bytes = resident_bytes(), 0
        self._limit_bytes, self._looked_ms = limit_bytes, now_ms
        resident = used = self._resident_bytes = resident_bytes()
        if 0 < limit_bytes * NEARLY_FULL < resident or (_live_bytes is None and self._estimate.is_new_peak(resident)):
            used = self.used_bytes()
        if resident < limit_bytes * NEARLY_FULL:
            self._peak_slack_bytes = 0
        self._peak_slack_bytes = max(self._peak_slack_bytes, self._slack_bytes())
        self._bound_bytes = self._resident_bound(resident, used - self._exempt_bytes())
        self._withhold(self._bound_bytes + self._peak_slack_bytes, now_ms)
        self.excess_bytes = used - self._exempt_bytes() + self.withheld_bytes - limit_bytes if limit_bytes else 0
        self._note_full(now_ms)
        return True

    def resident_room_bytes(self, now_ms: int) -> int:
        """Return how far RSS is below its usual bound. Above it, free pages are returned to the system first."""
        if resident_bytes() > self._bound_bytes and now_ms > self._trimmed_ms + 10 * self._trim_took_ms:
            self._trim(now_ms)
        return self._bound_bytes - resident_bytes()

    def _resident_bound(self, resident: int, used: int) -> int:
        """Return how high RSS may usually be before anything is withheld."""
        uncounted_bytes = self._uncounted_bytes()
        needed_bytes = int(max(self._limit_bytes, used - uncounted_bytes) * RESIDENT_RATIO)
        if needed_bytes > self._limit_bytes * (1 + FAR_ABOVE_SHARE):
            self._tolerated_bytes = max(self._tolerated_bytes, needed_bytes)
        self._tolerated_bytes = min(self._tolerated_bytes, resident)
        return max(needed_bytes, self._tolerated_bytes, self._limit_bytes + self.grace_bytes) + uncounted_bytes

    def _withhold(self, bound_bytes: int, now_ms: int) -> None:
        """Set `withheld_bytes`. It rises only right after free pages were returned, which may make that needless."""
        wanted_bytes = self._bytes_to_withhold(bound_bytes)
        estimate_may_be_stale = _live_bytes is None and self.full_for_ms(now_ms) >= TRIM_INTERVAL_MS
        if wanted_bytes > self.withheld_bytes:
            interval_ms = 10 * self._trim_took_ms
        else:
            self.withheld_bytes = wanted_bytes
            interval_ms = max(TRIM_INTERVAL_MS, 100 * self._trim_took_ms)
        if (wanted_bytes or estimate_may_be_stale) and now_ms >= self._trimmed_ms + interval_ms:
            self._trim(now_ms)
            self._resident_bytes = resident_bytes()
            self.withheld_bytes = self._bytes_to_withhold(bound_bytes)

    def _bytes_to_withhold(self, bound_bytes: int) -> int:
        room_bytes = self._limit_bytes - PROGRAM.size_bytes
        if room_bytes <= 0:
            return 0
        above_bytes = self._resident_bytes - bound_bytes
        if above_bytes > self._limit_bytes * FAR_ABOVE_SHARE:
            return room_bytes
        return min(max(0, above_bytes) * WITHHELD_PER_BYTE, int(room_bytes * WITHHELD_SHARE_MAX))

    def _trim(self, now_ms: int) -> None:
        began_ms = computed_ms()
        release_free_pages()
        self._trimmed_ms, self._trim_took_ms = now_ms, computed_ms() - began_ms

    @property
    def is_full(self) -> bool:
        """Whether more than the limit was used when `look` last measured."""
        return self.excess_bytes > 0

    def full_for_ms(self, now_ms: int) -> int:
        """Return for how long memory has been full without a break."""
        return 0 if self._full_since_ms is None else now_ms - self._full_since_ms

    def _note_full(self, now_ms: int) -> None:
        if self.is_full:
            if self._full_since_ms is None:
                self._full_since_ms = now_ms
        elif self._full_since_ms is not None:
            self.exceeded_ms += now_ms - self._full_since_ms
            self._full_since_ms = None
