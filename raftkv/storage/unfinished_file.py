"""A large file that is written piece by piece under a temporary name. It gets its real name once it is complete.

If anything fails, the file is removed and takes no more data. Nothing is retried: after a failed sync, nobody knows
what is on disk.
"""

import contextlib
import errno
import os.path
from collections.abc import Iterator

from raftkv.storage.files import Files

UNWRITTEN_BYTES_MAX = 1 << 20
"""Write and sync the file after every MiB. A single sync at the end would write everything at once, and hold up the
syncs of the log on the same disk. The log waited up to 10 to 15 ms with 4 MiB, and up to 4 to 8 ms with 1 MiB."""


class UnfinishedFile:
    """Used by one thread. `size` counts all appended bytes. At most UNWRITTEN_BYTES_MAX are still in memory."""

    def __init__(self, files: Files, path: str, *, fsync: bool, keep_free_bytes: int = 0) -> None:
        """Create the file `path`, which must not exist. Raises OSError.

        keep_free_bytes: leave this much free on the disk. A write that would take it fails as on a full disk.
        """
        self._files, self.path, self._fsync = files, path, fsync
        self._fd = files.create(path)
        self._keep_free_bytes = keep_free_bytes
        self._ended = False
        self.size = 0
        self._unwritten = list[memoryview]()
        self._unwritten_bytes = 0

    def append(self, data: bytes) -> None:
        """Append `data`. May write to the disk. Raises OSError."""
        with self.removed_on_error():
            view = memoryview(data)
            while view:
                part = view[: UNWRITTEN_BYTES_MAX - self._unwritten_bytes]
                self._unwritten.append(part)
                self._unwritten_bytes += len(part)
                self.size += len(part)
                view = view[len(part) :]
                if self._unwritten_bytes == UNWRITTEN_BYTES_MAX:
                    self.write_out()

    def write_out(self) -> None:
        """Write everything to the disk that is still in memory. Call this inside `removed_on_error`."""
        if self._keep_free_bytes:
            free_bytes, _ = self._files.free_and_total_bytes(os.path.dirname(self.path))
            if free_bytes < self._unwritten_bytes + self._keep_free_bytes:
                raise OSError(errno.ENOSPC, "the rest of the disk is kept for the log", self.path)
        self._files.pwritev(self._fd, self._unwritten, self.size - self._unwritten_bytes)
        self._unwritten, self._unwritten_bytes = [], 0
        if self._fsync:
            self._files.fdatasync(self._fd)

    def sync(self) -> None:
        """Make everything durable, also without `fsync`. Call this inside `removed_on_error`."""
        self.write_out()
        self._files.fdatasync(self._fd)

    def rename(self, path: str) -> None:
        """Finish the file, and give it its real name. Sync the directory to make the name durable. Raises OSError."""
        with self.removed_on_error():
            self.write_out()
            self._close()
            self._files.rename(self.path, path)
            self._ended = True

    def remove(self) -> None:
        """Remove the file, unless `rename` has finished it. Never fails. If the disk refuses, the file is removed when
        the store is opened again."""
        if self._ended:
            return
        self._ended = True
        self._unwritten = []
        with contextlib.suppress(OSError):
            self._close()
        with contextlib.suppress(OSError):
            self._files.unlink(self.path)

    def _close(self) -> None:
        fd, self._fd = self._fd, -1  # first: when a second close comes, the number may belong to another file
        if fd >= 0:
            self._files.close(fd)

    @contextlib.contextmanager
    def removed_on_error(self) -> Iterator[None]:
        """Remove the file if the block raises an error. Raises OSError if the file was finished or removed before."""
        if self._ended:
            raise OSError(errno.EBADF, "this snapshot was finished or given up before", self.path)
        try:
            yield
        except BaseException as error:
            if isinstance(error, OSError):
                error.filename = error.filename or self.path
            self.remove()
            raise
