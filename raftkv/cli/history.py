"""``raftkv history``: list what has changed keys, or removed many (`replay/history.py`)."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from operator import itemgetter

import typer

from raftkv.cli.archive import (
    ONLY_A_PART,
    begun_before,
    check_has_entry,
    extent_of,
    files_to,
    find_archives,
    keys_matcher,
    machine_of,
    reached,
    read_moment,
    shown_args,
    shown_command,
    title_of,
)
from raftkv.cli.backup import progress_bar
from raftkv.cli.moments import described, entry_name, shown_date
from raftkv.cli.source import Source
from raftkv.cli.tables import print_above_bar, print_line, warn
from raftkv.errors import StorageCorrupt, YourFault
from raftkv.group.system.groups import GroupTable
from raftkv.redis.machine import RedisMachine
from raftkv.replay.archives import BEHIND_MS_MAX, ClusterArchives
from raftkv.replay.history import PastChange, changes_of_keys, removals
from raftkv.replay.merging import check_whole
from raftkv.replay.replay import NEVER, ArchivedEntry, Gap, MachineFor, Moment, Replay, entries_to
from raftkv.replay.search import what_is_at
from raftkv.settings import FIRST_GROUP
from raftkv.storage.archive import Archive
from raftkv.storage.files import Files


def show_history(source: Source, keys: Sequence[str], since: str, until: str, machine_for: MachineFor) -> bool:
    """Print one line for each change. Return whether the archive had all entries. Raises YourFault."""
    if not source.is_folder:
        raise typer.BadParameter(f"{source.path} is one file. Name the backup.directory")
    first = read_moment("--since", since) if since else Moment(0)
    last = read_moment("--until", until) if until else Moment()
    archives = find_archives(source.path, first.date_ms if first.date_ms < NEVER else 0, last.date_ms)
    listing = _ChangeList(source.files, keys_matcher(keys) if keys else None, machine_for)
    if archives.others or first.group or last.group:
        first, last = (_dated(archives, each, listing) for each in (first, last))
    _check_range(archives.first, first, last)
    read = archives.all_at(last.date_ms)
    for archive in read.values():
        listing.show(archive, first, last)
    for _, line in sorted(listing.held, key=itemgetter(0)):
        print_above_bar(line)
    _check_groups(archives, read, listing, first, last)
    if listing.count:
        print_line(
            "To go back to just before one of these: raftkv restore DIRECTORY --before ENTRY, with"
            " --keys PATTERN --into HOST:PORT, or with --data DIR for a new cluster"
        )
    elif listing.is_whole:
        print_line("Nothing has changed these keys" if keys else "Nothing has removed many keys. Try --keys PATTERN")
    return listing.is_whole


class _ChangeList:
    """Prints the changes in one archive after the other.

    held: with several groups, (moment, line) for printing later. A key may move, and its changes belong in order.
    owners: the groups that have had keys meanwhile. present: those that were not removed.
    """

    def __init__(self, files: Files, fits: Callable[[bytes], bool] | None, machine_for: MachineFor) -> None:
        self.files, self.machine_for, self._fits = files, machine_for, fits
        self.count, self.is_whole = 0, True
        self.held: list[tuple[int, str]] = []
        self.owners, self.present = {FIRST_GROUP}, [FIRST_GROUP]
        self._noted: GroupTable | None = None

    def lacks(self, text: str) -> None:
        self.is_whole = False
        warn(text)

    def show(self, archive: Archive, first: Moment, last: Moment) -> None:
        print_line(f"{title_of(archive)} reaches {extent_of(archive)}", "bold")
        begin: Moment | None = first if first.includes(archive.backups[0]) else Moment(archive.backups[0].last)
        after = 0
        while begin is not None:
            try:
                replay = begun_before(self.files, archive, begin, self.machine_for)
            except StorageCorrupt as error:
                self.lacks(f"{error}. Changes before the next backup are not listed")
            else:
                if replay.table is not None and replay.table.number != (archive.group or FIRST_GROUP):
                    check_whole(archive.directory, replay.table, ONLY_A_PART)
                for change in _changes(replay, self._entries(archive, replay, first, last), self._fits):
                    if change.index > after and (change.index >= first.index or change.date_ms >= first.date_ms):
                        self.count += 1
                        self._print(archive.group, change)
                after = max(after, replay.state.applied)
            after = max(after, *(each.last for each in archive.backups if begin.includes(each)))
            later = (each for each in archive.backups if each.last > after and last.includes(each))
            begin = next((Moment(each.last) for each in later), None)

    def _print(self, group: int, change: PastChange) -> None:
        if group:
            self.held.append((change.moment_us, _line(group, change)))
        else:
            print_above_bar(_line(group, change))

    def _entries(self, archive: Archive, replay: Replay, first: Moment, last: Moment) -> Iterator[ArchivedEntry]:
        """Yield the entries behind `replay`, up to `last` or to a gap."""
        after = replay.state.applied
        try:
            with progress_bar("reading", files_to(archive, after, last), in_bytes=False) as advance:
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
    archives: ClusterArchives, read: Mapping[int, Archive], listing: _ChangeList, first: Moment, last: Moment
) -> None:
    """Name the groups whose changes may be missing."""
    newest_ms = min(last.date_ms, max(each.safe_ms for each in read.values()))
    needed_ms = max(first.date_ms if first.date_ms < NEVER else 0, newest_ms - BEHIND_MS_MAX)
    for group in sorted(listing.owners):
        archive = read.get(group)
        if archive is None:
            listing.lacks(f"There is no archive of group {group} for this time. Its changes are not listed")
        elif archive.group and archive.safe_ms < needed_ms and group in listing.present:
            listing.lacks(f"{title_of(archive)} ends at {described(archive.safe_ms)}. Later changes are not listed")
        elif archive in archives.others.get(group, [])[1:] and not first.includes(archive.backups[0]):
            listing.lacks(f"Group {group} has an older archive, too. To list its changes, name an earlier --until")


def _dated(archives: ClusterArchives, moment: Moment, listing: _ChangeList) -> Moment:
    """Return the date of an entry, which all groups understand."""
    if moment.index == NEVER or moment == Moment(0):
        return moment
    archive = archives.with_entry(moment)
    check_has_entry(archive, moment.index)
    machine = machine_of(listing.files, archive, listing.machine_for)
    return what_is_at(listing.files, archive, moment.index, machine)[0]


def _check_range(archive: Archive, first: Moment, last: Moment) -> None:
    """Refuse a time of which the archive knows nothing. "Nothing has changed" would be a guess. Raises YourFault."""
    check_has_entry(archive, first.index)
    check_has_entry(archive, last.index, is_limit=True)
    if archive.newest.date_ms < first.date_ms < NEVER and not archive.group:
        raise YourFault(f"the archive has no write since this moment, or not yet. It reaches {extent_of(archive)}")
    if not last.includes(archive.backups[0]):
        raise YourFault(f"--until is older than the archive, which reaches {extent_of(archive)}")
    if last.index < first.index < NEVER or last.date_ms < first.date_ms < NEVER:
        raise YourFault("--since is later than --until")


def _line(group: int, change: PastChange) -> str:
    parts = shown_args(change.keys), change.what, shown_command(change.cause) if change.cause else ""
    entry = entry_name(group, change.index)
    return f"{shown_date(change.date_ms)}  entry {entry}  {': '.join(filter(None, parts))}"


def _changes(
    replay: Replay, entries: Iterator[ArchivedEntry], fits: Callable[[bytes], bool] | None
) -> Iterator[PastChange]:
    if fits is None and isinstance(replay.machine, RedisMachine):
        return removals(replay, entries, replay.machine)
    return changes_of_keys(replay, entries, fits or (lambda _key: True))
