"""The archive: backups, and the log entries between them. Members write it, `raftkv restore` and `history` read it.

    backup.directory/
      3f2a9c41d07be815-1/                       the archive of one cluster
        <last>-<date>-<made>-m2.backup          a snapshot after entry <last>, as `raftkv backup` makes it
        <first>-<last>-<date>-<made>-m2.log     entries: MessagePack of `LogPart`, compressed with gzip

<date> is the date of entry <last>. <made> is when the member (here 2) wrote the file. Both are Unix times in
milliseconds. So no two files get the same name, and no file is ever overwritten. A file gets its name when it is
complete and synced.

Members need no lock. If two of them write at once, their files overlap, and readers skip what they have already read.

A cluster that was recovered or has begun anew may have other entries under the same numbers. It goes on in a new
archive, whose name ends with the next number.
"""

from __future__ import annotations

import contextlib
import re
import zlib
from collections.abc import Generator, Iterable, Iterator
from typing import Final, NamedTuple

import msgspec

from raftkv.errors import StorageCorrupt
from raftkv.raft.messages import Entry
from raftkv.storage.directory import TEMPORARY
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta, SnapshotReader
from raftkv.storage.snapshot_format import FrameEncoder
from raftkv.storage.unfinished_file import UnfinishedFile

FORMAT: Final = 1
COPIED_BYTES: Final = 8 << 20
"""How much of a backup is copied in one step."""

ABANDONED_MS: Final = 86_400_000
"""An unfinished file of this age belongs to a member that was killed."""

_GZIP: Final = 31
_ARCHIVE: Final = re.compile(r"(.+)-([0-9]{1,9})")
_FILE: Final = re.compile(r"(?:([0-9]{16,})-)?([0-9]{16,})-([0-9]+)-([0-9]+)-m[0-9]+\.(?(1)log|backup)")

Steps = Generator[None, None, None]
"""Each `next` writes a part of a file. `close` removes the file unless it is complete."""


class ArchivedFile(NamedTuple):
    """A file, as its name describes it. `first` is 0 for a backup."""

    first: int
    last: int
    date_ms: int
    made_ms: int
    path: str


class LogPart(msgspec.Struct, array_like=True):
    """The content of a log file. skipped: indexes of the entries that members skip (`datadir/skipped_entries.py`)."""

    format: int
    entries: list[Entry]
    skipped: list[int]


