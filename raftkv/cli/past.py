"""Parses ``--until`` and ``--before``. `archive/restore.py` makes the state of that moment."""

import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import typer

from raftkv.archive.dates import is_moment
from raftkv.archive.lost_keys import LostGroup, LostKeys, from_archive, from_backup
from raftkv.archive.partial import RestoreLost
from raftkv.archive.plan import CommandPattern, RestoreTarget
from raftkv.archive.reader import ArchiveReader
from raftkv.archive.replay import MachineFor, Moment, Replay
from raftkv.archive.restore import Trim, WaitForPresent, state_of_archive, state_of_backup
from raftkv.cli.archive import args_of, machine_maker, read_moment
from raftkv.cli.progress import TERMINAL
from raftkv.cli.source import Source, opened


def state_at(
    source: Source,
    until: str,
    before: str,
    machine_for: MachineFor,
    wait: WaitForPresent | None = None,
    *,
    group: int = 0,
    trim: Trim = lambda _replay: None,
    accepts_replay: bool = False,
) -> Replay:
    """Return the state of an archive or of a single backup. group: take only the keys of this group."""
    reader = ArchiveReader(source.files, machine_for, TERMINAL, accepts_replay=accepts_replay)
    if source.is_folder:
        target = _read_target(until, before, group)
        return state_of_archive(reader, source.path, target, now_ms=int(time.time() * 1000), wait=wait, trim=trim)
    if until or before:
        raise typer.BadParameter(f"{source.path} is one backup. --until and --before need the backup.directory")
    return state_of_backup(reader, source.path, group, trim)


def lost_keys_from(
    address: str, until: str, key_file: Path | None, machine: str, config: Path | None, extensions: Sequence[str] = ()
) -> RestoreLost | None:
    """Takes the option --from and those that go with it. None: it is not given."""
    if address:
        return partial(_restore_lost, address, until, key_file, machine_maker(machine, config, extensions))
    if until:
        raise typer.BadParameter("--until needs --from")
    return None


def _restore_lost(
    address: str, until: str, key_file: Path | None, machine_for: MachineFor, lost: LostGroup
) -> LostKeys:
    """Return the keys of a lost group from the archive or backup at `address`."""
    with opened(address, key_file) as source:
        reader = ArchiveReader(source.files, machine_for, TERMINAL)
        if source.is_folder:
            moment = read_moment("--until", until) if until else None
            return from_archive(reader, source.path, lost, moment, int(time.time() * 1000))
        if until:
            raise typer.BadParameter(f"{source.path} is one backup. --until needs the backup.directory")
        return from_backup(reader, source.path, lost)


def _read_target(until: str, before: str, group: int) -> RestoreTarget:
    if is_moment(before):
        if until:
            raise typer.BadParameter(
                f"--until {until!r} and --before {before!r} both name a moment. Leave out one of them"
            )
        return RestoreTarget(read_moment("--before", before), is_exclusive=True, group=group)
    moment = read_moment("--until", until) if until else Moment()
    command = CommandPattern(before, args_of(before)) if before else None
    return RestoreTarget(moment, command=command, group=group)
