"""The file OTHER_HISTORIES: the members whose history differs from this directory's (`runtime/peers/histories.py`).

The entries that show a difference are compacted sooner or later. Without this file, a restart would then let the
majority replace what may be the only copy of acknowledged writes.
"""

from typing import Final

import msgspec

from raftkv.storage.files import Files

FILE: Final = "OTHER_HISTORIES"


def load(files: Files, data_dir: str) -> dict[int, int]:
    """Return member -> the `Hello.instance` of its process. Raises OSError, and ValueError for damage."""
    return files.read_json(data_dir, FILE, dict[int, int]) or {}


def exists(files: Files, data_dir: str) -> bool:
    return FILE in files.list(data_dir)


def store(files: Files, data_dir: str, instances: dict[int, int]) -> None:
    """Replace the file, or delete it if `instances` is empty. Raises OSError."""
    if instances:
        files.replace_whole(data_dir, FILE, msgspec.json.encode(instances) + b"\n")
    elif exists(files, data_dir):
        files.unlink(f"{data_dir}/{FILE}")