class Archive:
    """The files of one archive, in the order of their entries. All methods may block for long, and raise OSError."""

    def __init__(self, files: Files, directory: str) -> None:
        self.files, self.directory = files, directory
        self.backups: list[ArchivedFile] = []
        self.logs: list[ArchivedFile] = []
        self._unfinished: list[ArchivedFile] = []
        self.read_names()

    def read_names(self) -> None:
        self.backups, self.logs, self._unfinished = [], [], []
        for name in self.files.list(self.directory):
            if (file := self._described(name.removesuffix(TEMPORARY))) is not None:
                kind = self._unfinished if name.endswith(TEMPORARY) else self.logs if file.first else self.backups
                kind.append(file)

    def _described(self, name: str) -> ArchivedFile | None:
        if (found := _FILE.fullmatch(name)) is None:
            return None
        first, last, date_ms, made_ms = map(int, found.groups("0"))
        return ArchivedFile(first, last, date_ms, made_ms, f"{self.directory}/{name}")

    @property
    def end(self) -> ArchivedFile | None:
        """The file with the newest entry that follows the newest backup without a gap. None: there is no backup."""
        end = self.backups[-1] if self.backups else None
        for log in self.logs:
            if end is not None and log.first <= end.last + 1 <= log.last:
                end = log
        return end

    def read_log(self, file: ArchivedFile) -> LogPart:
        """Raises StorageCorrupt if the file is damaged, or cannot be read."""
        try:
            part = msgspec.msgpack.decode(zlib.decompress(self.files.read_whole(file.path), _GZIP), type=LogPart)
        except OSError as error:
            raise StorageCorrupt(f"{file.path} cannot be read ({error.strerror})") from error
        except (zlib.error, msgspec.DecodeError) as error:
            raise StorageCorrupt(f"{file.path} is damaged ({error})") from error
        if part.format != FORMAT:
            raise StorageCorrupt(f"{file.path} has format {part.format}, which only a newer raftkv can read")
        if [entry.index for entry in part.entries] != list(range(file.first, file.last + 1)):
            raise StorageCorrupt(f"{file.path} does not have the entries that its name says")
        return part

    def add_log(self, entries: list[Entry], skipped: list[int], date_ms: int, made_ms: int, member: int) -> None:
        """`date_ms`: the date of the last entry."""
        data = zlib.compress(msgspec.msgpack.encode(LogPart(FORMAT, entries, skipped)), level=1, wbits=_GZIP)
        name = f"{entries[0].index:016d}-{entries[-1].index:016d}-{date_ms}-{made_ms}-m{member}.log"
        for _ in self._write(name, [data], self.logs):
            pass

    def add_backup(self, meta: SnapshotMeta, reader: SnapshotReader, made_ms: int, member: int) -> Steps:
        """Return the steps that copy a snapshot. They raise StorageCorrupt if the snapshot is damaged."""
        name = f"{meta.index:016d}-{meta.taken_ms}-{made_ms}-m{member}.backup"
        return self._write(name, snapshot_bytes(meta, reader.slices()), self.backups)

    def _write(self, name: str, pieces: Iterable[bytes], kind: list[ArchivedFile]) -> Steps:
        described = self._described(name)
        assert described is not None
        # One sync at the end: a mounted bucket uploads the whole file at each sync.
        file = UnfinishedFile(self.files, described.path + TEMPORARY, fsync=False)
        with file.removed_on_error():
            pause_at = COPIED_BYTES
            for piece in pieces:
                file.append(piece)
                if file.size >= pause_at:
                    pause_at = file.size + COPIED_BYTES
                    yield
            file.sync()
            file.rename(described.path)
        self.files.fsync_directory(self.directory)
        kind.append(described)

    def prune(self, keep: int, every_ms: int) -> None:
        """Remove old backups, and the entries that only they need. The newest `keep` backups stay, and so do all that
        are needed to go back by `keep` - 1 intervals. Otherwise extra backups, which members make after gaps, would
        push out the moment that somebody needs."""
        self.read_names()
        if not self.backups:
            return
        newest_ms = self.backups[-1].made_ms
        old = []
        while len(self.backups) > keep and self.backups[1].made_ms <= newest_ms - (keep - 1) * every_ms:
            old.append(self.backups.pop(0))
        old += [log for log in self.logs if log.last <= self.backups[0].last]
        self.logs = [log for log in self.logs if log.last > self.backups[0].last]
        abandoned = [each.path + TEMPORARY for each in self._unfinished if each.made_ms < newest_ms - ABANDONED_MS]
        for path in [each.path for each in old] + abandoned:
            with contextlib.suppress(FileNotFoundError):  # another member was quicker
                self.files.unlink(path)


def snapshot_bytes(meta: SnapshotMeta, slices: Iterable[tuple[int, bytes]]) -> Iterator[bytes]:
    """Yield the bytes of a snapshot's file."""
    encoder = FrameEncoder(meta)
    yield encoder.header
    for kind, data in slices:
        yield encoder.encode_frame(kind, data)
        yield data
    yield encoder.encode_end()


def archives_in(files: Files, directory: str) -> list[Archive]:
    """Return the archives that have a backup. `directory` is `backup.directory`, or one archive. Raises OSError."""
    names = [f"{directory}/{name}" for name in files.list(directory) if _ARCHIVE.fullmatch(name)]
    found = []
    for each in (directory, *names):
        with contextlib.suppress(NotADirectoryError):
            found.append(Archive(files, each))
    return [archive for archive in found if archive.backups]


def archive_of(files: Files, directory: str, cluster_id: str, *, is_new: bool = False) -> Archive:
    """Open the newest archive of a cluster, or begin the next one. Raises OSError.

    `directory` is not created: if its disk is not mounted any more, the archive would fill another disk."""
    files.written_ms(directory)
    names = filter(None, map(_ARCHIVE.fullmatch, files.list(directory)))
    newest = max((int(name[2]) for name in names if name[1] == cluster_id), default=0)
    path = f"{directory}/{cluster_id}-{newest + 1 if is_new or not newest else newest}"
    files.make_directory(path)
    return Archive(files, path)
