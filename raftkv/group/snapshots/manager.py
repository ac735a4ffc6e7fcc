"""The snapshots of one member: when to take one, how much of the log may go then, and how snapshots travel between
members.

    taker.py      writes the state into a file, slice by slice        (every member, for itself)
    sender.py     sends the file to members that are too far behind   (the leader)
    receiver.py   receives the file                                   (a follower)

A snapshot is due when enough entries or bytes have been applied since the last one, or when somebody asks. Afterwards
the log begins after the snapshot. Only entries that are still in memory stay: they cost nothing, and a member that is
a little behind then needs no snapshot.
"""

from __future__ import annotations

import errno
import itertools
from collections.abc import Callable, Iterable, Iterator
from typing import Final

import msgspec

from raftkv.errors import Fatal, StorageCorrupt, Unsupported
from raftkv.group.snapshots.file_jobs import Job
from raftkv.group.snapshots.receiver import SnapshotReceiver
from raftkv.group.snapshots.sender import SnapshotSender
from raftkv.group.snapshots.taker import MACHINE, SYSTEM_MACHINE, SnapshotTaker, all_slices
from raftkv.group.system.machine import SystemMachine
from raftkv.machine.interface import StateMachine
from raftkv.raft.messages import SnapshotChunk, SnapshotReply
from raftkv.settings import DEFAULTS
from raftkv.storage.interface import SnapshotInfo, SnapshotMeta, SnapshotReader, SnapshotStore

ENTRY_BYTES: Final = 100
"""About how much room an entry takes in the log beside its data."""

Extent = tuple[int, int]
"""(last applied entry, bytes of all entries that this member has applied since its start)"""


class SnapshotSettings(msgspec.Struct, frozen=True):
    """`raftkv/settings.py` explains the fields under the same names."""

    log_entries_max: int = DEFAULTS.snapshot.log_entries_max
    log_bytes_max: int = DEFAULTS.snapshot.log_bytes_max
    keep: int = DEFAULTS.snapshot.keep
    send_bytes_per_s_max: int = DEFAULTS.snapshot.send_bytes_per_s_max

    send_chunk_bytes: int = 256 * 1024
    """How much of a snapshot goes into one message. A heartbeat may have to wait until such a message is sent. Users
    cannot change this."""


