"""The log and the snapshots in memory, for tests and for the simulator.

An append is durable at once. To simulate a crash, create a new log store from the writes that should survive. Of the
snapshots, only the finished ones survive. The snapshot store behaves as `snapshots.SnapshotFiles`. Only the bytes of a
file differ, and it does not check the cluster and the state machine.
"""

import builtins
import errno
from collections.abc import Container, Iterable, Iterator, Sequence
from itertools import groupby

import msgspec

from raftkv.errors import BrokenInvariant, StorageCorrupt, StorageFailed
from raftkv.raft.messages import Entry, EntryKind, HardState
from raftkv.storage.interface import (
    IncomingSnapshot,
    LogPosition,
    LogStore,
    RecoveredLog,
    SnapshotInfo,
    SnapshotMeta,
    SnapshotReader,
    SnapshotStore,
    SnapshotWriter,
    Write,
    check_range,
    check_snapshot_position,
)


class MemoryLogStore(LogStore):
    recovered: RecoveredLog

    def __init__(self, writes: Iterable[Write] = ()) -> None:
        """`writes` are in the store from the beginning, oldest first."""
        # (snapshot position, entries). Each change is one assignment, of the tuple or of a slice of the list. So a
        # reader in another thread never sees half of a change.
        self._log: tuple[LogPosition, list[Entry]] = (0, 0), []
        self._hard_state = HardState()
        self._closed = False
        for write in writes:
            self.append([write])
        snapshot_position, entries = self._log
        members = [(entry.index, entry.data) for entry in entries if entry.kind == EntryKind.MEMBERSHIP]
        terms = [(next(run).index, term) for term, run in groupby(entries, lambda entry: entry.term)]
        last = snapshot_position[0] + len(entries)
        self.recovered = RecoveredLog(
            self._hard_state, snapshot_position[0] + 1, last, terms, snapshot_position, members
        )

    def append(self, writes: Sequence[Write]) -> None:
        if self._closed:
            raise StorageFailed("the log is closed")
        for write in writes:
            snapshot_position, entries = self._log
            if write.snapshot_position is not None:
                entries = _entries_behind(write.snapshot_position, snapshot_position, entries)
                snapshot_position = write.snapshot_position
            _check_entries(write.entries, snapshot_position[0], snapshot_position[0] + len(entries))
            self._log = snapshot_position, entries
            if write.entries:
                entries[write.entries[0].index - snapshot_position[0] - 1 :] = write.entries
            self._hard_state = write.hard_state or self._hard_state

    def read(self, first: int, last: int, bytes_max: int) -> list[Entry]:
        """Implement `LogStore.read`. Only the data of the entries counts for `bytes_max`."""
        (snapshot_position, _), entries = self._log
        check_range(first, last, snapshot_position, snapshot_position + len(entries))
        found: list[Entry] = []
        total = 0
        for entry in entries[first - snapshot_position - 1 : last - snapshot_position]:
            total += len(entry.data)
            if found and total > bytes_max:
                break
            found.append(entry)
        return found

    def close(self) -> None:
        self._closed = True


def _entries_behind(new: LogPosition, old: LogPosition, entries: list[Entry]) -> list[Entry]:
    """The entries that stay in a log when its snapshot position changes from `old` to `new`."""
    check_snapshot_position(new, old)
    at = new[0] - old[0]
    has_it = at == 0 or (at <= len(entries) and entries[at - 1].term == new[1])
    return entries[at:] if has_it else []


def _check_entries(entries: Sequence[Entry], snapshot_position: int, last: int) -> None:
    """Raise BrokenInvariant unless `entries` are consecutive and fit after the log."""
    if not entries:
        return
    first = entries[0].index
    if not snapshot_position < first <= last + 1:
        raise BrokenInvariant(f"entry {first} does not fit: the log has {snapshot_position + 1} to {last}")
    for index, entry in enumerate(entries, first):
        if entry.index != index:
            raise BrokenInvariant(f"entry {entry.index} comes where entry {index} should be")


_encode = msgspec.msgpack.Encoder().encode
_Content = tuple[SnapshotMeta, list[tuple[int, bytes]]]
_decode = msgspec.msgpack.Decoder(_Content).decode


