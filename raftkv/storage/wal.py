"""The write-ahead log: keeps a member's hard state and entries on disk.

A log is a directory with numbered files, the *segments*::

    LOCK                held by the process that uses the log                       directory.py
    IDENTITY            whose log it is, its oldest and newest segment              directory.py
    000000000004.wal    | header | batch 81 | batch 82 | ... | batch 140 |          full
    000000000005.wal    | header | batch 141 | ... | batch 203 |                    full
    000000000006.wal    | header | batch 204 | batch 205 | zeros .............. |   *live*: the next batch goes here
    spare.tmp           | zeros ............................................... |   the next segment, spare_files.py

**To append**, one thread encodes all writes as one batch (`log_format.py`). It writes the batch after the last one
with a single call, which returns once the batch is on disk. Then it notes where each entry lies (`EntryIndex`), so that
`read` finds it. If the live segment is full, a spare file becomes the next one: it gets its header first and
then its name, so a segment always has a valid header. A full segment is never changed again.

**Zeros make small writes fast.** The space of a segment is only reserved, so the first write to a block also has to
sync the file system's journal. That takes up to three times as long. So now and then a batch has zeros behind it, and
the next batches overwrite them. To fill whole segments in this way would write each byte of the log twice.

**To open** a log, all of it is read and checked (`log_scan.py`). If a crash has left an unfinished batch at the end
(`check_tail`), the file is cut there. Then everything that was found is synced once more, before anybody relies on it.

**To compact** the log, a write says that a snapshot contains everything up to some entry (`Write.snapshot_position`).
Such a write begins a batch of its own, which also repeats the newest hard state. Once the batch is durable, the
segments before the first entry after the snapshot are no longer needed. Another thread removes them, oldest first,
after IDENTITY says so.
"""

import threading
from collections.abc import Callable, Sequence
from copy import copy
from typing import Any
from zlib import crc32

import msgspec

from raftkv.errors import BrokenInvariant, StorageCorrupt, StorageFailed, StorageFull
from raftkv.raft.messages import Entry, HardState
from raftkv.storage.directory import TEMPORARY, DirectoryLock, Owner, store_identity
from raftkv.storage.files import NO_SPACE, Buffer, Files, storage_corrupt, storage_failed
from raftkv.storage.interface import LogPosition, LogStore, RecoveredLog, Write, check_snapshot_position
from raftkv.storage.log_format import (
    OFFSET_BITS,
    OFFSET_MASK,
    SEGMENT_HEADER_BYTES,
    EntryIndex,
    EntryLocation,
    LogBounds,
    Segment,
    SegmentHeader,
    decode_entry,
    encode_batch,
    encode_segment_header,
)
from raftkv.storage.log_scan import LogReplay, LogScan, segment_path
from raftkv.storage.spare_files import SpareFiles

SEGMENT_BYTES = 64 << 20
FIRST_SEGMENT_BYTES = 4 << 20
SEGMENTS_PER_LOG = 4
"""Space is reserved and freed by whole segments, and opening the log reads each one into memory. So a new segment has a
quarter of the log's length: at least as much as the first one, and at most `segment_bytes`."""

PAGE_BYTES = 4096
BATCHES_PER_ZEROS = 64
"""At most one of so many batches has zeros behind it. That is one page for each batch, and a sync writes at least one
page anyway. So small batches always find zeros, and large ones write hardly any."""

_ZEROS = bytes(BATCHES_PER_ZEROS * PAGE_BYTES)

_READ_BYTES_MAX = 1 << 20
"""Entries that lie close together are read with one call, of about this size at most."""

_READ_GAP_MAX = 4 << 10
"""If the gap between two entries is not larger than this, one call reads both. The gap has batch headers, or entries
that were replaced."""

OnEvent = Callable[[str, dict[str, Any]], None]


