"""Writes the archive (`storage/archive.py`) while the leader has chosen this member (`group/parts/backups.py`).

A member that takes over reads the names of the files, and goes on behind the last entry. If its log does not reach
back that far, or there is no backup, it begins with a backup.

All work with the archive is done in a thread that nobody waits for, because a mounted directory may hang for ever.
After a failure, the member says that it is not able, and the leader chooses another one.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from functools import partial
from typing import Final, TypeVar

import trio

from raftkv.errors import NotDone, StorageCorrupt
from raftkv.group.state import date_of
from raftkv.raft.messages import Entry
from raftkv.runtime import clock
from raftkv.runtime.disk_watch import DiskWatch
from raftkv.runtime.member import Member
from raftkv.settings import milliseconds
from raftkv.storage.archive import Archive, ArchivedFile, Steps, archive_of
from raftkv.storage.files import Files
from raftkv.wire.peer import PROBLEM_LENGTH_MAX, BackupOffer
from raftkv.wire.visible import visible

T = TypeVar("T")

LOOK_S: Final = 0.5
WAIT_S: Final = 0.02
RETRY_S: Final = 5.0
SLOW_S: Final = 10.0
"""If one step takes longer, another member takes over."""

CATCH_UP_S: Final = 3.0
"""How long a member waits for entries that the archive has already. If the leader lacks them too, they are lost."""

LAST_ENTRIES_S: Final = 2.0
"""How long a member that stops waits for the archive."""

FILE_BYTES: Final = 4 << 20
"""A log file gets about this much data at most, before it is compressed. It does not wait for `backup.log_every` then,
so the entries are still in memory."""

FILE_ENTRIES_MAX: Final = 100_000


class BackupWriter:
    """skipped: index -> term of the entries that members skip."""

    def __init__(self, member: Member, disk_watch: DiskWatch, skipped: Mapping[int, int]) -> None:
        self._member, self._disk_watch, self._skipped = member, disk_watch, skipped
        self._settings, self._part, self._log = member.settings.backup, member.replica.backups, member.log
        self._node, self._state = member.replica.node, member.replica.state
        self._offer = BackupOffer()
        self._has_fresh_snapshot = False
        """Whether a snapshot was taken for a backup that is not copied yet. A full archive must not cause one snapshot
        after the other."""

        self._is_stopping = False
        self._woken = trio.Event()
        self._tell(self._offer)

    async def run(self) -> None:
        """Write whenever this member is chosen, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_room)
            with suppress(OSError):  # the first attempt to write tells what is wrong
                await self._in_thread(partial(Files().make_directory, self._settings.directory))
            while True:
                self._tell(BackupOffer(problem=self._offer.problem))
                while not self._is_chosen:
                    await self._pause(math.inf)
                await _wait_for(lambda: self._state.time.applied_date_ms > 0)  # a backup is found by its date
                opened = ExitStack()
                try:
                    await self._write_while_chosen(opened)
                except (OSError, StorageCorrupt, NotDone) as error:
                    self._fail(error)
                await self._in_thread(opened.close)
                if not self._offer.is_able:
                    await trio.sleep(RETRY_S)

    async def finish(self) -> None:
        """This member stops. Write the last entries, because the whole cluster may be stopping."""
        self._is_stopping = True
        self.wake()
        applied = self._state.applied
        with trio.move_on_after(LAST_ENTRIES_S):
            await _wait_for(lambda: not 0 < self._offer.index < applied)

    @property
    def _is_chosen(self) -> bool:
        return self._part.plan.member == self._node.id

    async def _watch_room(self) -> None:
        while True:
            found = self._disk_watch.found
            self._part.has_room = found is None or not found.is_filling_up
            await trio.sleep(LOOK_S)

    async def _write_while_chosen(self, opened: ExitStack) -> None:
        """Write the log and the next piece of a backup in turns. `opened` closes what the copy of a backup needs."""
        archive, end = await self._open()
        self._log.info("archiving", directory=archive.directory, after_entry=end.last if end else 0)
        every_ms, log_every_ms = milliseconds(self._settings.every), milliseconds(self._settings.log_every)
        copy: Steps | None = None
        log_due_ms = log_due_bytes = 0
        while self._is_chosen:
            is_due = clock.now_ms() >= log_due_ms or self._state.applied_bytes >= log_due_bytes
            if end is not None and (is_due or self._is_stopping):
                log_due_ms, log_due_bytes = clock.now_ms() + log_every_ms, self._state.applied_bytes + FILE_BYTES
                end = await self._write_log(archive, end)
            if copy is not None:
                if await self._in_thread(partial(next, copy, True)):
                    copy, end, self._has_fresh_snapshot = None, end or archive.backups[-1], False
                    self._log.info("backup_made", file=archive.backups[-1].path)
                    await self._in_thread(opened.close)
                    await self._in_thread(partial(archive.prune, self._settings.keep, every_ms))
                    self._succeed(end)
            elif end is None or self._is_backup_due(archive.backups[-1], every_ms):
                copy = await self._begin_backup(archive, opened)
                # The log comes first. A member that takes over would not notice a gap before the newest backup.
                log_due_ms = 0
            else:
                await self._pause(min(LOOK_S, log_every_ms / 1000))

    def _is_backup_due(self, newest: ArchivedFile, every_ms: int) -> bool:
        if any(newest.last < index <= self._state.applied for index in self._skipped):
            return True  # the archive may have this entry from the time before it was skipped
        # `abs`, because a backup that was made with a wrong clock must not be the last one for years.
        return newest.last < self._state.applied and abs(self._date_ms() - newest.made_ms) >= every_ms

    async def _open(self) -> tuple[Archive, ArchivedFile | None]:
        """Return the archive, and the file behind which this member goes on. Raises NotDone if it is too far behind."""
        find = partial(archive_of, Files(), self._settings.directory, self._member.cluster_id)
        archive = await self._in_thread(find)
        end = await self._in_thread(lambda: archive.end)
        if end is None:
            return archive, None
        with trio.move_on_after(CATCH_UP_S):
            await _wait_for(lambda: self._state.applied >= end.last)
        if self._state.applied >= end.last:
            if self._date_at(end.last) in (None, end.date_ms):
                return archive, end
        elif not self._leader_lacks(end.last):
            raise NotDone(f"member {self._node.id} has not applied entry {end.last} yet, which the archive has")
        hint = "this cluster was recovered or has begun anew, so it gets a new archive. The old one stays"
        self._log.warning("archive_differs", directory=archive.directory, entry=end.last, hint=hint)
        return await self._in_thread(partial(find, is_new=True)), None

    def _leader_lacks(self, index: int) -> bool:
        return 0 < self._part.plan.commit < index

    def _date_at(self, index: int) -> int | None:
        """The wall-clock time of the last entry with commands up to `index`. None: the log does not have it."""
        log = self._node.log
        dates = (date_of(log.slice(each, each, 1, 1)[0]) for each in range(index, log.snapshot_index, -1))
        return next(filter(None, dates), None)

    async def _write_log(self, archive: Archive, end: ArchivedFile) -> ArchivedFile | None:
        """Write the entries behind `end` that are applied by now. Return the new end, or None if there is a gap."""
        last = self._state.applied
        # Entries are of no use without their backup. If it was removed, this fails, and the next attempt makes one.
        await self._in_thread(partial(archive.files.written_ms, archive.backups[-1].path))
        if end.last >= last:
            self._succeed(end)
        while end.last < last:
            if end.last < self._node.log.snapshot_index:
                hint = "the log has dropped entries that the archive lacks. The archive goes on with a new backup"
                self._log.error("archive_has_gap", after_entry=end.last, hint=hint)
                return None
            end = await self._write_file(archive, end, last)
            self._succeed(end)
        return end

    async def _write_file(self, archive: Archive, end: ArchivedFile, last: int) -> ArchivedFile:
        """Write one file with entries behind `end`, and return it."""
        log, size_bytes = self._node.log, 0
        entries: list[Entry] = []
        last = min(last, end.last + FILE_ENTRIES_MAX)
        while size_bytes < 2 * FILE_BYTES and log.snapshot_index < (first := end.last + 1 + len(entries)) <= last:
            more = log.slice(first, last, 1024, 1 << 20)
            entries += more
            size_bytes += sum(len(entry.data) for entry in more)
            await trio.lowlevel.checkpoint()
        skipped = [each.index for each in entries if self._skipped.get(each.index) == each.term]
        date_ms = next(filter(None, map(date_of, reversed(entries))), end.date_ms)
        await self._in_thread(partial(archive.add_log, entries, skipped, date_ms, self._date_ms(), self._node.id))
        return archive.logs[-1]

    async def _begin_backup(self, archive: Archive, opened: ExitStack) -> Steps:
        """Take a snapshot, and return the steps that copy it. Raises NotDone."""
        snapshots, made_ms = self._member.replica.snapshots, self._date_ms()
        info = snapshots.newest
        is_new = info is not None and all(each.last < info.meta.index for each in archive.backups)
        if not (self._has_fresh_snapshot and is_new):
            number = snapshots.request(self._state.applied)
            await _wait_for(lambda: snapshots.outcome_of(number) is not None)
            if isinstance(reason := snapshots.outcome_of(number), str):
                raise NotDone(f"no snapshot could be taken: {reason}")
            info, self._has_fresh_snapshot = snapshots.newest, True
        assert info is not None
        reader = opened.enter_context(closing(snapshots.open(info)))
        return opened.enter_context(closing(archive.add_backup(info.meta, reader, made_ms, self._node.id)))

    async def _in_thread(self, work: Callable[[], T]) -> T:
        """Return the result of `work`. If that takes long, say so meanwhile."""

        async def complain() -> None:
            await trio.sleep(SLOW_S)
            self._fail(f"{self._settings.directory} is slow, or hangs")

        failure: Exception
        async with trio.open_nursery() as nursery:
            nursery.start_soon(complain)
            try:
                return await trio.to_thread.run_sync(work, abandon_on_cancel=True)
            except (OSError, StorageCorrupt) as error:
                failure = error  # raised outside, because a nursery would wrap it in a group
            finally:
                nursery.cancel_scope.cancel()
        raise failure

    async def _pause(self, seconds: float) -> None:
        """Wait until this member is chosen or stops, but no longer than `seconds`."""
        with trio.move_on_after(seconds):
            await self._woken.wait()
            self._woken = trio.Event()

    def wake(self) -> None:
        self._woken.set()

    def _date_ms(self) -> int:
        return max(0, self._member.date_us() // 1000)

    def _tell(self, offer: BackupOffer) -> None:
        self._offer = offer
        self._part.offer(offer)

    def _fail(self, reason: Exception | str) -> None:
        if isinstance(reason, OSError):  # without the name of the file, which differs at each attempt
            reason = f"{self._settings.directory}: {reason.strerror}"
        problem = visible(str(reason))[:PROBLEM_LENGTH_MAX]
        if problem != self._offer.problem:
            hint = "the cluster goes on, and members keep trying. INFO persistence shows the newest safe moment"
            self._log.error("archive_failed", reason=problem, hint=hint)
        self._tell(BackupOffer(problem=problem, is_able=False))

    def _succeed(self, end: ArchivedFile) -> None:
        if self._offer.problem:
            self._log.warning("archive_works_again", directory=self._settings.directory)
        self._tell(BackupOffer(end.last, end.date_ms))


async def _wait_for(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110 (the group has no events that trio could wait for)
        await trio.sleep(WAIT_S)
