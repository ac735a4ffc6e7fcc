"""Open a file that Redis has written, or say what the file is instead. Find the commands in it."""

import mmap
import os
from typing import Final

from raftkv.errors import InvalidRequest

HOW_TO_GET_ONE: Final = "To get a new file from a running server: redis-cli -h HOST --rdb dump.rdb"

_PACKED: Final = {
    b"\x1f\x8b": ("gzip", "gunzip"),
    b"PK\x03\x04": ("zip", "unzip"),
    b"\xfd7zXZ\x00": ("xz", "unxz"),
    b"\x28\xb5\x2f\xfd": ("zstd", "unzstd"),
    b"BZh": ("bzip2", "bunzip2"),
    b"\x04\x22\x4d\x18": ("lz4", "unlz4"),
}
"""First bytes of a file -> (how it is compressed, command that unpacks it)."""

_TAR_AT: Final = 257
_TEXT_MIN: Final = 9
"""Text has no lower bytes than a tab."""

_LOOK_BYTES: Final = 512

_LINE_BYTES_MAX: Final = 32
_ARRAY, _STRING = b"*$"


def map_file(path: str) -> mmap.mmap:
    """Return the content of a file. Its parts are read from the disk when they are needed. Raises InvalidRequest."""
    try:
        with open(path, "rb") as file:
            if not os.fstat(file.fileno()).st_size:
                raise InvalidRequest(f"{path} is empty. {HOW_TO_GET_ONE}")
            return mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ)
    except (OSError, ValueError) as error:
        raise InvalidRequest(f"{path} cannot be read: {getattr(error, 'strerror', error)}") from error


def no_redis_file(path: str, data: bytes) -> InvalidRequest:
    """Return the error for a file that Redis has not written. `data`: its content."""
    head = data[:_LOOK_BYTES]
    for mark, (name, command) in _PACKED.items():
        if head.startswith(mark):
            return InvalidRequest(f"{path} is compressed with {name}. Unpack it first: {command} {path}")
    if head[_TAR_AT:].startswith(b"ustar"):
        return InvalidRequest(f"{path} is a tar archive. Unpack it first: tar xf {path}")
    if head.startswith(b"raftkv"):
        return InvalidRequest(
            f"{path} is a backup of raftkv. Make a new cluster of it: raftkv restore {path} --data DIR"
        )
    kind = "is no RDB file" if min(head) < _TEXT_MIN else "is a text file, and no RDB file"
    return InvalidRequest(f"{path} {kind}. Such a file begins with REDIS and a version. {HOW_TO_GET_ONE}")


def damaged_file(path: str, problem: str) -> InvalidRequest:
    return InvalidRequest(f"{path} is damaged or incomplete: {problem}. {HOW_TO_GET_ONE}")


def end_of_command(data: bytes, at: int) -> int:
    """Return where the command at `at` ends. 0: it is incomplete. Raises ValueError."""
    count, at = _number(data, at, _ARRAY)
    while count and at:
        length, at = _number(data, at, _STRING)
        if at:
            at += length + 2
        count -= 1
    return at if at <= len(data) else 0


def _number(data: bytes, at: int, mark: int) -> tuple[int, int]:
    """Read a line such as *3 or $5. Return the number, and where the next line begins. 0: the data ends before."""
    end = data.find(b"\r\n", at, at + _LINE_BYTES_MAX)
    if end < 0 and len(data) < at + _LINE_BYTES_MAX:
        return 0, 0
    if end < 0 or data[at] != mark or not data[at + 1 : end].isdigit():
        raise ValueError
    return int(data[at + 1 : end]), end + 2
