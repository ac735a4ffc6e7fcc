"""Repairs a damaged log from the state in memory, so that the member can start again.

    1. The log goes on in a new segment.
    2. A snapshot covers all entries of the old segments, and is read back from the disk.
    3. The archive gets some time to fetch these entries.
    4. The old segments are dropped.

If the state in memory may be wrong, the log is the better copy in spite of its damage. It is then only reported.
"""

from collections.abc import Callable
from contextlib import closing
from typing import Final

import trio

from raftkv.errors import NotDone, StorageCorrupt
from raftkv.net.threads import in_thread
from raftkv.runtime.member import Member
from raftkv.settings import milliseconds
from raftkv.storage.interface import SnapshotInfo
from raftkv.storage.scrub import check_snapshot
from raftkv.storage.snapshots import SnapshotFiles
from raftkv.storage.wal import Wal

POLL_S: Final = 0.05
RETRY_S: Final = 10.0
RETRY_S_MAX: Final = 900.0
"""Each attempt writes a snapshot to a failing disk, so the pause doubles."""

ARCHIVE_S_MAX: Final = 60.0


class LogRepair:
    def __init__(self, member: Member, wal: Wal, wake: Callable[[], None]) -> None:
        """`wake`: has the event loop take a turn."""
        self._member, self._wal = member, wal
        self._wake = wake
        self._replica, self._scrub = member.replica, member.scrub
        self._node, self._snapshots = member.replica.node, member.replica.snapshots
        wal.on_damage = self._scrub.on_log_damaged

    async def run(self) -> None:
        while True:
            await self._scrub.log_is_damaged.wait()
            pause_s = RETRY_S
            while not await self._try_to_repair():
                await trio.sleep(pause_s)
                pause_s = RETRY_S if self._obstacle() else min(2 * pause_s, RETRY_S_MAX)

    async def _try_to_repair(self) -> bool:
        try:
            await self._repair()
        except NotDone as error:
            if str(error) != self._scrub.repair_obstacle:
                self._member.log.error("log_not_repaired", reason=str(error), to_do="run raftkv status")  # noqa: TRY400
            self._scrub.repair_obstacle = str(error)
            return False
        self._scrub.on_log_repaired()
        return True

    def _obstacle(self) -> str:
        status = self._replica.status()
        if self._member.histories.differing or status.divergence or self._replica.consistency.majority.is_disputed:
            return "its data differs from that of another member"
        if obstacle := self._snapshots.code_obstacle() or self._snapshots.refusal:
            return obstacle
        if not status.has_compared:
            return "it has not compared its data with the other members yet"
        return "" if status.has_disk_room else "its disk is full"

    def _check_obstacle(self) -> None:
        if obstacle := self._obstacle():
            # A full disk needs compaction. Otherwise the log stays until it is certain which data is right.
            self._snapshots.keeps_log = self._replica.status().has_disk_room
            raise NotDone(obstacle)

    async def _repair(self) -> None:
        """Take a snapshot, and compact the damaged part of the log away. Raises NotDone."""
        node, wal = self._node, self._wal
        self._check_obstacle()
        self._snapshots.keeps_log = True
        sealed = wal.seal()
        node.write_commit()  # any write begins the next segment
        await self._wait_for(lambda: wal.segments()[-1].number > sealed)
        last = node.log.last_index
        await self._wait_for(lambda: self._replica.applied >= min(last, node.log.last_index))
        last = min(last, self._replica.applied)  # a new leader may have cut the log

        await self._read_back(await self._take_snapshot())
        await self._wait_for_archive(last)
        self._check_obstacle()
        node.compact(last)
        node.write_snapshot_position()  # even if the log began there already
        self._snapshots.keeps_log = False
        with trio.move_on_after(RETRY_S):
            await self._wait_for(lambda: wal.segments()[0].number > sealed)
            self._member.log.warning("log_repaired", dropped_until=last, to_do="check this member's disk")
            return
        raise NotDone("the old segments could not be removed")

    async def _take_snapshot(self) -> SnapshotInfo:
        self._check_obstacle()
        snapshots = self._snapshots
        number = snapshots.request(self._replica.applied)
        await self._wait_for(lambda: snapshots.outcome_of(number) is not None)
        if isinstance(outcome := snapshots.outcome_of(number), str) or snapshots.newest is None:
            raise NotDone(f"no snapshot could be taken: {outcome}")
        return snapshots.newest

    async def _read_back(self, info: SnapshotInfo) -> None:
        store = self._snapshots.store
        assert isinstance(store, SnapshotFiles)
        try:
            with closing(await in_thread(store.open, info)) as file:
                await in_thread(file.sync)  # with fsync off, only the page cache may have it
                steps = check_snapshot(file)
                while await in_thread(next, steps, None) is not None:
                    pass
        except (StorageCorrupt, OSError) as error:
            self._snapshots.replace_all()
            raise NotDone("its new snapshot cannot be read back") from error

    async def _wait_for_archive(self, index: int) -> None:
        """The archive may need the damaged entry itself, so the wait is limited. Its writer reports a gap."""
        backups, interval_s = self._replica.backups, milliseconds(self._member.settings.backup.log_every) / 1000
        with trio.move_on_after(min(interval_s + RETRY_S, ARCHIVE_S_MAX)):
            await self._wait_for(lambda: backups.status is None or backups.plan.index >= index)

    async def _wait_for(self, condition: Callable[[], bool]) -> None:
        self._snapshots.wake()
        self._wake()
        while not condition():  # noqa: ASYNC110 (the group has no events that trio could wait for)
            await trio.sleep(POLL_S)
