"""The bytes of a snapshot's file, and a reader for them.

    header       magic, format version, CRC of the rest | length | MessagePack of `SnapshotMeta`
    frame 1      kind, length, CRC | data                                   one slice of the state
    frame 2      kind, length, CRC | data
    ...
    end frame    0, length, CRC    | number of frames, size of the file, SHA-256 of all frame headers before

All numbers are little-endian. Members send each other these bytes as they are.

The CRC of a frame covers its kind, its length and its data. It begins with the CRC of the header (the *seed*), so a
frame from another file is never valid. The end frame reveals frames that are missing, repeated, or in another order. It
has a fixed size and contains the size of the file, so a look at the end shows whether the file is complete. Opening a
snapshot store checks only that. `SnapshotFile.slices` checks everything.
"""

import hashlib
from collections.abc import Iterator
from struct import Struct
from zlib import crc32

import msgspec

from raftkv.errors import BrokenInvariant, StorageCorrupt
from raftkv.storage.encryption import MAGIC as ENCRYPTED
from raftkv.storage.files import HOW_TO_REBUILD, Files, storage_corrupt
from raftkv.storage.interface import SnapshotMeta, SnapshotReader

VERSION = 1
_MAGIC = b"raftkvSN"
_HEADER = Struct("<8sIII")  # magic, format version, CRC of the length and the MessagePack, length
_LENGTH_OFFSET = 16
_FRAME = Struct("<III")  # kind, length, CRC
_KIND_AND_LENGTH = Struct("<II")
_END_KIND = 0
_END = Struct("<QQ32s")  # number of frames, size of the file, SHA-256 of all frame headers
_END_FRAME_BYTES = _FRAME.size + _END.size
_LENGTH_MAX = (1 << 32) - 1

READ_BYTES = 1 << 20

MOVE_AWAY = (
    "move this file to another directory. If an older snapshot and the log still have everything, the member starts"
    f" without it. If the member refuses to start, {HOW_TO_REBUILD}"
)
"""What to do about a damaged file in the store."""

WILL_ASK_AGAIN = (
    "nothing, because the member asks for the snapshot again. If this error comes back, check the network, and the disk"
    " of the sender"
)
"""What to do about a damaged file that another member has sent."""

_decode_meta = msgspec.msgpack.Decoder(SnapshotMeta).decode


class FrameEncoder:
    """Makes the bytes of a file: `header`, then `encode_frame` and the data of each slice, then `encode_end`."""

    def __init__(self, meta: SnapshotMeta) -> None:
        body = meta.encode()
        self._seed = crc32(body, crc32(len(body).to_bytes(4, "little")))
        self.header = _HEADER.pack(_MAGIC, VERSION, self._seed, len(body)) + body
        self._digest, self._frames, self._size = hashlib.sha256(), 0, len(self.header)

    def encode_frame(self, kind: int, data: bytes) -> bytes:
        """Returns the bytes to write before `data`. Raises BrokenInvariant if the format has no room for them."""
        if not _END_KIND < kind <= _LENGTH_MAX or len(data) > _LENGTH_MAX:
            raise BrokenInvariant(
                f"slice of kind {kind} with {len(data)} bytes: both may be at most {_LENGTH_MAX}, kinds from 1 on"
            )
        header = self._frame_header(kind, data)
        self._digest.update(header)
        self._frames += 1
        self._size += len(header) + len(data)
        return header

    def encode_end(self) -> bytes:
        data = _END.pack(self._frames, self._size + _END_FRAME_BYTES, self._digest.digest())
        return self._frame_header(_END_KIND, data) + data

    def _frame_header(self, kind: int, data: bytes) -> bytes:
        return _FRAME.pack(kind, len(data), _frame_crc(kind, data, self._seed))


def _frame_crc(kind: int, data: bytes, seed: int) -> int:
    return crc32(data, crc32(_KIND_AND_LENGTH.pack(kind, len(data)), seed))


