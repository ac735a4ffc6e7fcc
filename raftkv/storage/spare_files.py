"""Prepares files of zeros for the next segments of the log, in a helper thread.

A write into a file that already has zeros on disk takes a third of the time of a write that makes the file grow: the
sync has only data to write, no new blocks and no new size. `log_scan.py` also relies on the zeros.

The helper thread writes and syncs small slices with pauses between them. One sync of a whole segment would hold up the
syncs of the log for as long. If the present segment is full before the next one is ready, the helper leaves out the
pauses, and the thread that appends waits for it.

A spare file has a name that ends in ".tmp" until it becomes a segment. Files with such names are deleted when the log
is opened.
"""

from __future__ import annotations

import contextlib
import errno
import os
import threading

import msgspec

from raftkv.storage.directory import TEMPORARY
from raftkv.storage.files import Files

_SLICE_BYTES = 1 << 20
_PAUSE_S = 0.02  # with the size of a slice: at most 50 MB/s. One disk thread writes entries more slowly than that
_ZEROS = bytes(_SLICE_BYTES)
_FREE_BYTES_MIN = 64 << 10
"""This much must be free beside a new segment, for the small files that are written with it, such as IDENTITY."""


class SpareFile(msgspec.Struct):
    """An open file of `size` zeros."""

    fd: int
    path: str
    size: int


class SpareFiles:
    """Prepares spare files. Only the thread that appends to the log may call the methods.

    fsync: without it, the space is only reserved, because zeros on disk only make syncs faster.
    ahead: whether to use the helper thread. Without it, `take` creates the file.
    """

    def __init__(self, files: Files, directory: str, *, fsync: bool, ahead: bool) -> None:
        self._files, self._directory, self._fsync, self.ahead = files, directory, fsync, ahead
        self._thread: threading.Thread | None = None
        self._spare: SpareFile | None = None
        self._error: OSError | None = None
        self._hurry, self._stop = threading.Event(), threading.Event()

    def prepare(self, size: int) -> None:
        """Start the helper thread, unless a spare file is ready or being made."""
        if not self.ahead or self._thread is not None or self._spare is not None:
            return
        self._hurry.clear()
        self._thread = threading.Thread(target=self._run, args=(size,), name="raftkv-wal-spare", daemon=True)
        self._thread.start()

    def take(self, size: int, size_min: int) -> SpareFile:
        """Return the prepared file if it has at least `size_min` bytes. Otherwise create one of `size` bytes now.

        Raises OSError, also for an error of the helper thread. The next call tries again.
        """
        self._hurry.set()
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
        """Stop the helper thread, and remove the file that it has prepared."""
        self._stop.set()
        self._hurry.set()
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
            if self._fsync:
                self._fill(spare)
            else:
                self._files.reserve(spare.fd, spare.size)
            if self._files.free_and_total_bytes(self._directory)[0] < _FREE_BYTES_MIN:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC), spare.path)
        except OSError:
            self.remove(spare)
            raise
        return spare

    def _fill(self, spare: SpareFile) -> None:
        for offset in range(0, spare.size, _SLICE_BYTES):
            if self._stop.is_set():
                return
            part = memoryview(_ZEROS)[: min(_SLICE_BYTES, spare.size - offset)]
            self._files.pwritev(spare.fd, [part], offset)
            self._files.fdatasync(spare.fd)
            if self._thread is not None:
                self._hurry.wait(_PAUSE_S)
