"""The archive: backups, and the log entries between them. Members write it, `raftkv restore` and `history` read it.

    backup.directory/                           a directory, or a prefix in a bucket (`stores.py`)
      3f2a9c41d07be815-1/                       the archive of one cluster
        <history>.history                       an empty file that tells clusters with the same id apart
        <last>-<date>-<made>-m2.backup          a snapshot after entry <last>, as `raftkv backup` makes it
        <first>-<last>-<date>-<made>-m2.log     entries: MessagePack of `LogPart`, compressed with gzip
        <last>-<date>-m2.safe                   only with several groups: no entry after <last> is as old as <date>
      3f2a9c41d07be815.group2/                  the archives of its group 2, like backup.directory itself

<date> is the date of entry <last>. <made> is when the member (here 2) wrote the file. Both are Unix times in
milliseconds. So no two files get the same name, and no file is ever overwritten. A file gets its name when it is
complete and durable. The name of an encrypted file ends with .age. Members read only names, so they need no secret key.
If an entry has a moment, that counts as its date (`replica/moments.py`).

Members need no lock. If two of them write at once, their files overlap, and readers skip what they have already read.

A cluster that was recovered or has begun anew may have other entries under the same numbers. It goes on in a new
archive, whose name ends with the next number. <history> is `SystemState.history`. It is no part of the folder's name,
because members of version 0.3.0 have to find the same folder.
"""

import contextlib
import errno
import re
import zlib
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Final, NamedTuple

import msgspec

from raftkv.errors import NotDone, StorageCorrupt
from raftkv.raft.messages import Entry
from raftkv.storage.directory import TEMPORARY
from raftkv.storage.encryption import Key, encrypt
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta, SnapshotReader
from raftkv.storage.panics import LibraryPanic
from raftkv.storage.snapshot_format import FrameEncoder
from raftkv.storage.stores import Store, is_url, without_end_slash

FORMAT: Final = 1

ABANDONED_MS: Final = 86_400_000
"""An unfinished file of this age belongs to a member that was killed."""

FETCHED_TOGETHER: Final = 16
"""Readers ask a bucket for this many log files at once. Each request takes a round trip."""

_GZIP: Final = 31
_HISTORY: Final = ".history"
_ARCHIVE: Final = re.compile(r"(.+)-([0-9]{1,9})")
_SAFE: Final = re.compile(r"([0-9]{16,})-([0-9]+)-m[0-9]+\.safe")
_FILE: Final = re.compile(r"(?:([0-9]{16,})-)?([0-9]{16,})-([0-9]+)-([0-9]+)-m[0-9]+\.(?(1)log|backup)(?:\.age)?")

OnProgress = Callable[[], object]
"""Is called after each part of a long work. An exception ends the work."""


class ArchivedFile(NamedTuple):
    """A file, as its name describes it. `first` is 0 for a backup."""

    first: int
    last: int
    date_ms: int
    made_ms: int
    path: str


class LogPart(msgspec.Struct, array_like=True, omit_defaults=True):
    """The content of a log file. skipped: indexes of the entries that members skip (`datadir/skipped_entries.py`)."""

    format: int
    entries: list[Entry]
    skipped: list[int]
    digests: dict[int, dict[str, int]] = {}
    """By index, for the entries that ran user code (`replica/changes/`)."""


