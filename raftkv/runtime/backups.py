"""Writes the archive (`storage/archive.py`) while the leader has chosen this member (`replica/parts/backups.py`).

A member that takes over reads the names of the files, and goes on behind the last entry. If its log does not reach
back that far, or there is no backup, it begins with a backup.

All work with the archive is done in threads that nobody waits for, because a store may hang for ever. A backup is
copied in a thread of its own, so the entries do not wait for it. After a failure, the member says that it is not able,
and the leader chooses another one. No exception leaves the writer, because it would stop the member.

Each group of a cluster has its own writer and its own archive.
"""

import math
from collections.abc import Callable, Mapping
from contextlib import closing, suppress
from functools import partial
from typing import Final, Protocol

import trio

from raftkv.addresses import FIRST_GROUP
from raftkv.errors import ConfigError, InvalidRequest, NotDone, RaftkvError
from raftkv.health.agreement import ENCRYPT_TO
from raftkv.net.threads import in_thread
from raftkv.raft.messages import Entry
from raftkv.replica.state import date_of
from raftkv.replica.system.state import history_in
from raftkv.runtime import clock
from raftkv.runtime.disk.disk_watch import DiskWatch
from raftkv.runtime.member import Member
from raftkv.settings import NO_ENCRYPTION, BackupSettings, milliseconds
from raftkv.storage.archive import (
    Archive,
    ArchivedFile,
    ArchiveOwner,
    OnProgress,
    archive_of,
    folder_of_group,
    has_encrypted_sibling,
)
from raftkv.storage.archive_place import ArchivePlace
from raftkv.storage.encryption import Key, public_keys
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotInfo
from raftkv.storage.snapshot_format import SnapshotFile
from raftkv.storage.stores import Store, is_url, store_of, without_end_slash
from raftkv.wire.peer import PROBLEM_LENGTH_MAX, BackupOffer
from raftkv.wire.visible import visible

LOOK_S: Final = 0.5
WAIT_S: Final = 0.02
RETRY_S: Final = 5.0
BACKUP_BACKOFF_S_MAX: Final = 900.0
"""Each attempt at a backup uploads all data again. So the pause doubles after each failure, while the entries go on."""

SLOW_S: Final = 10.0
"""If a step takes longer, the member says so. At first, another member also takes over."""

PATIENCE_FACTOR: Final = 4
"""A member that has finished a step too late keeps its turn so many times longer from then on. Otherwise the members
would take turns for ever at a store that is slow for all of them."""

CATCH_UP_S: Final = 3.0
"""How long a member waits for entries that the archive has already. If the leader lacks them too, they are lost."""

LAST_ENTRIES_S: Final = 2.0
"""How long a member that stops waits for the archive."""

FILE_BYTES: Final = 4 << 20
"""A log file gets about this much data at most, before it is compressed. It does not wait for `backup.log_every` then,
so the entries are still in memory."""

FILE_ENTRIES_MAX: Final = 100_000

REPORTS_S: Final = 2.0
"""How long a member waits to hear whether others encrypt, before it begins an archive in plaintext."""


class PeerReports(Protocol):
    """What the backup writer needs of the other members' reports (`frontend/member_reports.py`)."""

    @property
    def are_complete(self) -> bool: ...

    def members_with(self, setting: str) -> list[int]: ...


def store_and_keys(settings: BackupSettings) -> tuple[Store, list[Key]]:
    """Return what the settings name. Sends no request. Raises ConfigError."""
    name = "backup.directory"
    try:
        store, name = store_of(settings.directory, Files()), "backup.encrypt_to"
        return store, [] if settings.encrypt_to == NO_ENCRYPTION else public_keys(settings.encrypt_to)
    except InvalidRequest as error:  # a wrong value may have a password or a secret key
        raise ConfigError("the settings", name, "...", str(error)) from None