class MemorySnapshotStore(SnapshotStore):
    def __init__(self) -> None:
        self.files: dict[SnapshotInfo, bytes] = {}
        self.fails_next: OSError | StorageCorrupt | None = None
        """The next `create`, `receive`, `write` or `finish` raises this error, once."""

    def list(self) -> builtins.list[SnapshotInfo]:
        return sorted(self.files, key=lambda info: (info.meta.index, info.meta.term), reverse=True)

    def raise_error_if_set(self) -> None:
        error, self.fails_next = self.fails_next, None
        if error is not None:
            raise error

    def create(self, meta: SnapshotMeta) -> SnapshotWriter:
        self.raise_error_if_set()
        return _Writer(self, meta)

    def open(self, info: SnapshotInfo) -> SnapshotReader:
        if info not in self.files:
            raise FileNotFoundError(errno.ENOENT, f"the snapshot at entry {info.meta.index} was removed or replaced")
        return _Reader(self.files[info])

    def receive(self, index: int, term: int, size_bytes: int) -> IncomingSnapshot:
        self.raise_error_if_set()
        return _Receiver(self, (index, term), size_bytes)

    def prune(self, keep: int, pinned: Container[int] = ()) -> None:
        for info in self.list()[max(keep, 1) :]:
            if info.meta.index not in pinned:
                del self.files[info]

    def put(self, meta: SnapshotMeta, data: bytes) -> SnapshotInfo:
        """Add a finished snapshot. It replaces one of the same entry."""
        for other in self.list():
            if (other.meta.index, other.meta.term) == (meta.index, meta.term):
                del self.files[other]
        info = SnapshotInfo(meta, len(data))
        self.files[info] = data
        return info


class _Unfinished:
    """A snapshot that is not in the store yet. It ends with the first error."""

    _ended = False
    _store: MemorySnapshotStore

    def abandon(self) -> None:
        self._ended = True

    def _check_usable(self) -> None:
        if self._ended:
            raise OSError(errno.EBADF, "this snapshot was finished or given up before")
        try:
            self._store.raise_error_if_set()
        except OSError, StorageCorrupt:
            self._ended = True
            raise


class _Writer(_Unfinished, SnapshotWriter):
    def __init__(self, store: MemorySnapshotStore, meta: SnapshotMeta) -> None:
        self._store, self._meta = store, meta
        self._slices: list[tuple[int, bytes]] = []

    def write(self, kind: int, data: bytes) -> None:
        self._check_usable()
        self._slices.append((kind, data))

    def finish(self) -> SnapshotInfo:
        self._check_usable()
        self._ended = True
        return self._store.put(self._meta, _encode((self._meta, self._slices)))


class _Reader(SnapshotReader):
    def __init__(self, data: bytes) -> None:
        self._data = data

    def read(self, offset: int, length: int) -> bytes:
        return self._data[offset : offset + length]

    def slices(self) -> Iterator[tuple[int, bytes]]:
        return iter(_decode(self._data)[1])

    def close(self) -> None:
        return


class _Receiver(_Unfinished, IncomingSnapshot):
    def __init__(self, store: MemorySnapshotStore, position: LogPosition, size_bytes: int) -> None:
        self._store, self._position, self._size_bytes = store, position, size_bytes
        self._data = bytearray()

    @property
    def offset(self) -> int:
        return len(self._data)

    def write(self, data: bytes) -> None:
        self._check_usable()
        if self.offset + len(data) > self._size_bytes:
            raise self._corrupt("more bytes have come than were announced")
        self._data += data

    def finish(self) -> SnapshotInfo:
        self._check_usable()
        self._ended = True
        try:
            meta, _ = _decode(self._data)
        except msgspec.DecodeError as error:
            raise self._corrupt("it is damaged") from error
        if (meta.index, meta.term) != self._position or self.offset != self._size_bytes:
            raise self._corrupt("it is not the one that was announced")
        return self._store.put(meta, bytes(self._data))

    def _corrupt(self, why: str) -> StorageCorrupt:
        self._ended = True
        return StorageCorrupt(f"the snapshot at entry {self._position[0]} cannot be received: {why}")