class Archive:
    """The files of one archive, in the order of their entries. All methods may block for long, and raise OSError.

    public_keys: new files are encrypted for them."""

    def __init__(self, store: Store, directory: str, public_keys: Sequence[Key] = ()) -> None:
        self.store, self.directory, self._keys = store, directory, public_keys
        self.backups: list[ArchivedFile] = []
        self.logs: list[ArchivedFile] = []
        self.histories: set[str] = set()
        """In hex. One, or none if only members of version 0.3.0 have written here."""

        self.group = 0
        """For readers: whose archive this is. 0: the cluster has only one group."""

        self.has_present = False
        """For readers: whether they have seen that it has all that its group has committed."""

        self.safe_marks: list[ArchivedFile] = []
        """They tell a group that has had no writes from one whose archive is behind."""

        self._unfinished: list[ArchivedFile] = []
        self.read_names()

    @property
    def cluster_id(self) -> str:
        """The cluster's id, as the name of the folder says."""
        return self.directory.rpartition("/")[2].rpartition("-")[0]

    def read_names(self) -> None:
        names = self.store.list(self.directory, is_flat=True)
        self.backups, self.logs, self._unfinished = [], [], []
        self.histories = {name.removesuffix(_HISTORY) for name in names if name.endswith(_HISTORY)}
        marks = filter(None, map(_SAFE.fullmatch, names))
        self.safe_marks = [
            ArchivedFile(0, int(each[1]), int(each[2]), 0, f"{self.directory}/{each[0]}") for each in marks
        ]
        for name in names:
            if (file := self._described(name.removesuffix(TEMPORARY))) is not None:
                kind = self._unfinished if name.endswith(TEMPORARY) else self.logs if file.first else self.backups
                kind.append(file)

    def claim(self, history: str) -> bool:
        """Mark the archive as that of one cluster. Return False if another cluster has done so at the same time.

        This is the first file. So a directory in which files cannot be renamed fails before it gets a large one."""
        mark = f"{self.directory}/{history}{_HISTORY}"
        try:
            with self.store.put(mark):
                pass
        except FileNotFoundError:
            self.store.size(mark)  # raises unless another member has renamed the same temporary file
        self.read_names()
        if self.histories != {history}:
            self.store.delete(mark)
        return self.histories == {history}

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

    @property
    def newest(self) -> ArchivedFile:
        """The file with the newest entry, also behind a gap. There must be a backup."""
        return max([self.backups[-1], *self.logs], key=lambda file: file.last)

    @property
    def is_encrypted(self) -> bool:
        """Whether its newest file is. There must be a backup."""
        return self.newest.path.endswith(".age")

    @property
    def safe_ms(self) -> int:
        """The date up to which the archive has all writes, apart from gaps. There must be a backup."""
        newest = self.newest
        return max(file.date_ms for file in (newest, *self.safe_marks) if file.last <= newest.last)

    @property
    def complete_ms(self) -> int:
        """The same, but exact: further entries may have the date of the newest one."""
        newest = self.newest
        return max([newest.date_ms - 1, *(mark.date_ms for mark in self.safe_marks if mark.last <= newest.last)])

    def mark_safe(self, last: int, date_ms: int, member: int) -> None:
        """Note that all entries after `last` are later than a date. This replaces older marks."""
        mark = ArchivedFile(0, last, date_ms, 0, f"{self.directory}/{last:016d}-{date_ms}-m{member}.safe")
        with self.store.put(mark.path):
            pass
        older, self.safe_marks = self.safe_marks, [mark]
        for each in older:
            if each.date_ms < date_ms:
                with contextlib.suppress(FileNotFoundError):  # another member was quicker
                    self.store.delete(each.path)

    def add_log(
        self,
        entries: list[Entry],
        skipped: list[int],
        date_ms: int,
        made_ms: int,
        member: int,
        digests: dict[int, dict[str, int]] | None = None,
    ) -> ArchivedFile:
        """Write consecutive entries into the archive as one compressed file. `date_ms`: the date of the last entry."""
        part = LogPart(FORMAT, entries, skipped, digests or {})
        data = zlib.compress(msgspec.msgpack.encode(part), level=1, wbits=_GZIP)
        name = f"{entries[0].index:016d}-{entries[-1].index:016d}-{date_ms}-{made_ms}-m{member}.log"
        return self._write(name, [data], len(data))

    def add_backup(
        self, meta: SnapshotMeta, reader: SnapshotReader, size_bytes: int, made_ms: int, member: int, tell: OnProgress
    ) -> ArchivedFile:
        """Copy a snapshot. Raises StorageCorrupt if it is damaged."""

        def pieces() -> Iterator[bytes]:
            for piece in snapshot_bytes(meta, reader.slices()):
                tell()
                yield piece

        return self._write(f"{meta.index:016d}-{meta.archived_ms}-{made_ms}-m{member}.backup", pieces(), size_bytes)

    def _write(self, name: str, pieces: Iterable[bytes], size_bytes: int) -> ArchivedFile:
        """Changes no list, so that two threads can write at once."""
        file = self._described(f"{name}.age" if self._keys else name)
        assert file is not None
        with self.store.put(file.path, size_bytes) as append:
            encrypt(pieces, self._keys, append)
        return file

    def prune(self, keep: int, every_ms: int, tell: OnProgress) -> None:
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
            tell()
            with contextlib.suppress(FileNotFoundError):  # another member was quicker
                self.store.delete(path)


def read_log(files: Files, file: ArchivedFile) -> LogPart:
    """Read and check one log file of the archive.

    Raises StorageCorrupt if the file is damaged or missing. Other errors of the store say nothing about the file.
    """
    try:
        part = msgspec.msgpack.decode(zlib.decompress(files.read_whole(file.path), _GZIP), type=LogPart)
    except OSError as error:
        raise unreadable(file.path, error) from error
    except (zlib.error, msgspec.DecodeError) as error:
        raise StorageCorrupt(f"{file.path} is damaged ({error})") from error
    if part.format != FORMAT:
        raise StorageCorrupt(f"{file.path} has format {part.format}, which only a newer raftkv can read")
    if [entry.index for entry in part.entries] != list(range(file.first, file.last + 1)):
        raise StorageCorrupt(f"{file.path} does not have the entries that its name says")
    return part


def unreadable(path: str, error: OSError) -> Exception:
    """Return what to raise. A bucket that does not answer is no reason to go back to an older file."""
    problem = f"{path} cannot be read ({error.strerror})"
    has_bucket_failed = is_url(path) and not isinstance(error, FileNotFoundError)
    if has_bucket_failed or isinstance(error, LibraryPanic):
        advice = ". Try again" if error.errno in (errno.EAGAIN, errno.EHOSTDOWN) else ""
        return NotDone(f"{problem}. Nothing was changed{advice}")
    return StorageCorrupt(problem)


