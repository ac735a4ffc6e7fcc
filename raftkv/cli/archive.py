"""What ``raftkv restore`` and ``raftkv history`` share: find archives, load backups, and show what they have."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import typer

from raftkv import config
from raftkv.cli.backup import fetched_size, progress_bar
from raftkv.cli.moments import described, entry_name, moment_of, shown_date
from raftkv.cli.source import retrying_store
from raftkv.cli.tables import print_line, warn
from raftkv.commands.glob import PATTERN_BYTES_MAX, glob_matcher
from raftkv.datadir.backup import TAKE_ANOTHER
from raftkv.errors import StorageCorrupt, YourFault
from raftkv.group.machine_start import record_of_snapshot
from raftkv.group.snapshots.slices import MACHINE
from raftkv.group.system.machine_record import MachineRecord
from raftkv.machine.interface import StateMachine
from raftkv.machine.options import decoded
from raftkv.redis.machine import RedisMachine
from raftkv.redis.snapshot import SnapshotHead, records_in
from raftkv.replay.archives import ClusterArchives
from raftkv.replay.replay import NEVER, ArchivedEntry, MachineFor, Moment, Replay, entries_to
from raftkv.replay.search import Sent
from raftkv.server.machine_loading import SHIPPED, make_machine
from raftkv.storage.archive import Archive, archives_in, unreadable
from raftkv.storage.files import Files
from raftkv.storage.snapshot_format import SnapshotFile

ARG_BYTES_MAX: Final = 40
ARGS_MAX: Final = 6
ONLY_A_PART: Final = "All groups are in the backup.directory, and in a file of `raftkv backup`"


def machine_maker(machine_class: str, settings_file: Path | None) -> MachineFor:
    """Return what makes the machine for a backup. A backup never decides which code is imported: the user names it."""
    flags = {"machine.class": machine_class} if machine_class else {}

    def machine_for(files: Files, path: str) -> StateMachine:
        settings = config.load(settings_file, os.environ, flags)
        name, needed = settings_for(files, path)
        settings = config.overridden(settings, needed if settings.machine.class_ in SHIPPED else {})
        record = record_at(files, path)
        machine = make_machine(settings, record.fixed_options | decoded(record.options) if record else None)
        if machine.name != name:
            raise YourFault(
                f"{path} has the data of the state machine {name!r}, not of {machine.name!r}. Name its class with"
                " --machine MODULE:CLASS, or the settings of a member with --config FILE"
            )
        return machine

    return machine_for


def record_at(files: Files, path: str) -> MachineRecord | None:
    with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file:
        return record_of_snapshot(file.slices())


def settings_for(files: Files, path: str) -> tuple[str, dict[str, str]]:
    """Return the name of a backup's machine. If raftkv has this machine, also return the settings that it needs."""
    with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file:
        name = file.meta.machine
        needed = {"machine.class": name} if name in SHIPPED else {}
        if name == RedisMachine.name:
            head = records_in(next(data for kind, data in file.slices() if kind == MACHINE))[0]
            assert isinstance(head, SnapshotHead)
            needed["redis.databases"] = str(head.databases)
    return name, needed


def find_archives(directory: str, first_ms: int, last_ms: int) -> ClusterArchives:
    """Return those of the one cluster in `directory`, or of the only one that has something between two dates. Raises
    YourFault."""
    return ClusterArchives(_first_archive(directory, first_ms, last_ms))


def _first_archive(directory: str, first_ms: int, last_ms: int) -> Archive:
    archives = archives_in(retrying_store(directory), directory)
    if not archives:
        raise YourFault(
            f"{directory} has no archive. Name the directory that members have in backup.directory. INFO persistence"
            " tells whether they have written there"
        )
    if len(archives) == 1:
        return archives[0]
    having = [each for each in archives if each.backups[0].date_ms <= last_ms and first_ms <= each.safe_ms]
    if len(having) == 1:
        warn(f"{directory} has the archives of several clusters. {having[0].directory} is used: no other has this time")
        return having[0]
    lines = "".join(f"\n  {each.directory}: {extent_of(each)}" for each in archives)
    raise YourFault(f"{directory} has the archives of several clusters. Name one of them:{lines}")


def title_of(archive: Archive) -> str:
    return f"The archive of group {archive.group}" if archive.group else "The archive"


def extent_of(archive: Archive) -> str:
    first, last, group = archive.backups[0], archive.newest, archive.group
    begin = place(group, first.last, first.date_ms)
    return f"from {begin} to entry {entry_name(group, last.last)}, {described(last.date_ms)}"


def place(group: int, index: int, date_ms: int) -> str:
    return f"{shown_date(date_ms)} (entry {entry_name(group, index)})"


