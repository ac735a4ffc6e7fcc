"""A copy of all data as an RDB file, for ``redis-cli --rdb``. Another process makes it from a snapshot, so that clients
need not wait.

The copy lies in the data directory, in a file without a name. So nothing remains if the member or the process ends.
"""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Iterator
from typing import Final

from raftkv.errors import NotDone
from raftkv.storage.files import Files

PIECE_BYTES: Final = 256 * 1024
PRIORITY: Final = 10
"""As ``nice -n 10``: the member goes first."""

_FILE: Final = "copy.rdb"


class RdbCopy:
    """One copy. `owner`: who has asked for it."""

    def __init__(self, owner: object, snapshot: str, directory: str, only_functions: bool) -> None:
        """`snapshot`: path of the snapshot. `directory`: where the copy lies. Raises OSError."""
        self.owner = owner
        self._files = Files()
        path = os.path.join(directory, _FILE)
        self._file = self._files.create(path)
        self._process: subprocess.Popen[bytes] | None = None
        source = -1
        try:
            self._files.unlink(path)
            source = self._files.open_read(snapshot)
            command = [sys.executable, "-m", "raftkv", "export", "-", "--backup", "/dev/stdin"]
            command += ["--functions"] if only_functions else []
            process = subprocess.Popen(command, stdin=source, stdout=self._file, stderr=subprocess.PIPE)
            self._process = process
            os.setpriority(os.PRIO_PROCESS, process.pid, PRIORITY)
        except BaseException:
            self.close()
            raise
        finally:
            if source >= 0:
                self._files.close(source)

    @property
    def is_ready(self) -> bool:
        """Raises NotDone if the copy has failed."""
        process = self._process
        if process is None or process.poll() is None:
            return False
        if process.returncode:
            assert process.stderr is not None
            raise NotDone(process.stderr.read().decode(errors="replace").strip())
        return True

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
        process, self._process = self._process, None
        if process is not None:
            process.kill()
            process.communicate()
        file, self._file = self._file, -1
        if file >= 0:
            self._files.close(file)
