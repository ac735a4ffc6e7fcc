"""The file LANDMARKS: the committed entries around the start of recent terms (`runtime/peers/log_comparison.py`)."""

from collections.abc import Sequence
from typing import Final

import msgspec

from raftkv.storage.files import Files
from raftkv.wire.peer import EntryChecksum

FILE: Final = "LANDMARKS"


def load(files: Files, data_dir: str) -> list[EntryChecksum]:
    """Read the landmarks, if the file exists. Raises OSError, and ValueError for damage."""
    return files.read_json(data_dir, FILE, list[EntryChecksum]) or []


def store(files: Files, data_dir: str, landmarks: Sequence[EntryChecksum]) -> None:
    """Replace the file. Raises OSError."""
    files.replace_whole(data_dir, FILE, msgspec.json.encode(landmarks) + b"\n")
