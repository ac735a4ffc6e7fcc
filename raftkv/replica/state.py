"""The replicated state as of the last applied entry: the machine, raftkv's own state, the members and the time.

The state changes in only two ways, and both give the same state on every member: entries are applied one after another,
or a snapshot replaces the whole state. The replies, effects and other consequences on this member are the business of
`applier.py`. `log_time.py` explains the times of an entry.

`recover_node` creates the Raft core of a starting member. Its newest snapshot is restored already. The snapshot may
be ahead of the log, because the member may have stopped between receiving a snapshot and cutting its log. Then the log
is useless. The new log begins after the snapshot.
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from functools import partial
from random import Random
from typing import Final, NamedTuple

import msgspec

from raftkv.commands.replies import Reply
from raftkv.errors import BrokenInvariant, StorageCorrupt, WrongMachine
from raftkv.machine.batch import Batch
from raftkv.machine.declared.losses import tolerating_losses
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.interface import DEFERRED, Context, ReadContext, StateMachine
from raftkv.machine.meter import Mark, Meter
from raftkv.machine.return_values import call_for_change
from raftkv.machine.undo import Undone, UndoNeeded
from raftkv.machine.user_code import is_custom
from raftkv.raft.log import Log
from raftkv.raft.membership import Membership, decode_membership
from raftkv.raft.messages import Entry, EntryKind
from raftkv.raft.node import Node
from raftkv.raft.settings import RaftSettings
from raftkv.replica.changes.chain import ChangeChain, Digests
from raftkv.replica.log_time import ROUNDING_MS, LogTime
from raftkv.replica.moments import US_PER_MS, last_moment_of
from raftkv.replica.outcomes.applying import OutcomeApplier
from raftkv.replica.snapshots.slices import Slices, restore
from raftkv.replica.system.formats import FORMAT_0_6, FORMAT_0_17, FORMAT_0_18
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.machine_record import record_in
from raftkv.storage.interface import LogStore, SnapshotInfo, SnapshotMeta, SnapshotStore

CommandRange = tuple[int, int]
"""(start, stop): a range of an entry's commands that this member answers, and counts in its statistics."""

Extent = tuple[int, int]
"""(last applied entry, bytes of all entries that this member has applied since its start)"""

_Execute = Callable[[Context, list[list[bytes]]], list[Reply]]

_decode_batch: Final = msgspec.msgpack.Decoder(Batch).decode


def commands_of(entry: Entry, *, is_skipped: bool = False) -> Batch | None:
    """The commands of an entry, or None if it has none. An entry that cannot be decoded comes from a faulty leader. All
    members have it, so it must not stop them at each start. Of a skipped entry, only the time is left."""
    if entry.kind != EntryKind.COMMANDS:
        return None
    try:
        batch = _decode_batch(entry.data)
    except msgspec.DecodeError, UnicodeDecodeError:
        return None
    if is_skipped:
        return msgspec.structs.replace(
            batch, commands=[], databases={}, system=False, waiters=[], origins=[], outcome=None
        )
    return batch


class LoggedEntry(NamedTuple):
    """An entry that has been applied before, here or elsewhere.

    batch: its commands, or None. is_skipped: see `datadir/skipped_entries.py`.
    digests: what its replay must give (`changes/`). None: it is not checked.
    """

    entry: Entry
    batch: Batch | None
    is_skipped: bool
    digests: Digests | None = None

    @property
    def moment_us(self) -> int:
        """0 for an entry without commands."""
        return 0 if self.batch is None else moment_of_batch(self.batch)

    @property
    def date_ms(self) -> int:
        return self.moment_us // US_PER_MS


def date_of(entry: Entry) -> int:
    """The date under which the archive has an entry. 0 if it has no commands."""
    batch = commands_of(entry)
    return 0 if batch is None else moment_of_batch(batch) // US_PER_MS


def moment_of_batch(batch: Batch) -> int:
    """The batch's moment (`moments.py`). A batch without one gets the last moment of its date."""
    return batch.moment_us or last_moment_of(batch.date_ms or batch.time_ms)


