"""The file INITIAL: the fingerprint of a low-level machine's state after `init` (`runtime/user_code/init_check.py`)."""

from contextlib import suppress
from typing import Final

import msgspec

from raftkv.machine.low_level import Fingerprint
from raftkv.storage.files import Files

FILE: Final = "INITIAL"


def load(files: Files, data_dir: str) -> Fingerprint | None:
    """Return the stored fingerprint, or None if the file is missing, unreadable or damaged."""
    with suppress(OSError, ValueError):
        return files.read_json(data_dir, FILE, Fingerprint)
    return None


def store(files: Files, data_dir: str, fingerprint: Fingerprint) -> None:
    """Replace the stored fingerprint. Raises OSError."""
    files.replace_whole(data_dir, FILE, msgspec.json.encode(fingerprint) + b"\n")
