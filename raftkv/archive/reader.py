"""Reads archives: finds them, loads their backups, and looks up entries."""

from collections.abc import Mapping
from contextlib import suppress
from functools import partial

from raftkv.archive.archives import ClusterArchives
from raftkv.archive.backup import fetched_size
from raftkv.archive.descriptions import extent_of, next_backup
from raftkv.archive.plan import FoundCommand
from raftkv.archive.replay import MachineFor, Moment, Replay, entries_to
from raftkv.archive.reporter import Reporter
from raftkv.archive.search import Sent, first_part, what_is_at
from raftkv.archive.transactions import has_changes_after, oldest_executed_at
from raftkv.errors import InvalidRequest, ReplayDiffers, StorageCorrupt
from raftkv.machine.interface import StateMachine
from raftkv.replica.rewind import EntriesAfter
from raftkv.storage.archive import Archive, archives_in, unreadable
from raftkv.storage.fetcher import Fetcher

_USE_PREVIOUS_CODE = (
    "restore with the previous code, and then start the restored member with this code. If the previous code is gone or"
    " nondeterministic, raftkv restore --accept-replay accepts the changed data"
)


class ArchiveReader:
    def __init__(
        self, files: Fetcher, machine_for: MachineFor, reporter: Reporter, *, accepts_replay: bool = False
    ) -> None:
        """`accepts_replay`: only warn if edited user code changes the result of an entry."""
        self.files, self.reporter = files, reporter
        self._accepts_replay = accepts_replay
        self._has_warned = False
        self._machine_for = machine_for

    def find_archives(self, directory: str, first_ms: int, last_ms: int) -> ClusterArchives:
        """Return those of the one cluster in `directory`, or of the only one that has something between two dates.
        Raises InvalidRequest."""
        return ClusterArchives(self._first_archive(directory, first_ms, last_ms))

    def _first_archive(self, directory: str, first_ms: int, last_ms: int) -> Archive:
        archives = archives_in(self.files.store(directory), directory)
        if not archives:
            raise InvalidRequest(
                f"{directory} has no archive. Name the directory that members have in backup.directory. INFO"
                " persistence tells whether they have written there"
            )
        if len(archives) == 1:
            return archives[0]
        having = [each for each in archives if each.backups[0].date_ms <= last_ms and first_ms <= each.safe_ms]
        if len(having) == 1:
            self.reporter.warn(
                f"{directory} has the archives of several clusters. {having[0].directory} is used:"
                " no other has this time"
            )
            return having[0]
        lines = "".join(f"\n  {each.directory}: {extent_of(each)}" for each in archives)
        raise InvalidRequest(f"{directory} has the archives of several clusters. Name one of them:{lines}")

    def machine_of(self, archive: Archive) -> StateMachine:
        """Return a machine that knows the commands of an archive."""
        for backup in reversed(archive.backups[1:]):
            with suppress(StorageCorrupt):
                return self._machine_for(self.files, backup.path)
        return self._machine_for(self.files, archive.backups[0].path)

    def begun_before(self, archive: Archive, moment: Moment) -> Replay:
        """Load the newest sound backup that is not later than `moment`. Raises InvalidRequest and StorageCorrupt."""
        backups = [each for each in archive.backups if moment.includes(each)]
        if not backups:
            raise InvalidRequest(f"this moment is older than the archive, which reaches {extent_of(archive)}")
        for backup in reversed(backups):
            try:
                later = partial(entries_to, self.files, archive, moment=Moment(), on_file=lambda: None)
                return self.loaded(backup.path, later)
            except StorageCorrupt as error:
                damage = str(error).partition(". What to do")[0]
            if backup is not backups[0]:
                self.reporter.warn(f"{damage}. The backup before it is used instead")
        raise StorageCorrupt(f"{damage}. There is no older backup{next_backup(archive, backups[-1].last)}")

    def loaded(self, path: str, later: EntriesAfter = lambda _index: iter(())) -> Replay:
        try:
            size_bytes = fetched_size(self.files, path, self.reporter)
        except OSError as error:
            raise unreadable(path, error) from error
        with self.reporter.progress("loading", size_bytes) as on_bytes:
            replay = Replay(self.files, path, self._machine_for, on_bytes, later)
        replay.state.changes.on_difference = self._on_difference
        return replay

    def _on_difference(self, difference: ReplayDiffers) -> None:
        index, commands = difference.index, difference.commands
        if not self._accepts_replay:
            raise ReplayDiffers(index, commands, _USE_PREVIOUS_CODE)
        if not self._has_warned:
            self._has_warned = True
            self.reporter.warn(
                f"This code changes the result of {', '.join(commands)} in entry {index}. From there on, the data"
                " differs from what was acknowledged"
            )

    # ---- the `LogLookup` of a plan

    def entry_at(self, archive: Archive, index: int) -> tuple[Moment, list[Sent]]:
        return what_is_at(self.files, archive, index, self.machine_of(archive))

    def first_part_of(self, archive: Archive, flush: Sent) -> Sent | None:
        return first_part(self.files, archive, flush, self.machine_of(archive))

    def oldest_transaction(
        self, archives: Mapping[int, Archive], archive: Archive, moment_us: int
    ) -> FoundCommand | None:
        transaction = oldest_executed_at(self.files, archives, archive, moment_us)
        if transaction is None:
            return None
        writes = transaction.writes(self.machine_of(transaction.archive))
        return FoundCommand(transaction.archive, writes[0]) if writes else None

    def has_transactions_after(self, archive: Archive, moment_us: int) -> bool:
        return has_changes_after(self.files, archive, moment_us)


def files_to(archive: Archive, after: int, moment: Moment) -> int:
    """About how many log files lie between an entry and a moment."""
    return sum(file.last > after and moment.includes(file) for file in archive.logs) + 1
