"""Goes to the moment that ``--until`` and ``--before`` name, in the archives of all groups.

The groups have no common log, so they are cut at one moment (`group/moments.py`). An entry or a command gives the exact
place in its own group, and the moment for the others. FLUSHALL, and FLUSHDB of a spread database, have an entry in each
group. The first of them counts. A transaction across groups counts at its `Decide`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

import typer
from msgspec.structs import replace

from raftkv.cli.archive import (
    ONLY_A_PART,
    args_of,
    begun_before,
    check_has_entry,
    extent_of,
    files_to,
    find_archives,
    loaded,
    machine_of,
    next_backup,
    reached,
    read_moment,
    shown_command,
    title_of,
)
from raftkv.cli.backup import progress_bar
from raftkv.cli.moments import described, entry_name, is_moment, shown_date
from raftkv.cli.source import Source
from raftkv.cli.tables import print_line, spinner, warn
from raftkv.errors import StorageCorrupt, YourFault
from raftkv.group.snapshots.slices import Slices
from raftkv.group.system.groups import GroupTable
from raftkv.replay.archives import BEHIND_MS_MAX, ClusterArchives
from raftkv.replay.merging import (
    DoNotFit,
    Fetch,
    GroupSnapshot,
    check_whole,
    has_taken,
    in_transactions,
    merge,
    merge_alone,
)
from raftkv.replay.replay import NEVER, Gap, MachineFor, Moment, Replay, entries_to
from raftkv.replay.search import Sent, command_matcher, first_part, flushed_by, last_command, what_is_at
from raftkv.replay.transactions import committed_between, has_changes_after, oldest_executed_at
from raftkv.settings import FIRST_GROUP
from raftkv.storage.archive import Archive
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta

Wait = Callable[[Sequence[Archive]], None]
"""Returns when these archives have the present."""

_ONE_BY_ONE: Final = "--group N takes the keys of one group alone"


class _Cut(NamedTuple):
    """exact: group -> its archive and the moment there. rest: the moment in the other groups."""

    exact: dict[int, tuple[Archive, Moment]]
    rest: Moment

    @property
    def date_ms(self) -> int:
        return self.rest.date_ms


def state_at(
    source: Source,
    until: str,
    before: str,
    machine_for: MachineFor,
    wait: Wait | None = None,
    *,
    group: int = 0,
    trim: Callable[[Replay], None] = lambda _replay: None,
) -> Replay:
    """Return the state of an archive or of a single backup, as that of a cluster with one group. Raises YourFault,
    NotDone and StorageCorrupt.

    group: take only the keys of this group.
    trim: may remove keys from the state of each group, before the next one takes memory.
    """
    if not source.is_folder:
        if until or before:
            raise typer.BadParameter(f"{source.path} is one backup. --until and --before need the backup.directory")
        replay = loaded(source.files, source.path, machine_for)
        check_group(source.path, replay.table, group)
        trim(replay)
        return replay if replay.table is None else replay.replaced(*alone(replay.snapshot()))
    archives, cut = _find_cut(source, until, before, machine_for, wait, group)

    def replayed(number: int, cluster_id: str = "") -> Replay:
        archive, moment = cut.exact.get(number) or (archives.at(number, cut.date_ms, cluster_id), None)
        if archive is None or cluster_id not in ("", archive.cluster_id):
            raise YourFault(
                f"there is no archive of group {number} for this moment beside {archives.first.directory}. Nothing was"
                f" restored. Name the backup.directory, which must be the same for all members. {_ONE_BY_ONE}"
            )
        if moment is None and archive.group:
            _check_reaches(archive, cut.date_ms)
        replay = _replayed(source.files, archive, moment or cut.rest, machine_for)
        trim(replay)
        return replay

    def fetch(number: int, cluster_id: str) -> GroupSnapshot:
        return replayed(number, cluster_id).snapshot()

    replay = replayed(group or FIRST_GROUP)
    table = replay.table
    if group and table is not None and table.given and (move := table.move):
        with suppress(YourFault, StorageCorrupt):  # `check_group` then warns
            if has_taken(replayed(move.target, table.groups[move.target].cluster_id).table, table):
                replay.state.system_machine.groups = replace(table, given=None)
            table = replace(table, given=None)
    if group or (table is not None and table.number != FIRST_GROUP):
        check_group(source.path, table, group)
    if table is None:
        return replay
    if archives.others and not group and not cut.exact and cut.date_ms == NEVER:
        cut = _last_cut(source.files, archives, table)
        if cut.exact:
            del replay  # its memory is needed
            replay = replayed(FIRST_GROUP)
            if replay.table is None:
                return replay
    try:
        return replay.replaced(*(alone if group else merge)(replay.snapshot(), fetch))
    except DoNotFit as error:
        ends_ms = [each.complete_ms for n, each in archives.all_at(cut.date_ms).items() if n in table.present]
        to_do = f"All archives reach --until {shown_date(min(ends_ms))!r}"
        raise YourFault(
            f"{error}. Nothing was restored. {to_do if min(ends_ms) < cut.date_ms else 'Name another moment'}."
            f" {_ONE_BY_ONE}"
        ) from None


def alone(snapshot: GroupSnapshot, fetch: Fetch | None = None) -> tuple[SnapshotMeta, Slices]:
    """Return one group as a cluster of its own. `fetch` is asked for the deciders of its open transactions."""
    committed: set[int] = set()
    for number, cluster_id in snapshot.deciders(snapshot.table.groups if snapshot.table else {}).items():
        with suppress(YourFault, StorageCorrupt):
            if fetch is not None:
                committed.update(fetch(number, cluster_id).transactions.committed)
                continue
        warn(
            f"Some transactions across groups were open, and only group {number} knows whether they took effect. Its"
            " data of this moment are missing, so they are left out"
        )
    return merge_alone(snapshot, committed)


def _last_cut(files: Files, archives: ClusterArchives, table: GroupTable) -> _Cut:
    """Return the ends of the archives, or the first of them if a transaction across groups lies between. `table`: the
    last one of group 1. Raises YourFault if that would cost much."""
    read = archives.all_at(NEVER)
    newest_ms, needed = max(each.complete_ms for each in read.values()), {FIRST_GROUP, *in_transactions(table)}
    counted = (each for n, each in read.items() if n in needed or each.complete_ms >= newest_ms - BEHIND_MS_MAX)
    shortest = min(counted, key=lambda each: each.complete_ms)
    end = Moment(date_ms=shortest.complete_ms)
    if not any(has_changes_after(files, each, end.last_us) for each in read.values()):
        warn("Each group is restored to the end of its own archive. For one moment in all groups, add --until")
        return _Cut({}, Moment())
    ends = f"archive of group {shortest.group} ends at {described(end.date_ms)}"
    if end.date_ms < newest_ms - BEHIND_MS_MAX:
        raise YourFault(
            f"the {ends}, and the others have later transactions across groups. Nothing was restored. --until"
            f" {shown_date(end.date_ms)!r} leaves out all later writes. {_ONE_BY_ONE}"
        )
    warn(f"The {ends}. All groups are restored to this moment, so that no transaction across groups is cut")
    return _Cut({number: (each, end) for number, each in archives.all_at(end.date_ms).items()}, end)


def check_group(path: str, table: GroupTable | None, group: int) -> None:
    """Raise YourFault unless the data at `path` are those of the `group` that was asked for. 0: of all groups."""
    number = FIRST_GROUP if table is None else table.number
    if not group:
        check_whole(path, table, f"{ONLY_A_PART}. For these keys alone, add --group {number}")
    elif group != number:
        raise YourFault(f"{path} has the data of group {number}, not of group {group}")
    elif table is not None and table.given and table.move:
        warn(
            f"Some keys of database {table.move.database} were on their way to group {table.move.target}. They are"
            " restored as they have left. That group may have newer values"
        )


def _find_cut(
    source: Source, until: str, before: str, machine_for: MachineFor, wait: Wait | None, group: int
) -> tuple[ClusterArchives, _Cut]:
    if until and is_moment(before):
        raise typer.BadParameter(f"--until {until!r} and --before {before!r} both name a moment. Leave out one of them")
    files, is_command = source.files, bool(before) and not is_moment(before)
    named = moment = read_moment("--until", until) if until else Moment()
    if is_moment(before):
        named = read_moment("--before", before)
        moment = Moment(named.index - 1) if named.index < NEVER else Moment(date_ms=named.date_ms - 1)
    archives = find_archives(source.path, moment.date_ms, moment.date_ms)
    cut, writes, entry = _Cut({}, Moment(date_ms=moment.date_ms)), list[Sent](), None
    if named.index < NEVER:
        archive = archives.with_entry(named)
        if moment.index > archive.newest.last:
            check_has_entry(archive, named.index, is_limit=is_command and not archives.others)
        cut.exact[named.group or FIRST_GROUP] = archive, moment
        if archives.others:
            index = min(named.index, archive.newest.last)
            rest, writes = what_is_at(files, archive, index, machine_of(files, archive, machine_for))
            entry = (archive, rest.last_us) if is_moment(before) and index == named.index else None
            rest = Moment.at(rest.last_us - 1) if is_moment(before) and writes else rest
            cut, writes = cut._replace(rest=rest), writes if index == named.index else []
    places = {number: (each, cut.rest) for number, each in archives.all_at(cut.date_ms).items()} | cut.exact
    used = {number: each for number, each in places.items() if group in (0, number)}
    across = {number: archive for number, (archive, _) in places.items() if archives.others}
    # Each archive gets the present of another instant. A date in the future would cut each group at its own end.
    is_future = time.time() * 1000 < moment.date_ms < NEVER
    may_wait = is_command or (archives.others and cut.date_ms < NEVER and not is_future)
    if may_wait and wait is not None and (behind := [each for each, end in used.values() if end.includes(each.newest)]):
        wait(behind)
    for archive, _ in used.values():
        print_line(f"{title_of(archive)} reaches {extent_of(archive)}")
    if is_command and used:
        archive, sent = _search(files, list(used.values()), across, cut.rest, before, machine_for)
        cut, writes = _just_before(archive, sent), [sent]
        behind = [each for each, _ in used.values() if each is not archive and each.complete_ms < cut.date_ms]
        if behind and wait is not None:
            wait(behind)  # the command may be newer than what the first wait has asked for
    if before and archives.others and (flush := next(filter(flushed_by, writes), None)):
        searched = [each for number, each in archives.all_at(cut.date_ms).items() if number in used]
        found = ((each, first_part(files, each, flush, machine_of(files, each, machine_for))) for each in searched)
        earlier = [(archive, part) for archive, part in found if part and part.moment_us < flush.moment_us]
        if earlier:
            cut = _just_before(*min(earlier, key=lambda each: each[1].moment_us))
    if entry and (executed := oldest_executed_at(files, across, *entry)):
        writes = executed.writes(machine_of(files, executed.archive, machine_for))
        if writes and writes[0].moment_us <= cut.rest.last_us:
            cut = _just_before(executed.archive, writes[0])
    return archives, cut


def _just_before(archive: Archive, sent: Sent) -> _Cut:
    """Show a command, and return the cut just before it."""
    print_line(
        f"found: entry {entry_name(archive.group, sent.index)}, {described(sent.date_ms)}: {shown_command(sent)}"
    )
    moment = Moment(sent.index, commands=sent.position) if sent.position else Moment(sent.index - 1)
    return _Cut({archive.group or FIRST_GROUP: (archive, moment)}, Moment.at(sent.moment_us - 1))


def _check_reaches(archive: Archive, date_ms: int) -> None:
    """Without this check, one group could lack writes that came before those of another."""
    if (end_ms := archive.complete_ms) < date_ms < NEVER and not archive.has_present:
        raise YourFault(
            f"the archive of group {archive.group} ends before this moment, at {described(end_ms)}. Nothing"
            " was restored. If the cluster runs, try again: members add to the archive every few seconds. Otherwise"
            f" write --until {shown_date(end_ms)!r}, or name no moment"
        )


def _replayed(files: Files, archive: Archive, moment: Moment, machine_for: MachineFor) -> Replay:
    replay = begun_before(files, archive, moment, machine_for)
    applied = replay.state.applied
    try:
        with progress_bar("replaying", files_to(archive, applied, moment), in_bytes=False) as advance:
            for archived in entries_to(files, archive, applied, moment, lambda: advance(1)):
                replay.apply(archived)
    except Gap as gap:
        applied = replay.state.applied
        raise StorageCorrupt(
            f"{gap}. Nothing was restored. Everything up to {reached(replay, archive.group)} is sound: use --until"
            f" {entry_name(archive.group, applied)}{next_backup(archive, applied)}"
        ) from None
    if archive.safe_ms < moment.date_ms < NEVER and not archive.group:
        warn("The archive ends before this moment. If clients have written since, these writes are missing")
    return replay


def _search(
    files: Files,
    places: Sequence[tuple[Archive, Moment]],
    across: Mapping[int, Archive],
    end: Moment,
    command: str,
    machine_for: MachineFor,
) -> tuple[Archive, Sent]:
    """Return the last such command in any of the `places`, each up to its moment. Their transactions across groups are
    read from the archives `across`, up to `end`."""
    args, machine = args_of(command), machine_of(files, places[0][0], machine_for)
    matches = command_matcher(args, machine)

    def last_in(archive: Archive, until: Moment, since_ms: int) -> tuple[Sent | None, Gap | None]:
        gap = None
        with progress_bar("searching", len(archive.logs), in_bytes=False) as advance:
            for found in last_command(files, archive, matches, until, machine, since_ms):
                if isinstance(found, Sent):
                    return found, gap
                gap = gap or found
                advance(1)
        return None, gap

    last: tuple[Archive, Sent] | None = None
    gaps = []
    for archive, until in places:
        sent, gap = last_in(archive, until, last[1].date_ms if last else 0)
        if sent is not None and (last is None or sent.moment_us > last[1].moment_us):
            last = archive, sent
        gaps += [(archive, until, gap)] if gap else []
    with spinner("searching transactions across groups"):
        for each in committed_between(files, across, last[1].moment_us if last else 0, end.last_us):
            is_here = any(archive.group in each.branches for archive, _ in places)
            if is_here and (sent := each.last_match(matches, machine)):
                if last is None or (sent.moment_us, sent.position) > (last[1].moment_us, last[1].position):
                    last = each.archive, sent
                break
    if last is None:
        for _, _, gap in gaps:
            warn(f"{gap}. Not all entries were searched")
        raise YourFault(
            f"no client has sent {command!r} {extent_of(places[0][0])}. If it was a moment ago, try again: members add"
            " writes every few seconds. If a script has called it, `raftkv history` finds the moment"
        )
    entry, date_ms = entry_name(last[0].group, last[1].index), last[1].date_ms
    for archive, until, gap in gaps:
        if last_in(archive, until, date_ms)[1]:  # a gap before the command does no harm
            raise StorageCorrupt(
                f"{gap}, so a later {command!r} may be hidden. Nothing was restored. The last one that can be read is"
                f" in entry {entry}, {described(date_ms)}. To take it, add --until {entry}"
            )
    return last
