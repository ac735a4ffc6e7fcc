"""Reads a whole log directory in order. Checks everything and changes nothing.

`LogScan.batches` yields each valid batch. It refuses a log with a missing segment, with a segment of another member, or
with a missing batch. `check_tail` then checks the end of the newest segment.

`LogReplay` makes from the batches what a log store keeps in memory: the index of the entries, the hard state, and the
memberships.

**Is the end unfinished or damaged?** Behind the last valid batch there should be only zeros. If there is something
else, it is one of two things::

    torn      | batch 7 | batch 8, in part | zeros         a crash in the middle of a write: cut batch 8 off
    corrupt   | batch 7 | damaged batch 8  | batch 9 |     batch 8 was complete once: refuse the log

A batch is written only after the one before it is durable. So a crash leaves at most one unfinished batch, at the end
of the log. Nobody was told that its entries are on disk, so it may be dropped. A damaged batch may have been
acknowledged, so it must not be dropped.

A disk writes a sector of 512 bytes as a whole or not at all. (This module relies on that.) So an unfinished batch has
sectors that still read as zeros, and all its other sectors are right. Anything else is damage.
"""

from collections.abc import Iterator
from typing import Any

import msgspec

from raftkv.raft.messages import Entry, EntryKind, HardState
from raftkv.storage.directory import IDENTITY, Owner, check_owner, load_identity, owner_of
from raftkv.storage.files import HOW_TO_REBUILD, Files, storage_corrupt
from raftkv.storage.interface import LogPosition
from raftkv.storage.log_format import (
    ALIGN_BYTES,
    ENTRY,
    FRAME_KINDS,
    MAGIC_BYTES,
    OFFSET_BITS,
    SNAPSHOT_POSITION,
    EntryIndex,
    Frame,
    Segment,
    count_zero_sectors,
    decode_segment_header,
    read_batch_header,
    read_batches,
)

SUFFIX = ".wal"


class ScannedBatch(msgspec.Struct, frozen=True, gc=False):
    """A valid batch. `buf` is its whole segment: the offsets in `frames` count from the start of the segment.
    It can be read only until the scan leaves that segment."""

    segment: Segment
    buf: memoryview
    sequence: int
    frames: list[Frame]

    def content_of(self, frame: Frame) -> Any:
        """Decode a frame. Raises StorageCorrupt if that is not possible, although its checksum is right."""
        kind, offset, length, _ = frame
        if kind not in FRAME_KINDS:
            to_do = "use the program that wrote it"
            raise storage_corrupt(self.segment.path, offset, f"frame of unknown kind {kind}", to_do)
        name, decode = FRAME_KINDS[kind]
        try:
            return decode(self.buf[offset : offset + length])
        except msgspec.DecodeError as error:
            raise storage_corrupt(self.segment.path, offset, f"{name} cannot be decoded ({error})") from error


class TornTail(msgspec.Struct, frozen=True):
    """An unfinished batch at the end of the log. `bytes`: its length up to the last byte that is not zero."""

    file: str
    offset: int
    bytes: int
    why: str


def segment_path(directory: str, number: int) -> str:
    return f"{directory}/{number:012d}{SUFFIX}"


