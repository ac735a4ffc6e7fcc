"""The guard: an AOF manifest with one invalid line.

From version 7.0 on, Redis reads the manifest at every start, even with `appendonly no`. It prints the line, and exits.
"""

import os.path
from typing import Final

from raftkv.storage.directory import TEMPORARY
from raftkv.storage.files import Files

GUARD: Final = b"raftkv has newer data. Stop its only member cleanly, or use raftkv export and then delete this file.\n"
"""Never change it: a guard is recognized by its content."""

MANIFEST: Final = ".manifest"


def is_guard(files: Files, path: str) -> bool:
    """Whether this is the guard, or what a failure has left of it. Raises OSError."""
    if path.endswith(MANIFEST + TEMPORARY):
        return GUARD.startswith(files.read_whole(path).rstrip(b"\0"))
    return path.endswith(MANIFEST) and os.path.isfile(path) and files.read_whole(path) == GUARD


def guards_in(files: Files, directory: str) -> list[str]:
    """There may be several, if `appendfilename` has changed. Raises OSError."""
    names = files.list(directory) if os.path.isdir(directory) else []
    return [path for name in names if is_guard(files, path := f"{directory}/{name}")]
