"""The bytes of the log's files, and the index that tells where each entry lies in them. A file is called a segment::

    segment         header, 512 bytes | batch | batch | ... | zeros

    batch           header, 32 bytes  | frame table | frame bodies | end mark, 1 byte | zeros up to a multiple of 32
    frame table     kind, length and CRC of each frame, 12 bytes
    frame body      MessagePack of a hard state, an entry, or a snapshot position

All numbers are little-endian.

**A batch** is everything that one `append` has written with one sync. So it is there as a whole or not at all.

**Checksums.** Each byte is covered by exactly one CRC. The CRC of a batch header begins with the CRC of the segment
header (the *seed*), so a batch that was copied from another file is never valid. The batch header has the CRC of the
frame table, and the table has the CRC of each body. So a reader can check one entry without the rest of its batch.

**Sectors.** A disk writes sectors of 512 bytes. Each batch begins at a multiple of 32, so its header lies in one
sector: a crash leaves all of the header or nothing. After a crash, a sector that was not written still reads as zeros.
But a sector may also have zeros because a value has them. `zero_sectors` in the batch header counts those, so that
`log_scan.py` can tell an unfinished write from damage.

**The index** (`EntryIndex`) is only in memory. It has the place, the length, the CRC and the term of each entry, so
that an entry is read without its batch.
"""

from array import array
from collections.abc import Callable, Iterator, Sequence
from struct import Struct, pack, unpack_from
from typing import Any, NamedTuple
from zlib import crc32

import msgspec

from raftkv.errors import BrokenInvariant
from raftkv.raft.messages import Entry, HardState
from raftkv.storage.directory import FORMAT_VERSION, Owner, unknown_version
from raftkv.storage.files import storage_corrupt
from raftkv.storage.interface import LogPosition, Write, check_range

SECTOR_BYTES = 512
SEGMENT_HEADER_BYTES = SECTOR_BYTES
ALIGN_BYTES = 32
MAGIC = 0xB47C4A52
MAGIC_BYTES = MAGIC.to_bytes(4, "little")
BATCH_BYTES_MAX = 1 << 30  # one pwritev writes less than 2 GiB. The limits for commands are far lower

HARD_STATE = 1
ENTRY = 2
SNAPSHOT_POSITION = 3

_SEGMENT = Struct("<8sII")  # magic, format version, CRC of the rest: length of the MessagePack, MessagePack, zeros
_SEGMENT_MAGIC = b"raftkvWL"
# magic, CRC of the rest of the header, sequence number, bytes after the header, number of frames, CRC of the frame
# table, zero sectors
_BATCH = Struct("<IIQIIII")
_FRAME = Struct("<III")  # kind, length, CRC
_BATCH_BYTES = _BATCH.size
_FRAME_BYTES = _FRAME.size
_HEADER_REST = Struct("<QIIII")

_ZEROS = bytes(SECTOR_BYTES)
_END_MARK = 1  # one byte that is not zero, so that the last sector of a complete batch is never all zero
_ENDINGS = [b"\xff" + bytes(padding) for padding in range(ALIGN_BYTES)]

_encode = msgspec.msgpack.Encoder().encode
decode_entry = msgspec.msgpack.Decoder(Entry).decode
FRAME_KINDS: dict[int, tuple[str, Callable[[memoryview], Any]]] = {
    HARD_STATE: ("hard state", msgspec.msgpack.Decoder(HardState).decode),
    ENTRY: ("entry", decode_entry),
    SNAPSHOT_POSITION: ("snapshot position", msgspec.msgpack.Decoder(tuple[int, int, bool]).decode),
}
"""Kind -> (its name, what decodes its body). A snapshot position is (index, term, `LogBounds.keeps_entries`)."""

WrittenEntry = tuple[int, int, int, int, int]
"""(index, term, offset of the body in the segment, length, CRC) of an entry."""

Frame = tuple[int, int, int, int]
"""(kind, offset of the body in the segment, length, CRC) of a frame."""


class Segment(msgspec.Struct):
    """A segment on disk. size: of the file. end: the offset after the last valid batch. fd: -1 unless it is open."""

    number: int
    path: str
    seed: int
    size: int
    end: int = SEGMENT_HEADER_BYTES
    fd: int = -1