def read_logs(files: Files, logs: Sequence[ArchivedFile]) -> Iterator[tuple[ArchivedFile, Callable[[], LogPart]]]:
    """Yield each file, and a function that does what `read_log` does."""
    if not logs or not is_url(logs[0].path):
        yield from ((file, partial(read_log, files, file)) for file in logs)
        return
    begun: deque[tuple[ArchivedFile, Future[LogPart]]] = deque()
    pool = ThreadPoolExecutor(FETCHED_TOGETHER)
    try:
        for number in range(len(logs) + FETCHED_TOGETHER):
            if number < len(logs):
                begun.append((logs[number], pool.submit(read_log, files, logs[number])))
            if number >= FETCHED_TOGETHER:
                file, future = begun.popleft()
                yield file, future.result
    finally:
        pool.shutdown(wait=False, cancel_futures=True)  # Ctrl-C must not wait for their retries


def snapshot_bytes(meta: SnapshotMeta, slices: Iterable[tuple[int, bytes]]) -> Iterator[bytes]:
    """Yield the bytes of a snapshot's file."""
    encoder = FrameEncoder(meta)
    yield encoder.header
    for kind, data in slices:
        yield encoder.encode_frame(kind, data)
        yield data
    yield encoder.encode_end()


def archives_in(store: Store, directory: str) -> list[Archive]:
    """Return the archives that have a backup. `directory` is `backup.directory`, or one archive. Raises OSError."""
    directory = without_end_slash(directory)
    names = store.list(directory)
    found = [Archive(store, directory)] if any(map(_FILE.fullmatch, names)) else []
    for name in filter(_ARCHIVE.fullmatch, names):
        with contextlib.suppress(NotADirectoryError):
            found.append(Archive(store, f"{directory}/{name}"))
    return [archive for archive in found if archive.backups]


def folder_of_group(directory: str, first_cluster_id: str, group: int) -> str:
    """Where another group than 1 has its archives. The name is not that of an archive."""
    return f"{directory}/{first_cluster_id}.group{group}"


def archives_of_other_groups(first: Archive) -> dict[int, list[Archive]]:
    """Return group -> its archives, the oldest first. `first`: an archive of group 1. Raises OSError."""
    parent, has_parent, name = first.directory.rpartition("/")
    if not _ARCHIVE.fullmatch(name) or (is_url(first.directory) and first.directory.count("/") == 2):
        return {}
    parent, found = parent if has_parent else ".", {}
    with contextlib.suppress(PermissionError):
        for folder in first.store.list(parent or "/"):
            if named := re.fullmatch(rf"{re.escape(first.cluster_id)}\.group([0-9]{{1,4}})", folder):
                archives = archives_in(first.store, f"{parent}/{folder}")
                for archive in archives:
                    archive.group = int(named[1])
                found[int(named[1])] = sorted(archives, key=lambda each: each.backups[0].made_ms)
    return {group: archives for group, archives in sorted(found.items()) if archives}


def has_encrypted_sibling(own: Archive, directory: str, first_cluster_id: str, tell: OnProgress) -> bool:
    """Whether any group of a cluster has an encrypted archive in `backup.directory`, beside `own`. Raises OSError."""
    for name in own.store.list(directory):
        path = f"{directory}/{name}"
        if path != own.directory and name.startswith((f"{first_cluster_id}-", f"{first_cluster_id}.group")):
            tell()
            with contextlib.suppress(PermissionError, NotADirectoryError):
                if any(each.is_encrypted for each in archives_in(own.store, path)):
                    return True
    return False


class ArchiveOwner(NamedTuple):
    """A cluster that writes an archive. history: in hex. history_in: returns that of a backup's path."""

    cluster_id: str
    history: str
    history_in: Callable[[str], str]

    def owns(self, archive: Archive) -> bool:
        """Whether the archive is this cluster's, or nobody's."""
        if archive.histories or not archive.backups:
            return archive.histories <= {self.history}
        return self.history_in(archive.backups[-1].path) in ("", self.history)


def archive_of(
    store: Store, directory: str, owner: ArchiveOwner, public_keys: Sequence[Key] = (), *, is_new: bool = False
) -> Archive:
    """Open the newest archive of a cluster that this user can write, or begin the next one. Raises OSError."""

    def opened(number: int) -> Archive | None:
        path = f"{directory}/{owner.cluster_id}-{number}"
        store.prepare(path)
        archive = Archive(store, path, public_keys)
        return archive if owner.owns(archive) and (archive.histories or archive.claim(owner.history)) else None

    names = filter(None, map(_ARCHIVE.fullmatch, store.list(directory)))
    numbers = sorted((int(name[2]) for name in names if name[1] == owner.cluster_id), reverse=True)
    for number in () if is_new else numbers:
        with contextlib.suppress(PermissionError, StorageCorrupt):
            if archive := opened(number):
                return archive
    if archive := opened(max(numbers, default=0) + 1):
        return archive
    raise OSError(errno.EEXIST, "another cluster with the same id has just begun an archive there")
