"""Taking a snapshot of the state while serving clients: one slice after each turn, written into a temporary file by the
job thread.

    begin    make the first slices of both machines; from now on, they keep the old content of everything that changes
    step     make one more slice, unless the disk is behind
    finish   the file is synced and has its final name; only then may the log be cut

A snapshot that fails, for instance on a full disk, is given up, and tried again after a while. Only the length of the
log depends on it. When a snapshot is abandoned because a newer one was installed, the machines need not keep old
content any more.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from raftkv.errors import Fatal
from raftkv.replica.snapshots.file_jobs import FileJobs, Job, ignore
from raftkv.replica.snapshots.pins import Pins, Reader
from raftkv.replica.snapshots.slices import Slices
from raftkv.storage.interface import SnapshotInfo, SnapshotMeta, SnapshotStore, SnapshotWriter

UNWRITTEN_BYTES_MAX: Final = 4 * 1024 * 1024
"""How many bytes may wait for the disk before the next slice is made."""

RETRY_MS: Final = 10_000


class _Take(FileJobs[SnapshotWriter]):
    """One snapshot that is being taken."""

    def __init__(
        self,
        jobs: list[Job],
        index: int,
        create: Callable[[], SnapshotWriter],
        on_failed: Callable[[Exception], None],
        slices: Slices,
    ) -> None:
        super().__init__(jobs, "create", create, on_failed)
        self.index = index
        self.slices = slices
        self.made_all = False
        self.slices_made = 0
        self.unwritten: deque[int] = deque()


class SnapshotTaker:
    """Takes one snapshot at a time. `on_taken` is called with each complete one, `on_failed` with the errors of the
    others. `arriving` returns the index of the snapshot that is being received, or 0."""

    def __init__(
        self,
        store: SnapshotStore,
        keep: int,
        on_taken: Callable[[SnapshotInfo], None],
        on_failed: Callable[[Exception], None],
        arriving: Callable[[], int],
    ) -> None:
        self.jobs: list[Job] = []
        self.wanted = False
        """Whether somebody has asked for a snapshot. It is taken as soon as no other is in progress."""

        self.replaces_all = False
        """Whether the next snapshot replaces all others, because one of them is damaged."""

        self.newest: SnapshotInfo | None = next(iter(store.list()), None)
        """The newest snapshot that the state has reached. It stays for a rewind, even beside a later one that was
        received in vain."""

        self.pins = Pins(keep)
        self.last_failed = False
        self._store = store
        self._keep = keep
        self._tell_taken = on_taken
        self._tell_failed = on_failed
        self._arriving = arriving
        self.in_flight: _Take | None = None
        """The snapshot that is being taken."""

        self._retry_at_ms = 0
        self._now_ms = 0

    def may_begin(self, now_ms: int) -> bool:
        self._now_ms = now_ms
        return self.in_flight is None and (self.wanted or now_ms >= self._retry_at_ms)

    def begin(self, meta: SnapshotMeta, slices: Slices) -> None:
        self.wanted = False
        self.in_flight = _Take(self.jobs, meta.index, lambda: self._store.create(meta), self.fail, slices)

    @property
    def has_more(self) -> bool:
        """Whether `step` would do something now."""
        take = self.in_flight
        return take is not None and not take.made_all and sum(take.unwritten) < UNWRITTEN_BYTES_MAX

    def step(self) -> None:
        """Make one more slice. Call this only if `has_more`."""
        take = self.in_flight
        assert take is not None
        try:
            part = next(take.slices, None)
        except Fatal, MemoryError:
            raise
        except Exception as error:
            # This is a bug of the machine. If it ended the member, the snapshot would be due again in the next
            # incarnation.
            self.fail(error)
            return
        if part is None:
            take.made_all = True
            take.add("finish", lambda writer: writer.finish(), self._on_finished)
            return
        take.slices_made += 1
        kind, data = part
        take.unwritten.append(len(data))
        take.add("write", lambda writer: writer.write(kind, data), lambda _result: take.unwritten.popleft())

    def _on_finished(self, info: SnapshotInfo) -> None:
        self._end()
        self.newest, self.last_failed = info, False
        self.prune()
        self._tell_taken(info)

    def prune(self) -> None:
        """Remove old snapshots, because there is a new one."""
        if self.replaces_all:
            self.pins.clear()
        self._keep_only(1 if self.replaces_all else self._keep)
        self.replaces_all = False

    def pin(self, reader: Reader, index: int, now_ms: int) -> None:
        self.pins.add(reader, index, now_ms)
        self._keep_only(self._keep)  # it may have displaced another pin

    def release_pins(self, now_ms: int, *, has_room: bool) -> None:
        """Remove old snapshots whose pins have expired, or whose room the disk needs."""
        if not has_room:
            self.pins.clear()
        if self.pins.expire(now_ms) or not has_room:
            self._keep_only(self._keep)

    def _keep_only(self, keep: int) -> None:
        pinned = {*self.pins.indexes, 0 if self.newest is None else self.newest.meta.index}
        # The job thread may finish these two before it prunes. Beside a later snapshot, they would count as old.
        pinned |= {self._arriving(), 0 if self.in_flight is None else self.in_flight.index}
        self.jobs.append(Job("prune", lambda: self._store.prune(keep, pinned), ignore, ignore))

    def abandon(self) -> None:
        """Give up, because another snapshot has made this one useless."""
        if self.in_flight is not None:
            self.in_flight.abandon()
            self._end()

    def fail(self, error: Exception) -> None:
        """Give up the snapshot that is being taken, or that could not be begun. Another one begins after a while."""
        self.abandon()
        self.last_failed = True
        self._retry_at_ms = self._now_ms + RETRY_MS
        self._tell_failed(error)

    def _end(self) -> None:
        take, self.in_flight = self.in_flight, None
        assert take is not None
        take.end()
        close = getattr(take.slices, "close", None)
        if close is not None:
            close()
