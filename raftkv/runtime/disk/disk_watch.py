"""Measures the free space of the disk. When only the reserve is left, the member takes no more entries."""

from typing import Final

import msgspec
import trio

from raftkv.net.threads import in_thread
from raftkv.runtime.disk.disk_thread import DiskThread
from raftkv.runtime.member import Member
from raftkv.storage import disk_space
from raftkv.storage.files import Files

LOOK_S_MIN: Final = 0.01
LOOK_S_MAX: Final = 1.0
LOOK_WHEN_FULL_S: Final = 0.1
FILLED_BYTES_PER_S_MAX: Final = 500_000_000
"""No client fills a disk faster than this. So the next look comes before the reserve is reached."""


class DiskWatch:
    """Checks the free space periodically. `found`: the result of the last look, for INFO. None: there was none."""

    def __init__(self, member: Member) -> None:
        self.found: disk_space.DiskSpace | None = None
        self._member = member
        self._log = member.log
        self._is_low = self._is_filling_up = self._has_failed = False

    async def run(self, disk: DiskThread) -> None:
        """Look until cancelled."""
        while True:
            try:
                found = await in_thread(self._look, disk)  # a disk that hangs must not delay the clients
            except OSError as error:
                if not self._has_failed:
                    self._log.warning("disk_not_measured", reason=error.strerror, file=error.filename)
                self._has_failed = True
            else:
                self._take(found)
            await trio.sleep(self._pause_s())

    def _pause_s(self) -> float:
        if self.found is None:
            return LOOK_S_MAX
        if self._is_low:
            return LOOK_WHEN_FULL_S
        seconds = (self.found.free - self.found.reserve) / FILLED_BYTES_PER_S_MAX
        return min(max(seconds, LOOK_S_MIN), LOOK_S_MAX)

    def _look(self, disk: DiskThread) -> disk_space.DiskSpace:
        settings = self._member.settings
        found = disk_space.measure(Files(), settings.node.data_dir, settings.storage)
        # The system may refuse writes although space is free, for example beyond the quota of this user.
        return msgspec.structs.replace(found, free=0) if disk.is_full else found

    def _take(self, found: disk_space.DiskSpace) -> None:
        self.found, self._has_failed = found, False
        was_low, was_filling_up = self._is_low, self._is_filling_up
        self._is_low = not found.is_enough if was_low else found.is_low
        self._is_filling_up = found.is_filling_up
        self._member.replica.on_disk_measured(has_room=not self._is_low)
        self._member.replica.snapshots.room_bytes = found.room
        fields = {"free_bytes": found.free, "reserve_bytes": found.reserve, "total_bytes": found.total}
        if self._is_low and not was_low:
            hint = "no space is left but the reserve: this member takes no new entries until there is room"
            self._log.error("disk_full", hint=hint, **fields)
        elif was_low and not self._is_low:
            self._log.warning("disk_has_room", **fields)
        elif self._is_filling_up and not was_filling_up:
            self._log.warning("disk_filling_up", hint="make room, or move the data to a larger disk", **fields)