class LogScan:
    """Reads one directory once. The fields are complete after the last batch of `batches`.

    owner: the member that the log belongs to, None for an empty directory.
    segments: the segments that are still needed, oldest first.
    first_sequence, sequence: the numbers of the first batch and of the next one that will be written.
    oldest: the number of the oldest segment that is still needed.
    newest_recorded: the number of the newest segment according to IDENTITY, 0 if there is no such file.
    leftovers: the paths of segments that are not needed. A crash has come before their removal.
    torn: the unfinished batch at the end, or None.
    last_batch, last_offset: the last batch in the newest segment, and where it lies. Empty if there is none.
    """

    def __init__(self, files: Files, directory: str, owner: Owner | None = None) -> None:
        """With `owner`, only a log of this member is accepted."""
        self._files, self._directory, self.owner = files, directory, owner
        self.segments: list[Segment] = []
        self.sequence = self.first_sequence = 1
        self.newest_recorded = 0
        self.oldest = 1
        self.leftovers: list[str] = []
        self.torn: TornTail | None = None
        self.last_batch, self.last_offset = b"", 0

    def batches(self) -> Iterator[ScannedBatch]:
        """Yield all valid batches, oldest first. Raises StorageCorrupt if the log must not be used."""
        numbers = self._segment_numbers()
        for number in numbers:
            yield from self._read_segment(number, is_newest=number == numbers[-1])

    def _segment_numbers(self) -> list[int]:
        """The segments that are still needed. Raises StorageCorrupt if one is missing."""
        names = [name for name in self._files.list(self._directory) if name.endswith(SUFFIX)]
        stems = [name.removesuffix(SUFFIX) for name in names]
        numbers = sorted(int(stem) for stem in stems if stem.isdecimal())
        identity = load_identity(self._files, self._directory)
        if identity is not None:
            found, path = owner_of(identity), f"{self._directory}/{IDENTITY}"
            self.owner = self.owner or found
            check_owner(path, found, self.owner)
            self.newest_recorded, self.oldest = identity.newest_segment, identity.oldest_segment
        newest = max(self.newest_recorded, *numbers, 0)
        present = set(numbers)
        for number in range(self.oldest, newest + 1):
            if number not in present:
                problem = f"this segment is missing: the log has the segments {self.oldest} to {newest}"
                to_do = f"put the file back. If it is lost, {HOW_TO_REBUILD}"
                raise storage_corrupt(segment_path(self._directory, number), 0, problem, to_do)
        self.leftovers = [
            f"{self._directory}/{stem}{SUFFIX}" for stem in stems if stem.isdecimal() and int(stem) < self.oldest
        ]
        return [number for number in numbers if number >= self.oldest]

    def _read_segment(self, number: int, *, is_newest: bool) -> Iterator[ScannedBatch]:
        path = segment_path(self._directory, number)
        try:
            buf = self._files.read_whole(path)
        except OSError as error:
            raise storage_corrupt(path, 0, f"cannot be read ({error.strerror})") from error
        segment = self._check_header(path, number, buf)
        offset, view = segment.end, memoryview(buf)
        for start, end, frames in read_batches(buf, segment.seed, self.sequence):
            offset, segment.end = start, end
            yield ScannedBatch(segment, view, self.sequence, frames)
            self.sequence += 1
        if is_newest:
            self.torn = check_tail(segment, buf, self.sequence)
            self.last_batch, self.last_offset = buf[offset : segment.end], offset
        view.release()  # the caller's last batch would keep this segment in memory beside the next one

    def _check_header(self, path: str, number: int, buf: bytes) -> Segment:
        header, seed = decode_segment_header(path, buf)
        self.owner = self.owner or header.owner
        check_owner(path, header.owner, self.owner)
        if header.number != number:
            raise storage_corrupt(path, 0, f"its header says that it is segment {header.number}, not {number}")
        if not self.segments and number > 1:
            self.sequence = self.first_sequence = header.first_batch
        if header.first_batch != self.sequence:
            problem = f"batch {self.sequence} is damaged or missing: the next segment begins with {header.first_batch}"
            before = self.segments[-1] if self.segments else None
            where = (before.path, before.end) if before else (path, 0)
            raise storage_corrupt(*where, problem)
        segment = Segment(number, path, seed, len(buf))
        self.segments.append(segment)
        return segment


