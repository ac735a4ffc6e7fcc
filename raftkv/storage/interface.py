"""What a log store and a snapshot store must do. To keep a member's data elsewhere, write classes with these methods.

A member has one of each::

    LogStore       hard state and entries     `wal.Wal` on disk, `memory.MemoryLogStore` in memory
    SnapshotStore  copies of the whole state  `snapshots.SnapshotFiles` on disk, `memory.MemorySnapshotStore` in memory

Together they hold everything that a member must remember. Each entry is in the newest snapshot, in the log, or in
both::

    entries    1 2 3 4 5 6 7 8 9
    snapshot   [-------]             the state after entry 5
    log              [---------]     begins after entry 3, its *snapshot position*

An entry may leave the log only once a durable snapshot contains it. The caller sees to that order: it first finishes
the snapshot, then writes the snapshot position to the log.

`tests/storage/test_conformance.py` and `tests/storage/test_snapshots.py` run the same tests on every store.
"""

import builtins
from collections.abc import Container, Iterator, Sequence
from typing import Protocol

import msgspec

from raftkv.errors import BrokenInvariant
from raftkv.raft.messages import Entry, HardState

LogPosition = tuple[int, int]
"""(index, term) of an entry. If two logs both have this entry, they agree up to there (paper, section 5.3). (0, 0) is
the position before the first entry."""


# ---- the log


class Write(msgspec.Struct, frozen=True, gc=False):
    """One change of the log. At least one of the three parts is there. They take effect in this order:

    1. `snapshot_position`: the log begins after this entry from now on, because a snapshot contains everything up to
       it. If the log has the entry, the entries after it stay. Otherwise the whole log is dropped: the leader has sent
       a snapshot, and this log differs from the leader's. The position never goes back.
    2. `entries`: consecutive entries. If the log already has an entry with the first one's index, that entry and all
       after it are dropped first (paper, section 5.3)::

           log        1 2 3 4 5
           entries          4 5 6   from another term
           after      1 2 3 4 5 6   4 and 5 are the new ones

    3. `hard_state`: replaces the previous one.
    """

    hard_state: HardState | None
    entries: Sequence[Entry]
    snapshot_position: LogPosition | None = None


class RecoveredLog(msgspec.Struct, frozen=True):
    """The content of a log store when it was opened, without the data of the entries. `LogStore.read` returns those.

    hard_state: the newest one, or `HardState()` if none was written.
    first_index: the index after `snapshot_position`.
    last_index: the newest entry. An empty log has `first_index - 1` here.
    terms: the terms of all entries, as (first index, term) of each run of entries with the same term, oldest first.
    snapshot_position: where the log begins, (0, 0) if no entry was ever removed.
    memberships: (index, data) of each entry that changes the membership, oldest first.
    """

    hard_state: HardState
    first_index: int
    last_index: int
    terms: list[tuple[int, int]]
    snapshot_position: LogPosition = (0, 0)
    memberships: list[tuple[int, bytes]] = []


class LogStore(Protocol):
    """The hard state and the entries of one member.

    One thread calls `append`. Other threads may call `read` at the same time.
    """

    recovered: RecoveredLog
    """The content when the store was opened. Later writes do not change it."""

    def append(self, writes: Sequence[Write]) -> None:
        """Execute `writes` in order. On return they are durable: they survive a crash and a loss of power.

        Blocks on the disk. After a crash in the middle, the first few writes may be there and the rest missing. No
        write is there in part.

        Raises BrokenInvariant if an entry would leave a gap or `snapshot_position` would go back: that write has
        changed nothing. Raises StorageFailed if the disk refuses: nobody knows then what is on the disk, so every later
        call raises StorageFailed too, and the member stops. Raises StorageFull if there is no space: the caller
        repeats the call later, without the writes that are done (`StorageFull.done`), before any other append.
        """

    def read(self, first: int, last: int, bytes_max: int) -> list[Entry]:
        """Return the entries from `first` to `last`, both included.

        Returns fewer entries if they are larger than about `bytes_max` bytes together, but always at least one. Raises
        StorageCorrupt if an entry is damaged, and BrokenInvariant if the log does not have all of them.
        """

    def close(self) -> None:
        """Free the store, so that it can be opened again. Later appends raise StorageFailed. May be called twice."""


def check_range(first: int, last: int, snapshot_index: int, last_index: int) -> None:
    """Raise BrokenInvariant unless a log with the entries after `snapshot_index` up to `last_index` has all entries
    from `first` to `last`."""
    if not snapshot_index < first <= last <= last_index:
        raise BrokenInvariant(
            f"entries {first} to {last} were requested, but the log has {snapshot_index + 1} to {last_index}"
        )


def check_snapshot_position(new: LogPosition, old: LogPosition) -> None:
    """Raise BrokenInvariant unless `new` may replace `old` as the position where a log begins."""
    if new[0] < old[0] or (new[0] == old[0] and new != old):
        raise BrokenInvariant(f"snapshot position {new} (index, term) for a log that already begins after {old}")


# ---- snapshots