class SegmentHeader(msgspec.Struct, frozen=True, array_like=True):
    """Says whose log a segment file belongs to, and where in that log.

    number: the number of the segment, from 1 on.
    first_batch: the sequence number of its first batch. It also tells where the segment before must end.
    """

    owner: Owner
    number: int
    first_batch: int


def encode_segment_header(header: SegmentHeader) -> bytes:
    """Return a segment's header as a block of fixed size, with a checksum.

    Raises BrokenInvariant if the names of the cluster and the machine are too long.
    """
    body = _encode(header)
    room = SEGMENT_HEADER_BYTES - _SEGMENT.size - 4
    if len(body) > room:
        raise BrokenInvariant(f"segment header of {len(body)} bytes, at most {room}: names too long")
    tail = pack("<I", len(body)) + body + bytes(room - len(body))
    return _SEGMENT.pack(_SEGMENT_MAGIC, FORMAT_VERSION, crc32(tail)) + tail


def decode_segment_header(path: str, buf: bytes) -> tuple[SegmentHeader, int]:
    """Returns the header of a segment, and the seed for the checksums of its batches. Raises StorageCorrupt."""
    if len(buf) < SEGMENT_HEADER_BYTES:
        raise storage_corrupt(path, len(buf), "file ends inside the segment header")
    magic, version, crc = _SEGMENT.unpack_from(buf)
    if magic != _SEGMENT_MAGIC:
        raise storage_corrupt(path, 0, "not a segment of a raftkv log")
    if version != FORMAT_VERSION:
        raise storage_corrupt(path, 8, unknown_version(version), "use the program that wrote it")
    tail = buf[_SEGMENT.size : SEGMENT_HEADER_BYTES]
    if crc32(tail) != crc:
        raise storage_corrupt(path, 12, "checksum of the segment header is wrong")
    (length,) = unpack_from("<I", tail)
    try:
        return msgspec.msgpack.decode(tail[4 : 4 + length], type=SegmentHeader), crc
    except msgspec.DecodeError as error:
        raise storage_corrupt(path, _SEGMENT.size, f"segment header cannot be decoded ({error})") from error


class LogBounds(NamedTuple):
    """The entries in the log before a batch: those after `snapshot_index` up to `last_index`.

    If the batch itself has a snapshot position, these are the bounds after the log was cut there. `keeps_entries`:
    whether the log had the entry at this position. Only then do the entries after it stay.
    """

    snapshot_index: int
    last_index: int
    keeps_entries: bool = False


