"""The file of the saves (`runtime/saves.py`), and old dumps in set-aside/.

Only the dump that this run has saved is overwritten or deleted. Any other may be what somebody wants to restore, and
is set aside. Each crash would add one, so only the newest few with raftkv's mark are kept.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from raftkv.cli.redis_server.data.headers import is_export
from raftkv.cli.redis_server.data.persistence import FROM_VALKEY, UNFINISHED_EXPORT, Persistence
from raftkv.datadir.redis_files.cleanup import SET_ASIDE_DIRECTORY, set_aside
from raftkv.redis.rdb.exporting import TargetServer
from raftkv.runtime import clock
from raftkv.settings import Settings
from raftkv.storage import disk_space
from raftkv.storage.files import Files

OLD_DUMPS_MAX: Final = 3
PUT_THERE: Final = "it was put there while the member ran. To restore a dump, put it there after the stop"
MOUNTED: Final = "the file is a mount point, which cannot be replaced. Mount its directory, or use redis-cli --rdb"

_OLD_SUFFIX: Final = ".raftkv-"
_OLD_NAME: Final = re.compile(rf".+{re.escape(_OLD_SUFFIX)}([0-9]+)")


class Dumps:
    """A `DumpFile`. mounted: the checksums of the imported files that cannot be moved, by path."""

    def __init__(self, persistence: Persistence, settings: Settings, log: Any) -> None:
        self.path = persistence.path(persistence.dbfilename)
        self.saved_s = clock.wall_ms() // 1000
        self.last_error = ""
        self.mounted: Mapping[str, str] = {}
        self._persistence, self._settings, self._log, self._files = persistence, settings, log, Files()
        self._unfinished = persistence.path(UNFINISHED_EXPORT)
        self._output = -1
        self._saved: tuple[int, ...] | None = None

    # ---- a save

    @property
    def obstacle(self) -> str:
        return MOUNTED if self.path in self.mounted else ""

    def target_server(self) -> TargetServer:
        return "valkey" if FROM_VALKEY in self._files.list(self._settings.node.data_dir) else "redis"

    def make_room(self) -> disk_space.DiskSpace:
        kept = 1 if self._space().is_filling_up else OLD_DUMPS_MAX
        for _, path in self._old_dumps()[:-kept]:
            self._files.unlink(path)
            self._log.info(
                "redis_file_deleted", file=path, reason="raftkv has written it, and has set aside newer ones"
            )
        return self._space()

    def begin(self) -> int:
        self._output = self._files.create_anew(self._unfinished)
        return self._output

    def publish(self) -> None:
        self._files.fdatasync(self._output)
        saved = _fingerprint(self._unfinished)
        if os.path.lexists(self.path) and not self.is_saved(self.path):
            self.set_aside(self.path, PUT_THERE)
        self._files.rename(self._unfinished, self.path)
        self._saved = saved
        self._files.fsync_directory(self._persistence.dir)

    def end(self) -> None:
        with self._files.closing(self._output), suppress(FileNotFoundError):
            self._files.unlink(self._unfinished)

    # ---- other files

    def is_saved(self, path: str) -> bool:
        """Whether this is the last save of this run."""
        return path == self.path and os.path.lexists(path) and _fingerprint(path) == self._saved

    def movable_paths(self) -> list[str]:
        """Return the files under Redis's names, except for mounted ones."""
        return [path for path in self._persistence.present_paths(self._files) if path not in self.mounted]

    def set_aside(self, path: str, reason: str) -> None:
        """`reason`: for the warning, unless it is this run's dump. Raises OSError."""
        is_saved, suffix = self.is_saved(path), ""
        if is_saved or (path == self.path and is_export(path)):
            newest = max((number for number, _ in self._old_dumps()), default=0)
            suffix = f"{_OLD_SUFFIX}{newest + 1}"
        kept = set_aside(self._files, path, suffix)
        if is_saved:
            self._log.info("redis_file_set_aside", file=path, kept_as=kept)
        else:
            self._log.warning("redis_file_set_aside", file=path, kept_as=kept, reason=reason)
        self.make_room()

    def _old_dumps(self) -> list[tuple[int, str]]:
        """Return their numbers and paths, oldest first."""
        directory = self._persistence.path(SET_ASIDE_DIRECTORY)
        matches = filter(None, map(_OLD_NAME.fullmatch, self._files.list(directory)))
        return sorted((int(match[1]), f"{directory}/{match[0]}") for match in matches)

    def _space(self) -> disk_space.DiskSpace:
        """The quota covers only the member's directory."""
        return disk_space.measure(self._files, self._persistence.dir, replace(self._settings.storage, quota_bytes=0))


def _fingerprint(path: str) -> tuple[int, ...]:
    """It changes when the file is replaced or written. A checksum would have to read the whole file."""
    found = os.lstat(path)
    return found.st_ino, found.st_size, found.st_mtime_ns
