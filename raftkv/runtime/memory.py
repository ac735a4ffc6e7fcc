"""How much memory this process uses, and whether that is more than `redis.memory_bytes_max`.

Two numbers can be had cheaply: the memory in RAM (from the system), and the number of live blocks (from Python's
allocator, which counts large blocks, too). RAM alone is not enough. Freed memory stays with the process, so a server
that was full once would refuse writes for ever, whatever is deleted. So the blocks count, each with the average size
that a block had when there were most of them::

    used = program + log + data, and at most all of RAM
    data = data at that time * blocks / blocks at that time + growth of RAM since then

While values are only added, this is RAM. (The program's own blocks do not count, and neither does the growth of RAM
that the log explains.) The newest entries of the log are kept in a few large blocks, and their size is known. Counted
like other blocks, they would still seem to be there when they are gone.

A few large values among many small ones hardly change the number of blocks. So a member that stays full gives the free
memory of the C allocator back to the system. Then RAM falls by what was deleted.

If Python uses another allocator (PYTHONMALLOC=malloc), nobody counts blocks. Then the machine's estimate of the size of
all data takes their place: it also falls when data are deleted.

Counting blocks takes a fraction of a millisecond for each gigabyte. So it is done at a new peak, for INFO, and while
RAM is near the limit or above it.
"""

from __future__ import annotations

import ctypes
import os
import resource
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache
from typing import Final

from raftkv.runtime.clock import computed_ms
from raftkv.storage.files import Files

PAGE_BYTES: Final = resource.getpagesize()
LOOK_INTERVAL_MS: Final = 100
"""How often the limit is checked."""

GROWTH_BYTES: Final = 4 * 1024 * 1024
"""When RAM has grown by this much, it is measured again before the next entry: one short command may take 512 MB."""

HIGHER: Final = 1.01
"""RAM that has grown by this factor is a new peak."""

NEARLY_FULL: Final = 0.95
"""Blocks are counted when this part of the limit is in RAM."""

TRIM_INTERVAL_MS: Final = 500
"""Free memory is given back after so long a time of being full, and at most so often. It may take a hundredth of the
time."""

_malloc_trim: Final = getattr(ctypes.CDLL(None), "malloc_trim", None)  # only glibc has it, and needs it


def _told_by_system(path: str) -> bytes:
    """Return the content of a small file that the system makes at each read."""
    files = Files()
    fd = files.open_read(path)
    try:
        return files.pread(fd, 4096, 0)
    finally:
        files.close(fd)


def resident_bytes() -> int:
    """The process's memory in RAM. If the system does not tell, the peak."""
    try:
        return int(_told_by_system("/proc/self/statm").split()[1]) * PAGE_BYTES
    except (OSError, IndexError, ValueError):
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024


@cache
def available_bytes(root: str = "") -> int:
    """How much memory this process may use: all RAM, or less if its container or its systemd unit has a limit. `root`:
    the directory with /proc and /sys."""
    limits = [os.sysconf("SC_PHYS_PAGES") * PAGE_BYTES]
    with suppress(OSError, ValueError):
        for line in _told_by_system(f"{root}/proc/self/cgroup").decode().splitlines():
            _, controllers, group = line.split(":", 2)
            if controllers in ("", "memory"):  # cgroup v2, v1
                directory, name = ("", "memory.max") if not controllers else ("/memory", "memory.limit_in_bytes")
                limits += _limits_of(f"{root}/sys/fs/cgroup{directory}", group, name)
    return min(limits)


def _limits_of(directory: str, group: str, name: str) -> Iterator[int]:
    """Yield the limits of a cgroup and of all groups around it. A container often sees only some of them."""
    parts = group.strip("/").split("/")
    for length in range(len(parts) + 1):
        with suppress(OSError, ValueError):  # "max" is no limit
            yield int(_told_by_system("/".join([directory, *parts[:length], name])))


class BaseMemory:
    """What the process uses without any data.

    It is measured when this module is imported, and again when everything is imported (`server/app.py`). A gauge is
    made later, when snapshot and log have been read. It would take their data for a part of the program, and deleting
    them would never help.
    """

    def __init__(self) -> None:
        self.measure()

    def measure(self) -> None:
        """Measure again. No data may have been read yet."""
        self.size_bytes = resident_bytes()
        self.blocks = sys.getallocatedblocks()


PROGRAM: Final = BaseMemory()


class MemoryGauge:
    def __init__(
        self,
        idle_blocks: Callable[[], int] = lambda: 0,
        log_bytes: Callable[[], int] = lambda: 0,
        data_bytes: Callable[[], int] = resident_bytes,
    ) -> None:
        """`idle_blocks` tells how many blocks belong to no data, such as those that are left over from deleted keys.
        They are small, and would otherwise count like values. `log_bytes` tells the size of all log entries in
        memory. `data_bytes` estimates the size of all data, and is asked only if Python counts no blocks."""
        self._idle_blocks, self._log_bytes, self._data_bytes = idle_blocks, log_bytes, data_bytes
        self._height_bytes = self._resident_bytes = resident_bytes()
        """The most RAM that was in use."""

        self._height_log_bytes = log_bytes()
        """The size of the log at that time."""

        self._blocks_max = self._count()
        self._blocks_bytes = max(0, self._height_bytes - PROGRAM.size_bytes - self._height_log_bytes)
        """The size of all blocks when there were most of them, without the program and the log."""

        self._extra_bytes = 0
        """How much RAM has grown since then, without the growth of the log."""

        self._looked_ms = self._next_trim_ms = 0
        self._limit_bytes = 0
        self.excess_bytes = 0
        """How much more than the limit was used when `look` last measured. Negative: less than the limit."""

        self.exceeded_ms = 0
        """For how long memory was full since the start, all times together."""

        self._full_since_ms: int | None = None

    def _count(self) -> int:
        """Return the number of blocks, or another number that rises and falls with the data."""
        blocks = sys.getallocatedblocks()
        return blocks - self._idle_blocks() if blocks else self._data_bytes()

    def used_bytes(self) -> int:
        """About how many bytes are in use: RAM without memory that is free for new values."""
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

    def look(self, limit_bytes: int, now_ms: int) -> bool:
        """Measure if it is time to. Return whether this was the case. `limit_bytes` of 0: there is no limit."""
        is_due = limit_bytes != self._limit_bytes or now_ms - self._looked_ms >= LOOK_INTERVAL_MS
        if not is_due and not (limit_bytes and resident_bytes() > self._resident_bytes + GROWTH_BYTES):
            return False
        self._limit_bytes, self._looked_ms = limit_bytes, now_ms
        if _malloc_trim and now_ms >= self._next_trim_ms and self.full_for_ms(now_ms) >= TRIM_INTERVAL_MS:
            began_ms = computed_ms()
            _malloc_trim(ctypes.c_size_t(0))
            self._next_trim_ms = now_ms + max(TRIM_INTERVAL_MS, 100 * (computed_ms() - began_ms))
        resident = used = self._resident_bytes = resident_bytes()
        if 0 < limit_bytes * NEARLY_FULL < resident or resident > self._height_bytes * HIGHER:
            used = self.used_bytes()
        self.excess_bytes = used - limit_bytes if limit_bytes else 0
        self._note_full(now_ms)
        return True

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
