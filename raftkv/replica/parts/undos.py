"""What a member does about commands that are undone (`machine/undo.py`): it provides its snapshot and its log for the
rewind (`replica/rewind.py`), reports each undo, and begins its cooldown (`replica/undo_limits.py`)."""

from collections.abc import Iterator, Mapping
from contextlib import closing
from typing import Final

from raftkv.commands.replies import Reply
from raftkv.machine.batch import Batch
from raftkv.machine.interface import DEFERRED, Context
from raftkv.machine.meter import PartialWrite
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.rewind import Rewinder, Snapshot
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.replica.snapshots.slices import Slices
from raftkv.replica.state import LoggedEntry, commands_of
from raftkv.storage.digest_log import DigestLog

READ_ENTRIES: Final = 256
READ_BYTES: Final = 1024 * 1024


class Undos(Part):
    def __init__(
        self, replica_context: ReplicaContext, snapshots: Snapshots, digests: DigestLog, skipped: Mapping[int, int]
    ) -> None:
        """`skipped`, `digests`: see `Replica`."""
        super().__init__(replica_context)
        self._snapshots = snapshots
        self._digests = digests
        self._skipped = skipped
        self._limits = replica_context.admission.undo_limits
        self._rewinder = Rewinder(
            replica_context.state, self._newest_snapshot, self._entries_after, snapshots.begin_again
        )

    def _newest_snapshot(self) -> Snapshot | None:
        if (info := self._snapshots.newest) is None:
            return None

        def slices() -> Slices:
            with closing(self._snapshots.store.open(info)) as reader:
                yield from reader.slices()

        return Snapshot(info.meta, slices)

    def _entries_after(self, index: int) -> Iterator[LoggedEntry]:
        log = self.replica_context.node.log
        while index < log.commit:
            for entry in log.slice(index + 1, log.commit, READ_ENTRIES, READ_BYTES):
                index, is_skipped = entry.index, self._skipped.get(entry.index) == entry.term
                batch = commands_of(entry, is_skipped=is_skipped)
                yield LoggedEntry(entry, batch, is_skipped, self._digests.digests_of(index, entry.term))

    def on_undone(self, batch: Batch, context: Context, replies: list[Reply], taken_ms: int) -> None:
        """An entry with `Context.undone` is applied."""
        assert context.undone is not None
        subject, error = context.undone.subject, context.undone.error
        self.replica_context.state.meter.note_partial_write(
            PartialWrite(subject, error, context.index, context.date_ms, True)
        )
        self._snapshots.shorten_replay()
        # An entry that is replayed after a restart has had its cooldown.
        if context.index > self.replica_context.stored_index:
            # The machine defers all commands after the undone one, but the system machine executes its own.
            executed = batch.commands[: sum(reply is not DEFERRED for reply in replies)]
            self._limits.begin_cooldown(executed, batch.databases, taken_ms)

    def on_tick(self, tick: Tick) -> None:
        if self._limits.is_active:
            self._limits.end_cooldowns(tick.now_ms)
        if self._snapshots.newest is not None:
            self._rewinder.forget_until(self._snapshots.newest_index)
