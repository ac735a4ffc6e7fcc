"""``raftkv history``: list what has changed keys, or removed many (`replay/history.py`)."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence

import typer

from raftkv.cli.archive import (
    begun_before,
    check_has_entry,
    extent_of,
    files_to,
    find_archive,
    keys_matcher,
    reached,
    read_moment,
    shown_args,
    shown_command,
)
from raftkv.cli.backup import progress_bar
from raftkv.cli.moments import shown_date
from raftkv.cli.source import Source
from raftkv.cli.tables import print_above_bar, print_line, warn
from raftkv.errors import StorageCorrupt, YourFault
from raftkv.redis.machine import RedisMachine
from raftkv.replay.history import PastChange, changes_of_keys, removals
from raftkv.replay.replay import NEVER, ArchivedEntry, Gap, MachineFor, Moment, Replay, entries_to
from raftkv.storage.archive import Archive


def show_history(source: Source, keys: Sequence[str], since: str, until: str, machine_for: MachineFor) -> bool:
    """Print one line for each change. Return whether the archive had all entries. Raises YourFault."""
    if not source.is_folder:
        raise typer.BadParameter(f"{source.path} is one file. Name the backup.directory")
    first = read_moment("--since", since) if since else Moment(0)
    last = read_moment("--until", until) if until else Moment()
    archive = find_archive(source.path, first.date_ms if first.date_ms < NEVER else 0, last.date_ms)
    _check_range(archive, first, last)
    fits = keys_matcher(keys) if keys else None
    print_line(f"The archive reaches {extent_of(archive)}", "bold")
    begin: Moment | None = first if first.includes(archive.backups[0]) else Moment(archive.backups[0].last)
    damage: list[StorageCorrupt] = []
    count = after = 0
    while begin is not None:
        try:
            replay = begun_before(source.files, archive, begin, machine_for)
        except StorageCorrupt as error:
            damage.append(error)
            warn(f"{error}. Changes before the next backup are not listed")
        else:
            for change in _changes(replay, _entries(archive, replay, last, damage), fits):
                if change.index > after and (change.index >= first.index or change.date_ms >= first.date_ms):
                    count += 1
                    print_above_bar(_line(change))
            after = max(after, replay.state.applied)
        after = max(after, *(each.last for each in archive.backups if begin.includes(each)))
        later = (each for each in archive.backups if each.last > after and last.includes(each))
        begin = next((Moment(each.last) for each in later), None)
    if count:
        print_line("To go back to just before one of these: raftkv restore DIRECTORY --before ENTRY --data DIR")
    elif not damage:
        print_line("Nothing has changed these keys" if keys else "Nothing has removed many keys. Try --keys PATTERN")
    return not damage


def _check_range(archive: Archive, first: Moment, last: Moment) -> None:
    """Refuse a time of which the archive knows nothing. "Nothing has changed" would be a guess. Raises YourFault."""
    check_has_entry(archive, first.index)
    check_has_entry(archive, last.index, is_limit=True)
    if archive.newest.date_ms < first.date_ms < NEVER:
        raise YourFault(f"the archive has no write since this moment, or not yet. It reaches {extent_of(archive)}")
    if not last.includes(archive.backups[0]):
        raise YourFault(f"--until is older than the archive, which reaches {extent_of(archive)}")
    if last.index < first.index < NEVER or last.date_ms < first.date_ms < NEVER:
        raise YourFault("--since is later than --until")


def _line(change: PastChange) -> str:
    parts = shown_args(change.keys), change.what, shown_command(change.cause) if change.cause else ""
    return f"{shown_date(change.date_ms)}  entry {change.index}  {': '.join(filter(None, parts))}"


def _entries(archive: Archive, replay: Replay, last: Moment, damage: list[StorageCorrupt]) -> Iterator[ArchivedEntry]:
    """Yield the entries behind `replay`, up to `last` or to a gap."""
    after = replay.state.applied
    try:
        with progress_bar("reading", files_to(archive, after, last), in_bytes=False) as advance:
            yield from entries_to(replay.files, archive, after, last, lambda: advance(1))
    except Gap as gap:
        damage.append(gap)
        warn(f"{gap}. Changes between {reached(replay)} and the next backup are not listed")


def _changes(
    replay: Replay, entries: Iterator[ArchivedEntry], fits: Callable[[bytes], bool] | None
) -> Iterator[PastChange]:
    if fits is None and isinstance(replay.machine, RedisMachine):
        return removals(replay, entries, replay.machine)
    return changes_of_keys(replay, entries, fits or (lambda _key: True))
