"""Lists the changes that `history.py` finds, over the backups, gaps and groups of an archive."""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import NamedTuple

from msgspec.structs import replace

from raftkv.addresses import FIRST_GROUP
from raftkv.archive.archives import BEHIND_MS_MAX, ClusterArchives, check_has_entry
from raftkv.archive.dates import described, entry_name, shown_date
from raftkv.archive.descriptions import ONLY_A_PART, extent_of, reached, shown_args, shown_command, title_of
from raftkv.archive.history import PastChange, changes_of_keys, removals
from raftkv.archive.merging import check_whole
from raftkv.archive.reader import ArchiveReader, files_to
from raftkv.archive.replay import NEVER, Gap, Moment, Replay, entries_to
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.redis.machine import RedisMachine
from raftkv.replica.state import LoggedEntry
from raftkv.sharding.table import GroupTable
from raftkv.storage.archive import Archive


class ChangeListing:
    """Passes a line for each change to `on_line`. fits: accepts the keys. None: list mass deletions.

    is_whole: whether the archives had all entries.
    owners: the groups that have had keys meanwhile. present: those that were not removed.
    """

    def __init__(
        self, reader: ArchiveReader, fits: Callable[[bytes], bool] | None, on_line: Callable[[str], None]
    ) -> None:
        self._reader, self._reporter = reader, reader.reporter
        self._fits, self._on_line = fits, on_line
        self.count, self.is_whole = 0, True
        self._held: list[_Line] = []
        """With several groups. A key may move, and its changes belong in order."""

        self.owners, self.present = {FIRST_GROUP}, [FIRST_GROUP]
        self._noted: GroupTable | None = None

    def run(self, directory: str, first: Moment, last: Moment) -> None:
        """List the changes from `first` to `last` in all groups. Raises InvalidRequest."""
        archives = self._reader.find_archives(directory, first.date_ms if first.date_ms < NEVER else 0, last.date_ms)
        if archives.others or first.group or last.group:
            first, last = (_dated(archives, each, self._reader) for each in (first, last))
        _check_range(archives.first, first, last)
        read = archives.all_at(last.date_ms)
        for archive in read.values():
            self._list(archive, first, last)
        for line in _in_order(self._held):
            self._on_line(line.text)
        _check_groups(archives, read, self, first, last)

    def lacks(self, text: str) -> None:
        self.is_whole = False
        self._reporter.warn(text)

    def _list(self, archive: Archive, first: Moment, last: Moment) -> None:
        self._reporter.heading(f"{title_of(archive)} reaches {extent_of(archive)}")
        begin: Moment | None = first if first.includes(archive.backups[0]) else Moment(archive.backups[0].last)
        after = 0
        while begin is not None:
            try:
                replay = self._reader.begun_before(archive, begin)
            except StorageCorrupt as error:
                self.lacks(f"{error}. Changes before the next backup are not listed")
            else:
                if replay.table is not None and replay.table.number != (archive.group or FIRST_GROUP):
                    check_whole(archive.directory, replay.table, ONLY_A_PART)
                for change in _changes(replay, self._entries(archive, replay, first, last), self._fits):
                    if change.index > after and (change.index >= first.index or change.date_ms >= first.date_ms):
                        self.count += 1
                        self._add(archive.group, change)
                after = max(after, replay.state.applied)
            after = max(after, *(each.last for each in archive.backups if begin.includes(each)))
            later = (each for each in archive.backups if each.last > after and last.includes(each))
            begin = next((Moment(each.last) for each in later), None)

    def _add(self, group: int, change: PastChange) -> None:
        if group:
            self._held.append(_line(group, change))
        else:
            self._on_line(_line(group, change).text)

    def _entries(self, archive: Archive, replay: Replay, first: Moment, last: Moment) -> Iterator[LoggedEntry]:
        """Yield the entries behind `replay`, up to `last` or to a gap."""
        after = replay.state.applied
        try:
            with self._reporter.progress("reading", files_to(archive, after, last), in_bytes=False) as advance:
                for archived in entries_to(replay.files, archive, after, last, lambda: advance(1)):
                    if archived.entry.index >= first.index or archived.date_ms >= first.date_ms:
                        self._note_owners(replay)
                    yield archived
        except Gap as gap:
            self.lacks(f"{gap}. Changes between {reached(replay, archive.group)} and the next backup are not listed")
        self._note_owners(replay)

    def _note_owners(self, replay: Replay) -> None:
        """The other groups hear of moves from group 1."""
        if (table := replay.table) is not None and table is not self._noted and table.number == FIRST_GROUP:
            self._noted = table
            self.owners.update(group for owner in table.owners.values() for group in owner.groups)
            self.owners.update([table.move.target] if table.move else [])
            self.present = table.present


