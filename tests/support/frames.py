"""Makes frames that no healthy member sends (`raftkv/wire/peer.py`)."""

import struct
import zlib


def frame_header(payload_bytes: int, checksum: int) -> bytes:
    """Return the bytes before a payload."""
    return struct.pack("<III", payload_bytes, payload_bytes ^ 0xFFFFFFFF, checksum)


def frame(payload: bytes) -> bytes:
    """Return a payload with the right header."""
    return frame_header(len(payload), zlib.crc32(payload)) + payload
