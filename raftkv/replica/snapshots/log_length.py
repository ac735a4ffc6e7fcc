"""How long the log may get: when a snapshot is due, and how many older entries stay for those who lack them.

**A snapshot is due** when the log has grown by the size of the last one. So each byte of writes causes about one byte
of snapshots, however much data there is. A limit that an operator has set counts as it is.

**An early snapshot** is taken whenever that is cheap (`EarlyRule`). With little data, the minimum of the limits would
otherwise decide how long a restart takes.

**Entries before the newest snapshot stay** while another member or the archive lacks them. So a member that was away
for a restart needs no snapshot. Nobody who stays away may fill the disk, so only the newest of these entries stay.

**The disk comes first.** The next snapshot needs room beside the old ones. When this room gets scarce, the entries for
other members go. When it is about to be used up, the limits do not follow the data any more.
"""

import sys
from collections import deque
from typing import Final, NamedTuple

from raftkv.replica.settings import SnapshotSettings
from raftkv.replica.state import Extent

ENTRY_BYTES: Final = 100
"""About how much room an entry takes in the log beside its data."""

LOG_BYTES_MIN: Final = 256 << 20
LOG_ENTRIES_MIN: Final = 1_000_000
"""The limits for little data, unless others are set."""

SNAPSHOT_BYTES_PER_ENTRY: Final = 1024
"""Short entries take long to replay, and each sync writes a page. So they make a snapshot due before their bytes do."""

KEPT_LIMITS: Final = 2
"""The log that is kept for others may be so many times as long as one that makes a snapshot due."""

ARCHIVE_BYTES_MIN: Final = 64 << 20
"""The log may always keep this much for the archive."""

MARKS: Final = 64


class Length(NamedTuple):
    """The length of a part of the log, or a limit for it."""

    entries: int
    size_bytes: int

    @classmethod
    def between(cls, start: Extent, end: Extent) -> Length:
        entries = end[0] - start[0]
        return cls(entries, end[1] - start[1] + entries * ENTRY_BYTES)

    def reaches(self, limit: Length, share: int = 1) -> bool:
        """Whether the entries or the bytes have reached the `limit`, divided by `share`."""
        return self.entries * share >= limit.entries or self.size_bytes * share >= limit.size_bytes


class LogLimits(NamedTuple):
    """The limits for the length of the log.

    due: the log since the last snapshot that makes the next one due.
    for_members, for_archive: the longest log that is kept.
    has_room: whether the disk can take the next snapshot without filling up.
    """

    due: Length
    for_members: Length
    for_archive: Length
    has_room: bool


def limits_for(settings: SnapshotSettings, snapshot_bytes: int, grown_bytes: int, room_bytes: int) -> LogLimits:
    """Derive the log's limits from the settings, the data and the disk.

    snapshot_bytes: the size of the newest snapshot. grown_bytes: that of the log since then. room_bytes: how much
    more the disk can take.
    """

    def limit(data_bytes: int, times: int = 1) -> Length:
        return Length(
            settings.log_entries_max or times * max(LOG_ENTRIES_MIN, data_bytes // SNAPSHOT_BYTES_PER_ENTRY),
            settings.log_bytes_max or times * max(LOG_BYTES_MIN, data_bytes),
        )

    left_bytes = room_bytes - (snapshot_bytes + grown_bytes)  # after the next snapshot, if all writes have added data
    has_room, is_scarce = left_bytes > 0, left_bytes < LOG_BYTES_MIN
    archive_bytes = KEPT_LIMITS * limit(0 if is_scarce else snapshot_bytes).size_bytes
    return LogLimits(
        due=limit(snapshot_bytes if has_room else 0),
        for_members=Length(0, 0) if is_scarce else limit(snapshot_bytes, KEPT_LIMITS),
        for_archive=Length(sys.maxsize, max(ARCHIVE_BYTES_MIN, archive_bytes)),
        has_room=has_room,
    )


class EarlyRule:
    """A snapshot is cheap if it writes no more than the log has, and follows a long pause after the last one."""

    def __init__(self, settings: SnapshotSettings, now_ms: int) -> None:
        self._settings = settings
        self._began_ms = now_ms
        self._not_before_ms = now_ms + settings.early_pause_ms_min

    def on_begun(self, now_ms: int) -> None:
        self._began_ms = now_ms

    def on_ended(self, now_ms: int) -> None:
        pause_ms = self._settings.early_pause_factor * (now_ms - self._began_ms)
        self._not_before_ms = now_ms + max(self._settings.early_pause_ms_min, pause_ms)

    def is_cheap(self, snapshot_bytes: int, grown_bytes: int, now_ms: int) -> bool:
        """Whether an early snapshot is allowed now, and worth its cost. `limits_for` explains the sizes."""
        settings = self._settings
        if settings.log_bytes_max or settings.log_entries_max:
            return False
        return now_ms >= self._not_before_ms and grown_bytes >= max(settings.early_bytes_min, snapshot_bytes)


class KeptEntries:
    """Tells which of the newest entries fit into a limit. It knows the length of the log at about MARKS places."""

    def __init__(self, first: int) -> None:
        self._first = first
        self._marks: deque[Extent] = deque()

    def first_within(self, limit: Length, applied: Extent) -> int:
        """The oldest entry that may stay. Call this regularly. The result never goes back."""
        marks = self._marks
        if not marks or Length.between(marks[-1], applied).reaches(limit, MARKS):
            marks.append(applied)
        while len(marks) > 1 and Length.between(marks[0], applied).reaches(limit):
            marks.popleft()
            self._first = marks[0][0] + 1
        return self._first
