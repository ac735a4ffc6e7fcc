"""The file REDIS_FILES of a data directory, which stores a `FileRecord`.

It is written before the rename that makes it true, and removed once its files are gone. Its paths are relative to the
data directory, because volumes get copied.
"""

import hashlib
import json
import os
from collections.abc import Callable, Mapping
from typing import Final

import msgspec

from raftkv.datadir.redis_files.guard import guards_in
from raftkv.datadir.redis_files.rules import FileRecord
from raftkv.storage.files import NO_SPACE, Files

RECORD: Final = "REDIS_FILES"
_READ_BYTES: Final = 1 << 20


def load_record(files: Files, data_dir: str) -> FileRecord:
    """Return the record, with absolute paths. A damaged one counts as a stop without a file, so it lets no file be
    deleted or moved. Raises OSError."""
    if RECORD not in files.list(data_dir):
        return FileRecord()
    try:
        record = msgspec.convert(json.loads(files.read_whole(f"{data_dir}/{RECORD}")), FileRecord)
    except ValueError, msgspec.ValidationError:
        return FileRecord(written={})
    return _with_paths(record, lambda path: os.path.normpath(os.path.join(os.path.realpath(data_dir), path)))


def store_record(files: Files, data_dir: str, record: FileRecord) -> None:
    """It is durable on return. Raises OSError."""
    relative = _with_paths(record, lambda path: os.path.relpath(path, os.path.realpath(data_dir)))
    text = json.dumps(msgspec.structs.asdict(relative))  # msgspec cannot encode a path that is not UTF-8
    files.replace_whole(data_dir, RECORD, f"{text}\n".encode())


def record_stop(files: Files, data_dir: str, imported: Mapping[str, str]) -> None:
    """Record a stop that has written no file so far. On a full disk, an empty record says the same. Raises OSError."""
    files.make_directory(data_dir)  # somebody may have deleted it
    try:
        store_record(files, data_dir, FileRecord(imported, {}))
    except OSError as error:
        if error.errno not in NO_SPACE:
            raise
        files.close(files.create(f"{data_dir}/{RECORD}"))
        files.fsync_directory(data_dir)


def _with_paths(record: FileRecord, convert: Callable[[str], str]) -> FileRecord:
    return FileRecord(
        {convert(path): checksum for path, checksum in record.imported.items()},
        record.written and {convert(path): checksum for path, checksum in record.written.items()},
    )


def is_present(files: Files, path: str) -> bool:
    """Whether this is a file, or a directory with more than the guard."""
    try:
        return len(files.list(path)) > len(guards_in(files, path))
    except NotADirectoryError:
        return True


def checksum_of(files: Files, path: str) -> str:
    """Return the SHA-256 of a file, or of the names and files in a directory. Raises OSError."""
    digest = hashlib.sha256()
    try:
        for name in files.list(path):
            digest.update(os.fsencode(f"{name}/{checksum_of(files, f'{path}/{name}')}"))
    except NotADirectoryError:
        with files.closing(files.open_read(path)) as fd:
            for offset in range(0, files.size(fd), _READ_BYTES):
                digest.update(files.pread(fd, _READ_BYTES, offset))
    return digest.hexdigest()