def _check_groups(
    archives: ClusterArchives, read: Mapping[int, Archive], listing: ChangeListing, first: Moment, last: Moment
) -> None:
    """Name the groups whose changes may be missing."""
    newest_ms = min(last.date_ms, max(each.safe_ms for each in read.values()))
    needed_ms = max(first.date_ms if first.date_ms < NEVER else 0, newest_ms - BEHIND_MS_MAX)
    for group in sorted(listing.owners):
        archive = read.get(group)
        if archive is None:
            listing.lacks(f"There is no archive of shard {group} for this time. Its changes are not listed")
        elif archive.group and archive.safe_ms < needed_ms and group in listing.present:
            listing.lacks(f"{title_of(archive)} ends at {described(archive.safe_ms)}. Later changes are not listed")
        elif archive in archives.others.get(group, [])[1:] and not first.includes(archive.backups[0]):
            listing.lacks(f"Shard {group} has an older archive, too. To list its changes, name an earlier --until")


def _dated(archives: ClusterArchives, moment: Moment, reader: ArchiveReader) -> Moment:
    """Return the date of an entry, which all groups understand."""
    if moment.index == NEVER or moment == Moment(0):
        return moment
    archive = archives.with_entry(moment)
    check_has_entry(archive, moment.index)
    return reader.entry_at(archive, moment.index)[0]


def _check_range(archive: Archive, first: Moment, last: Moment) -> None:
    """Refuse a time of which the archive knows nothing. "Nothing has changed" would be a guess.
    Raises InvalidRequest."""
    check_has_entry(archive, first.index)
    check_has_entry(archive, last.index, is_limit=True)
    if archive.newest.date_ms < first.date_ms < NEVER and not archive.group:
        raise InvalidRequest(f"the archive has no write since this moment, or not yet. It reaches {extent_of(archive)}")
    if not last.includes(archive.backups[0]):
        raise InvalidRequest(f"--until is older than the archive, which reaches {extent_of(archive)}")
    if last.index < first.index < NEVER or last.date_ms < first.date_ms < NEVER:
        raise InvalidRequest("--since is later than --until")


def _changes(
    replay: Replay, entries: Iterator[LoggedEntry], fits: Callable[[bytes], bool] | None
) -> Iterator[PastChange]:
    if fits is None and isinstance(replay.machine, RedisMachine):
        return removals(replay, entries, replay.machine)
    return changes_of_keys(replay, entries, fits or (lambda _key: True))


class _Line(NamedTuple):
    """One line of the listing. change: without its cause, which may have large values. round_id: see `Sent`."""

    group: int
    change: PastChange
    command: str = ""
    round_id: int = 0

    @property
    def text(self) -> str:
        parts = shown_args(self.change.keys), self.change.what, self.command
        entry = entry_name(self.group, self.change.index)
        return f"{shown_date(self.change.date_ms)}  entry {entry}  {': '.join(filter(None, parts))}"


def _line(group: int, change: PastChange) -> _Line:
    if change.cause is None:
        return _Line(group, change)
    return _Line(group, replace(change, cause=None), shown_command(change.cause), change.cause.round_id)


def _in_order(lines: list[_Line]) -> Iterable[_Line]:
    """Sort by time. A command on copies stays only in its first group, with the keys of all."""
    joined: dict[object, _Line] = {}
    repeats = Counter[object]()
    for place, line in enumerate(sorted(lines, key=lambda each: each.change.moment_us)):
        if not line.round_id or not line.change.keys:
            joined[place] = line
            continue
        command = line.round_id, line.command
        repeats[line.group, command] += 1
        first = joined.setdefault((command, repeats[line.group, command]), line)
        if first is not line:
            first.change.keys.extend(line.change.keys)
    return joined.values()
