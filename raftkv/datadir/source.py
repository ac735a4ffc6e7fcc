"""The file SOURCE: the hash of the code that has last passed `runtime/user_code/source_check.py`."""

from contextlib import suppress
from typing import Final

import msgspec

from raftkv.storage.files import Files

FILE: Final = "SOURCE"


def load(files: Files, data_dir: str) -> str | None:
    """Return the stored hash, or None if the file is missing, unreadable or damaged."""
    with suppress(OSError, ValueError):
        return files.read_json(data_dir, FILE, str)
    return None


def store(files: Files, data_dir: str, code_hash: str) -> None:
    """Replace the stored hash. Raises OSError."""
    files.replace_whole(data_dir, FILE, msgspec.json.encode(code_hash) + b"\n")
