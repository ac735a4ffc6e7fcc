"""Simulated small disks for the files of exports, because a mount needs root.

A directory is such a disk once `set_size` has been called for it. The files in `member` take no space. As a program,
this module is the child process of an export, with the same disks.
"""

import errno
import io
import os
import runpy
import sys
import tempfile
import weakref
from pathlib import Path
from unittest import mock

from raftkv.storage.files import Files

_temporary_files = weakref.WeakSet()


def set_size(directory, size_bytes):
    _size_file(directory).write_text(str(size_bytes))


def _size_file(directory):
    return Path(f"{directory}.size")


def _free_and_total_bytes(directory, real=Files.free_and_total_bytes):
    if not _size_file(directory).exists():
        return real(Files(), directory)
    files = [*Path(directory).glob("*"), *Path(directory).glob("set-aside/*")]
    used = sum(path.stat().st_size for path in files if path.is_file())
    used += sum(os.fstat(each.fileno()).st_size for each in _temporary_files if each.is_open_in(directory))
    total = int(_size_file(directory).read_text())
    return max(0, total - used), total


class _File(io.FileIO):
    def __init__(self, fd, directory):
        super().__init__(fd, "r+")
        self._directory = directory

    def is_open_in(self, directory):
        return not self.closed and self._directory == directory

    def write(self, data):
        if len(data) > _free_and_total_bytes(self._directory)[0]:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return super().write(data)


def _temporary_file(**_):
    fd, path = tempfile.mkstemp()
    Path(path).unlink()
    _temporary_files.add(file := _File(fd, tempfile.gettempdir()))
    return io.BufferedRandom(file, 1 << 20)


def _open_export(fd, _mode):
    return io.BufferedWriter(_File(fd, str(Path(f"/proc/self/fd/{fd}").readlink().parent)))


def install():
    tempfile.TemporaryFile = _temporary_file
    Files.free_and_total_bytes = staticmethod(_free_and_total_bytes)
    mock.patch("raftkv.cli.redis_server.data.last_export.open", _open_export, create=True).start()
    mock.patch("raftkv.runtime.saves.rdb_export.module_command", return_value=[sys.executable, "-m", __name__]).start()


if __name__ == "__main__":
    tempfile.TemporaryFile = _temporary_file
    runpy.run_module("raftkv.cli.export_process", run_name="__main__")