class ReplicatedState:
    def __init__(
        self,
        machine: StateMachine,
        system_machine: SystemMachine,
        members: Membership,
        time: LogTime,
        meter: Meter,
        founders: Iterable[int] = (),
    ) -> None:
        """`members`: the members that the cluster began with. `meter`: measures the commands whose replies somebody
        waits for. `founders`: see `Replica`."""
        self.applied = 0
        """The last applied entry."""

        self.applied_bytes = 0
        """The size of all entries that were applied since the start of this member. Entries that took long count more
        (`REPLAYED_BYTES_PER_S` in `applier.py`)."""

        self.membership = members
        """The members as of `applied`. The consensus (`node.membership`) may know newer ones."""

        self._first_membership = members
        self._founders = tuple(sorted(founders)) or members.voters
        self.voters = self._founders
        """The voters that the machine is told, which must be the same on all members."""

        self.machine = machine
        self.system_machine = system_machine
        self.time = time
        self.meter = system_machine.meter = meter
        self.changes = ChangeChain()
        self.undone: dict[int, Undone] = {}
        """Index -> the command that is undone, for the entries that a rewind may pass."""

        self.rewind: Callable[[Undone], None] | None = None
        """Returns to the state from before the last applied entry (`rewind.py`). None: this machine cannot."""

        self._is_custom = is_custom(machine)
        declared = declared_machine(machine)
        self.outcomes = None if declared is None else OutcomeApplier(system_machine, declared)
        self._has_system_write = declared is not None and declared.__raftkv_declaration__.has_system_write
        self.owes_system_write = False
        """Whether a leader's next outcome has to call `handle_system_write`. Not part of the state."""

        self._before_format: list[Context] = []
        """The calls of a `Machine`'s `handle_system_write` that wait for the cluster's first record. Its data format
        tells whether every member makes them, or only the leader."""

    @property
    def snapshot_obstacle(self) -> str:
        """Why no snapshot may be taken now: it would lack something that later entries need. Empty if one may."""
        is_waiting = self._before_format or (self.outcomes is not None and self.outcomes.parts)
        return "the last entries take effect only with a later one" if is_waiting else ""

    def use_meter(self, meter: Meter) -> None:
        self.meter = self.system_machine.meter = meter
        self.machine.use_meter(meter)

    @property
    def records_changes(self) -> bool:
        return self.system_machine.format >= FORMAT_0_6

    @property
    def extent(self) -> Extent:
        """How much has been applied. It decides when a snapshot is due."""
        return self.applied, self.applied_bytes

    @property
    def is_new(self) -> bool:
        """Whether no entry with commands has been applied. The first one sets the version in force."""
        return not self.time.applied_ms  # every entry with commands has a time

    def apply(
        self, entry: Entry, batch: Batch, ranges: Sequence[CommandRange], *, keeps_replies: bool = False
    ) -> tuple[list[Reply], Context]:
        """Execute the commands of `entry`, which are in `batch`. `ranges`: the commands that this member answers, and
        counts in its statistics. `keeps_replies`: the replies are needed even without such commands.

        Returns the replies, and the context with the effects and with the clients that were served. Raises
        MachineTooOld, ReplayDiffers, and the exceptions of the machine."""
        if self._before_format:
            self._settle_system_writes(batch)
        self.applied = entry.index
        self.applied_bytes += len(entry.data)
        self.time.on_applied(entry.term, batch.time_ms, batch.date_ms or batch.time_ms, batch.date_lag_ms)
        context = self._context_of(entry, batch, wants_replies=keeps_replies or bool(ranges))
        self.time.applied_moment_us = batch.moment_us

        # Provisional watches take effect first. Otherwise EXEC would miss this entry's writes (`guards.py`).
        if batch.guard is not None and self.machine.__raftkv_watches__ is not None:
            self.machine.__raftkv_watches__.apply(batch.guard, batch.time_ms)

        execute = self._executor_of(entry, batch)
        hook = self.system_machine.hook
        is_watched = hook.watches_entries
        if is_watched:
            hook.before_entry()
        undone = None
        try:
            replies = self._execute_counted(execute, context, batch.commands, ranges)
        except UndoNeeded as needed:
            undone = needed.undone

        # A command, such as a script, has exceeded a limit after writing. Restore the previous state, and apply the
        # entry again, this time refusing that command. This is outside the except block, whose traceback would keep the
        # script's memory.
        if undone is not None:
            self._undo(entry, undone)
            return self.apply(entry, batch, ranges, keeps_replies=keeps_replies)

        if batch.outcome is None:
            self._record_consequences(context, is_watched=is_watched)
        if context.removed:
            self.time.on_keys_removed()
        return replies, context

    def _context_of(self, entry: Entry, batch: Batch, *, wants_replies: bool) -> Context:
        """Return the context of an entry's commands. Time and randomness come from the entry, so that every member and
        every replay gets the same result."""
        lag_ms = self.context_lag_ms(batch.date_lag_ms)
        context = Context(
            index=entry.index,
            term=entry.term,
            time_ms=batch.time_ms,
            seed=batch.seed,
            members=self.voters,
            databases=batch.databases,
            version=self.system_machine.version,
            wants_replies=wants_replies,
            date_ms=(batch.date_ms or batch.time_ms) + lag_ms,
            date_lag_ms=lag_ms,
            waiters=batch.waiters,
            memory_is_full=batch.memory_is_full,
            has_automatic_limit=batch.has_automatic_limit,
        )
        if self.system_machine.lineage.subclass or self.system_machine.version_offset:
            self._use_subclass_versions(entry, batch, context)
        if self.rewind is None:
            context.can_undo = False
        elif self.undone:
            context.undone = self.undone.get(entry.index)
        return context

    def _executor_of(self, entry: Entry, batch: Batch) -> _Execute:
        """Return the function that executes the commands of a batch, or applies their logged outcome."""
        if batch.outcome is None:
            return self.system_machine.handle_write if batch.system else self.system_machine.write_to_machine
        if self.outcomes is None:
            raise WrongMachine(f"a raftkv.Machine, and {self.machine.name!r} is none", "use that class")
        return partial(self.outcomes.apply, entry, batch)

    def _execute_counted(
        self, execute: _Execute, context: Context, commands: list[list[bytes]], ranges: Sequence[CommandRange]
    ) -> list[Reply]:
        """Execute the commands. Only those in `ranges` count in this member's statistics."""
        if not ranges:
            return execute(context, commands)
        if len(ranges) > 1 or ranges[0] != (0, len(commands)):  # some clients wait at other members
            return self._execute_mixed(execute, context, commands, ranges)
        mark = self.meter.begin()
        replies = execute(context, commands)
        if replies and replies[-1] is DEFERRED:
            self._count_own(mark, commands, replies, ranges)
        else:
            self.meter.end(mark, commands, replies)
        return replies

    def _record_consequences(self, context: Context, *, is_watched: bool) -> None:
        """Record the change digests and the effects of commands that this member has executed. `is_watched`: the hook
        was told of the entry's beginning."""
        if context.digests or self._is_custom or self.changes.expected is not None:
            self._check_changes(context)
        if is_watched:
            self.system_machine.hook.after_entry(context.index)
        if context.effects:
            self.system_machine.outbox.put_durable(context, self.system_machine.format)

    def _undo(self, entry: Entry, undone: Undone) -> None:
        """Rewind to the state before `entry`, and note the command that must be refused when it is applied again."""
        if entry.index in self.undone:
            raise BrokenInvariant(f"entry {entry.index} needs a second undo, for {undone.subject}")
        assert self.rewind is not None
        self.rewind(undone)
        self.undone[entry.index] = undone
        self.applied_bytes -= len(entry.data)

    def replay(self, logged: LoggedEntry) -> Context:
        """Apply an entry for which no client waits."""
        self.changes.expected = logged.digests
        if logged.batch is None:
            return self.apply_without_commands(logged.entry, tells_machine=not logged.is_skipped)
        return self.apply(logged.entry, logged.batch, ())[1]

    def _use_subclass_versions(self, entry: Entry, batch: Batch, context: Context) -> None:
        """Give `context` both versions of a subclass of the Redis machine: its own, and that of its base class."""
        system = self.system_machine
        if system.lineage.subclass:
            system.follow_writer(batch, entry.data)
        if system.version_offset:
            context.base_version, context.version = system.version, system.own_version

    def _execute_mixed(
        self, execute: _Execute, context: Context, commands: list[list[bytes]], ranges: Sequence[CommandRange]
    ) -> list[Reply]:
        """Execute commands of several members' clients. Each member's statistics have only its own clients."""
        mark = self.meter.begin()
        others = commands.copy()
        for start, stop in sorted(ranges, reverse=True):
            del others[start:stop]
        self.meter.others = set(map(id, others))
        try:
            replies = execute(context, commands)
        finally:
            self.meter.others = ()
        self._count_own(mark, commands, replies, ranges)
        return replies

    def _count_own(
        self, mark: Mark, commands: list[list[bytes]], replies: list[Reply], ranges: Sequence[CommandRange]
    ) -> None:
        """Like `Meter.end`, for the commands in `ranges`. A deferred command counts when it is executed."""
        own = [at for start, stop in ranges for at in range(start, stop) if replies[at] is not DEFERRED]
        self.meter.end(mark, [commands[at] for at in own], [replies[at] for at in own], among=len(commands))

    def apply_without_commands(self, entry: Entry, *, tells_machine: bool = True) -> Context:
        """Apply the first entry of a leader, or a change of the members. The machine is told who the members are, as in
        ExRaft, unless an operator has had this entry skipped, or it only lists the tokens of data directories."""
        self.applied = entry.index
        self.applied_bytes += len(entry.data)
        self.time.on_state_changed()
        if entry.kind == EntryKind.MEMBERSHIP:
            before, self.membership = self.membership, decode_membership(entry.data)
            tells_machine = tells_machine and not self.membership.has_new_tokens(before)
            self.voters = self.membership.voters
        context = Context(
            index=entry.index,
            term=entry.term,
            time_ms=self.time.applied_ms,
            seed=entry.index,
            members=self.voters,
            version=self.system_machine.own_version,
            wants_replies=False,
            date_ms=self.time.applied_date_ms + self.date_lag_ms,
            date_lag_ms=self.date_lag_ms,
        )
        context.base_version = self.system_machine.version
        if self.outcomes is not None:
            self.outcomes.on_term(entry.term)
        if tells_machine and self._has_system_write and self.is_new:
            self._before_format.append(context)
        elif tells_machine and self.system_machine.has_outcomes:
            self.owes_system_write = self._has_system_write
        elif tells_machine:
            self._tell_members(context)
        self._check_changes(context)
        self._put_effects_of_members(context)
        return context

    def _tell_members(self, context: Context) -> None:
        with tolerating_losses(self.system_machine.format < FORMAT_0_17):
            call_for_change(self.machine, "handle_system_write", "config", list(context.members), context)

    def _put_effects_of_members(self, context: Context) -> None:
        # Up to 0.5.0, these effects did not enter the outbox, and old entries must replay so. But an `@effect` method
        # stopped the member, so it needs no gate, and works in a cluster's first entry, which precedes the format.
        if context.has_declared_effects or self.system_machine.format >= FORMAT_0_6:
            self.system_machine.outbox.put_durable(context, self.system_machine.format)

    def _settle_system_writes(self, first: Batch) -> None:
        """Make the calls in `_before_format`, or leave them to the leader if the data format has outcomes. `first`: the
        cluster's first entry with commands, which records the format."""
        waiting, self._before_format = self._before_format, []
        records = filter(None, map(record_in, first.commands if first.system else ()))
        self.owes_system_write = any(each.format >= FORMAT_0_18 for each in records)
        for context in () if self.owes_system_write else waiting:
            self._tell_members(context)
            self._put_effects_of_members(context)

    def _check_changes(self, context: Context) -> None:
        """Check the entry's change digests, and add them to the chain (`changes/`). A custom machine runs in every
        entry, and after an edit it may change something in any of them."""
        changes = self.changes
        if context.digests or changes.expected is not None or (self._is_custom and changes.value):
            changes.on_executed(context, is_finalized=self.records_changes)

    def restore(self, store: SnapshotStore, info: SnapshotInfo) -> None:
        """Replace the whole state by a snapshot. Raises StorageCorrupt; the state is then unusable."""
        with closing(store.open(info)) as reader:
            self.restore_slices(info.meta, reader.slices())

    def restore_slices(self, meta: SnapshotMeta, slices: Slices) -> None:
        """Like `restore`, for a snapshot that is in no store."""
        restore(meta.index, slices, self.system_machine, self.machine)
        self.system_machine.hook.on_machine_restored()
        self.applied = meta.index
        self._before_format.clear()
        if self.outcomes is not None:
            self.outcomes.parts.clear()
        self.changes.on_restored(meta.index, meta.chain)
        self.membership = decode_membership(meta.membership)
        self.voters = self._founders if self.membership == self._first_membership else self.membership.voters
        self.time.on_applied(meta.term, meta.time_ms, meta.taken_ms, meta.date_lag_ms, is_sample=False)
        self.time.applied_moment_us = meta.moment_us

    @property
    def adds_date_lag(self) -> bool:
        """Whether the machine's present includes `Batch.date_lag_ms`."""
        return self.system_machine.format >= FORMAT_0_17

    def context_lag_ms(self, stored_lag_ms: int) -> int:
        """Return `Context.date_lag_ms` for an entry with this `Batch.date_lag_ms`."""
        return stored_lag_ms - ROUNDING_MS if self.adds_date_lag else 0

    @property
    def date_lag_ms(self) -> int:
        """`Context.date_lag_ms` as of the last applied entry."""
        return self.context_lag_ms(self.time.applied_date_lag_ms)

    @property
    def present_ms(self) -> int:
        """On the leader: the `Context.date_ms` of an entry that it would propose now."""
        return self.time.date_ms + self.context_lag_ms(self.time.date_lag_ms)

    def read_context(self, databases: Mapping[int, int]) -> ReadContext:
        time, lag_ms = self.time, self.date_lag_ms
        return ReadContext(time.now_ms, databases, time.applied_date_ahead_ms + lag_ms, self.applied, lag_ms)

    def meta(self, term: int, cluster_id: str) -> SnapshotMeta:
        """Describe a snapshot of the present state. `term`: the term of the last applied entry."""
        return SnapshotMeta(
            index=self.applied,
            term=term,
            time_ms=self.time.applied_ms,
            membership=self.membership.encode(),
            machine=self.machine.name,
            machine_version=int(self.machine.version),
            cluster_id=cluster_id,
            date_ms=self.time.applied_date_ms,
            date_lag_ms=self.time.applied_date_lag_ms,
            moment_us=self.time.applied_moment_us,
            chain=self.changes.value,
        )