def encode_batch(
    writes: Sequence[Write], sequence: int, seed: int, offset: int, bounds: LogBounds
) -> tuple[list[bytes], int, list[WrittenEntry]]:
    """Encode a batch that will lie at `offset` in a segment. Returns its buffers, its size, and where its entries lie.

    Only the first write may have a snapshot position. Raises BrokenInvariant if the entries are not consecutive or do
    not fit after the log.

    This is one long function because it is hot. The data of an entry is copied only once, by msgpack.
    """
    bodies: list[bytes] = []
    table: list[int] = []
    written: list[WrittenEntry] = []
    length = 0
    has_zeros = False
    snapshot_index, last_index, keeps_entries = bounds
    for write in writes:
        if write.snapshot_position is not None:
            body = _encode((*write.snapshot_position, keeps_entries))
            table += (SNAPSHOT_POSITION, len(body), crc32(body))
            bodies.append(body)
            length += len(body)
        if write.hard_state is not None:
            body = _encode(write.hard_state)
            table += (HARD_STATE, len(body), crc32(body))
            bodies.append(body)
            length += len(body)
        entries = write.entries
        if not entries:
            continue
        index = entries[0].index
        if not snapshot_index < index <= last_index + 1:
            raise BrokenInvariant(f"entry {index} does not fit: the log has {snapshot_index + 1} to {last_index}")
        for entry in entries:
            if entry.index != index:
                raise BrokenInvariant(f"entry {entry.index} comes where entry {index} should be")
            body = _encode(entry)
            size, crc = len(body), crc32(body)
            table += (ENTRY, size, crc)
            bodies.append(body)
            written.append((index, entry.term, length, size, crc))
            length += size
            index += 1
            if size >= SECTOR_BYTES and _ZEROS in body:
                has_zeros = True
        last_index = index - 1
    packed = pack(f"<{len(table)}I", *table)
    start = offset + _BATCH_BYTES + len(packed)
    length += len(packed) + _END_MARK
    if length > BATCH_BYTES_MAX:
        raise BrokenInvariant(f"batch of {length} bytes, at most {BATCH_BYTES_MAX} are possible")
    padding = -(_BATCH_BYTES + length) % ALIGN_BYTES
    zeros = 0
    if has_zeros:
        zeros = count_zero_sectors(b"".join((b"\xff" * _BATCH_BYTES, packed, *bodies, b"\xff")), offset)
    rest = _HEADER_REST.pack(sequence, length, len(table) // 3, crc32(packed), zeros)
    header = pack("<II", MAGIC, crc32(rest, seed)) + rest
    buffers = [header, packed, *bodies, _ENDINGS[padding]]
    return (
        buffers,
        _BATCH_BYTES + length + padding,
        [(index, term, start + at, size, crc) for index, term, at, size, crc in written],
    )


def count_zero_sectors(record: bytes, offset: int) -> int:
    """Count the sectors in which a batch has only zeros.

    `record` is the batch, and `offset` its place in the file. The first and the last sector may belong to the batch
    only in part. Then only this part counts.
    """
    count, at = 0, 0
    step = SECTOR_BYTES - offset % SECTOR_BYTES
    while at < len(record):
        part = record[at : at + step]
        count += part == _ZEROS[: len(part)]
        at += step
        step = SECTOR_BYTES
    return count


class BatchHeader(msgspec.Struct, frozen=True):
    """A batch header with a right CRC. `end` is the offset after the end mark, before the zeros that follow."""

    sequence: int
    end: int
    zero_sectors: int


def read_batch_header(buf: bytes, offset: int, seed: int) -> BatchHeader | None:
    """The batch header at `offset`, or None if there is no valid one."""
    if offset + _BATCH_BYTES > len(buf):
        return None
    magic, crc, sequence, length, _, _, zeros = _BATCH.unpack_from(buf, offset)
    if magic != MAGIC or crc32(buf[offset + 8 : offset + _BATCH_BYTES], seed) != crc:
        return None
    return BatchHeader(sequence, offset + _BATCH_BYTES + length, zeros)


def read_batches(
    buf: bytes, seed: int, sequence: int, offset: int = SEGMENT_HEADER_BYTES
) -> Iterator[tuple[int, int, list[Frame]]]:
    """Yield the valid batches of a segment, as (offset, offset after the batch, frames).

    buf: the whole segment, or a part that begins at a multiple of ALIGN_BYTES.
    sequence: the sequence number of the first batch.
    offset: where the first batch begins.

    Ends at the first batch that is not valid, for whatever reason. `check_tail` finds the reason.

    This is one long function because it is the hot loop of a start: it reads a million batches within seconds.
    """
    view = memoryview(buf)
    size = len(buf)
    unpack, unpack_frame, crc_of = _BATCH.unpack_from, _FRAME.unpack_from, crc32
    while offset + _BATCH_BYTES <= size:
        magic, header_crc, found, length, count, table_crc, _ = unpack(buf, offset)
        table = offset + _BATCH_BYTES
        if magic != MAGIC or found != sequence or crc_of(view[offset + 8 : table], seed) != header_crc:
            return
        body, end = table + count * _FRAME_BYTES, table + length
        if end > size or crc_of(view[table:body]) != table_crc:
            return
        frames = []
        for at in range(table, body, _FRAME_BYTES):
            kind, length, crc = unpack_frame(buf, at)
            if crc_of(view[body : body + length]) != crc:
                return
            frames.append((kind, body, length, crc))
            body += length
        end = min((end + ALIGN_BYTES - 1) & -ALIGN_BYTES, size)
        yield offset, end, frames
        offset = end
        sequence += 1


OFFSET_BITS = 40
OFFSET_MASK = (1 << OFFSET_BITS) - 1

EntryLocation = tuple[int, int, int]
"""(address, length, CRC) of an entry."""


class EntryIndex:
    """Remembers in memory where each entry after `snapshot_position` lies on disk, and its term. An entry takes 16
    bytes.

    The place of an entry is one number, its *address*: the segment's number in the upper bits, and the offset in the
    segment in the lower 40 bits.

    Not thread-safe: `wal.py` guards the index with a lock.
    """

    def __init__(self) -> None:
        self.snapshot_position: LogPosition = (0, 0)
        self.terms: list[tuple[int, int]] = []
        """(first index, term) of each run of entries with the same term, oldest first."""

        self._last_term = -1

        # One item in each of these columns for an entry. The first items may belong to entries that a snapshot has
        # replaced: see `_drop_up_to`.
        self._addresses = array("Q")
        self._lengths = array("I")
        self._crcs = array("I")
        self._first_index = 1
        """The index of the first item in the columns."""

    @property
    def last_index(self) -> int:
        """The index of the last entry. An empty log has the index of the snapshot position here."""
        return self._first_index + len(self._addresses) - 1

    @property
    def last_term(self) -> int:
        """The term of entry `last_index`."""
        is_empty = self.last_index == self.snapshot_position[0]
        return self.snapshot_position[1] if is_empty else self.terms[-1][1]

    def add(self, index: int, term: int, address: int, length: int, crc: int) -> None:
        """Add an entry. An entry with the same index, and all after it, are forgotten first."""
        if index != self._first_index + len(self._addresses):
            self._forget_from(index)
        if term != self._last_term:
            self.terms.append((index, term))
            self._last_term = term
        self._addresses.append(address)
        self._lengths.append(length)
        self._crcs.append(crc)

    def _forget_from(self, index: int) -> None:
        if not self.snapshot_position[0] < index <= self.last_index:
            raise BrokenInvariant(f"entry {index} does not fit after entry {self.last_index}")
        for column in (self._addresses, self._lengths, self._crcs):
            del column[index - self._first_index :]
        while self.terms and self.terms[-1][0] >= index:
            self.terms.pop()
        self._last_term = self.terms[-1][1] if self.terms else -1

    def has(self, position: LogPosition) -> bool:
        """Whether the log has this entry with this term, or begins after it."""
        index, term = position
        if index == self.snapshot_position[0]:
            return term == self.snapshot_position[1]
        return self.snapshot_position[0] < index <= self.last_index and self._term_of(index) == term

    def _term_of(self, index: int) -> int:
        return next(term for first, term in reversed(self.terms) if first <= index)

    def reset_to_snapshot(self, snapshot_position: LogPosition) -> None:
        """Begin after `snapshot_position`, as `Write.snapshot_position` describes."""
        if self.has(snapshot_position):
            self._drop_up_to(snapshot_position)
        else:
            self.clear(snapshot_position)

    def clear(self, snapshot_position: LogPosition) -> None:
        """Forget all entries. The next one comes after `snapshot_position`."""
        self.snapshot_position, self._first_index = snapshot_position, snapshot_position[0] + 1
        self._addresses, self._lengths, self._crcs = array("Q"), array("I"), array("I")
        self.terms, self._last_term = [], -1

    def _drop_up_to(self, snapshot_position: LogPosition) -> None:
        index = snapshot_position[0]
        self.snapshot_position = snapshot_position
        later = [run for run in self.terms if run[0] > index + 1]
        if index < self.last_index:
            later.insert(0, (index + 1, self._term_of(index + 1)))
        self.terms = later
        self._last_term = later[-1][1] if later else -1
        # Cutting the columns moves all later items. So they are cut only when at least half of the items are no longer
        # needed. Then each item is moved at most about once, however often the log is compacted.
        removable = index + 1 - self._first_index
        if 2 * removable >= len(self._addresses):
            for column in (self._addresses, self._lengths, self._crcs):
                del column[:removable]
            self._first_index = index + 1

    def segment_of_first(self) -> int | None:
        """The number of the segment with the oldest entry, or None if the log is empty."""
        at = self.snapshot_position[0] + 1 - self._first_index
        return self._addresses[at] >> OFFSET_BITS if at < len(self._addresses) else None

    def locations(self, first: int, last: int, bytes_max: int) -> list[EntryLocation]:
        """The locations of the entries from `first` to `last`: fewer if they have more than `bytes_max` bytes together,
        but at least one. Raises BrokenInvariant if the log does not have all of them."""
        check_range(first, last, self.snapshot_position[0], self.last_index)
        start, end = first - self._first_index, last - self._first_index + 1
        lengths, total, stop = self._lengths, 0, start
        while stop < end:
            total += lengths[stop]
            if total > bytes_max and stop > start:
                break
            stop += 1
        part = slice(start, stop)
        return list(zip(self._addresses[part], lengths[part], self._crcs[part], strict=True))
