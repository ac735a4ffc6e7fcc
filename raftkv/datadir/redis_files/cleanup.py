"""Removes files from under Redis's names, before the member's first write makes them stale.

Every member does this, however it was started. It has opened its ports and its data by then, so a start that fails
leaves the files to Redis.
"""

import errno
import itertools
import os.path
from collections.abc import Callable
from typing import Any, Final

from raftkv.datadir.redis_files.record import RECORD, checksum_of, is_present, load_record, store_record
from raftkv.datadir.redis_files.rules import FileAction, FileRecord, FoundFile, decide
from raftkv.errors import StorageFailed
from raftkv.storage.files import Files

SET_ASIDE_DIRECTORY: Final = "set-aside"


def clear_recorded_files(
    files: Files, data_dir: str, log: Any, before_deleting: Callable[[], None] = lambda: None
) -> dict[str, str]:
    """Deal with the files in the record, and then forget them: a dump that is put back later is another file. Return
    the checksums of imported files that are mount points, which stay in the record. Raises StorageFailed."""
    mounted: dict[str, str] = {}
    if RECORD not in files.list(data_dir):
        return mounted
    try:
        record = load_record(files, data_dir)
        paths = [path for path in (*record.imported, *(record.written or ())) if is_present(files, path)]
        for file, action in decide([FoundFile(path, checksum_of(files, path)) for path in paths], record).items():
            if action is FileAction.DELETE:
                before_deleting()
                files.unlink(file.path)
                files.fsync_directory(os.path.dirname(file.path))
                log.info("redis_file_deleted", file=file.path, reason="the last stop wrote it, and it would get stale")
            elif action is FileAction.SET_ASIDE:
                if not _set_aside_imported(files, file.path, log):
                    mounted[file.path] = file.checksum
            else:
                reason = "it has changed since this member ran, and may have writes that the member lacks"
                log.warning("redis_file_ignored", file=file.path, reason=reason)
        if not mounted:
            files.unlink(f"{data_dir}/{RECORD}")
            files.fsync_directory(data_dir)
        elif record != FileRecord(mounted):
            store_record(files, data_dir, FileRecord(mounted))
    except OSError as error:
        raise StorageFailed(
            f"Redis's files would get stale, but cannot be removed: {error}. Their data is in {data_dir}. What to do:"
            " move them away, or unmount them, and start again"
        ) from error
    return mounted


def _set_aside_imported(files: Files, path: str, log: Any) -> bool:
    """Return False for a file that is a mount point. A mounted directory is an error, because the guard needs it."""
    try:
        log.info("redis_file_set_aside", file=path, kept_as=set_aside(files, path))
    except OSError as error:
        if error.errno != errno.EBUSY or os.path.isdir(path):
            raise
        log.warning("redis_file_ignored", file=path, reason="it is a mount point, so it keeps the imported data")
        return False
    return True


def set_aside(files: Files, path: str, suffix: str = "") -> str:
    """Move a file or directory into the directory set-aside beside it, durably, and add `suffix` to its name. Return
    its new path. Raises OSError."""
    kept = set_aside_path(files, path + suffix)
    move(files, path, kept)
    return kept


def move(files: Files, path: str, target: str) -> None:
    """Rename a file or directory durably, and create the target's directory if needed. Raises OSError."""
    files.make_directory(os.path.dirname(target))
    files.rename(path, target)
    files.fsync_directory(os.path.dirname(target))
    files.fsync_directory(os.path.dirname(path))


def set_aside_path(files: Files, path: str) -> str:
    """Return the first unused one of set-aside/NAME, set-aside/NAME.2, and so on."""
    parent, name = os.path.split(path)
    directory = os.path.join(parent, SET_ASIDE_DIRECTORY)
    used = set(files.list(directory))
    names = itertools.chain([name], (f"{name}.{number}" for number in itertools.count(2)))
    return os.path.join(directory, next(each for each in names if each not in used))