class SnapshotFile(SnapshotReader):
    """An open snapshot with a valid header. It stays readable if the file is removed or replaced."""

    def __init__(self, files: Files, path: str, to_do: str = MOVE_AWAY) -> None:
        """Raises OSError if the file cannot be opened, and StorageCorrupt if the header is damaged.

        to_do: what the errors tell the operator to do.
        """
        self._files, self.path, self._to_do = files, path, to_do
        self._fd = files.open_read(path)
        try:
            self.size_bytes = files.size(self._fd)
            self.meta, self._seed, self._first_frame = self._read_header()
        except BaseException:
            self.close()
            raise

    def read(self, offset: int, length: int) -> bytes:
        try:
            return self._files.pread(self._fd, length, offset)
        except OSError as error:
            raise self.corrupt(offset, f"cannot be read ({error.strerror})") from error

    def slices(self) -> Iterator[tuple[int, bytes]]:
        ahead = _ReadAhead(self, self._first_frame)
        digest, frames = hashlib.sha256(), 0
        while True:
            offset = ahead.offset
            header = ahead.take(_FRAME.size)
            kind, length, crc = _FRAME.unpack(header)
            data = ahead.take(length)
            if _frame_crc(kind, data, self._seed) != crc:
                raise self.corrupt(offset, f"checksum of frame {frames + 1} is wrong")
            if kind == _END_KIND:
                break
            digest.update(header)
            frames += 1
            yield kind, data
        if data != _END.pack(frames, self.size_bytes, digest.digest()):
            raise self.corrupt(offset, "frames are missing or in another order, or something follows the end frame")

    def verify(self) -> None:
        """Read and check the whole file. Raises StorageCorrupt."""
        for _ in self.slices():
            pass

    def check_end(self) -> None:
        """Raise StorageCorrupt if the file is too short or too long. Reads only the end frame."""
        offset = max(0, self.size_bytes - _END_FRAME_BYTES)
        found = self.read(offset, _END_FRAME_BYTES)
        if len(found) == _END_FRAME_BYTES:
            kind, _, crc = _FRAME.unpack_from(found)
            data = found[_FRAME.size :]
            if _frame_crc(kind, data, self._seed) == crc and _END.unpack(data)[1] == self.size_bytes:
                return
        raise self.corrupt(offset, "the end is missing or damaged")

    def drop_cached(self) -> None:
        """Have the next reads come from the disk, and not from the page cache."""
        self._files.drop_cached(self._fd)

    def sync(self) -> None:
        self._files.fdatasync(self._fd)

    def close(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            self._files.close_large(fd)

    def _read_header(self) -> tuple[SnapshotMeta, int, int]:
        """Returns the description, the seed for the checksums of the frames, and the offset of the first frame."""
        head = self.read(0, _HEADER.size)
        if len(head) < _HEADER.size:
            raise self.corrupt(len(head), "file ends inside the header")
        magic, version, crc, length = _HEADER.unpack(head)
        if head.startswith(ENCRYPTED):
            raise storage_corrupt(self.path, 0, "this file is encrypted", "decrypt it with `age -d -i KEY_FILE`")
        if magic != _MAGIC:
            raise self.corrupt(0, "not a snapshot of raftkv")
        if version != VERSION:
            problem = f"format version {version} is unknown: this program knows version {VERSION}"
            raise storage_corrupt(self.path, len(_MAGIC), problem, "use the program that wrote it")
        body = self.read(_HEADER.size, min(length, self.size_bytes))
        if len(body) < length or crc32(body, crc32(head[_LENGTH_OFFSET:])) != crc:
            raise self.corrupt(_LENGTH_OFFSET, "checksum of the header is wrong")
        try:
            return _decode_meta(body), crc, _HEADER.size + length
        except msgspec.DecodeError as error:
            raise self.corrupt(_HEADER.size, f"header cannot be decoded ({error})") from error

    def corrupt(self, offset: int, problem: str) -> StorageCorrupt:
        """The error for this file."""
        return storage_corrupt(self.path, offset, problem, self._to_do)


class _ReadAhead:
    """Returns a file in pieces of any size, but reads about a megabyte at a time. The next piece is at `offset`."""

    def __init__(self, file: SnapshotFile, offset: int) -> None:
        self._file, self.offset = file, offset
        self._buf, self._used = b"", 0

    def take(self, length: int) -> bytes:
        """Return the next `length` bytes. Raises StorageCorrupt if the file ends before.

        The size is checked before reading, because a damaged length may be huge.
        """
        if self.offset + length > self._file.size_bytes:
            raise self._too_short()
        rest = len(self._buf) - self._used
        if rest < length:
            more = self._file.read(self.offset + rest, max(length - rest, READ_BYTES))
            self._buf, self._used = self._buf[self._used :] + more, 0
        piece = self._buf[self._used : self._used + length]
        if len(piece) < length:
            raise self._too_short()  # the file was cut while it was read
        self._used += length
        self.offset += length
        return piece

    def _too_short(self) -> StorageCorrupt:
        return self._file.corrupt(self.offset, "file ends inside a frame")