def read_moment(option: str, text: str) -> Moment:
    """Return the moment of an option, and say how it was read. Raises BadParameter."""
    moment = moment_of(text)
    entry = f"entry {entry_name(moment.group, moment.index)}"
    print_line(f"{option} means {entry if moment.index < NEVER else described(moment.date_ms)}")
    return moment


def check_has_entry(archive: Archive, index: int, *, is_limit: bool = False) -> None:
    """Raises YourFault if `index` is behind the end of the archive. `is_limit`: only if it looks like a Unix time."""
    digits = str(index)
    times = {10: f"@{digits}", 13: f"@{digits[:10]}.{digits[10:]}"}
    if archive.newest.last < index < NEVER and (len(digits) in times or not is_limit):
        hint = f". For a Unix time, write {times[len(digits)]}" if len(digits) in times else ""
        raise YourFault(f"the archive has no entry {index}. It reaches {extent_of(archive)}{hint}")


def args_of(text: str) -> list[bytes]:
    """Split what a user has written into arguments, as a shell does. Raises BadParameter."""
    try:
        args = [pattern_of(arg) for arg in shlex.split(text)]
    except ValueError as error:
        raise typer.BadParameter(f"{text!r}: {error}") from None
    if not args:
        raise typer.BadParameter("name a command, such as FLUSHALL")
    return args


def pattern_of(text: str) -> bytes:
    """Raises BadParameter."""
    if len(pattern := os.fsencode(text)) > PATTERN_BYTES_MAX:
        raise typer.BadParameter(f"a pattern has at most {PATTERN_BYTES_MAX} bytes")
    return pattern


def keys_matcher(texts: Sequence[str]) -> Callable[[bytes], bool]:
    """Return the test whether KEYS would list a key for one of these patterns. Raises BadParameter."""
    if "*" in texts:
        return lambda _key: True  # as a pattern, it does not match the empty name
    matchers = [glob_matcher(pattern_of(text)) for text in texts]
    return lambda key: any(fits(key) for fits in matchers)


def shown_args(args: Sequence[bytes]) -> str:
    """A command, or some keys, on one short line."""
    texts = [
        arg[:ARG_BYTES_MAX].decode(errors="backslashreplace") + "..." * (len(arg) > ARG_BYTES_MAX)
        for arg in args[:ARGS_MAX]
    ]
    more = f" and {len(args) - ARGS_MAX:,} more" if len(args) > ARGS_MAX else ""
    return " ".join(text if text.split() == [text] else repr(text) for text in texts) + more


def shown_command(sent: Sent) -> str:
    names_database = sent.database and sent.argv[0].lower() != b"flushall"
    return shown_args(sent.argv) + (f" (in database {sent.database})" if names_database else "")


def reached(replay: Replay, group: int = 0) -> str:
    date_ms = replay.meta.archived_ms
    return shown_date(date_ms) if replay.is_of_groups else place(group, replay.state.applied, date_ms)


def next_backup(archive: Archive, index: int) -> str:
    later = next((each for each in archive.backups if each.last > index), None)
    return "" if later is None else f". The archive goes on at {place(archive.group, later.last, later.date_ms)}"


def files_to(archive: Archive, after: int, moment: Moment) -> int:
    """About how many log files lie between an entry and a moment."""
    return sum(file.last > after and moment.includes(file) for file in archive.logs) + 1


def machine_of(files: Files, archive: Archive, machine_for: MachineFor) -> StateMachine:
    """Return a machine that knows the commands of an archive."""
    for backup in reversed(archive.backups[1:]):
        with suppress(StorageCorrupt):
            return machine_for(files, backup.path)
    return machine_for(files, archive.backups[0].path)


def begun_before(files: Files, archive: Archive, moment: Moment, machine_for: MachineFor) -> Replay:
    """Load the newest sound backup that is not later than `moment`. Raises YourFault and StorageCorrupt."""
    backups = [each for each in archive.backups if moment.includes(each)]
    if not backups:
        raise YourFault(f"this moment is older than the archive, which reaches {extent_of(archive)}")
    for backup in reversed(backups):
        try:
            later = entries_to(files, archive, backup.last, Moment(), lambda: None)
            return loaded(files, backup.path, machine_for, later)
        except StorageCorrupt as error:
            damage = str(error).partition(". What to do")[0]
        if backup is not backups[0]:
            warn(f"{damage}. The backup before it is used instead")
    raise StorageCorrupt(f"{damage}. There is no older backup{next_backup(archive, backups[-1].last)}")


def loaded(files: Files, path: str, machine_for: MachineFor, later: Iterable[ArchivedEntry] = ()) -> Replay:
    try:
        size_bytes = fetched_size(files, path)
    except OSError as error:
        raise unreadable(path, error) from error
    with progress_bar("loading", size_bytes) as on_bytes:
        return Replay(files, path, machine_for, on_bytes, later)
