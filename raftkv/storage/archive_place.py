"""Notices that the disk of `backup.directory` is not mounted. The archive would go to another disk, and be called safe.

A member creates the directory only at its first start with this setting. Then it notes in the file ARCHIVE of its data
directory on which disk the directory is.
"""

import contextlib
import errno
from typing import Final, NoReturn

import msgspec

from raftkv.storage.files import Files

FILE: Final = "ARCHIVE"


class _Note(msgspec.Struct, frozen=True):
    directory: str
    mount_point: str
    has_archive: bool = False


class ArchivePlace:
    """The methods may block for long, and raise OSError."""

    def __init__(self, files: Files, data_dir: str, directory: str) -> None:
        self._files, self._data_dir, self._directory = files, data_dir, directory

    def check(self) -> None:
        """Raise unless the directory is where it was."""
        note = self._read()
        if note is None:
            self._files.make_directory(self._directory)
        elif self._files.mount_point(note.mount_point) != note.mount_point:
            self._refuse(f"{note.mount_point} is not mounted. Mount it")
        try:
            self._files.written_ms(self._directory)
        except FileNotFoundError:
            self._refuse("No such file or directory. Mount its disk")
        mount_point = self._files.mount_point(self._directory)
        if note is None or note.mount_point != mount_point:
            self._write(_Note(self._directory, mount_point, note is not None and note.has_archive))

    def note_archive(self, *, exists: bool) -> bool:
        """This member has found an archive with a backup, or has not. Return whether the one that it knew is gone."""
        note = self._read()
        if note is None or note.has_archive == exists:
            return False
        self._write(msgspec.structs.replace(note, has_archive=exists))
        return note.has_archive

    def _refuse(self, problem: str) -> NoReturn:
        raise OSError(errno.ENOENT, f"{problem}. Or, for a new place, delete the file {FILE} in node.data_dir")

    def _read(self) -> _Note | None:
        with contextlib.suppress(ValueError):
            note = self._files.read_json(self._data_dir, FILE, _Note)
            return note if note is not None and note.directory == self._directory else None
        return None

    def _write(self, note: _Note) -> None:
        self._files.replace_whole(self._data_dir, FILE, msgspec.json.encode(note) + b"\n")