class SnapshotManager:
    """on_taken(): a snapshot is on disk, so the log may be cut. on_received(info): a snapshot has arrived, and may
    be installed if it is still of use (see `on_installing`). tell(index, offset): tells the leader how much of a
    snapshot has arrived."""

    def __init__(
        self,
        store: SnapshotStore,
        settings: SnapshotSettings,
        *,
        on_taken: Callable[[], None],
        on_received: Callable[[SnapshotInfo], None],
        tell: Callable[[int, int], None],
        report: Callable[[str, Exception], None],
    ) -> None:
        self.store = store
        self.settings = settings
        self.taker = SnapshotTaker(store, settings.keep, self._on_taken, self._on_failed)
        self.sender = SnapshotSender(store, settings.send_bytes_per_s_max, settings.send_chunk_bytes)
        self.receiver = SnapshotReceiver(store, self._on_received, tell, report)
        self.jobs = self.receiver.jobs = self.taker.jobs
        """The waiting jobs for the job thread, in order."""

        self.newest: SnapshotInfo | None = next(iter(store.list()), None)
        if len(store.list()) > settings.keep:
            # The last life ended before it had removed old snapshots. If this happened again and again, they would fill
            # the disk.
            self.taker.prune()
        self.taken = 0
        """How many snapshots this member has taken since its start."""

        self._tell_taken = on_taken
        self._tell_received = on_received
        self._report = report
        self._supported = True
        self._requested = self._serving = self._served = 0
        self._outcome: int | str = 0
        self._covered: Extent = (0 if self.newest is None else self.newest.meta.index, 0)
        """The extent of the log that was applied when the newest snapshot began."""

        self._covered_before = self._covered
        """The same for the snapshot before. It counts again if the newest one fails."""

    # ---- what commands may ask for

    @property
    def is_taking(self) -> bool:
        """Whether a snapshot is being taken now."""
        return self.taker.under_way is not None

    @property
    def is_busy(self) -> bool:
        """Whether a snapshot is wanted, or being taken, sent or received."""
        return bool(self.taker.under_way or self.taker.wanted or self.sender.transfers or self.receiver.reception)

    @property
    def last_failed(self) -> bool:
        """Whether the last attempt to take a snapshot has failed."""
        return self.taker.last_failed

    @property
    def stored(self) -> list[SnapshotInfo]:
        """The snapshots on disk, newest first."""
        return self.store.list()

    def open(self, info: SnapshotInfo) -> SnapshotReader:
        """Raises OSError when the file is gone, damaged, or cannot be read."""
        try:
            return self.store.open(info)
        except StorageCorrupt as error:
            self._on_damaged(error)
            raise OSError(errno.EIO, str(error)) from error

    # ---- taking

    def is_due(self, now_ms: int, applied: Extent) -> bool:
        """Whether to begin a snapshot now."""
        settings = self.settings
        if not self._supported and self.taker.wanted:
            self.taker.wanted = False
            self._served = self._requested
        entries = applied[0] - self._covered[0]
        size_bytes = applied[1] - self._covered[1] + entries * ENTRY_BYTES
        full = entries >= settings.log_entries_max or size_bytes >= settings.log_bytes_max
        return (full or self.taker.wanted) and self._supported and self.taker.may_begin(now_ms)

    def request(self, applied: int) -> int:
        """Have a snapshot taken that contains entry `applied`. Returns a number for `outcome_of`."""
        self._requested += 1
        if self.newest is not None and self.newest.meta.index >= applied and not self.taker.under_way:
            self._served, self._outcome = self._requested, self.newest.meta.index
        else:
            self.taker.wanted = True
        return self._requested

    def replace_all(self) -> None:
        """A snapshot on disk is damaged. Have a new one taken that replaces all others."""
        self.taker.wanted = self.taker.replaces_all = True

    def outcome_of(self, number: int) -> int | str | None:
        """The last entry of the requested snapshot, or the reason why there is none. None: it is not finished."""
        return self._outcome if self._served >= number else None

    def begin(self, meta: SnapshotMeta, applied: Extent, system_machine: SystemMachine, machine: StateMachine) -> None:
        """Begin a snapshot of the present state. `meta` describes the state."""
        try:
            slices = all_slices(system_machine.snapshot(), machine.snapshot())
        except Unsupported as error:
            self._supported = self.taker.wanted = False
            self._served, self._outcome = self._requested, str(error)
            self._report("snapshot", error)
            return
        except (Fatal, MemoryError):
            raise
        except Exception as error:
            self._serving, self._covered_before = self._requested, self._covered
            self.taker.wanted = False
            self.taker.fail(error)
            return
        self._serving = self._requested
        self._covered, self._covered_before = applied, self._covered
        self.taker.begin(meta, slices)

    def _on_taken(self, info: SnapshotInfo) -> None:
        self.newest = info
        self._served, self._outcome = self._serving, info.meta.index
        self.taken += 1
        self._tell_taken()

    def _on_failed(self, error: Exception) -> None:
        self._served, self._outcome = self._serving, str(error)
        self._covered = self._covered_before
        self._report("snapshot", error)

    # ---- between members

    def on_message(self, sender: int, message: SnapshotChunk | SnapshotReply, now_ms: int) -> None:
        """A message from the leader; or, on the leader, from a member that is getting a snapshot."""
        if isinstance(message, SnapshotChunk):
            self.receiver.on_chunk(message, now_ms)
        elif self.sender.on_reply(sender, message, now_ms):
            self._on_damaged(StorageCorrupt(f"member {sender} has found the snapshot at entry {message.index} damaged"))

    def _on_received(self, info: SnapshotInfo) -> None:
        self.taker.prune()
        self._tell_received(info)

    def on_installing(self, info: SnapshotInfo, applied: Extent) -> None:
        """A received snapshot is about to replace the state. A snapshot that is being taken of the old state is given
        up."""
        self.newest = info
        self._covered = self._covered_before = (info.meta.index, applied[1])
        if self.taker.under_way:
            self._served, self._outcome = self._serving, info.meta.index
        self.taker.abandon()

    def send(self, term: int, wanting: Iterable[int], now_ms: int) -> list[tuple[int, SnapshotChunk]]:
        """The pieces to send now to members that need a snapshot. If there is none yet, or a damaged one, have one
        taken first."""
        wanting = list(wanting)
        if wanting and self.newest is None:
            self.taker.wanted = True
        try:
            return self.sender.send(term, wanting, now_ms) if wanting or self.sender.transfers else []
        except StorageCorrupt as error:
            self.sender.close()
            self._on_damaged(error)
            return []

    def _on_damaged(self, error: StorageCorrupt) -> None:
        """A snapshot that somebody needs is damaged. The state in memory is sound, so take another one."""
        self._report("reading a snapshot", error)
        if self.taker.under_way is None:
            self.replace_all()

    # ---- the rest

    def take_jobs(self) -> list[Job]:
        """Take all waiting jobs."""
        jobs = self.jobs.copy()
        self.jobs.clear()
        return jobs

    def cut_up_to(self, memory_first: int) -> int:
        """The last entry that the log does not need any more. 0: there is none. `memory_first`: the first entry in
        memory."""
        if self.newest is None:
            return 0
        needed = self.sender.log_needed_from
        index = min(self.newest.meta.index, memory_first - 1)
        return index if needed is None else min(index, needed - 1)


def restore(store: SnapshotStore, info: SnapshotInfo, system_machine: SystemMachine, machine: StateMachine) -> None:
    """Replace the state of both machines by the snapshot's. Raises StorageCorrupt; the states are then unusable."""
    reader = store.open(info)
    try:
        parts = itertools.groupby(reader.slices(), key=lambda part: part[0])
        for kind, expected, target in (
            (SYSTEM_MACHINE, "the system machine", system_machine.restore),
            (MACHINE, "the machine", machine.restore),
        ):
            found, slices = next(parts, (0, iter(())))
            if found != kind:
                raise StorageCorrupt(f"the snapshot at entry {info.meta.index} holds no state of {expected}")
            target(_data(slices))
        if next(parts, None) is not None:
            raise StorageCorrupt(f"the snapshot at entry {info.meta.index} holds more than this version knows")
    finally:
        reader.close()


def _data(parts: Iterable[tuple[int, bytes]]) -> Iterator[bytes]:
    return (data for _, data in parts)
