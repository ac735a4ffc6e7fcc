"""Makes a member that does not run skip an entry at which members crash, or that has an endless script.
`skipped_entries.py` explains what follows from that.

The directory stays locked until this is done. So exactly the entry is skipped that the operator was shown.
"""

from typing import Final

import msgspec

from raftkv.datadir.recovery import newest_membership, newest_snapshot, open_stopped
from raftkv.datadir.skipped_entries import SkippedEntries, SkippedEntry
from raftkv.errors import InvalidRequest
from raftkv.machine.batch import Batch
from raftkv.machine.interface import StateMachine
from raftkv.machine.summary import summary
from raftkv.raft.messages import Entry, EntryKind
from raftkv.redis.machine import RedisMachine
from raftkv.storage.applying import last_finished
from raftkv.storage.digest_log import DigestLog
from raftkv.storage.files import Files
from raftkv.storage.interface import LogStore

READ_BYTES: Final = 1024 * 1024


class SkipOperation:
    """The decision to skip one entry. `entry`: this entry. `others`: ids of the other members, as far as this member
    knows them. `has_finished`: whether this member has ever applied the whole entry; None if that is unknown.
    `following`: the later entries with outcomes of a `Machine`. They contain its consequences, and are skipped, too."""

    def __init__(self, data_dir: str, index: int, last: int = 0) -> None:
        """`last`: up to which entry the operator gives up `following`.

        Raises InvalidRequest when the log does not have the entry, or the member has already applied it and taken a
        snapshot, or an outcome follows `last`. Raises StorageCorrupt when the log must not be used, or the member is
        running."""
        files = Files()
        self.owner, self._wal = open_stopped(files, data_dir)
        try:
            self._skipped = SkippedEntries(files, data_dir)
            self._digests = DigestLog(files, data_dir)
            snapshot = newest_snapshot(files, data_dir, self.owner)
            self._check(index, 0 if snapshot is None else snapshot.index)
            [found] = self._wal.read(index, index, 1)
            self.entry = SkippedEntry(index, found.term, describe_entry(found, _machine(self.owner.machine)))
            self.following = self._outcomes_after(index, max(index, last))
            self.is_committed = index <= self._wal.recovered.hard_state.commit
            finished = last_finished(files, data_dir)
            self.has_finished = None if finished is None else index <= finished
            self.is_skipped = self._skipped.terms.get(index) == found.term and not self.following
            known = self._wal.recovered.memberships
            membership = newest_membership(files, data_dir, self.owner, snapshot, known)
            members = set() if membership is None else membership.members
            self.others = sorted(members - {self.owner.member_id})
        except BaseException:
            self.close()
            raise

    def execute(self, reason: str) -> None:
        """Skip the entry. Durable on return. Raises OSError: then it is not skipped."""
        self._digests.void_from(self.entry.index)  # later entries may have other results without this one
        self._skipped.add(*(msgspec.structs.replace(each, reason=reason) for each in (self.entry, *self.following)))

    def close(self) -> None:
        self._wal.close()

    def _outcomes_after(self, index: int, last: int) -> list[SkippedEntry]:
        found, after, end = [], index, self._wal.recovered.last_index
        while after < end:
            for entry in self._wal.read(after + 1, end, READ_BYTES):
                after, is_skipped = entry.index, self._skipped.terms.get(entry.index) == entry.term
                if not is_skipped and _has_outcome(entry):
                    found.append(SkippedEntry(entry.index, entry.term, describe_entry(entry, None)))
        if found and found[-1].index > last:
            raise InvalidRequest(
                f"the entries up to {found[-1].index} hold the outcomes of writes that have seen what entry {index} has"
                " changed. Nothing was changed. Start code that can apply the entry, or give up these writes, too:"
                f" --without-entry {index}-{found[-1].index}"
            )
        return found

    def _check(self, index: int, snapshot_index: int) -> None:
        own_id, recovered = self.owner.member_id, self._wal.recovered
        snapshot_index = max(snapshot_index, recovered.snapshot_position[0])
        if 0 < index <= snapshot_index:
            raise InvalidRequest(
                f"member {own_id} has already applied entry {index}: its snapshot goes up to entry"
                f" {snapshot_index}. If the entry has a long script, skip it nowhere: start all members, and wait. If"
                f" other members crash at entry {index}, make them skip it. Then start this member with --rebuild yes"
                " --join HOST:PORT"
            )
        if not 0 < index <= recovered.last_index:
            raise InvalidRequest(
                f"member {own_id} has no entry {index}: its log ends at {recovered.last_index}. If the other members"
                " skip that entry, simply start this one: it will skip the entry too"
            )


def _has_outcome(entry: Entry) -> bool:
    try:
        return entry.kind == EntryKind.COMMANDS and msgspec.msgpack.decode(entry.data, type=Batch).outcome is not None
    except msgspec.DecodeError, UnicodeDecodeError:
        return False


def describe_entry(entry: Entry, machine: StateMachine | None) -> list[str]:
    """Describe what an entry does, as text."""
    if entry.kind == EntryKind.MEMBERSHIP:
        return ["a change of the members (it stays in force; only the state machine is not told)"]
    if entry.kind != EntryKind.COMMANDS:
        return ["the first entry of a new leader"]
    return summary(msgspec.msgpack.decode(entry.data, type=Batch).commands, machine) or ["no commands, only the time"]


def _machine(name: str) -> StateMachine | None:
    """Return the state machine that knows which arguments of a command are keys. For other programs' machines: None."""
    return RedisMachine() if name == RedisMachine.name else None


def describe_entry_at(store: LogStore, index: int, machine: StateMachine) -> list[str]:
    """Describe what entry `index` of an open log does, as text."""
    if not store.recovered.snapshot_position[0] < index <= store.recovered.last_index:
        return []
    [entry] = store.read(index, index, 1)
    return describe_entry(entry, machine)
