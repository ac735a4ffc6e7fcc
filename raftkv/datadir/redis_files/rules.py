"""Decides what a start does with Redis's files. Three rules hold:

- The dump is the last save of this run. So a start leaves no file under Redis's names.
- Redis refuses to start while the member may have newer data than Redis's files (`guard.py`).
- No file that Redis has written is deleted. It is set aside, or stays and prevents the start.
"""

from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

import msgspec


class FoundFile(NamedTuple):
    """A file of Redis, or its directory of append-only files. is_export: raftkv has written it, or it is empty."""

    path: str
    checksum: str
    is_append_only: bool = False
    is_export: bool = False
    is_empty: bool = False


class FileRecord(msgspec.Struct, frozen=True):
    """The checksums, by path, of the files that a member knows.

    imported: all that were there at the import. One that cannot be moved stays here.
    written: the file of the last stop, if that has written one. None: no stop is recorded.
    """

    imported: Mapping[str, str] = {}
    written: Mapping[str, str] | None = None


class FileAction(Enum):
    IMPORT = auto()
    """Import it, and then set it aside."""

    SET_ASIDE = auto()
    DELETE = auto()
    REFUSE_CONFLICT = auto()
    """The file and the member may each have writes that the other lacks."""

    REFUSE_NOT_ALONE = auto()
    """The other members would not get the data."""

    REFUSE_APPEND_ONLY = auto()
    """Redis would ignore the file, so it may be stale."""

    REFUSE_TWO_SOURCES = auto()
    """A stop leaves one file, so one of these two was put there to be restored. Redis would ignore the dump."""


def decide(
    found: Sequence[FoundFile],
    record: FileRecord | None,
    *,
    appendonly: bool = False,
    founds_alone: bool = False,
    has_guard: bool = False,
) -> dict[FoundFile, FileAction]:
    """Return the action for each file. Of two append-only files, the first one is preferred.

    record: None if there is no member's data. Only then do the other arguments matter.
    founds_alone: the member would found a cluster as its only member.
    has_guard: a member has run here, and its directory is gone.
    """
    if record is None:
        if not founds_alone and has_guard and all(file.is_export for file in found):
            return dict.fromkeys(found, FileAction.SET_ASIDE)  # the cluster has the data of the lost member's save
        if not founds_alone:
            return dict.fromkeys(found, FileAction.REFUSE_NOT_ALONE)
        loadable = [file for file in found if appendonly or not file.is_append_only]
        if not loadable:
            return dict.fromkeys(found, FileAction.REFUSE_APPEND_ONLY)
        source = max(loadable, key=lambda file: file.is_append_only)
        if any(_hides(source, file) for file in found):
            return dict.fromkeys(found, FileAction.REFUSE_TWO_SOURCES)
        # The source goes last. If Redis starts after a crash in between, it does not find only the stale files.
        return {file: FileAction.SET_ASIDE for file in found if file != source} | {source: FileAction.IMPORT}
    actions = {}
    for file in found:
        is_backup_before_crash = file.is_export and record.written is None
        if (record.written or {}).get(file.path) == file.checksum:
            actions[file] = FileAction.DELETE
        elif record.imported.get(file.path) == file.checksum or is_backup_before_crash:
            actions[file] = FileAction.SET_ASIDE
        else:
            actions[file] = FileAction.REFUSE_CONFLICT
    return actions


def _hides(source: FoundFile, other: FoundFile) -> bool:
    """Whether the import of a stop's append-only file would ignore a dump with other data."""
    is_from_stop = source.is_append_only and source.is_export and not source.is_empty
    return is_from_stop and not other.is_empty and other.checksum != source.checksum