class Wal(LogStore):
    """A log on disk. Use `Wal.open` to create one.

    `on_event` gets these events for the program's log. The calls come from the thread that opens or appends, or from
    the thread that removes segments.

    "wal_segment" {file, bytes}: a new segment was begun.
    "wal_segment_removed" {file}: a snapshot has replaced this segment.
    "wal_tail_cut" {file, offset, bytes, why}: an unfinished batch was cut off.
    """

    recovered: RecoveredLog

    @classmethod
    def open(
        cls,
        directory: str,
        *,
        cluster_id: str,
        member_id: int,
        machine: str,
        fsync: bool = True,
        segment_bytes: int = SEGMENT_BYTES,
        files: Files | None = None,
        on_event: OnEvent | None = None,
        prepare_ahead: bool = True,
        check: Callable[[LogReplay], None] = lambda _log: None,
    ) -> Wal:
        """Open the log in `directory`. Creates the directory if it is missing.

        fsync: without it, the log survives a crash of the process, but not a crash of the machine. prepare_ahead:
        without it there are no helper threads. A segment is created when it is needed, and removed at once.
        check: gets the log before any of its files is changed, and may refuse it by raising.

        Raises StorageCorrupt if the log must not be used: it is damaged, incomplete, or belongs to another
        member. Raises StorageFailed if the operating system refuses a call.
        """
        owner = Owner(cluster_id, member_id, machine)
        wal = cls(files or Files(), directory, owner, fsync=fsync, segment_bytes=segment_bytes)
        wal._on_event = on_event or wal._on_event
        wal._spare_files = SpareFiles(wal._files, directory, fsync=fsync, ahead=prepare_ahead)
        try:
            wal._open(check)
        except OSError as error:
            wal.close()
            raise storage_failed(str(error.filename or directory), 0, "opening the log", error) from error
        except BaseException:
            wal.close()
            raise
        return wal

    def __init__(self, files: Files, directory: str, owner: Owner, *, fsync: bool, segment_bytes: int) -> None:
        self._files, self._directory, self._owner = files, directory, owner
        self._fsync, self._segment_bytes = fsync, segment_bytes
        self._on_event: OnEvent = lambda _name, _fields: None
        self._write: Callable[[int, Sequence[Buffer], int], None] = files.pwritev
        """Writes durably, unless `fsync` is off."""

        self.on_damage: Callable[[StorageCorrupt], None] = lambda _error: None
        """Called by `read` before it raises this error."""

        self._lock: DirectoryLock | None = None
        self._unusable: str | None = None
        """The reason why the log refuses all further writes."""

        self._segments: dict[int, Segment] = {}
        self._oldest = 1
        """The number of the oldest segment that is still needed."""

        self._live = Segment(0, directory, 0, 0, 0)
        """The newest segment, which gets the next batch. This first one is full, so the first append replaces it."""

        self._sealed = 0
        """The number of a segment that takes no more batches, although it is not full."""

        self._newest_recorded = 0
        """The newest segment that IDENTITY names. A segment gets its first batch only when it is named there."""

        self._sequence = 1
        """The number of the next batch."""

        self._spare_files = SpareFiles(files, directory, fsync=fsync, ahead=False)
        self._prepare_from = 0
        """The offset in the live segment from which on the next segment is prepared."""

        self._zeros_end = 0
        """The offset in the live segment up to which zeros were written."""

        self._zeros_sequence = BATCHES_PER_ZEROS
        """The number of the first batch that may have zeros behind it again."""

        self._hard_state = HardState()
        self._index = EntryIndex()
        self._index_guard = threading.Lock()
        """Guards `_index` and `_readers`, because other threads call `read`."""

        self._readers = 0
        self._no_readers = threading.Condition(self._index_guard)
        self._remover: threading.Thread | None = None
        self._identity_guard = threading.Lock()

    # ---- open

    def _open(self, check: Callable[[LogReplay], None]) -> None:
        self._files.make_directory(self._directory)
        self._lock = DirectoryLock(self._files, self._directory)
        has_dsync = self._lock.write_process_id(dsync=self._fsync)
        if self._fsync:
            self._write = self._files.pwritev_dsync if has_dsync else self._write_then_sync
        scan = LogScan(self._files, self._directory, self._owner)
        replay = LogReplay(scan)
        check(replay)
        for name in self._files.list(self._directory):
            if name.endswith(TEMPORARY):
                self._files.unlink(f"{self._directory}/{name}")
        index = self._index = replay.index
        self._sequence = scan.sequence
        self._oldest = scan.oldest
        self._hard_state = replay.hard_state
        for path in scan.leftovers:
            self._files.unlink(path)
        self._open_segments(scan)
        self.recovered = RecoveredLog(
            replay.hard_state,
            index.snapshot_position[0] + 1,
            index.last_index,
            list(index.terms),
            index.snapshot_position,
            replay.memberships,
        )
        self._prepare_next()

    def _write_then_sync(self, fd: int, buffers: Sequence[Buffer], offset: int) -> None:
        self._files.pwritev(fd, buffers, offset)
        self._files.fdatasync(fd)

    def _open_segments(self, scan: LogScan) -> None:
        for segment in scan.segments:
            segment.fd = self._files.open_write(segment.path)
            self._segments[segment.number] = self._live = segment
        if not scan.segments:
            self._begin_segment(0)
        elif scan.torn is not None:
            self._files.truncate(self._live.fd, self._live.end)
            self._live.size = self._live.end  # the segment is full now, so the next append begins another one
            self._on_event("wal_tail_cut", msgspec.structs.asdict(scan.torn))
        if self._fsync and scan.segments:
            self._sync_again(scan)
        self._newest_recorded = scan.newest_recorded
        if self._newest_recorded != self._live.number:
            self._store_identity()

    def _store_identity(self) -> None:
        """Two threads call this: the one that appends and the one that removes. The lock keeps them apart, so IDENTITY
        always has the values of the last call."""
        with self._identity_guard:
            newest = self._live.number
            store_identity(self._files, self._directory, self._owner, newest, self._oldest)
            self._newest_recorded = newest

    def _sync_again(self, scan: LogScan) -> None:
        """Make everything durable that was read: it may have come from the page cache, and not be on disk.

        The last batch is even written again. If its sync has failed in the previous process, the kernel may believe
        that the cached page is on disk. Then a sync alone would do nothing.
        """
        if scan.last_batch:
            try:
                self._write(self._live.fd, [scan.last_batch], scan.last_offset)
            except OSError as error:
                if error.errno not in NO_SPACE or not self._is_on_disk(scan.last_batch, scan.last_offset):
                    raise
        for segment in self._segments.values():
            self._files.fdatasync(segment.fd)
        self._files.fsync_directory(self._directory)

    def _is_on_disk(self, batch: bytes, offset: int) -> bool:
        """Whether the disk itself has this batch of the live segment, not only the page cache. If the file system
        copies on write, a full disk cannot take the batch again."""
        self._files.fdatasync(self._live.fd)
        self._files.drop_cached(self._live.fd)
        return self._files.pread(self._live.fd, len(batch), offset) == batch

    # ---- append

    def append(self, writes: Sequence[Write]) -> None:
        """Append `writes`, as `LogStore` specifies. All writes up to the next one with a snapshot position are one
        batch, with one sync: after a crash, all of them are there or none. StorageFull and BrokenInvariant leave
        nothing of their batch."""
        if self._unusable is not None:
            raise StorageFailed(self._unusable)
        first = 0
        try:
            for position, write in enumerate(writes):
                if write.snapshot_position is not None:
                    self._append(writes[first:position])
                    first = position
            self._append(writes[first:])
        except StorageFull as full:
            full.done = first
            raise

    def _append(self, writes: Sequence[Write]) -> None:
        """Append one batch."""
        if not writes:
            return
        live, snapshot_position, index = self._live, writes[0].snapshot_position, self._index
        bounds = LogBounds(index.snapshot_position[0], index.last_index)
        if snapshot_position is not None:
            writes, bounds = self._with_hard_state(writes, snapshot_position)
        buffers, size, written = encode_batch(writes, self._sequence, live.seed, live.end, bounds)
        try:
            if live.end + size > live.size or live.number == self._sealed:
                self._begin_segment(SEGMENT_HEADER_BYTES + size)
                live = self._live
                buffers, size, written = encode_batch(writes, self._sequence, live.seed, live.end, bounds)
            if live.number != self._newest_recorded:
                self._store_identity()
            self._write_batch(buffers, live.end + size)
        except OSError as error:
            if error.errno in NO_SPACE:
                # The disk may have a part of the batch. The next append writes all of it again, to the same place.
                raise StorageFull(f"{self._directory}: {error.strerror}") from error
            raise self._fail("appending to the log", error) from error
        live.end += size
        self._sequence += 1
        for write in writes:
            self._hard_state = write.hard_state or self._hard_state
        segment_address, add = live.number << OFFSET_BITS, index.add
        with self._index_guard:
            if snapshot_position is not None:
                index.reset_to_snapshot(snapshot_position)
            for entry_index, term, offset, length, crc in written:
                add(entry_index, term, segment_address | offset, length, crc)
        if live.end > self._prepare_from:
            self._prepare_next()
        if snapshot_position is not None:
            self._remove_needless_segments()

    def _write_batch(self, buffers: list[bytes], end: int) -> None:
        """Write a batch that ends at `end` in the live segment, and the zeros behind it."""
        live = self._live
        if end <= self._zeros_end:
            # The kernel would first read a page of zeros that is written only in part.
            buffers.append(_ZEROS[: min(-end % PAGE_BYTES, live.size - end)])
        elif self._sequence >= self._zeros_sequence and self._fsync:
            zeros = _ZEROS[end % PAGE_BYTES :][: live.size - end]
            self._zeros_end, self._zeros_sequence = end + len(zeros), self._sequence + BATCHES_PER_ZEROS
            self._write(live.fd, [*buffers, zeros], live.end)
            # The kernel may cache the zeros in large units. Each small batch would then make a whole unit dirty.
            self._files.drop_cached(live.fd, live.end - live.end % len(_ZEROS))
            return
        self._write(live.fd, buffers, live.end)

    def _with_hard_state(
        self, writes: Sequence[Write], snapshot_position: LogPosition
    ) -> tuple[list[Write], LogBounds]:
        """Returns `writes` with the newest hard state in the first one, because the segment that has it may be removed
        afterwards. Also returns the bounds of the log after `snapshot_position`."""
        index = self._index
        check_snapshot_position(snapshot_position, index.snapshot_position)
        first = Write(writes[0].hard_state or self._hard_state, writes[0].entries, snapshot_position)
        keeps_entries = index.has(snapshot_position)
        last_index = index.last_index if keeps_entries else snapshot_position[0]
        return [first, *writes[1:]], LogBounds(snapshot_position[0], last_index, keeps_entries)

    def _fail(self, action: str, error: OSError) -> StorageFailed:
        """Refuse all further writes. Return the error to raise."""
        failure = storage_failed(self._live.path, self._live.end, action, error)
        self._unusable = str(failure)
        return failure

    # ---- begin segments

    def seal(self) -> int:
        """Let the next append begin a new segment. Returns the number of the present one. Any thread may call this."""
        self._sealed = self._live.number
        return self._sealed

    def _begin_segment(self, size_min: int) -> None:
        """Turn a spare file of at least `size_min` bytes into the new live segment. Raises OSError."""
        spare = self._spare_files.take(self._next_size(), size_min)
        number = self._live.number + 1
        path = segment_path(self._directory, number)
        header = encode_segment_header(SegmentHeader(self._owner, number, self._sequence))
        seed = int.from_bytes(header[12:16], "little")
        try:
            self._write(spare.fd, [header], 0)
            self._files.rename(spare.path, path)
            self._files.fsync_directory(self._directory)
        except OSError:
            self._spare_files.remove(spare)
            raise
        self._live = Segment(number, path, seed, spare.size, SEGMENT_HEADER_BYTES, spare.fd)
        self._segments[number] = self._live
        self._zeros_end = 0
        self._on_event("wal_segment", {"file": path, "bytes": spare.size})
        self._prepare_next()

    def _next_size(self) -> int:
        share = sum(segment.end for segment in self.segments()) // SEGMENTS_PER_LOG
        return min(self._segment_bytes, max(FIRST_SEGMENT_BYTES, share - share % PAGE_BYTES))

    def _prepare_next(self) -> None:
        """Have the next segment prepared once this one is half full. A member that only starts needs no new one."""
        if self._live.end > self._live.size // 2:
            self._spare_files.prepare(self._next_size())
            self._prepare_from = self._live.size
        else:
            self._prepare_from = self._live.size // 2

    # ---- remove segments

    def _remove_needless_segments(self) -> None:
        """Begin to remove the segments in front of the first entry of the log."""
        needed = self._index.segment_of_first() or self._live.number
        if needed == self._oldest:
            return
        self._remover = threading.Thread(
            target=self._remove, args=(needed, self._remover), name="raftkv-wal-remove", daemon=True
        )
        self._remover.start()
        if not self._spare_files.ahead:
            self._join_remover()
            if self._unusable is not None:
                raise StorageFailed(self._unusable)

    def _join_remover(self) -> None:
        if self._remover is not None:
            self._remover.join()
            self._remover = None

    def _remove(self, needed: int, earlier: threading.Thread | None) -> None:
        """Remove the segments before number `needed`, once the thread of the `earlier` removal has ended.

        Runs in its own thread, because no write should wait for it: IDENTITY takes two syncs, and a file system takes
        milliseconds to free 64 MB. After an error, the next append raises StorageFailed. If only the disk is full, the
        segments stay, and are removed together with the next ones.

        The thread waits until nobody reads. A reader may have looked up its entries before the log was compacted. If
        its file was closed now, it would read from no file or from a wrong one. That looks like damage, and stops the
        member.
        """
        if earlier is not None:
            earlier.join()
        oldest, self._oldest = self._oldest, needed
        segments = [self._segments[number] for number in range(oldest, needed)]
        try:
            self._store_identity()
        except OSError as error:
            if error.errno in NO_SPACE:
                self._oldest = oldest
            else:
                self._fail("removing segments", error)
            return
        with self._no_readers:
            self._no_readers.wait_for(lambda: not self._readers)
            for segment in segments:
                del self._segments[segment.number]
                self._files.close(segment.fd)
        for segment in segments:
            try:
                self._files.unlink(segment.path)
            except OSError:
                continue  # IDENTITY says that this segment is old, so the next start removes it
            self._on_event("wal_segment_removed", {"file": segment.path})

    # ---- read

    def read(self, first: int, last: int, bytes_max: int) -> list[Entry]:
        with self._index_guard:
            locations = self._index.locations(first, last, bytes_max)
            self._readers += 1
        try:
            entries: list[Entry] = []
            start = 0
            while start < len(locations):
                stop = _end_of_group(locations, start)
                self._read_group(locations[start:stop], entries, first + start)
                start = stop
        except StorageCorrupt as error:
            self.on_damage(error)
            raise
        else:
            return entries
        finally:
            with self._index_guard:
                self._readers -= 1
                self._no_readers.notify_all()

    def segments(self) -> list[Segment]:
        """All segments as far as they are durable now, oldest first. Any thread may call this."""
        with self._index_guard:
            return [copy(segment) for segment in list(self._segments.values())]

    def has_segment(self, number: int) -> bool:
        return number in self._segments

    def _read_group(self, group: list[EntryLocation], entries: list[Entry], index: int) -> None:
        """Read a group of entries with one call, and append them to `entries`. The first one has this `index`."""
        segment = self._segments.get(group[0][0] >> OFFSET_BITS)
        if segment is None:
            raise BrokenInvariant("read from a closed log")
        start = group[0][0] & OFFSET_MASK
        length = (group[-1][0] & OFFSET_MASK) + group[-1][1] - start
        try:
            buf = memoryview(self._files.pread(segment.fd, length, start))
        except OSError as error:
            raise storage_corrupt(segment.path, start, f"cannot be read ({error.strerror})") from error
        for number, (address, size, crc) in enumerate(group, index):
            at = (address & OFFSET_MASK) - start
            body = buf[at : at + size]
            if crc32(body) != crc:
                raise storage_corrupt(segment.path, start + at, f"checksum of entry {number} is wrong")
            entries.append(decode_entry(body))

    # ---- close

    def close(self) -> None:
        """Close the files, and release the directory's lock. Nothing is lost without this call."""
        self._unusable = self._unusable or "the log is closed"
        self._spare_files.close()
        self._join_remover()
        segments, self._segments = self._segments, {}
        for segment in segments.values():
            self._files.close(segment.fd)
        if self._lock is not None:
            self._lock.release()
            self._lock = None


def _end_of_group(locations: list[EntryLocation], start: int) -> int:
    """The end of the group of entries, from `start` on, that lie close enough together to be read with one call."""
    group_start = locations[start][0]
    end = group_start + locations[start][1]
    stop = start + 1
    while stop < len(locations):
        address, length, _ = locations[stop]
        # The address of an entry in the next segment is far larger, so the gap is too large.
        if address - end > _READ_GAP_MAX or address + length - group_start > _READ_BYTES_MAX:
            break
        end = address + length
        stop += 1
    return stop
