"""Where backups and the archive are kept: in a directory, or in a bucket (`bucket.py`).

A path is a whole address, such as /mnt/backups/monday or s3://bucket/monday. All methods may block for long. They raise
OSError, and FileNotFoundError for a missing file.
"""

import builtins
import errno
import os.path
import re
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from typing import Final, Protocol

from raftkv.errors import InvalidRequest
from raftkv.storage.directory import TEMPORARY
from raftkv.storage.files import PIECE_BYTES, Append, Files
from raftkv.storage.unfinished_file import UnfinishedFile

_URL: Final = re.compile(r"[A-Za-z][A-Za-z0-9+.-]+://|s3:/", re.IGNORECASE)

WaitToRetry = Callable[[float, OSError], None]
"""Waits so many seconds after this error, or raises to give up."""


class Store(Protocol):
    def list(self, folder: str, *, is_flat: bool = False) -> builtins.list[str]:
        """Return the sorted names of the files and folders in a folder. Empty if it does not exist.

        is_flat: it has no folders, but perhaps very many files."""

    def size(self, path: str) -> int: ...

    def get(self, path: str) -> Iterator[bytes]:
        """Yield a file in pieces."""

    def put(self, path: str, size_bytes: int = 0) -> AbstractContextManager[Append]:
        """Write a file of about this size. It appears when the block ends without an error, and is durable then.

        Raises InterruptedError if the store has adapted to its server, and the file must be written again."""

    def delete(self, path: str) -> None: ...

    def prepare(self, folder: str) -> None:
        """Make a folder ready for `put`. Its parent must exist."""


class Directory:
    def __init__(self, files: Files) -> None:
        self._files = files

    def list(self, folder: str, *, is_flat: bool = False) -> builtins.list[str]:  # noqa: ARG002
        return self._files.list(folder)

    def size(self, path: str) -> int:
        with self._files.closing(self._files.open_read(path)) as fd:
            return self._files.size(fd)

    def get(self, path: str) -> Iterator[bytes]:
        with self._files.closing(self._files.open_read(path)) as fd:
            size = self._files.size(fd)
            for offset in range(0, size, PIECE_BYTES):
                yield self._files.pread(fd, min(PIECE_BYTES, size - offset), offset)

    @contextmanager
    def put(self, path: str, size_bytes: int = 0) -> Iterator[Append]:  # noqa: ARG002
        # One sync at the end: a mounted bucket uploads the whole file at each sync.
        file = UnfinishedFile(self._files, path + TEMPORARY, fsync=False)
        with file.removed_on_error():
            yield file.append
            file.sync()
            file.rename(path)
        self._files.fsync_directory(os.path.dirname(path) or ".")

    def delete(self, path: str) -> None:
        self._files.unlink(path)

    def prepare(self, folder: str) -> None:
        self._files.written_ms(os.path.dirname(folder))  # a missing parent may be a disk that is not mounted
        self._files.make_directory(folder)
        if not self._files.share_with_group(folder):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES), folder)


def is_url(address: str) -> bool:
    return _URL.match(address) is not None


def store_of(address: str, files: Files, wait: WaitToRetry | None = None) -> Store:
    """Return the store that has this path. Sends no request. Raises InvalidRequest.

    With `wait`, a bucket retries transient failures for minutes."""
    if not is_url(address):
        return Directory(files)
    try:
        from raftkv.storage.bucket import bucket_of
    except ImportError:
        raise InvalidRequest("an address with s3:// needs a library. Install it: pip install 'raftkv[s3]'") from None
    return bucket_of(address, wait)


def without_end_slash(address: str) -> str:
    """A bucket has no empty parts in its names, so "s3://bucket/a/" + "/b" would be invalid."""
    return address.rstrip("/") or address[:1]
