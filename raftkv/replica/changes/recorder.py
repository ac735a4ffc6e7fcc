"""Records this member's change digests before it replies, and checks the replay of its next start against them.

A restart executes the commands since the last snapshot again, unless the log has their outcomes. If user code was
edited or is nondeterministic, an acknowledged write could silently get another result. The digests reveal that.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from raftkv.errors import NotDone, ReplayDiffers
from raftkv.machine.interface import Context
from raftkv.machine.user_code import user_code_of
from raftkv.raft.messages import Entry
from raftkv.replica.changes.chain import Digests
from raftkv.replica.events import ReplayAccepted
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.storage.digest_log import DigestLog, DigestRecord

REPLAYING: Final = "this member has not finished checking the replay of its log"
_WRITING: Final = "writing change digests"


class ChangeRecorder(Part):
    def __init__(self, replica_context: ReplicaContext, log: DigestLog, snapshots: Snapshots) -> None:
        """Recover the digests of earlier incarnations from `log`. Raises OSError."""
        super().__init__(replica_context)
        self.log = log
        self._snapshots = snapshots
        self._chain = chain = replica_context.state.changes
        chain.on_difference, chain.on_extending = self._on_difference, self._record
        newest = log.recover(replica_context.node.log.has)
        self.replay_end = 0 if newest is None else newest.index
        """The last entry that earlier incarnations have recorded."""

        self.answered = 0 if newest is None else newest.answered
        """The newest entry whose replies this member has given to clients."""

        self.unchecked_until = 0
        """Entries up to here may have been executed by other user code than the present one."""

        self._has_user_code = user_code_of(replica_context.state.machine) is not None
        self._on_snapshot_loaded()

        self._has_accepted = False
        self._chain_known_from = 0
        if self.is_replaying:
            snapshots.refusal = REPLAYING  # the previous code may be unable to load a snapshot of this code
            # Only committed entries were applied. So the replay needs no leader.
            replica_context.node.log.commit = max(replica_context.node.log.commit, self.replay_end)

    @property
    def is_replaying(self) -> bool:
        return self.replica_context.state.applied < self.replay_end

    def expect(self, entry: Entry) -> None:
        """Call this before an entry up to `replay_end` is applied."""
        self._chain.expected = self.log.digests_of(entry.index, entry.term)

    def chain_at(self, index: int) -> int | None:
        """Return the value of the chain after an applied entry. None: this member does not know it."""
        if index >= self._chain.since:
            return self._chain.value
        following = self.log.first_from(index + 1)
        if following is None or index < max(following.chain_since, self._chain_known_from):
            return None
        return following.chain_before

    def digests_at(self, index: int) -> Digests:
        record = self.log.first_from(index)
        return record.digests if record is not None and record.index == index else {}

    def digests_for_archive(self, entries: list[Entry]) -> dict[int, Digests]:
        """Return the recorded digests of these entries, by index. Raises NotDone if this member is outvoted, so that
        another member writes the archive."""
        if self.replica_context.is_outvoted:
            raise NotDone(f"the data of member {self.replica_context.node.id} differs from that of a majority")
        if self.log.first_from(entries[0].index) is None:
            return {}
        found = {entry.index: self.log.digests_of(entry.index, entry.term) for entry in entries}
        return {index: digests for index, digests in found.items() if digests is not None}

    def void_from(self, index: int | None) -> None:
        """Let no replay be checked from this entry on. See `DigestLog.void_from`."""
        with self._reporting_errors():
            self.log.void_from(index)

    def allow_other_results(self, index: int) -> bool:
        """Let the next start execute the entries from `index` with other code. Return False if it cannot, because a
        snapshot or a client has their results."""
        if max(self._snapshots.newest_index, self.answered) >= index:
            return False
        self.void_from(index)
        return True

    def void_unanswered(self) -> None:
        """This member has executed entries with the wrong options, and its next start corrects that."""
        self.void_from(self.answered + 1)

    def _record(self, context: Context, digests: Digests) -> None:
        chain, index = self._chain, context.index
        if index <= self.replay_end:
            self._on_replayed(index)
            return
        try:
            self.log.append(DigestRecord(index, context.term, digests, chain.value, chain.since, self.answered))
        except OSError as error:  # a full disk stops no member
            self.replica_context.report(_WRITING, error)

    def _on_replayed(self, index: int) -> None:
        record = self.log.first_from(index)
        if record is not None and record.chain_before != self._chain.value:
            self._chain_known_from = index  # the records describe a state that this member no longer has
        if index == self.replay_end:
            self._end_replay()
            if self._has_accepted:
                self._snapshots.request(index)

    def _end_replay(self) -> None:
        if self._snapshots.refusal == REPLAYING:
            self._snapshots.refusal = ""

    def _on_difference(self, difference: ReplayDiffers) -> None:
        """The records stay as they are. So until a snapshot has the accepted state, each start must accept it again,
        and discards the same effects."""
        if self._has_accepted:
            return
        if difference.index != self.replica_context.settings.accept_replay:
            raise difference
        self._has_accepted = True
        self._set_unchecked_until(self.replay_end)
        self.replica_context.events.append(ReplayAccepted(difference.index, difference.commands))

    def _on_snapshot_loaded(self) -> None:
        """A low-level machine may have no chain, and a chain may come from an extension that was removed."""
        if self._has_user_code or self._chain.value:
            self._set_unchecked_until(self.replica_context.state.applied)

    def _set_unchecked_until(self, index: int) -> None:
        """A member that lacks these entries gets a snapshot, because it probably has the present code."""
        self.unchecked_until = self.replica_context.node.unreadable = index

    def on_tick(self, tick: Tick) -> None:
        if self._chain.last_index:
            with self._reporting_errors():
                self.log.prune(self.replica_context.node.log.snapshot_index)

    def on_restored(self) -> None:
        self.replay_end = self.answered = 0
        self._on_snapshot_loaded()
        self._end_replay()
        with self._reporting_errors():
            self.log.clear()

    @contextmanager
    def _reporting_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            self.replica_context.report(_WRITING, error)
