"""A copy of all data as an RDB file, for ``redis-cli --rdb``.

The copy lies in the data directory, in a file without a name. So nothing remains if the member or the process ends.
"""

import os
from collections.abc import Iterator
from typing import Final

from raftkv.runtime.member import Member
from raftkv.runtime.saves.rdb_export import RdbExport
from raftkv.storage.files import Files

PIECE_BYTES: Final = 256 * 1024

_FILE: Final = "copy.rdb"


class RdbCopy:
    """One copy. `owner`: who has asked for it."""

    def __init__(self, owner: object, member: Member, only_functions: bool) -> None:
        """Raises NotDone and OSError."""
        self.owner = owner
        self._files = Files()
        path = os.path.join(member.settings.node.data_dir, _FILE)
        self._file = self._files.create(path)
        try:
            self._files.unlink(path)
            self.export = RdbExport(member, self._file, only_functions=only_functions)
        except BaseException:
            self._files.close(self._file)
            raise

    @property
    def size_bytes(self) -> int:
        return self._files.size(self._file)

    def pieces(self) -> Iterator[bytes]:
        """Yield the content."""
        offset = 0
        while self._file >= 0 and (piece := self._files.pread(self._file, PIECE_BYTES, offset)):
            yield piece
            offset += len(piece)

    def close(self) -> None:
        """End the process, and delete the file."""
        self.export.close()
        file, self._file = self._file, -1
        if file >= 0:
            self._files.close(file)
