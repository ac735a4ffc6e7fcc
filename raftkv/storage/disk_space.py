"""How much space a member's files have left, on their file system and within the quota.

A part of the space is a reserve. While only the reserve is left, the member takes no more entries of clients. The
entries that are already in flight, and those that the cluster needs to go on, still find space.
"""

from typing import Final

import msgspec

from raftkv.settings import StorageSettings
from raftkv.storage.files import Files

RESERVE_SHARE: Final = 10
"""The reserve is at most a tenth of the disk or of the quota. Otherwise it could take up a whole small disk."""

WARNING_RESERVES: Final = 3
"""Warn when less than this many reserves are free."""

ENOUGH_RESERVES: Final = 1.25
"""A member that was low on space takes entries again when this many reserves are free. With 1, it would stop and start
again with every entry."""

SEGMENT_BYTES_MIN: Final = 1 << 20
SEGMENT_SHARE: Final = 16
"""A segment of the log takes at most a sixteenth of the disk. Space is freed by whole segments, so there must be
several.
"""


class DiskSpace(msgspec.Struct, frozen=True):
    """One measurement, in bytes. `total` is the size of the file system, or the quota if that is smaller."""

    free: int
    reserve: int
    total: int

    @property
    def is_low(self) -> bool:
        """Whether only the reserve is left."""
        return self.free < self.reserve

    @property
    def room(self) -> int:
        """How much more can be written before the disk is filling up."""
        return self.free - WARNING_RESERVES * self.reserve

    @property
    def is_filling_up(self) -> bool:
        """Whether it is time for a warning."""
        return self.room < 0

    @property
    def is_enough(self) -> bool:
        """Whether a member that was low on space may take entries again."""
        return self.free >= ENOUGH_RESERVES * self.reserve


def measure(files: Files, directory: str, settings: StorageSettings) -> DiskSpace:
    """Measure the space for the files in `directory`. Raises OSError."""
    free, total = files.free_and_total_bytes(directory)
    reserve_min = 0
    if settings.quota_bytes:
        free = min(free, settings.quota_bytes - files.used_bytes(directory))
        total = min(total, settings.quota_bytes)
        reserve_min = 1  # without any reserve, the quota would have no effect
    return DiskSpace(max(0, free), max(reserve_min, min(settings.reserve_bytes, total // RESERVE_SHARE)), total)


def segment_bytes_for(space: DiskSpace, wanted: int) -> int:
    """The size for segments of the log: `wanted`, or less on a small disk."""
    return min(wanted, max(SEGMENT_BYTES_MIN, space.total // SEGMENT_SHARE))