def recover_node(
    member_id: int,
    store: LogStore,
    newest: SnapshotInfo | None,
    state: ReplicatedState,
    settings: RaftSettings,
    random: Random,
    now_ms: int,
) -> Node:
    """Create the Raft core of a starting member from its stored log. `newest`: the snapshot that `state` was restored
    from. Raises StorageCorrupt if the log does not continue that snapshot."""
    recovered = store.recovered
    if state.applied < recovered.snapshot_position[0]:
        raise StorageCorrupt(
            f"the log begins after entry {recovered.snapshot_position[0]}, and the newest snapshot ends at"
            f" {state.applied}. What to do: put the missing snapshot back, or have this member fetch everything anew"
            " (serve --rebuild yes --join HOST:PORT)"
        )
    log = Log(
        snapshot_position=recovered.snapshot_position,
        last_index=recovered.last_index,
        terms=recovered.terms,
        commit=recovered.hard_state.commit,
        read_stored=store.read,
        cache_bytes_max=settings.log_cache_bytes_max,
    )
    agrees = newest is None or log.has(newest.meta.index, newest.meta.term)
    if agrees:
        log.commit = max(log.commit, state.applied)
    memberships = [(index, decode_membership(data)) for index, data in recovered.memberships]
    node = Node(
        member_id,
        state.membership,
        later_memberships=[(index, each) for index, each in memberships if index > state.applied],
        hard_state=recovered.hard_state,
        log=log,
        settings=settings,
        random=random,
        now_ms=now_ms,
    )
    if newest is not None and not agrees:
        node.install_snapshot(newest.meta.index, newest.meta.term, state.membership)
    return node
