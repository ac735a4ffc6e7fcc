"""Who has written a dump, and when. The RDB reader takes long to load, so it is imported only if there is a file."""

import os.path
from contextlib import suppress
from datetime import UTC, datetime

from raftkv.errors import InvalidRequest


def is_export(path: str) -> bool:
    """Whether the file has raftkv's mark."""
    from raftkv.import_export.compressed_file import is_compressed
    from raftkv.import_export.rdb_file import RdbFile
    from raftkv.import_export.source_file import map_file

    try:
        with map_file(path) as mapped:
            if is_compressed(mapped):  # raftkv compresses no file, and RdbFile would unpack all of it
                return False
        with RdbFile(path) as file:
            return file.written_by == "raftkv"
    except InvalidRequest:
        return False


def is_backup(path: str) -> bool:
    """Whether a member's run may have left this file. A crash can leave that of `redis-cli --rdb` empty."""
    return os.path.isfile(path) and (not os.path.getsize(path) or is_export(path))


def date_of(path: str) -> str:
    """Return the date of the data. The modification time is only the fallback, because copying changes it."""
    from raftkv.import_export.rdb_file import RdbFile

    date = datetime.fromtimestamp(os.path.getmtime(path), UTC)
    with suppress(InvalidRequest, KeyError, ValueError, OverflowError, OSError), RdbFile(path) as file:
        date = datetime.fromtimestamp(int(file.auxiliary_fields[b"ctime"]), UTC)
    return f"{date:%Y-%m-%d %H:%M:%S} UTC"
