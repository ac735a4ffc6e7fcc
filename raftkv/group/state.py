"""The replicated state as of the last applied entry: the machine, raftkv's own state, the members and the time.

The state changes in only two ways, and both give the same state on every member: entries are applied one after another,
or a snapshot replaces the whole state. The replies, effects and other consequences on this member are the business of
`replica.py`.

**The two times of the log.** The leader chooses both for each entry.

*Running time* ends keys and sessions. It begins as Unix time. From then on it follows the monotonic clocks of the
members, so a date that is set forward or back can neither end a key early nor keep it alive. Each member knows how far
the running time is ahead of its own monotonic clock: it learns that from the entries, and once a second from the leader
(`Health`). So a new leader goes on where the previous one stopped.

The *date* is Unix time, as right as the members' clocks are together (`clocks.py`). It serves EXPIREAT, EXPIRETIME, and
everything that people read. The date of an entry is its running time plus a fixed difference, which the leader changes
only if the date would be wrong by more than DATE_ERROR_MS_MAX. So a client that sets a deadline as a date reads exactly
the same date back.

When all members start again, nobody knows the running time. Only then do dates move it: they tell how long the members
were down (`lead`).

A new leader proposes nothing before it has applied its first own entry, because only then does it know the newest time.
Keys vanish by the time of entries alone. If the running time has passed the machine's next deadline, the leader first
commits an empty batch with the new time, and then answers reads. Otherwise a client could see a key gone on one leader,
and back on the next.

`recover_node` begins the consensus of a member that starts. Its newest snapshot is restored already. The snapshot may
be ahead of the log, because the member may have stopped between receiving a snapshot and cutting its log. Then the log
is useless. The new log begins after the snapshot.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing
from random import Random
from typing import Final

import msgspec

from raftkv.commands.replies import Reply
from raftkv.errors import Fatal, StorageCorrupt
from raftkv.group.clocks import ClockSamples
from raftkv.group.snapshots.slices import Slices, restore
from raftkv.group.system.machine import SystemMachine
from raftkv.machine.interface import PUT_OFF, Batch, Context, StateMachine
from raftkv.machine.meter import Meter
from raftkv.raft.log import Log
from raftkv.raft.membership import Membership, decode_membership
from raftkv.raft.messages import Entry, EntryKind
from raftkv.raft.node import Node
from raftkv.raft.settings import RaftSettings
from raftkv.storage.interface import LogStore, SnapshotInfo, SnapshotMeta, SnapshotStore

Share = tuple[int, int]
"""Where the commands of an entry begin and end whose clients wait for the replies on this member."""

Extent = tuple[int, int]
"""(last applied entry, bytes of all entries that this member has applied since its start)"""

Report = Callable[[str, Exception], None]
"""Takes an exception that does not stop the member, and the name of the work that has raised it."""

_decode_batch: Final = msgspec.msgpack.Decoder(Batch).decode


def commands_of(entry: Entry, *, is_skipped: bool = False) -> Batch | None:
    """The commands of an entry, or None if it has none. An entry that cannot be decoded comes from a faulty leader. All
    members have it, so it must not stop them at each start. Of a skipped entry, only the time is left."""
    if entry.kind != EntryKind.COMMANDS:
        return None
    try:
        batch = _decode_batch(entry.data)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None
    return Batch(batch.time_ms, batch.seed, [], date_ms=batch.date_ms) if is_skipped else batch


def date_of(entry: Entry) -> int:
    """The date of an entry. 0 if it has no commands."""
    batch = commands_of(entry)
    return 0 if batch is None else batch.date_ms or batch.time_ms


class ReplicatedState:
    def __init__(
        self, machine: StateMachine, system_machine: SystemMachine, members: Membership, time: LogTime, meter: Meter
    ) -> None:
        """`members`: the members that the cluster began with. `meter`: measures the commands whose replies somebody
        waits for."""
        self.applied = 0
        """The last applied entry."""

        self.applied_bytes = 0
        """The size of all entries that were applied since the start of this member. Entries that took long count more
        (`REPLAYED_BYTES_PER_S` in `applier.py`)."""

        self.membership = members
        """The members as of `applied`. The consensus (`node.membership`) may know newer ones."""

        self.machine = machine
        self.system_machine = system_machine
        self.time = time
        self.meter = meter

    @property
    def extent(self) -> Extent:
        """How much was applied, for those who decide when to take a snapshot."""
        return self.applied, self.applied_bytes

    def apply(self, entry: Entry, batch: Batch, shares: Sequence[Share]) -> tuple[list[Reply], Context]:
        """Carry out the commands of `entry`, which are in `batch`. `shares`: the commands whose replies clients of this
        member wait for. Returns the replies, and the context with the effects and with the clients that were served.
        Raises MachineTooOld, and the exceptions of the machine."""
        self.applied = entry.index
        self.applied_bytes += len(entry.data)
        context = Context(
            index=entry.index,
            term=entry.term,
            time_ms=batch.time_ms,
            seed=batch.seed,
            members=self.membership.voters,
            databases=batch.databases,
            version=self.system_machine.version,
            wants_replies=bool(shares),
            date_ms=batch.date_ms,
            waiters=batch.waiters,
        )
        self.time.on_applied(context.time_ms, context.date_ms)
        carry_out = self.system_machine.handle_write if batch.system else self.machine.handle_write
        if shares:
            mark = self.meter.begin()
            commands = batch.commands
            replies = carry_out(context, commands)
            if len(shares) == 1 and shares[0] == (0, len(commands)) and not (replies and replies[-1] is PUT_OFF):
                self.meter.end(mark, commands, replies)
            else:
                own = [at for start, stop in shares for at in range(start, stop) if replies[at] is not PUT_OFF]
                self.meter.end(mark, [commands[at] for at in own], [replies[at] for at in own], among=len(commands))
        else:
            replies = carry_out(context, batch.commands)
        if context.removed:
            self.time.on_keys_removed()
        if context.effects:
            self.system_machine.outbox.put_durable(context)
        return replies, context

    def apply_without_commands(self, entry: Entry, *, tells_machine: bool = True) -> Context:
        """Apply the first entry of a leader, or a change of the members. The machine is told who the members are, as in
        ExRaft, unless an operator has had this entry skipped."""
        self.applied = entry.index
        self.applied_bytes += len(entry.data)
        self.time.on_state_changed()
        if entry.kind == EntryKind.MEMBERSHIP:
            self.membership = decode_membership(entry.data)
        context = Context(
            index=entry.index,
            term=entry.term,
            time_ms=self.time.applied_ms,
            seed=entry.index,
            members=self.membership.voters,
            version=self.system_machine.version,
            wants_replies=False,
            date_ms=self.time.applied_date_ms,
        )
        if tells_machine:
            self.machine.handle_system_write("config", list(self.membership.voters), context)
        return context

    def restore(self, store: SnapshotStore, info: SnapshotInfo) -> None:
        """Replace the whole state by a snapshot. Raises StorageCorrupt; the state is then unusable."""
        with closing(store.open(info)) as reader:
            self.restore_slices(info.meta, reader.slices())

    def restore_slices(self, meta: SnapshotMeta, slices: Slices) -> None:
        """Like `restore`, for a snapshot that is in no store."""
        restore(meta.index, slices, self.system_machine, self.machine)
        self.applied = meta.index
        self.membership = decode_membership(meta.membership)
        self.time.on_applied(meta.time_ms, meta.taken_ms)

    def meta(self, term: int, cluster_id: str) -> SnapshotMeta:
        """Describe a snapshot of the present state. `term`: the term of the last applied entry."""
        return SnapshotMeta(
            index=self.applied,
            term=term,
            time_ms=self.time.applied_ms,
            membership=self.membership.encode(),
            machine=self.machine.name,
            machine_version=self.machine.version,
            cluster_id=cluster_id,
            date_ms=self.time.applied_date_ms,
        )


STUCK_DEADLINE_MS: Final = 1000
"""How often a machine is told the time while its deadline has passed and does not move."""

DATE_ERROR_MS_MAX: Final = 100


class LogTime:
    def __init__(self, machine: StateMachine, report: Report, clock_ms: int) -> None:
        """`clock_ms`: the time on this member's monotonic clock."""
        self.now_ms = 0
        """The running time now. Never below the time of an entry that was applied or proposed here."""

        self.newest_ms = 0
        """The running time of the newest entry that was applied or proposed here."""

        self.applied_ms = 0
        """The running time of the last applied entry. Unlike `newest_ms`, it is the same on every member."""

        self.applied_date_ahead_ms = 0
        """The date of the last applied entry minus its running time."""

        self.date_ahead_ms = 0
        """The difference that this member, while it leads, adds to the running time of an entry to get its date."""

        self.is_known = False
        """Whether `now_ms` is right. After a start it lags by the time that this member was down, until another member
        tells the time, or this one leads."""

        self._clock_ms = clock_ms
        """The last time on this member's monotonic clock."""

        self._ahead_ms = 0
        """The running time minus the monotonic clock."""

        self._samples = ClockSamples()
        self._machine = machine
        self._report = report
        self._deadline_ms: int | None = None
        self._deadline_is_known = False
        """Whether the machine was asked for its deadline since the last entry. A leader needs the deadline in every
        turn."""

        self._told_deadline_ms: int | None = None
        """The machine's deadline when it was last told the time. It is not told again for the same deadline before
        `_tell_again_ms`."""
        self._tell_again_ms = 0
        self._said_stuck = False

    @property
    def applied_date_ms(self) -> int:
        """The date of the last applied entry."""
        return self.applied_ms + self.applied_date_ahead_ms

    @property
    def date_ms(self) -> int:
        """The date now, on the leader."""
        return self.now_ms + self.date_ahead_ms

    # ---- how the running time moves on

    def on_clock(self, clock_ms: int) -> None:
        """This member's monotonic clock shows `clock_ms`."""
        self._clock_ms = clock_ms
        now_ms = clock_ms + self._ahead_ms
        self.now_ms = now_ms if now_ms > self.newest_ms else self.newest_ms

    def on_applied(self, time_ms: int, date_ms: int) -> None:
        """An entry with these times, or a snapshot that ends with such an entry, is being applied."""
        self.applied_ms = time_ms
        self.applied_date_ahead_ms = date_ms - time_ms
        if time_ms > self.newest_ms:
            self.newest_ms = time_ms
            if time_ms > self.now_ms:
                self._advance_to(time_ms)
        self._deadline_is_known = False

    def on_told(self, time_ms: int, *, by_leader: bool) -> None:
        """Another member says that the running time is `time_ms`. The leader says so again and again. Otherwise a
        member whose monotonic clock runs a little too fast would end keys too early once it leads."""
        if by_leader or not self.is_known:
            self.is_known = True
            self._ahead_ms = self._samples.add(time_ms - self._clock_ms)
            self.on_clock(self._clock_ms)

    def lead(self, date_ms: int, date_ms_min: int) -> None:
        """This member leads from now on, and has applied all entries of earlier terms. `date_ms` is the date as far as
        it knows, and the date is probably not below `date_ms_min`."""
        self._told_deadline_ms = None  # the entry with this deadline may be lost
        self.newest_ms = self.applied_ms  # entries that it proposed when it led before may be lost, too
        if not self.is_known:
            self.is_known = True
            # A date before the date of the last entry proves nothing. The running time then goes on from that entry.
            # This also repairs old logs, whose only time was a date: it could be years ahead, and then stood still
            # until that date had come.
            #
            # The running time never moves ahead of the date here. Otherwise clocks that differ by seconds would add
            # these seconds again and again, if different members led after several breaks.
            down_ms = date_ms_min - self.applied_date_ms
            self._advance_to(max(self.now_ms, min(self.applied_ms + down_ms, date_ms_min)))
        self._samples.add(self._ahead_ms)  # otherwise one late message of the next leader would set the time back
        self.date_ahead_ms = self.applied_date_ahead_ms
        self.correct_date(date_ms)

    def _advance_to(self, time_ms: int) -> None:
        self.now_ms = time_ms
        self._ahead_ms = time_ms - self._clock_ms

    # ---- the times of new entries

    def correct_date(self, date_ms: int) -> None:
        """Use `date_ms`, the best date that this leader knows, for new entries, if their date would be too wrong
        otherwise."""
        if abs(date_ms - self.date_ms) > DATE_ERROR_MS_MAX:
            self.date_ahead_ms = date_ms - self.now_ms

    def stamp(self) -> int:
        """Returns the running time for an entry that is proposed now."""
        self.newest_ms = self.now_ms
        return self.now_ms

    # ---- the machine's deadline

    def on_state_changed(self) -> None:
        """The machine may have another deadline from now on."""
        self._deadline_is_known = False

    def on_keys_removed(self) -> None:
        """The machine is not stuck, even if its deadline stays: more keys may have this deadline than one entry
        removes."""
        self._told_deadline_ms = None

    def deadline_due(self) -> int | None:
        """The machine's deadline, if it has passed and the machine has to be told so by an entry."""
        if not self._deadline_is_known:
            self._deadline_ms = self._ask_machine()
            self._deadline_is_known = True
        deadline_ms = self._deadline_ms
        if deadline_ms is None or deadline_ms > self.now_ms:
            return None
        if deadline_ms == self._told_deadline_ms and self.applied_ms >= deadline_ms:
            # The machine was told, and its deadline has not moved, for example because `on_time` raises an exception.
            # Telling it in every turn would fill the log for ever. Reads need not wait, because nothing will change by
            # the time alone.
            if self.now_ms < self._tell_again_ms:
                return None
            if not self._said_stuck:
                self._said_stuck = True
                self._report("deadline_ms", ValueError(f"{deadline_ms} is past, and stays when its time is told"))
        else:
            self._said_stuck = False
        return deadline_ms

    def _ask_machine(self) -> int | None:
        """Ask the machine for its deadline. If it raises an exception, time changes nothing until the next entry.
        Otherwise each new leader would end at once."""
        try:
            return self._machine.deadline_ms()
        except (Fatal, MemoryError):
            raise
        except Exception as error:
            self._report("deadline_ms", error)
            return None

    def on_telling(self) -> None:
        """An entry is being proposed to tell the machine the time."""
        self._told_deadline_ms = self._deadline_ms
        self._tell_again_ms = self.now_ms + STUCK_DEADLINE_MS


def recover_node(
    member_id: int,
    store: LogStore,
    newest: SnapshotInfo | None,
    state: ReplicatedState,
    settings: RaftSettings,
    random: Random,
    now_ms: int,
) -> Node:
    """Begin the consensus of a member that starts. `newest`: the snapshot that `state` was restored from. Raises
    StorageCorrupt if the log does not continue it."""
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
