"""The Roaring bitmaps of Redis 8.12, which become strings here.

In RDB, a bitmap is its length in bytes, and a string with the offsets of its set bits in the portable 64-bit Roaring
format. That format divides the offsets into *containers* of 65,536.

No log entry may use this module, because all members must get the same result with any version of the library. The
importer and the member with the client (`frontend/parts/bitmap_restores.py`) convert a bitmap first.
"""

from collections.abc import Iterable, Iterator
from typing import Final

lazy import pyroaring

from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.fields import FieldReader
from raftkv.redis.types.string.rope import STRING_BYTES_MAX

LIBRARY: Final = "pyroaring"

_CONTAINER_BITS: Final = 1 << 16
_CONTAINER_BYTES: Final = _CONTAINER_BITS // 8
_ARRAY_BITS_MAX: Final = 4096
"""The format stores a container with more set bits as a bitset, unless it is optimized into runs."""

_REVERSED: Final = bytes(int(f"{byte:08b}"[::-1], 2) for byte in range(256))
_INVERTED: Final = bytes(byte ^ 255 for byte in range(256))


class RoaringBitmap:
    """Reads the bitmap at the reader's position. Raises Malformed. `length`: that of its string."""

    def __init__(self, reader: FieldReader) -> None:
        self.length = reader.length()
        if self.length > STRING_BYTES_MAX:
            raise Malformed(f"a bitmap of {self.length:,} bytes exceeds the limit of a string, 512 MiB")
        try:
            self._bits = pyroaring.BitMap64.deserialize(reader.string())
        except (ValueError, IndexError) as error:
            raise Malformed("the Roaring bitmap is damaged") from error
        if self._bits and self._bits.max() >= 8 * self.length:
            raise Malformed("the Roaring bitmap has a bit beyond its length")

    def pieces(self) -> Iterator[tuple[int, bytes]]:
        """Yield (offset, bytes) for parts of the string, in ascending order. All other bytes are zeros."""
        start, last = 0, self._bits.max() if self._bits else -1
        while start <= last:
            start = self._bits.next_set_bit(start) // _CONTAINER_BITS * _CONTAINER_BITS
            container = self._bits & pyroaring.BitMap64(range(start, start + _CONTAINER_BITS))
            content = _bytes_of(container, start)
            stripped = content.lstrip(b"\0")
            yield start // 8 + len(content) - len(stripped), stripped.rstrip(b"\0")
            start += _CONTAINER_BITS


def joined(pieces: Iterable[tuple[int, bytes]], length: int) -> bytes:
    """Return the string with these pieces of a bitmap."""
    content = bytearray(length)
    for at, piece in pieces:
        content[at : at + len(piece)] = piece
    return bytes(content)


def _bytes_of(container: pyroaring.BitMap64, start: int) -> bytes:
    """Return the bits of the container that begins at the offset `start`, in the order of SETBIT."""
    if len(container) > _CONTAINER_BITS // 2:  # the time grows with the set bits
        return _bytes_of(container.flip(start, start + _CONTAINER_BITS), start).translate(_INVERTED)
    if (
        len(container) > _ARRAY_BITS_MAX
    ):  # its serialization ends with the bitset, whose bytes begin with the lowest bit
        bitset = pyroaring.BitMap64(container.to_array(), optimize=False).serialize()[-_CONTAINER_BYTES:]
        return bitset.translate(_REVERSED)
    content = bytearray(_CONTAINER_BYTES)
    for offset in container:
        content[(offset - start) >> 3] |= 0x80 >> (offset & 7)
    return bytes(content)