class BackupWriter:
    """Writes backups and log entries into the archive. skipped: index -> term of the entries that members skip."""

    def __init__(self, member: Member, disk_watch: DiskWatch, skipped: Mapping[int, int], reports: PeerReports) -> None:
        self._reports = reports
        self._member, self._disk_watch, self._skipped = member, disk_watch, skipped
        self._settings, self._part, self._log = member.settings.backup, member.replica.backups, member.log
        self._node, self._state, self._groups = member.replica.node, member.replica.state, member.replica.groups
        self._recorder = member.replica.recorder
        self._store, self._keys = store_and_keys(self._settings)
        self._may_lack_keys = not self._keys and self._settings.encrypt_to != NO_ENCRYPTION
        self._directory = without_end_slash(self._settings.directory)
        self._place = None
        if not is_url(self._directory):
            self._place = ArchivePlace(Files(), member.settings.node.data_dir, self._directory)
        self._offer, self._patience_s = BackupOffer(), SLOW_S
        self._end: ArchivedFile | None = None
        """The file behind which the entries go on. None: they wait for a backup."""

        self._backup: ArchivedFile | None = None
        """The newest backup."""

        self._is_copying = False
        self._has_fresh_snapshot = False
        """Whether a snapshot was taken for a backup that is not copied yet. A full archive must not cause one snapshot
        after the other."""

        self._backoff_s, self._next_backup_ms = 0.0, 0
        """The pause after the last failed backup, and its end. 0: the backup that is due has not failed."""

        self._is_stopping = False
        self._woken = trio.Event()
        self._tell(self._offer)

    async def run(self) -> None:
        """Write whenever this member is chosen, until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch_room)
            if self._place is not None:
                with suppress(Exception):  # the first attempt to write tells what is wrong
                    await self._in_thread(self._place.check)
            while True:
                self._tell(BackupOffer(problem=self._offer.problem))
                while not self._is_chosen:
                    await self._pause(math.inf)
                # A backup is found by its date, and an archive by the history.
                await _wait_for(lambda: self._state.time.applied_date_ms > 0 and self._history != "")
                await _wait_for(lambda: self._groups.number == FIRST_GROUP or self._groups.table is not None)
                try:
                    await self._write_while_chosen()
                except* Exception as errors:
                    self._fail(errors.exceptions[0])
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

    @property
    def _history(self) -> str:
        return self._member.replica.system_machine.history.hex()

    async def _watch_room(self) -> None:
        while True:
            found = self._disk_watch.found
            self._part.has_room = found is None or not found.is_filling_up
            await trio.sleep(LOOK_S)

    async def _write_while_chosen(self) -> None:
        """Write the entries, and begin backups. A backup that was begun is finished, too."""
        self._check_peer_encryption()
        archive, self._end = await self._open()
        await self._check_archive_encryption(archive)
        self._backup, self._is_copying = archive.backups[-1] if archive.backups else None, False
        self._log.info("archiving", directory=archive.directory, after_entry=self._end.last if self._end else 0)
        log_every_ms, log_due_ms, log_due_bytes = milliseconds(self._settings.log_every), 0, 0
        async with trio.open_nursery() as nursery:
            while self._is_chosen or self._is_copying:
                self._check_peer_encryption()
                is_due = clock.now_ms() >= log_due_ms or self._state.applied_bytes >= log_due_bytes
                if self._end is not None and (is_due or self._is_stopping):
                    log_due_ms, log_due_bytes = clock.now_ms() + log_every_ms, self._state.applied_bytes + FILE_BYTES
                    await self._write_log(archive)
                    await self._mark_safe(archive)
                if not self._is_backup_due():
                    self._backoff_s, self._next_backup_ms = 0.0, 0  # another member may have made it
                elif not self._is_copying and clock.now_ms() >= self._next_backup_ms:
                    made_ms, snapshot = self._date_ms(), await self._take_snapshot()
                    # The log comes first. A member that takes over would not notice a gap before the newest backup.
                    await self._write_log(archive)
                    self._is_copying = True
                    nursery.start_soon(self._copy_snapshot, archive, snapshot, made_ms)
                await self._pause(min(LOOK_S, log_every_ms / 1000))

    def _check_peer_encryption(self) -> None:
        if self._may_lack_keys and (encrypting := self._reports.members_with(ENCRYPT_TO)):
            raise self._plaintext_refusal(f"member {min(encrypting)} has")

    async def _check_archive_encryption(self, archive: Archive) -> None:
        """A new archive follows the others of its cluster."""
        if not self._may_lack_keys:
            return
        if archive.backups:
            is_encrypted = archive.is_encrypted
        else:
            with trio.move_on_after(REPORTS_S):
                await _wait_for(lambda: self._reports.are_complete)
            table = self._groups.table
            cluster_id = self._member.cluster_id if table is None else table.groups[FIRST_GROUP].cluster_id
            is_encrypted = await self._in_steps(partial(has_encrypted_sibling, archive, self._directory, cluster_id))
        if is_encrypted:
            raise self._plaintext_refusal("the archive is encrypted")

    def _plaintext_refusal(self, reason: str) -> NotDone:
        advice = f"Set it to the public keys, or to '{NO_ENCRYPTION}' to write plaintext"
        return NotDone(f"member {self._node.id} has no {ENCRYPT_TO}, but {reason}. {advice}")

    def _is_backup_due(self) -> bool:
        if self._end is None or self._backup is None:
            return True
        if any(self._backup.last < index <= self._state.applied for index in self._skipped):
            return True  # the archive may have this entry from the time before it was skipped
        if self._backup.last < self._recorder.unchecked_until:
            return True  # the code may have been edited, and no code could replay the entries of both versions
        # `abs`, because a backup that was made with a wrong clock must not be the last one for years.
        age_ms = abs(self._date_ms() - self._backup.made_ms)
        return self._backup.last < self._state.applied and age_ms >= milliseconds(self._settings.every)

    async def _open(self) -> tuple[Archive, ArchivedFile | None]:
        """Return the archive, and the file behind which this member goes on. Raises NotDone if it is too far behind."""
        owner = ArchiveOwner(self._member.cluster_id, self._history, _history_in)
        if self._place is not None:
            await self._in_thread(self._place.check)
        directory, table = self._directory, self._groups.table
        if table is not None and table.number != FIRST_GROUP:
            directory = folder_of_group(directory, table.groups[FIRST_GROUP].cluster_id, table.number)
            await self._in_thread(partial(self._store.prepare, directory))
        find = partial(archive_of, self._store, directory, owner, self._keys)
        archive = await self._in_thread(find)
        await self._note_archive(exists=bool(archive.backups))
        end = await self._in_thread(lambda: archive.end)
        if end is None:
            if not archive.directory.endswith("-1"):
                hint = "the other archives with this cluster id have other data, or another user's rights. They stay"
                self._log.warning("archive_differs", directory=archive.directory, entry=0, hint=hint)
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

    async def _note_archive(self, *, exists: bool) -> None:
        if self._place is not None and await self._in_thread(partial(self._place.note_archive, exists=exists)):
            hint = "a new archive begins. If the old one is on a disk that is not mounted, mount it"
            self._log.warning("archive_gone", directory=self._directory, hint=hint)

    def _leader_lacks(self, index: int) -> bool:
        return 0 < self._part.plan.commit < index

    def _date_at(self, index: int) -> int | None:
        """The wall-clock time of the last entry with commands up to `index`. None: the log does not have it."""
        log = self._node.log
        dates = (date_of(log.slice(each, each, 1, 1)[0]) for each in range(index, log.snapshot_index, -1))
        return next(filter(None, dates), None)

    async def _write_log(self, archive: Archive) -> None:
        """Write the entries behind `_end` that are applied by now."""
        last, end = self._state.applied, self._end
        if end is None or self._backup is None:
            return
        # Entries are of no use without their backup. If it was removed, this fails, and the next attempt makes one.
        await self._in_thread(self._look_for_backup)
        if end.last >= last:
            self._succeed(end)
        while end.last < last:
            if end.last < self._node.log.snapshot_index:
                hint = "the log has dropped entries that the archive lacks. The archive goes on with a new backup"
                self._log.error("archive_has_gap", after_entry=end.last, hint=hint)
                self._member.archive_gap_ms = clock.now_ms()
                self._end = None
                return
            self._end = end = await self._write_file(archive, end, last)
            self._succeed(end)

    async def _mark_safe(self, archive: Archive) -> None:
        """A restore of several groups must know that none of them lacks writes before its moment."""
        plan, end = self._part.plan, self._end
        if self._groups.table is None or end is None or plan.index > end.last:
            return
        if all(plan.safe_ms > file.date_ms for file in (end, *archive.safe_marks)):
            await self._in_thread(partial(archive.mark_safe, end.last, plan.safe_ms, self._node.id))

    def _look_for_backup(self) -> None:
        backup = self._backup
        assert backup is not None
        try:
            self._store.size(backup.path)
        except FileNotFoundError:
            if backup is self._backup:  # otherwise a newer one has just taken its place
                raise

    async def _write_file(self, archive: Archive, end: ArchivedFile, last: int) -> ArchivedFile:
        """Write one file with entries behind `end`, and return it."""
        log, size_bytes = self._node.log, 0
        entries: list[Entry] = []
        digests: dict[int, dict[str, int]] = {}
        last = min(last, end.last + FILE_ENTRIES_MAX)
        while size_bytes < 2 * FILE_BYTES and log.snapshot_index < (first := end.last + 1 + len(entries)) <= last:
            more = log.slice(first, last, 1024, 1 << 20)
            entries += more
            digests |= self._recorder.digests_for_archive(more)
            size_bytes += sum(len(entry.data) for entry in more)
            await trio.lowlevel.checkpoint()
        skipped = [each.index for each in entries if self._skipped.get(each.index) == each.term]
        date_ms = next(filter(None, map(date_of, reversed(entries))), end.date_ms)
        return await self._in_thread(
            partial(archive.add_log, entries, skipped, date_ms, self._date_ms(), self._node.id, digests)
        )

    async def _take_snapshot(self) -> SnapshotInfo:
        """Return a snapshot for the next backup, and pin it. Raises NotDone."""
        snapshots = self._member.replica.snapshots
        info = snapshots.newest
        is_new = info is not None and (self._backup is None or self._backup.last < info.meta.index)
        if not (self._has_fresh_snapshot and is_new):
            number = snapshots.request(self._state.applied)
            await _wait_for(lambda: snapshots.outcome_of(number) is not None)
            if isinstance(reason := snapshots.outcome_of(number), str):
                raise NotDone(f"no snapshot could be taken: {reason}")
            info, self._has_fresh_snapshot = snapshots.newest, True
        assert info is not None
        snapshots.pin(info.meta.index, "archive")  # the log is written first, which may take long
        return info

    async def _copy_snapshot(self, archive: Archive, info: SnapshotInfo, made_ms: int) -> None:
        """Make a backup, and remove old ones."""
        snapshots = self._member.replica.snapshots.store

        def copy(tell: OnProgress) -> ArchivedFile:
            with closing(snapshots.open(info)) as reader:
                return archive.add_backup(info.meta, reader, info.size_bytes, made_ms, self._node.id, tell)

        try:
            self._backup = await self._in_steps(copy)
        except Exception:
            self._backoff_s = min(2 * self._backoff_s or RETRY_S, BACKUP_BACKOFF_S_MAX)
            self._next_backup_ms = clock.now_ms() + int(1000 * self._backoff_s)
            raise
        self._backoff_s, self._has_fresh_snapshot = 0.0, False
        self._end = self._end or self._backup
        self._log.info("backup_made", file=self._backup.path)
        self._succeed(self._end)
        self.wake()
        await self._note_archive(exists=True)
        await self._in_steps(partial(archive.prune, self._settings.keep, milliseconds(self._settings.every)))
        self._is_copying = False

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        return await self._in_steps(lambda _tell: work())

    async def _in_steps[T](self, work: Callable[[OnProgress], T]) -> T:
        """Return the result of `work`, which runs in a thread and tells after each step. If one takes long, say so."""
        began_ms = clock.now_ms()

        def tell() -> None:
            nonlocal began_ms
            trio.from_thread.check_cancelled()
            if clock.now_ms() - began_ms > 1000 * self._patience_s:
                self._patience_s *= PATIENCE_FACTOR
            began_ms = clock.now_ms()

        def run() -> T:
            result = work(tell)
            tell()
            return result

        async def complain() -> None:
            while True:
                await trio.sleep(LOOK_S)
                if (took_s := (clock.now_ms() - began_ms) / 1000) > SLOW_S:
                    self._fail(f"{self._settings.directory} is slow, or hangs", is_able=took_s <= self._patience_s)

        failures: list[Exception] = []  # a variable would form a reference cycle with the traceback
        async with trio.open_nursery() as nursery:
            nursery.start_soon(complain)
            try:
                return await in_thread(run, abandon_on_cancel=True)
            except Exception as error:
                failures.append(error)
            finally:
                nursery.cancel_scope.cancel()
        raise failures.pop()  # outside, because a nursery would wrap it in a group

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

    def _fail(self, reason: BaseException | str, *, is_able: bool = False) -> None:
        unexpected = None if isinstance(reason, str | OSError | RaftkvError) else reason
        if unexpected is not None:
            self._log.internal_errors.add("archive")
            reason = f"internal error: {unexpected!r}"
        elif isinstance(reason, OSError):  # without the name of the file, which differs at each attempt
            reason = f"{self._settings.directory}: {reason.strerror}"
        problem = visible(str(reason))[:PROBLEM_LENGTH_MAX]
        if problem != self._offer.problem:
            hint = "the cluster goes on, and members keep trying. INFO persistence shows the newest safe moment"
            self._log.error("archive_failed", reason=problem, hint=hint, exc_info=unexpected)
        self._tell(BackupOffer(problem=problem, is_able=is_able))

    def _succeed(self, end: ArchivedFile) -> None:
        problem = self._offer.problem if self._backoff_s else ""
        if self._offer.problem and not problem:
            self._log.warning("archive_works_again", directory=self._settings.directory)
        self._tell(BackupOffer(end.last, end.date_ms, problem))


def _history_in(path: str) -> str:
    """Return the history of a backup that version 0.3.0 has written, in hex."""
    if is_url(path):
        return "unknown"  # somebody has copied the archive there
    with closing(SnapshotFile(Files(), path)) as file:
        return history_in(next(file.slices())[1]).hex()


async def _wait_for(condition: Callable[[], bool]) -> None:
    while not condition():  # noqa: ASYNC110 (the group has no events that trio could wait for)
        await trio.sleep(WAIT_S)