class SnapshotMeta(msgspec.Struct, frozen=True, array_like=True):
    """Describes a snapshot: the state after the entry (`index`, `term`). All members store the same values.

    time_ms, date_ms, date_lag_ms, moment_us: the times of that entry (`machine.batch.Batch`).
    membership: the members as of that entry, encoded by `raft/membership.py`.
    machine, machine_version, cluster_id: only members of this cluster, whose state machine has this name and knows this
        version, can use the snapshot.
    partial: what a partial backup lacks, in words. Empty in any other snapshot.
    chain: the chain of change digests (`replica/changes/chain.py`).
    """

    index: int
    term: int
    time_ms: int
    membership: bytes
    machine: str
    machine_version: int
    cluster_id: str
    date_ms: int = 0
    date_lag_ms: int = 0
    moment_us: int = 0
    partial: str = ""
    chain: int = 0

    def encode(self) -> bytes:
        """The last three fields are stored only if they are needed."""
        fields = msgspec.structs.astuple(self)
        for optional in (self.chain, self.partial, self.moment_us):
            if optional:
                break
            fields = fields[:-1]
        return msgspec.msgpack.encode(fields)

    @property
    def taken_ms(self) -> int:
        """The date of the state, as Unix time. Old snapshots have only one time, which was a date."""
        return self.date_ms or self.time_ms

    @property
    def archived_ms(self) -> int:
        """The date under which the archive has this state."""
        return self.moment_us // 1000 or self.taken_ms


class SnapshotInfo(msgspec.Struct, frozen=True):
    """A complete snapshot in a store. `size_bytes` is the size of the whole file, as it is sent to other members."""

    meta: SnapshotMeta
    size_bytes: int


class SnapshotWriter(Protocol):
    """A new snapshot that this member is writing. Used by one thread.

    It ends with `finish`, with `abandon`, or with the first error. After that, `write` and `finish` raise OSError
    (EBADF), and `abandon` does nothing. Only `finish` leaves something in the store.
    """

    def write(self, kind: int, data: bytes) -> None:
        """Append a slice of the state.

        kind: a number from 1 on. It tells the reader which part of the state the slice belongs to
            (`replica/snapshots/taker.py`).

        May block on the disk. Raises OSError.
        """

    def finish(self) -> SnapshotInfo:
        """Make the snapshot durable and add it to the store. It replaces a snapshot of the same entry.

        Blocks on the disk. Raises OSError: then nobody may rely on this snapshot.
        """

    def abandon(self) -> None:
        """Remove everything that was written. Never fails."""


class SnapshotReader(Protocol):
    """An open snapshot. Used by one thread. Its content stays the same even if the store removes or replaces it."""

    def read(self, offset: int, length: int) -> bytes:
        """Return bytes of the file, to send them to another member. Nothing is checked.

        Returns fewer bytes at the end of the file. Raises StorageCorrupt if the disk cannot read them.
        """

    def slices(self) -> Iterator[tuple[int, bytes]]:
        """Yield (kind, data) of each slice, in the order in which they were written.

        Raises StorageCorrupt at the first damaged slice, or after the last one if slices are missing. The caller must
        then drop everything that it has built from the earlier slices.
        """

    def close(self) -> None:
        """Free the file."""


class IncomingSnapshot(Protocol):
    """A snapshot that another member is sending. Used by one thread. It ends in the same ways as a `SnapshotWriter`."""

    @property
    def offset(self) -> int:
        """The number of bytes received so far."""

    def write(self, data: bytes) -> None:
        """Append the next bytes of the file.

        May block on the disk. Raises OSError, and StorageCorrupt if the sender has sent more bytes than it announced.
        """

    def finish(self) -> SnapshotInfo:
        """Check the whole file, make it durable, and add it to the store.

        Blocks on the disk. Raises OSError. Raises StorageCorrupt if the file is damaged, is not the announced snapshot,
        or belongs to another cluster or another state machine.
        """

    def abandon(self) -> None:
        """Remove everything that was received. Never fails."""


class SnapshotStore(Protocol):
    """The snapshots of one member.

    One thread calls `list`, `is_deleted` and `open`. Another thread may call all other methods at the same time.
    """

    def list(self) -> builtins.list[SnapshotInfo]:
        """Return the complete snapshots, newest first. Does not touch the disk."""

    def is_deleted(self, info: SnapshotInfo) -> bool:  # noqa: ARG002
        """Whether somebody has deleted the file of a snapshot from `list`."""
        return False

    def create(self, meta: SnapshotMeta) -> SnapshotWriter:
        """Begin a new snapshot. Raises OSError."""

    def open(self, info: SnapshotInfo) -> SnapshotReader:
        """Open a snapshot from `list`.

        Raises FileNotFoundError if the snapshot was removed or replaced since, and StorageCorrupt if its header is
        damaged.
        """

    def receive(self, index: int, term: int, size_bytes: int) -> IncomingSnapshot:
        """Begin to receive the snapshot of this entry, a file of `size_bytes`. Raises OSError."""

    def prune(self, keep: int, pinned: Container[int] = ()) -> None:
        """Remove all but the newest `keep` snapshots and those at the `pinned` entries, and never the newest one.

        Raises OSError: then some of the old ones are still there.
        """
