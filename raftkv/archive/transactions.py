"""Finds transactions across groups in the archives (`sharding/transactions/entries.py`). Nothing is executed here.

All logs are read backwards, in the order of their moments. So a transaction shows its `Commit` or `Abort` first, then
its `Decide`, and last the branches of the other groups. If the archives end before it is aborted, it counts.
A round counts as one transaction.
"""

from collections import defaultdict
from collections.abc import Container, Iterator, Mapping
from contextlib import suppress
from heapq import merge
from typing import Final, NamedTuple

import msgspec

from raftkv.archive.replay import NEVER, entries_in
from raftkv.archive.search import Matcher, Sent, writes_of
from raftkv.errors import StorageCorrupt
from raftkv.machine.interface import StateMachine
from raftkv.machine.internal_commands import GROUPS
from raftkv.redis.machine import RedisMachine
from raftkv.replica.moments import US_PER_MS
from raftkv.replica.state import LoggedEntry
from raftkv.sharding.entries import decode_change
from raftkv.sharding.transactions.entries import (
    Abort,
    AnyDecision,
    AnyPrepare,
    Commit,
    DecideRound,
    ExecutedBranch,
    TransactionChange,
)
from raftkv.storage.archive import Archive, read_logs
from raftkv.storage.files import Files

ABORT_LATER_MS_MAX: Final = 30_000
"""How long after the end of a search an `Abort` is looked for. An election may lie between them."""


class PastTransaction(NamedTuple):
    """A transaction across groups, as found in the archives.

    decision: the change that has committed it, or one that has prepared it if no archive has that.
    archive, archived, position: where this stands. branches: by group. left_out: of a round.
    """

    decision: AnyDecision | AnyPrepare
    archive: Archive
    archived: LoggedEntry
    position: int
    branches: dict[int, ExecutedBranch]
    left_out: tuple[int, ...] = ()

    def involves(self, group: int) -> bool:
        return group in _participants(self.decision)

    def is_complete(self, groups: Container[int]) -> bool:
        """Whether it has all its branches in these groups."""
        return all(group in self.branches for group in _participants(self.decision) if group in groups)

    def writes(self, machine: StateMachine) -> list[Sent]:
        """The writes of all groups, as if they stood at the decision."""
        branches = (branch for _, branch in sorted(self.branches.items()))
        return [sent for branch in branches for sent in writes_of(self.archived, self.position, machine, branch)]

    def last_match(self, matches: Matcher, machine: StateMachine) -> Sent | None:
        """A DEL or MSET may have been cut into one for each group. So their pieces are tried together first."""
        writes, keys = self.writes(machine), defaultdict[bytes, list[bytes]](list)
        assert isinstance(machine, RedisMachine)
        for sent in (each for each in writes if machine.keyspace.registry.keys.split_step(each.argv)):
            keys[sent.argv[0].upper()] += sent.argv[1:]
        joined = [msgspec.structs.replace(writes[0], argv=[name, *args]) for name, args in keys.items()]
        return next((sent for sent in reversed(writes + joined) if matches(sent.argv)), None)


def _participants(decision: TransactionChange) -> list[int]:
    return decision.groups if isinstance(decision, AnyDecision) else []


def changes_in(archived: LoggedEntry) -> list[tuple[int, TransactionChange]]:
    """Return the changes of transactions in an entry, each with its position."""
    changes = []
    for position, argv in enumerate(archived.batch.commands if archived.batch and archived.batch.system else ()):
        with suppress(msgspec.DecodeError, UnicodeDecodeError):
            if len(argv) == 2 and argv[0] == GROUPS and isinstance(change := decode_change(argv[1]), TransactionChange):
                changes.append((position, change))
    return changes


