"""Unpack an RDB file that Valkey has compressed as a whole, with ``rdbcompression lz4`` or ``zstd``.

    "VCS", version, algorithm, 0, kind of content; one frame of the algorithm

The RDB file inside has no checksum, because the frame has one. The reader needs to jump around in the RDB file, so it
is unpacked into a temporary file.
"""

import mmap
import tempfile
from typing import IO, Final
lazy from compression import zstd

lazy import cramjam

from raftkv.errors import InvalidRequest
from raftkv.import_export.source_file import damaged_file
from raftkv.portable.disks import path_of_descriptor
from raftkv.wire.limits import MIB

_LZ4_HEADER: Final = b"VCS\x01\x01\x00\x01"
_ZSTD_HEADER: Final = b"VCS\x01\x02\x00\x01"
_HEADER_BYTES: Final = len(_LZ4_HEADER)

UNPACKED_BYTES_FREE: Final = 1024 * MIB
RATIO_MAX: Final = 1000
"""A file may unpack to the larger one of UNPACKED_BYTES_FREE and this many times its size. With Zstandard, a megabyte
could fill a disk of 30 GB. LZ4 cannot exceed the ratio."""

_STEP_BYTES: Final = MIB

_BLOCK_CHECKSUMS, _CONTENT_SIZE, _CONTENT_CHECKSUM, _DICTIONARY = 0x10, 0x08, 0x04, 0x01
"""The flags of an LZ4 frame that add bytes to it."""


def is_compressed(content: mmap.mmap) -> bool:
    return content[:3] == b"VCS"


def unpack_file(path: str, packed: mmap.mmap) -> tuple[mmap.mmap, int]:
    """Return the RDB file inside, and where its frame ends in `packed`. Raises InvalidRequest."""
    unpack = {_LZ4_HEADER: _unpack_lz4, _ZSTD_HEADER: _unpack_zstd}.get(packed[:_HEADER_BYTES])
    if unpack is None:
        raise InvalidRequest(
            f"{path} is compressed in a form that raftkv does not know, or is damaged. Let Valkey save it again after"
            " CONFIG SET rdbcompression yes"
        )
    try:
        with tempfile.TemporaryFile() as file:
            end = unpack(path, packed, file)
            file.flush()
            return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ), end
    except ValueError as error:
        raise damaged_file(path, "it unpacks to nothing") from error
    except OSError as error:
        raise InvalidRequest(
            f"{path} cannot be unpacked in {tempfile.gettempdir()}: {error.strerror or error}. Make room there, or set"
            " TMPDIR to another directory"
        ) from error


def _unpack_zstd(path: str, packed: mmap.mmap, file: IO[bytes]) -> int:
    decompressor, at = zstd.ZstdDecompressor(), _HEADER_BYTES
    bytes_max = max(UNPACKED_BYTES_FREE, RATIO_MAX * len(packed))
    while not decompressor.eof:
        piece = packed[at : at + _STEP_BYTES] if decompressor.needs_input else b""
        if decompressor.needs_input and not piece:
            raise damaged_file(path, "its end is missing")
        at += len(piece)
        try:
            file.write(decompressor.decompress(piece, _STEP_BYTES))
        except zstd.ZstdError as error:
            raise damaged_file(path, str(error)) from error
        if file.tell() > bytes_max:
            raise InvalidRequest(
                f"{path} unpacks to more than {bytes_max // MIB} MiB, and more than {RATIO_MAX} times its size. If that"
                " is right, let Valkey save it again after CONFIG SET rdbcompression lz4"
            )
    return at - len(decompressor.unused_data)


def _unpack_lz4(path: str, packed: mmap.mmap, file: IO[bytes]) -> int:
    end = _end_of_lz4_frame(packed)
    if end > len(packed):
        raise damaged_file(path, "its end is missing")
    try:
        with memoryview(packed)[_HEADER_BYTES:end] as frame:
            cramjam.lz4.decompress_into(frame, cramjam.File(path_of_descriptor(file.fileno())))
    except cramjam.DecompressionError as error:
        raise damaged_file(path, str(error)) from error
    return end


def _end_of_lz4_frame(packed: mmap.mmap) -> int:
    """The library takes no bytes behind the frame, but an append-only file may have commands there."""
    flags = int.from_bytes(packed[_HEADER_BYTES + 4 : _HEADER_BYTES + 5])
    at = _HEADER_BYTES + 7 + 8 * bool(flags & _CONTENT_SIZE) + 4 * bool(flags & _DICTIONARY)
    while block := int.from_bytes(packed[at : at + 4], "little"):  # its highest bit is no part of the length
        at += 4 + block % 2**31 + 4 * bool(flags & _BLOCK_CHECKSUMS)
    return at + 4 + 4 * bool(flags & _CONTENT_CHECKSUM)
