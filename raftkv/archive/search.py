"""The commands in archived entries, as their clients have sent them. Nothing is executed here."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final

import msgspec

from raftkv.archive.replay import Gap, Moment, entries_in, entries_to
from raftkv.commands.command import Kind
from raftkv.commands.glob import glob_matcher
from raftkv.commands.replies import printable
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.machine.envelope import inside_once
from raftkv.machine.interface import StateMachine
from raftkv.machine.internal_commands import ADD_LIBRARIES
from raftkv.machine.transactions import commands_inside
from raftkv.replica.moments import US_PER_MS
from raftkv.replica.state import LoggedEntry
from raftkv.sharding.entries import is_change
from raftkv.sharding.moves.entries import Give, Take
from raftkv.sharding.transactions.entries import ExecutedBranch
from raftkv.storage.archive import Archive, read_logs
from raftkv.storage.files import Files

FLUSH_APART_MS_MAX: Final = 30_000
"""The entries of one FLUSHALL or FLUSHDB in two groups are at most so far apart. An election may lie between them."""

FLUSH_AGAIN_MS_MAX: Final = 2000
"""A group whose slots change meanwhile is flushed again. Its two entries count as one command if they are so near."""

Matcher = Callable[[list[bytes]], bool]


class Sent(msgspec.Struct, frozen=True):
    """A command of a client. position: where it stands in its entry, or the transaction that has it.

    round_id: only in the history, if its round has executed commands on copies. Several groups have such a command.
    """

    index: int
    moment_us: int
    position: int
    database: int
    argv: list[bytes]
    round_id: int = 0

    @property
    def date_ms(self) -> int:
        return self.moment_us // US_PER_MS


def writes_in(
    archived: LoggedEntry, machine: StateMachine, branches: Mapping[int, ExecutedBranch] | None = None
) -> Iterator[Sent]:
    """Yield the commands of an entry that may change data. raftkv's own commands are left out: they have passwords.

    branches: position -> the branch of a transaction across groups that was executed there.
    """
    for position in range(len(archived.batch.commands) if archived.batch else 0):
        yield from writes_of(archived, position, machine, branches.get(position) if branches else None)


def writes_of(
    archived: LoggedEntry, position: int, machine: StateMachine, branch: ExecutedBranch | None
) -> Iterator[Sent]:
    """The same for one position."""
    assert archived.batch is not None
    whole = branch.command if branch else archived.batch.commands[position]
    database = branch.used.database if branch else archived.batch.databases.get(position, 0)
    inner = inside_once(whole)
    if inner and inner[0] == ADD_LIBRARIES:
        inner = [b"FUNCTION", b"RESTORE", *reversed(inner[1:])]
    for argv in commands_inside(machine, inner) if inner else ():
        spec = machine.commands.get(argv[0].lower()) if argv else None
        if spec is not None and spec.kind is Kind.WRITE:
            yield Sent(archived.entry.index, archived.moment_us, position, database, argv)


def command_matcher(args: list[bytes], machine: StateMachine) -> Matcher:
    """Return the test for a command with the name `args[0]`. The other arguments are patterns, and each must match one
    of its arguments. Raises InvalidRequest if it is no write."""
    spec = machine.commands.get(args[0].lower())
    if spec is None or spec.kind is not Kind.WRITE:
        raise InvalidRequest(f"{printable(args[0])} is no command that changes data. Name one such as FLUSHALL or DEL")
    names = spec.meant(args).name.encode().split(b"|")  # with its subcommand
    patterns = [glob_matcher(arg) for arg in args[len(names) :]]

    def matches(argv: list[bytes]) -> bool:
        has_name = [arg.lower() for arg in argv[: len(names)]] == names
        return has_name and all(any(map(fits, argv[len(names) :])) for fits in patterns)

    return matches


def last_command(
    files: Files, archive: Archive, matches: Matcher, until: Moment, machine: StateMachine, since_ms: int = 0
) -> Iterator[Sent | Gap | None]:
    """Search backwards for a command within one group. Yields None after each file without such a command, and a Gap
    for entries that cannot be searched. Files that end before `since_ms` are not read."""
    ends = [file.last for file in (*archive.logs, *archive.backups) if file.date_ms > until.date_ms]
    unsearched = min(archive.newest.last, until.index, *ends)  # the newest such entry
    logs = sorted((file for file in archive.logs if file.first <= unsearched), key=lambda file: -file.last)
    damage = ""
    for file, read in read_logs(files, logs):
        if file.first > unsearched:
            continue
        if file.date_ms < since_ms and file.last >= unsearched:
            return
        try:
            part = read()
        except StorageCorrupt as error:
            damage = str(error)  # another member may have written the same entries
            continue
        if file.last < unsearched:
            yield Gap(damage or f"{archive.directory} lacks the entries {file.last + 1} to {unsearched}")
        found = [
            sent
            for archived in entries_in(part)
            if archived.entry.index <= unsearched and archived.moment_us <= until.last_us
            for sent in writes_in(archived, machine)
            if matches(sent.argv)
        ]
        unsearched, damage = file.first - 1, ""
        yield found[-1] if found else None
    if damage:
        yield Gap(damage)


def what_is_at(files: Files, archive: Archive, index: int, machine: StateMachine) -> tuple[Moment, list[Sent]]:
    """Return the moment of an entry as all groups understand it, and its writes. An entry without commands has the
    moment of the one before. Raises StorageCorrupt, and InvalidRequest if the archive does not tell."""
    earlier = [file for file in (*archive.backups, *archive.logs) if file.last < index]
    if start := max(earlier, key=lambda file: file.last, default=None):
        moment, writes = Moment(date_ms=start.date_ms), []
        try:
            for archived in entries_to(files, archive, start.last, Moment(index), lambda: None):
                moment = Moment.at(archived.moment_us) if archived.batch else moment
                writes = list(writes_in(archived, machine))
        except Gap:
            if all(backup.last != index for backup in archive.backups):
                raise
        else:
            return moment, writes
    for backup in (each for each in archive.backups if each.last == index):
        return Moment(date_ms=backup.date_ms), []
    raise InvalidRequest(f"entry {index} is older than {archive.directory}")


def flushed_by(sent: Sent) -> tuple[bytes, int] | None:
    """Return what a command has in common with its parts in other groups. None: it is no FLUSHALL or FLUSHDB."""
    name = sent.argv[0].lower()
    return {b"flushall": (name, 0), b"flushdb": (name, sent.database)}.get(name)


def first_part(files: Files, archive: Archive, flush: Sent, machine: StateMachine) -> Sent | None:
    """Return this group's first part of a FLUSHALL or FLUSHDB, of which `flush` is any part. What cannot be read is
    left to the replay, which names the damage if it matters."""
    first_ms, last_ms = flush.date_ms - FLUSH_APART_MS_MAX, flush.date_ms + FLUSH_APART_MS_MAX
    end = min((file.last for file in archive.logs if file.date_ms > last_ms), default=archive.newest.last)
    found: list[Sent] = []
    moves: list[int] = []
    for _, read in read_logs(files, [file for file in archive.logs if file.date_ms >= first_ms and file.first <= end]):
        with suppress(StorageCorrupt):
            for archived in (each for each in entries_in(read()) if first_ms <= each.date_ms <= last_ms):
                found += [sent for sent in writes_in(archived, machine) if flushed_by(sent) == flushed_by(flush)]
                moves += [archived.entry.index] if moves_keys(archived) else []
    part = min(found, key=lambda sent: abs(sent.moment_us - flush.moment_us), default=None)
    for earlier in sorted(found, key=lambda sent: -sent.index):
        if part is not None and earlier.index < part.index:
            is_soon = part.date_ms - earlier.date_ms <= FLUSH_AGAIN_MS_MAX
            if not (is_soon and any(earlier.index <= index <= part.index for index in moves)):
                break
            part = earlier
    return part


def moves_keys(archived: LoggedEntry) -> bool:
    """Whether an entry gives up a portion of a move, or takes one."""
    commands = archived.batch.commands if archived.batch and archived.batch.system else ()
    return any(is_change(argv, Give) or is_change(argv, Take) for argv in commands)
