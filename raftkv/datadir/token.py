"""The file TOKEN: a random number that tells this data directory from others of its member (`raft/directories.py`)."""

from contextlib import suppress
from typing import Final

from raftkv.raft.messages import Number
from raftkv.storage.directory import IDENTITY
from raftkv.storage.files import Files

FILE: Final = "TOKEN"


def load_or_store(files: Files, data_dir: str, new: int) -> int:
    """Return the directory's token. If it has no readable one, it gets `new`. Raises OSError."""
    with suppress(ValueError):
        if token := files.read_json(data_dir, FILE, Number):
            return token
    files.replace_whole(data_dir, FILE, b"%d\n" % new)
    return new


def remove_if_log_is_lost(files: Files, data_dir: str) -> None:
    """The token stands for the log, so a new log must not inherit it. Raises OSError."""
    names = files.list(data_dir)
    if FILE in names and IDENTITY not in names:
        files.unlink(f"{data_dir}/{FILE}")
