"""Finds out whether an export that has filled the disk would fit in place of the dump.

A snapshot's size does not tell: a sparse string is far larger in an RDB file, and a large value also needs a temporary
file, perhaps on another disk. So the export runs once more, with real temporary files, and its output is only counted.
"""

import os
from io import BytesIO
from typing import Any, Final

from raftkv.import_export.exporting import export
from raftkv.redis.rdb.exporting import TargetServer
from raftkv.storage.files import Files

MARGIN_BYTES: Final = 64 * 1024
"""For partly used blocks, and for the record of the export."""


def fits_in_place_of(dump: str, directory: str, snapshot: str, server: TargetServer) -> bool:
    """Whether deleting `dump` frees enough space in `directory`. Raises OSError if the temporary files do not fit even
    without the output."""
    found, output = os.stat(dump), _CountedOutput(directory)
    if found.st_nlink > 1:
        return False
    export(snapshot, output, lambda _: None, server=server)
    if output.size_bytes <= found.st_size:
        return True
    # If nothing seems to lack, a quota has caused the failure, and the free space means nothing.
    return 0 < output.lacking_bytes <= found.st_size


class _CountedOutput(BytesIO):
    """An output that discards its data.

    lacking_bytes: the most by which a file of this size has exceeded the free space in `directory`.
    """

    def __init__(self, directory: str) -> None:
        super().__init__()
        self.size_bytes = self.lacking_bytes = 0
        self._directory = directory

    def write(self, data: Any) -> int:
        self.size_bytes += len(data)
        free_bytes, _ = Files().free_and_total_bytes(self._directory)
        self.lacking_bytes = max(self.lacking_bytes, self.size_bytes + MARGIN_BYTES - free_bytes)
        return len(data)
