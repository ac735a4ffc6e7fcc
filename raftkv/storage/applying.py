"""The file APPLYING: which entry a member is applying, and how far its log was durable. After a crash, the next start
knows at which entry it happened, and whether the end of the log is missing.

A process that is killed, because it takes too much memory or because it hangs, cannot say what it was doing. So the
replica writes the index and term of each entry into this file before it applies the entry, and zeros when it has
nothing more to apply. If the file can be mapped into memory (`Files.map`), this takes 0.15 microseconds::

    byte  0   index and term of the entry that is being applied
    byte 16   index and term of the entry at which the previous process died,
              and how many processes in a row died at this entry
    byte 40   the last entry that was applied and durable on this member's disk
    byte 48   the last entry that any process has finished. A replay does not lower it

A busy process that is killed for another reason names an innocent entry. The next process gets past that entry, so it
is not named a second time.

A log may end with an unfinished write, which nobody has acknowledged. The next start cuts it off. If the disk has lost
the end of the log, that looks the same. Only the number at byte 40 tells the difference.
"""

import contextlib
import struct
from typing import Final

import msgspec

from raftkv.errors import StorageCorrupt
from raftkv.storage.files import HOW_TO_REBUILD, Files

APPLYING: Final = "APPLYING"
_ENTRY: Final = struct.Struct("<QQ")
_DEATHS: Final = struct.Struct("<QQQ")
_INDEX: Final = struct.Struct("<Q")
_DURABLE_AT: Final = _ENTRY.size + _DEATHS.size
_PROGRESS: Final = struct.Struct("<QQ")
APPLYING_BYTES: Final = _DURABLE_AT + _PROGRESS.size
_note_entry, _note_progress = _ENTRY.pack_into, _PROGRESS.pack_into
_INDEX_MAX: Final = 2**63 - 1
"""No log has more entries. A higher index comes from a damaged disk, which often returns bytes FF."""


class Applying:
    """The notes, in memory that is also the file. Where a file must not be mapped (`Files.map`), each note is written
    to `fd`. Without arguments, there is no file."""

    def __init__(self, memory: bytearray | memoryview | None = None, files: Files | None = None, fd: int = -1) -> None:
        self._memory = bytearray(APPLYING_BYTES) if memory is None else memory
        self._files, self._fd = files, fd
        self._finished_before = _finished(bytes(self._memory))

    @property
    def index(self) -> int:
        """The entry that is being applied. 0: none."""
        return int(_ENTRY.unpack_from(self._memory)[0])

    @property
    def durable(self) -> int:
        """The last entry that was applied and durable."""
        return int(_INDEX.unpack_from(self._memory, _DURABLE_AT)[0])

    def begin(self, index: int, term: int) -> None:
        """This entry is being applied from now on."""
        _note_entry(self._memory, 0, index, term)
        if self._files is not None:
            self._write(self._files)

    def end(self, durable: int, applied: int = 0) -> None:
        """No entry is being applied. `applied`: the last one that was. `durable`: the last of them that is durable."""
        finished = applied if applied > self._finished_before else self._finished_before  # hot: `max` is a call
        _note_progress(self._memory, _DURABLE_AT, durable, finished)
        self.begin(0, 0)

    def _write(self, files: Files) -> None:
        with contextlib.suppress(OSError):  # a full disk ends no member. The next note is written with the next entry
            files.pwritev(self._fd, [self._memory], 0)

    def close(self) -> None:
        if isinstance(self._memory, memoryview):
            self._memory.release()
        if self._files is not None:
            self._files.close(self._fd)


class Deaths(msgspec.Struct, frozen=True):
    """The last `count` processes died while they applied this entry. 0: the previous one did not die that way."""

    index: int
    term: int
    count: int


def open_applying(files: Files, directory: str) -> tuple[Applying, Deaths]:
    """Open the file when a member starts. Returns the notes for the replica, and how the previous processes ended.
    Raises OSError."""
    fd = files.create(f"{directory}/{APPLYING}")
    mapped = None
    try:
        old = files.pread(fd, APPLYING_BYTES, 0).ljust(APPLYING_BYTES, b"\0")
        deaths = _count_deaths(old)
        progress = _PROGRESS.pack(_INDEX.unpack_from(old, _DURABLE_AT)[0], _finished(old))
        data = bytes(_ENTRY.size) + _DEATHS.pack(deaths.index, deaths.term, deaths.count) + progress
        with contextlib.suppress(OSError):  # a full disk may refuse the write, and then the file must not be mapped
            files.pwritev(fd, [data], 0)
            mapped = files.map(fd, APPLYING_BYTES)
    except OSError:
        files.close(fd)
        raise
    if mapped is None:
        return Applying(bytearray(data), files, fd), deaths
    files.close(fd)
    return Applying(mapped), deaths


def check_log_end(applying: Applying, last_index: int, data_dir: str) -> None:
    """Raise StorageCorrupt if the log ends before an entry that was applied and durable. `last_index`: the last entry
    of the log, or of the snapshot before it."""
    if last_index < applying.durable <= _INDEX_MAX:
        raise StorageCorrupt(
            f"the log in {data_dir} ends at entry {last_index}, but the disk had all entries up to {applying.durable}."
            f" So the disk has lost the end of the log. What to do: {HOW_TO_REBUILD}. If there is no other member,"
            f" restore a backup, or delete the file {APPLYING} to go on without the missing writes"
        )


def last_finished(files: Files, directory: str) -> int | None:
    """Return the last entry that a stopped member has ever finished. None: the file is missing or damaged."""
    try:
        with files.closing(files.open_read(f"{directory}/{APPLYING}")) as fd:
            content = files.pread(fd, APPLYING_BYTES, 0)
    except OSError:
        return None
    if len(content) < _DURABLE_AT or _ENTRY.unpack_from(content)[0] > _INDEX_MAX:
        return None
    return _finished(content.ljust(APPLYING_BYTES, b"\0"))


def _finished(content: bytes) -> int:
    """Entries are applied in order, so the one before the present one is finished, too."""
    indexes = (_ENTRY.unpack_from(content)[0] - 1, *_PROGRESS.unpack_from(content, _DURABLE_AT))
    return max((index for index in indexes if 0 < index < _INDEX_MAX), default=0)


def _count_deaths(old: bytes) -> Deaths:
    """`old` is the content of the file that the previous process has left."""
    index, term = _ENTRY.unpack_from(old, 0)
    if not 0 < index <= _INDEX_MAX:
        return Deaths(0, 0, 0)
    before = Deaths(*_DEATHS.unpack_from(old, _ENTRY.size))
    is_same = (index, term) == (before.index, before.term)
    return Deaths(index, term, before.count + 1 if is_same else 1)