class LogReplay:
    """Replays all writes of a log, in memory.

    scan: has read the log.
    index: the entries in the log.
    hard_state: the newest one.
    memberships: (index, data) of the entries that change the membership.

    In a log whose first segments were removed, the first entry may have any index. The log really begins at a *snapshot
    position*, which lies in a later batch::

        removed   | segment 3: entries 25 to 40 | segment 4: entries 41 to 50, "the log begins after 30" |

    So the replay first takes all entries that it finds. Once it reads a snapshot position that fits to them, it drops
    the entries up to there, and knows where the log begins.
    """

    def __init__(self, scan: LogScan) -> None:
        """Read the whole log. Raises StorageCorrupt."""
        self.hard_state = HardState()
        self.memberships: list[tuple[int, bytes]] = []
        self.index = EntryIndex()
        self.scan = scan
        self._start_is_known = False
        """Whether a snapshot position has told where the log begins."""

        self._unmatched: LogPosition | None = None
        """The newest snapshot position whose entry was in a removed segment."""

        for batch in scan.batches():
            for frame in batch.frames:
                if frame[0] == ENTRY:
                    self._on_entry(batch, frame)
                elif frame[0] == SNAPSHOT_POSITION:
                    self._on_snapshot_position(batch, frame)
                else:
                    self.hard_state = batch.content_of(frame)
        self._check_start()

    @property
    def _start_is_missing(self) -> bool:
        return self.scan.oldest > 1 and not self._start_is_known

    def _on_entry(self, batch: ScannedBatch, frame: Frame) -> None:
        index = self.index
        _, offset, length, crc = frame
        entry: Entry = batch.content_of(frame)
        start = index.snapshot_position[0]
        if self._start_is_missing and (index.last_index == start or entry.index <= start):
            # This is the first entry, or it replaces the first one. The term of the entry before it is not known yet.
            index.clear((entry.index - 1, -1))
            self.memberships.clear()
            if self._unmatched is not None and self._unmatched[0] == entry.index - 1:
                self._begin_behind(self._unmatched)
        if not index.snapshot_position[0] < entry.index <= index.last_index + 1:
            raise storage_corrupt(batch.segment.path, offset, f"entry {entry.index} follows entry {index.last_index}")
        if self.memberships and entry.index <= self.memberships[-1][0]:
            self.memberships = [each for each in self.memberships if each[0] < entry.index]
        if entry.kind == EntryKind.MEMBERSHIP:
            self.memberships.append((entry.index, entry.data))
        address = batch.segment.number << OFFSET_BITS | offset
        index.add(entry.index, entry.term, address, length, crc)

    def _on_snapshot_position(self, batch: ScannedBatch, frame: Frame) -> None:
        number, term, keeps_entries = batch.content_of(frame)
        index, position = self.index, (number, term)
        if not keeps_entries:
            index.clear(position)
            self.memberships.clear()
        elif self._start_is_missing and position[0] != index.snapshot_position[0] and not index.has(position):
            # Its entry was in a removed segment. Either a later snapshot position follows, or the log has no entries
            # after this one.
            self._unmatched = position
            return
        elif not self._start_is_missing and not index.has(position):
            problem = f"entry {position[0]} of term {position[1]}, after which the log begins, is not in the log"
            raise storage_corrupt(batch.segment.path, frame[1], problem)
        self._begin_behind(position)

    def _begin_behind(self, position: LogPosition) -> None:
        """The log certainly begins after `position`."""
        index = self.index
        if position[0] == index.snapshot_position[0]:
            index.snapshot_position = position  # its term may not have been known
        self._start_is_known = True
        index.reset_to_snapshot(position)
        self.memberships = [each for each in self.memberships if each[0] > position[0]]

    def _check_start(self) -> None:
        """After the last batch, the start of the log must be known."""
        scan, index = self.scan, self.index
        if self._unmatched is not None and not self._start_is_known and self._unmatched[0] >= index.last_index:
            self._begin_behind(self._unmatched)
        if index.snapshot_position != (0, 0) and not self._start_is_known:
            first = index.snapshot_position[0] + 1
            problem = f"the log begins with entry {first}, but no snapshot position says that it begins there"
            raise storage_corrupt(scan.segments[0].path, 0, problem)


_CHUNK = bytes(1 << 20)


def check_tail(segment: Segment, buf: bytes, sequence: int) -> TornTail | None:
    """Check what lies after the last valid batch of the newest segment. None: only zeros. Raises StorageCorrupt.

    buf: the content of the segment.
    sequence: the number that the next batch would have.
    """
    if _is_zero(buf, segment.end):
        return None
    why = _why_torn(segment, buf, sequence)
    return TornTail(segment.path, segment.end, len(buf.rstrip(b"\0")) - segment.end, why)


def _why_torn(segment: Segment, buf: bytes, sequence: int) -> str:
    """Return what shows that the last batch is unfinished. Raises StorageCorrupt if it is damaged instead."""
    path, end = segment.path, segment.end
    if end + ALIGN_BYTES > len(buf):
        return "the file ends inside a batch header"
    if buf[end : end + ALIGN_BYTES] == _CHUNK[:ALIGN_BYTES]:
        _check_is_last(segment, buf, end, sequence)
        return "the sector with the batch header was never written"
    header = read_batch_header(buf, end, segment.seed)
    if header is None:
        # The header lies in one sector, so a crash leaves all of it or nothing.
        raise storage_corrupt(path, end, "damaged batch header")
    if header.sequence != sequence:
        raise storage_corrupt(path, end, f"batch {header.sequence} lies where batch {sequence} should be")
    if header.end > len(buf):
        return "the file ends inside a batch"
    if count_zero_sectors(buf[end : header.end], end) <= header.zero_sectors:
        raise storage_corrupt(path, end, f"checksum of batch {sequence} is wrong")
    _check_is_last(segment, buf, header.end, sequence)
    return "some sectors of the batch were never written"


def _check_is_last(segment: Segment, buf: bytes, start: int, sequence: int) -> None:
    """Raise StorageCorrupt if a later batch follows: then this one was complete once, and was damaged later."""
    at = buf.find(MAGIC_BYTES, start)
    while at >= 0:
        header = read_batch_header(buf, at, segment.seed) if at % ALIGN_BYTES == 0 else None
        if header is not None and header.sequence > sequence:
            problem = f"batch {sequence} is damaged, batch {header.sequence} follows at {at}"
            raise storage_corrupt(segment.path, segment.end, problem)
        at = buf.find(MAGIC_BYTES, at + 1)


def _is_zero(buf: bytes, start: int) -> bool:
    # Slices of `bytes` are compared by memcmp. A memoryview would be compared byte by byte.
    for at in range(start, len(buf), len(_CHUNK)):
        part = buf[at : at + len(_CHUNK)]
        if part != _CHUNK[: len(part)]:
            return False
    return True
