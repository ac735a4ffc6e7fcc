"""The file of the saves (`runtime/saves/saves.py`), and old dumps in set-aside/.

Only the dump that this run has saved is overwritten or deleted. Any other may be what somebody wants to restore, and
is set aside. Each crash would add one, so only the newest few with raftkv's mark are kept.

After a failed save, the last good dump gets a name without a number. So no run prunes it until a save has succeeded.
"""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from raftkv.cli.redis_server.data.headers import is_export
from raftkv.cli.redis_server.data.persistence import FROM_VALKEY, LISTPACK_MARKS, UNFINISHED_EXPORT, Persistence
from raftkv.datadir.redis_files.cleanup import SET_ASIDE_DIRECTORY, move, set_aside, set_aside_path
from raftkv.portable.disks import is_mount_point
from raftkv.redis.rdb.exporting import TargetServer
from raftkv.redis.rdb.listpack import LengthForm
from raftkv.runtime import clock
from raftkv.settings import Settings
from raftkv.storage import disk_space
from raftkv.storage.files import Files

OLD_DUMPS_MAX: Final = 3
PUT_THERE: Final = "it was put there while the member ran. To restore a dump, put it there after the stop"
MOUNTED: Final = "the file is a mount point, which cannot be replaced. Mount its directory, or use redis-cli --rdb"

_LAST_GOOD_SUFFIX: Final = ".raftkv-last"
_OLD_SUFFIX: Final = ".raftkv-"
_OLD_NAME: Final = re.compile(rf".+{re.escape(_OLD_SUFFIX)}([0-9]+)")


class Dumps:
    """A `DumpFile`.

    mounted: the checksums of the imported files that cannot be moved, by path.
    is_automatic: nobody has asked for the last save of this run.
    """

    def __init__(self, persistence: Persistence, settings: Settings, log: Any) -> None:
        self.path = persistence.path(persistence.dbfilename)
        self.saved_s = clock.wall_ms() // 1000
        self.last_error = ""
        self.mounted: Mapping[str, str] = {}
        self.is_automatic = False
        self._is_mount_point = is_mount_point(self.path)
        self._persistence, self._settings, self._log, self._files = persistence, settings, log, Files()
        self._unfinished = persistence.path(UNFINISHED_EXPORT)
        name = persistence.dbfilename + _LAST_GOOD_SUFFIX
        self._last_good_paths = persistence.path(f"{SET_ASIDE_DIRECTORY}/{name}"), persistence.path(name)
        """The places for the last good dump. The second is for a disk that has no room for a directory."""

        self._output = -1
        self._saved: tuple[int, ...] | None = None

    # ---- a save

    @property
    def obstacle(self) -> str:
        return MOUNTED if self.is_mounted(self.path) else ""

    def target_server(self) -> TargetServer:
        return "valkey" if FROM_VALKEY in self._files.list(self._settings.node.data_dir) else "redis"

    def length_form(self) -> LengthForm | None:
        names = self._files.list(self._settings.node.data_dir)
        return next((form for form, name in LISTPACK_MARKS.items() if name in names), None)

    def make_room(self) -> disk_space.DiskSpace:
        kept = 1 if self._space().is_filling_up else OLD_DUMPS_MAX
        for _, path in self._old_dumps()[:-kept]:
            self._delete(path, "raftkv has written it, and has set aside newer ones")
        return self._space()

    def begin(self) -> int:
        self._output = self._files.create_anew(self._unfinished)
        return self._output

    def publish(self, *, is_automatic: bool) -> None:
        self._files.fdatasync(self._output)
        saved = _fingerprint(self._unfinished)
        if os.path.lexists(self.path) and not self.is_saved(self.path):
            self.set_aside(self.path, PUT_THERE)
        self._files.rename(self._unfinished, self.path)
        previous, self._saved, self.is_automatic = self._saved, saved, is_automatic
        self._files.fsync_directory(self._persistence.dir)
        with suppress(OSError):  # the save has succeeded, and the next one tries again
            for path in self._last_good_dumps():
                if _fingerprint(path) == previous:
                    self._delete(path, "a save has replaced it")
                else:  # it is from an earlier run, which may have had other data
                    self._move(path, self._next_old_path())

    def end(self) -> None:
        with self._files.closing(self._output), suppress(FileNotFoundError):
            self._files.unlink(self._unfinished)

    def withdraw(self) -> str:
        if os.path.lexists(self.path) and not self.obstacle:
            if self.is_saved(self.path) or (is_export(self.path) and not self._last_good_dumps()):
                self._move_dump(self._last_good_paths[0])
            else:
                self.set_aside(self.path, PUT_THERE)
        return max(self._last_good_dumps(), key=os.path.getmtime, default="")

    # ---- a stop

    def set_saved_aside(self) -> str:
        """Set this run's dump aside, and return its new path. Empty if there is none. It displaces no old dump yet,
        because the stop may still delete it."""
        return self._move_dump(self._next_old_path()) if self.is_saved(self.path) else ""

    def delete_saved(self, path: str, reason: str) -> None:
        """Delete this run's dump, if it is still at this path."""
        if self.is_saved(path):
            self._delete(path, reason)

    # ---- other files

    def is_saved(self, path: str) -> bool:
        """Whether this is the last save of this run."""
        return os.path.lexists(path) and _fingerprint(path) == self._saved

    def is_mounted(self, path: str) -> bool:
        return path in self.mounted or (path == self.path and self._is_mount_point)

    def movable_paths(self) -> list[str]:
        """Return the files under Redis's names, except for mounted ones."""
        return [path for path in self._persistence.present_paths(self._files) if not self.is_mounted(path)]

    def set_aside(self, path: str, reason: str) -> None:
        """Set a file aside that this run has not saved, with a warning. Raises OSError."""
        suffix = self._next_suffix() if path == self.path and is_export(path) else ""
        kept = set_aside(self._files, path, suffix)
        self._log.warning("redis_file_set_aside", file=path, kept_as=kept, reason=reason)
        self.make_room()

    def _move_dump(self, target: str) -> str:
        """Move the dump, even on a full disk, and return its new path."""
        try:
            self._move(self.path, target)
        except OSError:
            if not os.path.lexists(self.path):
                raise
            target = self._last_good_paths[1]
            self._move(self.path, target)
        return target

    def _move(self, path: str, target: str) -> None:
        move(self._files, path, target)
        self._log.info("redis_file_set_aside", file=path, kept_as=target)

    def _delete(self, path: str, reason: str) -> None:
        self._files.unlink(path)
        self._log.info("redis_file_deleted", file=path, reason=reason)
        with suppress(OSError):  # it has other files
            os.rmdir(self._persistence.path(SET_ASIDE_DIRECTORY))

    def _last_good_dumps(self) -> list[str]:
        return [path for path in self._last_good_paths if os.path.lexists(path)]

    def _next_old_path(self) -> str:
        return set_aside_path(self._files, self.path + self._next_suffix())

    def _next_suffix(self) -> str:
        newest = max((number for number, _ in self._old_dumps()), default=0)
        return f"{_OLD_SUFFIX}{newest + 1}"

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