def _backwards(files: Files, archive: Archive, first_us: int, last_us: int) -> Iterator[tuple[LoggedEntry, Archive]]:
    """Yield the entries between two moments, the newest first. Damage is left to those who search or replay."""
    first_ms, last_ms = first_us // US_PER_MS, last_us // US_PER_MS
    unread = min((file.last for file in archive.logs if file.date_ms > last_ms), default=NEVER)  # the newest such entry
    logs = [file for file in archive.logs if file.date_ms >= first_ms and file.first <= unread]
    for file, read in read_logs(files, sorted(logs, key=lambda file: -file.last)):
        with suppress(StorageCorrupt):
            for archived in reversed([*entries_in(read())]):
                if archived.batch and archived.entry.index <= unread and first_us <= archived.moment_us <= last_us:
                    yield archived, archive
            unread = min(unread, file.first - 1)


def has_changes_after(files: Files, archive: Archive, moment_us: int) -> bool:
    return any(changes_in(archived) for archived, _ in _backwards(files, archive, moment_us + 1, NEVER))


class _Search:
    """Takes the changes of all groups, the newest first. All its tables are by the id of a transaction."""

    def __init__(self) -> None:
        self.found: dict[int, PastTransaction] = {}
        self._executed_in = defaultdict[int, set[int]](set)
        self._aborted_in = defaultdict[int, set[int]](set)
        self._left_out: dict[int, list[int]] = {}

    def on_end(self, group: int, change: Commit | Abort) -> None:
        """A group that has voted too late aborts a round that the others commit."""
        if isinstance(change, Commit):
            self._note_left_out(change)
            self._executed_in[change.id].add(group)
            self._aborted_in.pop(change.id, None)  # a late Abort has no effect
            return
        self._aborted_in[change.id].add(group)
        if change.id in self.found and group in _participants(self.found[change.id].decision):
            del self.found[change.id]

    def on_step(self, step: PastTransaction, *, is_wanted: bool) -> None:
        change, group = step.decision, step.archive.group
        if isinstance(change, AnyDecision):
            self._note_left_out(change)
            self._executed_in.pop(change.id, None)
            is_decision = self._aborted_in.pop(change.id, set()).isdisjoint(_participants(change))
        else:
            is_decision = group in self._executed_in.get(change.id, ())
        left_out = self._left_out.get(change.id, ())
        if is_decision and is_wanted:
            self.found[change.id] = step._replace(left_out=(*left_out,))
        if change.id not in self.found:
            return
        branch = change.branch if isinstance(change, AnyDecision) else change.as_branch(left_out)
        if branch is not None:
            self.found[change.id].branches[group] = branch

    def _note_left_out(self, change: Commit | AnyDecision) -> None:
        if change.left_out:
            self._left_out[change.id] = change.left_out


def committed_between(
    files: Files, archives: Mapping[int, Archive], first_us: int, last_us: int
) -> Iterator[PastTransaction]:
    """Yield the transactions that have taken effect between two moments, the newest first."""
    logs = (_backwards(files, each, 0, last_us + ABORT_LATER_MS_MAX * US_PER_MS) for each in archives.values())
    search = _Search()
    found = search.found
    for archived, archive in merge(*logs, key=lambda each: each[0].moment_us, reverse=True):
        if archived.moment_us < first_us and not found:
            return
        for position, change in reversed(changes_in(archived)):
            if isinstance(change, Commit | Abort):
                search.on_end(archive.group, change)
            elif isinstance(change, AnyDecision | AnyPrepare):
                step = PastTransaction(change, archive, archived, position, {})
                search.on_step(step, is_wanted=first_us <= archived.moment_us <= last_us)
        while found and (newest := next(iter(found.values()))).is_complete(archives):
            yield found.pop(newest.decision.id)
    yield from found.values()


def oldest_executed_at(
    files: Files, archives: Mapping[int, Archive], archive: Archive, moment_us: int
) -> PastTransaction | None:
    """Of the transactions that write and have a `Commit` in the entry of this moment, return the oldest."""
    changes = (
        each for archived, _ in _backwards(files, archive, moment_us, moment_us) for each in changes_in(archived)
    )
    ids, oldest = {change.id for _, change in changes if isinstance(change, Commit | DecideRound)}, None
    transactions = committed_between(files, archives, 0, moment_us)
    while ids and (each := next(transactions, None)):
        if each.decision.id in ids and any(branch.writes for branch in each.branches.values()):
            oldest = each
        ids.discard(each.decision.id)
    return oldest
