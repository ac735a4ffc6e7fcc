"""Makes RDB files for tests, also of versions that no server on this machine writes. They are written down from the
description of the format. The payloads come from tests/redis_machine/rdb/made.py."""

import struct
from pathlib import Path

from raftkv.redis.rdb.crc64 import crc64
from tests.redis_machine.rdb.made import string

FOOTER_BYTES = 10


def rdb(version: int, *records: bytes) -> bytes:
    """Return a whole file. Versions from 80 on are those of Valkey."""
    header = b"REDIS%04d" if version < 80 else b"VALKEY%03d"
    content = header % version + b"".join(records) + b"\xff"
    return content + struct.pack("<Q", crc64(content)) if version >= 5 else content


def key(name: bytes, payload: bytes) -> bytes:
    """A key with the value of a payload of DUMP."""
    return payload[:1] + string(name) + payload[1:-FOOTER_BYTES]


def store(directory: Path, content: bytes) -> str:
    path = directory / "dump.rdb"
    path.write_bytes(content)
    return str(path)
