"""Prepares the files for the next segments of the log, in a helper thread.

A spare file has its full size, and reads as zeros, on which `log_scan.py` relies. Its space is only reserved. If a file
system cannot do that, the C library writes to each block, which takes long. If the present segment is full before the
next one is ready, the thread that appends waits for it.

A spare file has a name that ends in ".tmp" until it becomes a segment. Files with such names are deleted when the log
is opened.
"""

import contextlib
import errno
import os
import threading

import msgspec

from raftkv.storage.directory import TEMPORARY
from raftkv.storage.files import Files

_FREE_BYTES_MIN = 64 << 10
"""This much must be free beside a new segment, for the small files that are written with it, such as IDENTITY."""


class SpareFile(msgspec.Struct):
    """An open file of `size` zeros."""

    fd: int
    path: str
    size: int


class SpareFiles:
    """Prepares spare files. Only the thread that appends to the log may call the methods.

    fsync: whether the size of a file is durable before the file is used.
    ahead: whether to use the helper thread. Without it, `take` creates the file.
    """

    def __init__(self, files: Files, directory: str, *, fsync: bool, ahead: bool) -> None:
        self._files, self._directory, self._fsync, self.ahead = files, directory, fsync, ahead
        self._thread: threading.Thread | None = None
        self._spare: SpareFile | None = None
        self._error: OSError | None = None

    def prepare(self, size: int) -> None:
        """Start the helper thread, unless a spare file is ready or being made."""
        if not self.ahead or self._thread is not None or self._spare is not None:
            return
        self._thread = threading.Thread(target=self._run, args=(size,), name="raftkv-wal-spare", daemon=True)
        self._thread.start()

    def take(self, size: int, size_min: int) -> SpareFile:
        """Return the prepared file if it has at least `size_min` bytes. Otherwise create one of `size` bytes now.

        Raises OSError, also for an error of the helper thread. The next call tries again.
        """
        self._join()
        if self._error is not None:
            error, self._error = self._error, None
            raise error
        spare, self._spare = self._spare, None
        if spare is None or spare.size < size_min:
            self._spare = spare
            spare = self._create(f"large{TEMPORARY}", max(size, size_min))
        return spare

    def close(self) -> None:
        """Wait for the helper thread, and remove the file that it has prepared."""
        self._join()
        if self._spare is not None:
            self.remove(self._spare)
            self._spare = None

    def remove(self, spare: SpareFile) -> None:
        """Close and delete a file: on a full disk, others need the space. Never fails."""
        with contextlib.suppress(OSError):
            self._files.close(spare.fd)
        with contextlib.suppress(OSError):
            self._files.unlink(spare.path)

    def _join(self) -> None:
        if self._thread is not None:
            self._thread.join()
            self._thread = None

    def _run(self, size: int) -> None:
        try:
            self._spare = self._create(f"spare{TEMPORARY}", size)
        except OSError as error:
            # The present segment still has space, so nothing has failed yet. `take` raises this error.
            self._error = error

    def _create(self, name: str, size: int) -> SpareFile:
        spare = SpareFile(0, f"{self._directory}/{name}", size)
        spare.fd = self._files.create(spare.path)
        try:
            self._files.overwrite_in_place(spare.fd)
            self._files.reserve(spare.fd, spare.size)
            if self._fsync:
                self._files.fdatasync(spare.fd)
            if self._files.free_and_total_bytes(self._directory)[0] < _FREE_BYTES_MIN:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), spare.path)
        except OSError:
            self.remove(spare)
            raise
        return spare
