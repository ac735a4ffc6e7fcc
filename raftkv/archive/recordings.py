"""Reads a backup, an archive or a stopped member's data directory as snapshots and entries. It takes no lock, and
changes no file."""

from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial
from typing import NamedTuple

from raftkv.archive.archives import ClusterArchives
from raftkv.archive.replay import NEVER, Moment, entries_to
from raftkv.datadir import origin
from raftkv.datadir.skipped_entries import SkippedEntries
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.raft.membership import Membership
from raftkv.raft.messages import Entry
from raftkv.replica.state import LoggedEntry, commands_of
from raftkv.storage.archive import archives_in
from raftkv.storage.digest_log import DigestLog
from raftkv.storage.directory import IDENTITY
from raftkv.storage.fetcher import Fetcher
from raftkv.storage.files import Files
from raftkv.storage.inspect import verify
from raftkv.storage.log_format import ENTRY
from raftkv.storage.log_scan import LogScan
from raftkv.storage.snapshot_format import SnapshotFile
from raftkv.storage.snapshots import snapshot_paths
from raftkv.storage.stores import is_url


class Recording(NamedTuple):
    """The data of one group.

    snapshots: the paths of those that the entries continue, the oldest first. None is the empty state, which has the
        name `machine` and the members `founders`.
    """

    name: str
    snapshots: list[str | None]
    entries_after: Callable[[int], Iterator[LoggedEntry]]
    machine: str = ""
    founders: Membership = Membership.founding({})


def recordings_at(files: Fetcher, path: str, *, is_folder: bool) -> list[Recording]:
    """Return the recordings in a backup, a data directory or an archive.

    Raises InvalidRequest, StorageCorrupt and OSError.
    """
    if not is_folder:
        return [Recording(path, [path], lambda _after: iter(()))]
    if not is_url(path) and IDENTITY in Files().list(path):
        return [_of_member(Files(), path)]
    clusters = archives_in(files.store(path), path)
    if not clusters:
        raise InvalidRequest(
            f"{path} is neither an archive nor one member's data directory, which has the file {IDENTITY}"
        )
    if len(clusters) > 1:
        names = ", ".join(each.directory for each in clusters)
        raise InvalidRequest(f"{path} has the archives of several clusters. Name one of them: {names}")
    return [
        Recording(
            archive.directory,
            [each.path for each in archive.backups[-2:]],
            partial(entries_to, files, archive, moment=Moment(), on_file=lambda: None),
        )
        for archive in ClusterArchives(clusters[0]).all_at(NEVER).values()
    ]


def _of_member(files: Files, directory: str) -> Recording:
    log = _StoredLog(files, directory)
    snapshots: list[str | None] = [] if log.start else [None]
    for path in reversed(snapshot_paths(files, directory)):
        with closing(SnapshotFile(files, path)) as file:
            if file.meta.index >= log.start:
                snapshots.append(path)
    if not snapshots:
        raise StorageCorrupt(f"{directory} lacks the snapshot that its log continues. Use another member's directory")
    first = origin.load(files, directory)
    founders = Membership.founding(first.members if first else {})
    return Recording(directory, snapshots, log.entries_after, log.machine, founders)


class _StoredLog:
    """All entries that the segments still have, also those before a snapshot or beyond the stored commit index."""

    def __init__(self, files: Files, directory: str) -> None:
        self._files, self._directory = files, directory
        log = verify(directory)
        assert log.scan.owner is not None
        self.machine, self._index = log.scan.owner.machine, log.index
        compacted = log.index.snapshot_position[0]
        self._older_terms = {each.index: each.term for each in self._written() if each.index <= compacted}
        self.start = min(self._older_terms, default=compacted + 1) - 1

    def _written(self) -> Iterator[Entry]:
        """Yield all entries in the log's files, including those that were replaced later."""
        for batch in LogScan(self._files, self._directory).batches():
            yield from (batch.content_of(frame) for frame in batch.frames if frame[0] == ENTRY)

    def entries_after(self, after: int) -> Iterator[LoggedEntry]:
        digests, skipped = DigestLog(self._files, self._directory), SkippedEntries(self._files, self._directory).terms
        for entry in self._written():
            index, term = entry.index, entry.term
            if index == after + 1 and (self._older_terms.get(index) == term or self._index.has((index, term))):
                after, is_skipped = index, skipped.get(index) == term
                commands = commands_of(entry, is_skipped=is_skipped)
                yield LoggedEntry(entry, commands, is_skipped, digests.digests_of(index, term))
