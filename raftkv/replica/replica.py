"""One member's replica of a Raft group: consensus, state machine and log. No sockets, no clock, no awaits.

This class is the interface of the group. `tests/test_architecture.py` lists what each folder may use of it, mainly:

    submit        commands go in, and their `Responder` gets the replies
    waiting       a client waits until its command can be executed, and an event brings the reply
    keys          questions about keys. Each answer may be "not here" (`machine_info.py`)
    machine_info  what the state machine can do, and its figures (`machine_info.py`)
    status        everything that commands such as INFO show about the group (`status.py`)
    take_events   what happens apart from replies, such as a change of the leader (`events.py`)

Inputs are only noted. A turn then deals with everything that has gathered, not with one command at a time::

    submit / on_message / on_synced / on_tick      note what has arrived, and set `needs_turn` or `can_answer`
    turn:   waiting requests    -->  one entry for all writes | one read round for all reads | one message to the leader
            output of the core  -->  a write for the disk, messages for the other members
    apply:  committed entries   -->  state machine  -->  replies
            confirmed reads     -->  state machine  -->  replies

`needs_turn` and `can_answer` tell the driver (`runtime/driver.py`) when to call `turn` and `apply`. Most answers of
other members set only one of these flags, or neither.

A command meets these files, in this order. Every other capability is a part (`part.py`).

    request.py       requests wait for their turn, which pace.py chooses
    write_checks.py  the leader refuses what must not enter the log, mainly by admission.py
    proposer.py      writes enter the log
    reads.py         reads are answered, here and on the other members
    forwarding/      the other members ask the leader
    applier.py       committed entries are applied to the replicated state (state.py)
"""

from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import AbstractContextManager
from functools import partial
from random import Random

import msgspec

from raftkv.commands.command import ADMIN, WRITE, Command
from raftkv.errors import ProtocolError, StorageCorrupt
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.interface import StateMachine
from raftkv.machine.meter import Meter
from raftkv.raft.membership import Membership
from raftkv.raft.messages import AppendReply, Heartbeat, HeartbeatReply, RaftMessage
from raftkv.raft.node import Output
from raftkv.raft.state import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE
from raftkv.replica.admission import Admission
from raftkv.replica.announcer import Announcer
from raftkv.replica.applier import Applier
from raftkv.replica.callbacks import Callbacks
from raftkv.replica.changes.comparison import ChainComparison
from raftkv.replica.changes.recorder import ChangeRecorder
from raftkv.replica.deferral import estimating
from raftkv.replica.disk_speed import DiskSpeed
from raftkv.replica.events import Event, PeerConnected
from raftkv.replica.forwarding.leader_sync import LeaderSyncReceiver, LeaderSyncSender
from raftkv.replica.forwarding.receiver import ForwardReceiver
from raftkv.replica.forwarding.router import Router
from raftkv.replica.health import HealthExchange
from raftkv.replica.housekeeping import Housekeeping
from raftkv.replica.log_time import LogTime, Report
from raftkv.replica.machine_info import KeyQueries, MachineInfo
from raftkv.replica.machine_start import start_machine, stored_records
from raftkv.replica.moments import MomentClock
from raftkv.replica.outbound import Outbound
from raftkv.replica.part import Part, ReplicaContext, Tick
from raftkv.replica.part_ticks import PartTicks
from raftkv.replica.parts.backlog import ApplyBacklog
from raftkv.replica.parts.backups import Backups
from raftkv.replica.parts.blocking.clients import WaitingClients
from raftkv.replica.parts.blocking.queue import WaitingQueue
from raftkv.replica.parts.consistency_check import ConsistencyChecker, is_verify
from raftkv.replica.parts.contained_exceptions import ContainedExceptions
from raftkv.replica.parts.directories import Directories
from raftkv.replica.parts.disk_room import DiskRoom
from raftkv.replica.parts.edited_code import EditedCode
from raftkv.replica.parts.effects import Effects
from raftkv.replica.parts.eviction import Eviction
from raftkv.replica.parts.finalization import Finalization, is_finalize
from raftkv.replica.parts.lagging import Lagging
from raftkv.replica.parts.machine_config import MachineConfig
from raftkv.replica.parts.members import Members
from raftkv.replica.parts.moment_snapshots import MomentSnapshots
from raftkv.replica.parts.shedding import Shedding
from raftkv.replica.parts.stalls import Stalls
from raftkv.replica.parts.undos import Undos
from raftkv.replica.parts.users import RequiredUsers, UserChanges
from raftkv.replica.parts.view_upkeep import ViewUpkeep
from raftkv.replica.proposer import Proposer
from raftkv.replica.reads import FollowerReads, LeaderReads, ReadExecutor
from raftkv.replica.request import LONG_WEIGHT, Request
from raftkv.replica.retries import Retries
from raftkv.replica.role_events import RoleEvents
from raftkv.replica.settings import GroupSettings
from raftkv.replica.snapshots.file_jobs import Job
from raftkv.replica.snapshots.manager import Snapshots
from raftkv.replica.state import ReplicatedState, recover_node
from raftkv.replica.status import GroupStatus, PeerStatus
from raftkv.replica.system.machine import SystemMachine
from raftkv.replica.system.machine_record import MachineRecord
from raftkv.replica.system.state_hook import StateHook
from raftkv.replica.system.versions import Versions
from raftkv.replica.timeouts import BUSY_NS_MIN, Timeouts
from raftkv.replica.write_trials import TrialsAtLoad
from raftkv.slots import AutoSlots
from raftkv.storage.applying import Applying
from raftkv.storage.digest_log import DigestLog
from raftkv.storage.interface import LogStore, SnapshotStore, Write
from raftkv.wire.peer import PROTOCOL_VERSION, PeerMessage

NONE_SKIPPED: Mapping[int, int] = {}


class Turn(msgspec.Struct, gc=False):
    """The I/O that the driver must perform after `Replica.turn`.

    sequence, write: a disk write, and its number. Answer it with `on_synced(sequence)`.
    sends: (member, message) for each message that may leave at once.
    after_sync: messages that may leave only when all writes up to `sequence` are durable.
    jobs: work with files (`snapshots/file_jobs.py`). Answer each job with `Snapshots.on_job_done`.
    """

    sequence: int
    write: Write | None
    sends: Sequence[tuple[int, PeerMessage]]
    jobs: list[Job]
    after_sync: list[tuple[int, RaftMessage]]


class Replica(metaclass=AutoSlots):
    def __init__(
        self,
        member_id: int,
        members: Membership,
        *,
        machine: StateMachine,
        store: LogStore,
        snapshots: SnapshotStore,
        settings: GroupSettings,
        random: Random,
        now_ms: int,
        cluster_id: str = "",
        founders: Sequence[int] = (),
        report: Report = lambda _what, _error: None,
        applying: Applying | None = None,
        skipped: Mapping[int, int] = NONE_SKIPPED,
        digests: DigestLog | None = None,
        meter: Meter | None = None,
        read_clock: Callable[[], int] | None = None,
        state_hook: Callable[[SystemMachine], StateHook] | None = None,
        more_parts: Callable[[LeaderSyncSender], Sequence[Part]] = lambda _: (),
    ) -> None:
        """Load the newest snapshot and the log, and connect the parts. The log is applied later, by `apply`.

        members: the members that the cluster began with. Snapshot and log may have newer ones.
        founders: their IDs, if `members` omits this member because it has lost its data.
        report: called with exceptions that do not stop this member, of the machine and of work with snapshots.
        applying: the memory that `storage/applying.py` describes.
        skipped: index -> term of the entries that an operator has had skipped (`raftkv recover`). More may be added
            later.
        digests: what user code changed in earlier incarnations (`changes/`).
        meter: measures the commands. Without one they are only counted.
        read_clock: reads the monotonic clock. The process may be paused at any moment, so the last `on_clock` may be
            long ago. Deadlines and leases must not depend on it.
        state_hook, more_parts: make what a higher layer adds to the replicated state, and to the list of parts.

        Raises MemberFailed if the machine's `init` raises an exception, and StorageCorrupt if snapshot or log cannot be
        used.
        """
        self.machine = machine
        self.system_machine = system_machine = start_machine(machine, stored_records(store, snapshots, skipped))
        if state_hook is not None:
            system_machine.hook = state_hook(system_machine)
        self.meter = meter = Meter() if meter is None else meter
        meter.know(self.commands)
        meter.on_raised = report
        machine.use_meter(meter)
        time = LogTime(machine, report, now_ms, read_clock)
        self.state = state = ReplicatedState(machine, system_machine, members, time, meter, founders)
        newest = next(iter(snapshots.list()), None)
        if newest is not None:
            state.restore(snapshots, newest)
        self.node = node = recover_node(member_id, store, newest, state, settings.raft, random, now_ms)
        versions = Versions(member_id, lambda: node.members, machine, system_machine)
        self.admission = Admission(state, versions, settings, is_settled=lambda: state.applied == node.log.last_index)

        self.needs_turn = True
        """Whether `turn` has something to do, and then `apply`."""

        self.can_answer = False
        """Whether `apply` has something to do: entries are committed, or a read round may be confirmed."""

        self.events: list[Event] = []
        """The events that `take_events` has not returned yet."""

        links = Outbound()
        self.replica_context = replica_context = ReplicaContext(
            node=node,
            state=state,
            admission=self.admission,
            settings=settings,
            random=random,
            report=report,
            stored_index=node.log.last_index,
            ask_turn=partial(setattr, self, "needs_turn", True),
            links=links,
            moments=MomentClock(time, links, lambda: node.now_ms + self.health.clocks.best_ahead_ms),
            events=self.events,
        )
        self.message_order = replica_context.links.message_order
        self.awake_parts = replica_context.awake.keys()
        """A live view of the parts that have work."""

        self._part_ticks = PartTicks(replica_context)
        self._announced = RoleEvents(node, self.events)
        self._known_leader_id: int | None = None
        self._leads_in_term = 0
        """The newest term in which this member has led with all earlier entries applied."""

        self._build_request_path()
        self._build_other_parts(snapshots, digests or DigestLog(), skipped, cluster_id)
        self._list_parts(more_parts, partial(stored_records, store, snapshots, skipped))
        for part in replica_context.parts:
            replica_context.handlers.update(part.messages())
        if settings.raft.lease_drift_percent_max:
            replica_context.handlers[Heartbeat] = self._grant_lease
        proposals, forwarder, applying = self._proposer.proposals, self._router.forwarder, applying or Applying()
        self.applier = Applier(
            replica_context, proposals, forwarder, self._submit_again, applying, skipped, self.recorder, self._undos
        )

    def _build_request_path(self) -> None:
        """Create what writes and reads pass through, at the leader and at a follower."""
        replica_context, node, state = self.replica_context, self.node, self.state
        sync_sender, sync_receiver = LeaderSyncSender(replica_context), LeaderSyncReceiver(replica_context, node, state)
        self._sync_sender, self._sync_receiver = sync_sender, sync_receiver
        self._queue = WaitingQueue(replica_context, sync_sender, serve=lambda: self._proposer.serve_waiting())
        self.eviction = Eviction(replica_context, lambda: self.snapshots.taker)
        self.disk_speed = DiskSpeed(replica_context)
        self._announcer = Announcer(replica_context, self.disk_speed)
        proposer = Proposer(replica_context, self.eviction, self._queue, self._announcer)
        self._proposer: Proposer = proposer
        self._reader = ReadExecutor(replica_context)
        self.keys = KeyQueries(replica_context, self._reader)
        self.machine_info = MachineInfo(state, self.admission.versions.activation)
        self.reads = LeaderReads(replica_context, proposer.expiry, self._reader)
        self.follower_reads = FollowerReads(replica_context, self._reader)
        self.batches = (replica_context.pending.writes, replica_context.pending.reads, self.follower_reads.waiting)
        """The requests that wait for each other. The driver sets `has_spare_cpu` of their paces."""

        self.users = UserChanges(replica_context)
        required_users = RequiredUsers(self.users)
        self._timeouts = Timeouts(replica_context, self.reads, self.follower_reads, required_users)
        self.retries = Retries(replica_context, self._timeouts, self.users)
        self._submit_again = submit_again = replica_context.permissions.enforcing(estimating(self.submit, state))
        self._router = Router(
            replica_context,
            self.follower_reads,
            sync_receiver,
            required_users,
            self.retries,
            self.disk_speed,
            submit_again,
        )

    def _build_other_parts(
        self, snapshots: SnapshotStore, digests: DigestLog, skipped: Mapping[int, int], cluster_id: str
    ) -> None:
        """Create the remaining parts that other code refers to. `_list_parts` creates those that only get calls."""
        replica_context, proposer, sync_receiver = self.replica_context, self._proposer, self._sync_receiver
        self.waiting = WaitingClients(replica_context, self.node, sync_receiver, self.submit)
        self.health: HealthExchange = HealthExchange(replica_context)
        self.snapshots: Snapshots = Snapshots(replica_context, snapshots, self.health, cluster_id)
        self.moment_snapshots = MomentSnapshots(replica_context, proposer, self.snapshots)
        self.disk_room = DiskRoom(replica_context, self.health, self.snapshots)
        self._stalls = Stalls(replica_context, lambda: self.disk_room.is_enough)
        self.lagging = Lagging(replica_context, self.health, self._stalls)
        self.backlog = ApplyBacklog(replica_context, self.health, self.snapshots)
        self.backups = Backups(replica_context, self.snapshots)
        self.effects = Effects(replica_context, on_done=lambda: self.housekeeping.wake())
        self.recorder = ChangeRecorder(replica_context, digests, self.snapshots)
        self._comparison = ChainComparison(replica_context, self.recorder, self.snapshots, self.effects, sync_receiver)
        self.machine_config = machine_config = MachineConfig(
            replica_context, on_change=lambda: self.housekeeping.wake()
        )
        self.system_machine.options.before_reload = self.snapshots.interrupt
        self.housekeeping: Housekeeping = Housekeeping(replica_context, proposer, self.effects, machine_config)
        self._finalization = Finalization(replica_context, proposer, machine_config)
        self.consistency = ConsistencyChecker(replica_context, proposer, self.snapshots)
        self.members = Members(replica_context, self.snapshots.sender.offset_of, self.health.blank)
        self.shedding = Shedding(
            replica_context, self.follower_reads.waiting, self._router.forwarder, proposer.proposals
        )
        self._undos = Undos(replica_context, self.snapshots, self.recorder.log, skipped)

    def _list_parts(
        self,
        more_parts: Callable[[LeaderSyncSender], Sequence[Part]],
        records: Callable[[], Iterable[MachineRecord]],
    ) -> None:
        """Put all parts into the order in which they get their calls. `records` returns the stored machine records."""
        replica_context, proposer = self.replica_context, self._proposer
        sync_sender, sync_receiver = self._sync_sender, self._sync_receiver
        views = self.system_machine.loaded_extensions.views
        replica_context.parts += (
            Callbacks(replica_context),
            self.users,  # a leader must know a member's users before this member's first command
            self.health,  # a new leader sets the time before anything is proposed
            self.disk_room,
            self._stalls,
            self.lagging,  # after `disk_room`, which decides who rests
            self.backups,  # before `snapshots`, which cuts the log
            self.snapshots,
            self.moment_snapshots,
            self._undos,
            self.backlog,
            self.eviction,
            *([] if views is None else [ViewUpkeep(replica_context, views)]),
            self.effects,
            self.machine_config,
            self.housekeeping,
            self._finalization,
            ContainedExceptions(replica_context),
            self.consistency,
            self.recorder,
            self._comparison,  # after `recorder`, whose records a snapshot of the leader outdates
            self.members,
            Directories(replica_context, proposer),
            *more_parts(sync_sender),
            self.waiting,  # before `_queue`, so that the leader's own clients are served in the same turn
            self._queue,  # before `sync_sender`: a new leader empties its queue, and then asks who waits
            sync_sender,
            ForwardReceiver(replica_context, sync_sender, self.users, self.reads, self._announcer, self.submit),
            self._router,
            sync_receiver,  # after `waiting` and `_router`, which first see what an entry or a snapshot has settled
            proposer,
            self.shedding,
            self._timeouts,  # last, because other parts hand back requests that may be late
        )
        if (declared := declared_machine(self.machine)) is not None:
            formats = (each.format for each in records())
            replica_context.parts += (
                EditedCode(replica_context, self.snapshots),
                TrialsAtLoad(
                    replica_context, declared, formats, lambda: sync_receiver.is_current and sync_receiver.is_settled
                ),
            )

    # ---- the interface

    @property
    def applied(self) -> int:
        """The last applied entry."""
        return self.state.applied

    @property
    def leads(self) -> bool:
        return self.node.role is LEADER

    @property
    def leader_id(self) -> int | None:
        """The leader's ID, or None while this member knows no leader."""
        return self.node.leader_id

    @property
    def memory_is_full(self) -> bool:
        """Whether this member refuses commands that take more memory."""
        return self.admission.memory_is_full

    @property
    def commands(self) -> Mapping[bytes, Command]:
        """All commands that go through the group: the machine's, and raftkv's own replicated ones."""
        return {**self.machine.commands, **self.system_machine.commands}

    @property
    def uncounted(self) -> tuple[int, ...]:
        """The members whose data directory is not the listed one (`GroupStatus.uncounted`). Peers without a link are
        left out, because their token may be outdated."""
        node, linked = self.node, self.replica_context.links.connected
        return tuple(sorted(each for each in node.uncounted if each == node.id or each in linked))

    def status(self) -> GroupStatus:
        node, log = self.node, self.node.log
        peers = {}
        for peer in (peer for peer in node.peers if peer in node.members):
            progress = node.progress.get(peer) if self.leads else None
            match, next_ = (None, None) if progress is None else (progress.match, progress.next)
            version = self.admission.versions.known.get(peer)
            peers[peer] = PeerStatus(match, next_, self.health.matches.get(peer, 0), version)
        newest = self.snapshots.newest
        has_applied = self._sync_receiver.is_current and self._sync_receiver.is_settled
        return GroupStatus(
            member_id=node.id,
            role=node.role.value,
            term=node.term,
            leader_id=node.leader_id,
            membership=node.membership,
            quorum=node.quorum,
            uncounted=self.uncounted,
            transferring_to=node.transferring,
            first=log.snapshot_index + 1 if log.last_index else 0,
            last=log.last_index,
            synced=log.synced,
            commit=log.commit,
            commit_bound=node.commit_bound,
            applied=self.applied,
            peers=peers,
            clock_offsets_ms=self.health.clocks.offsets_ms,
            snapshot=None if newest is None else newest.meta.index,
            machine_version=self.machine.version,
            machine_version_in_force=self.system_machine.logged_version,
            sessions=len(self.system_machine.sessions.table),
            outbox=len(self.system_machine.outbox),
            verdict=self.consistency.check.last,
            differing=self.consistency.check.alarms,
            proposals_waiting=len(self._proposer.proposals.waiting),
            forwards_waiting=len(self._router.forwarder.in_flight),
            uncounted_bytes=self.eviction.uncounted_bytes,
            read_rounds=node.round,
            follower_reads=self.follower_reads.answered,
            has_disk_room=self.disk_room.is_enough,
            disk_stalled_ms=self._stalls.disk_ms,
            commits_stalled_ms=self._stalls.commits_ms,
            leader_silent_ms=self._stalls.leader_ms,
            backlog_ms=self.backlog.age_ms,
            stays_behind=self.backlog.stays_behind,
            is_replaying=self.replica_context.is_replaying,
            has_outdated_users=self.users.are_outdated,
            has_caught_up=has_applied and self.snapshots.receiver.reception is None and not node.has_forgotten,
            backups=self.backups.status,
            has_compared=not self._comparison.is_starting,
            is_outvoted=self.replica_context.is_outvoted,
            divergence=self._comparison.divergence,
        )

    def take_events(self) -> list[Event]:
        """The events since the last call, in order."""
        events = self.events.copy()
        self.events.clear()
        return events

    def submit(self, request: Request) -> None:
        """Queue a request for a later turn. Its responder gets the result.

        A READ without commands asks for the read index. On the leader, the responder gets no replies, and `applied` is
        the index. On other members, `on_encoded` brings the leader's index.
        """
        now_ms, pending, kind = self.node.now_ms, self.replica_context.pending, request.kind
        request.since_ms = now_ms
        request.since_work_ns = self.meter.work_ns
        if (request.weight if request.cost else request.size_bytes) <= LONG_WEIGHT:  # avoids a call per request
            self._timeouts.short_ms = now_ms
        if request.system:
            self.admission.has_system = True
        if kind is ADMIN:
            self.needs_turn = True
            pending.admin.append(request)
            return
        batch = pending.writes if kind is WRITE else pending.reads
        batch.on_arrived(request)
        if self.node.role is not LEADER or pending.writes.is_ready or pending.reads.is_ready:
            self.needs_turn = True

    @property
    def stall_ms_max(self) -> int:
        return self.replica_context.settings.stall_ms_max

    def announce_pauses_with(self, announcing: Callable[[], AbstractContextManager[None]]) -> None:
        """Set `ReplicaContext.announcing_pause`."""
        self.replica_context.announcing_pause = announcing

    def trigger_election(self) -> None:
        """Stand for election now, whoever leads. Raises LeaseInForce."""
        self.needs_turn = True
        self.node.trigger_election()

    # ---- inputs of the member

    def follow_settings(self, settings: GroupSettings) -> None:
        """Use these settings from now on. Only settings that CONFIG SET can change may differ."""
        self.replica_context.settings = settings
        for part in self.replica_context.parts:
            part.on_settings()

    @property
    def answers_writes(self) -> bool:
        """Whether clients may wait for the entries that this member applies."""
        forwarder = self._router.forwarder
        return self.node.role is LEADER or bool(forwarder.in_flight or forwarder.early or self.follower_reads.confirmed)

    @property
    def has_early_replies(self) -> bool:
        """Whether clients have the leader's replies to writes that this member has not applied yet."""
        return self._router.forwarder.early_index > self.state.applied

    def on_message(self, sender: int, message: PeerMessage) -> None:
        """Handle a message of another member. Raises ProtocolError if no member of this version sends such a message.
        The link then has to be closed."""
        kind, node = type(message), self.node

        # These replies reach the leader for each entry or read round. They usually need only `apply`, and no turn.
        if kind is AppendReply:
            node.on_message(sender, message)  # type: ignore[arg-type]
            self._on_acknowledged(sender)
            return
        if kind is HeartbeatReply:
            node.on_message(sender, message)  # type: ignore[arg-type]
            self.can_answer = self.can_answer or bool(self.reads.rounds)
            self.needs_turn = self.needs_turn or node.role is not LEADER
            if node.log.commit > self.state.applied:  # the sender may have committed first
                self._on_acknowledged(sender)
            return

        self.needs_turn = True
        handler = self.replica_context.handlers.get(kind)
        if handler is not None:
            handler(sender, message)
        elif isinstance(message, RaftMessage):
            node.on_message(sender, message)
            if node.snapshot_inputs:
                self.snapshots.take_inputs()
        else:
            raise ProtocolError(f"a {kind.__name__} does not belong on this link")

    def _grant_lease(self, sender: int, heartbeat: Heartbeat) -> None:
        """Handle a heartbeat that grants a lease: the leader relies on this member not to vote for a while. The clock
        is read first, because an old reading would end that time too early."""
        self.on_clock(self.state.time.read_clock())
        self.node.on_message(sender, heartbeat)

    def on_synced(self, sequence: int) -> None:
        """All disk writes up to number `sequence` are durable."""
        self.node.on_synced(sequence)
        if self.node.role is FOLLOWER and not self.node.entered:
            self.can_answer = self.can_answer or self.node.log.commit > self.state.applied
        else:
            self._on_acknowledged(self.node.id)

    def _on_acknowledged(self, member: int) -> None:
        """Set `can_answer` and `needs_turn` after `member`, which may be this one, has reported what its disk has. For
        a leader, such a report nearly always commits entries or changes nothing. Then no turn is needed."""
        node = self.node
        if node.log.commit > self.state.applied:
            self.can_answer = True
        progress = node.progress.get(member)
        if (
            node.role is not LEADER
            or node.entered  # this member has just been elected
            or (node.awaiting_commit and self.can_answer)  # a follower's clients wait for the commit index
            or (node.awaiting_commit and member == node.id and node.has_announcement_due)  # or for this sync
            or node.is_changing  # the next step of a change of the members may be due
            or node.transferring is not None  # the successor may have caught up
            or self.replica_context.links.sends  # messages wait
            or (progress is not None and progress.next <= node.log.last_index)  # the member can take more entries
        ):
            self.needs_turn = True

    def on_link_up(self, peer: int, machine_version: int = 1, protocol: int = PROTOCOL_VERSION) -> None:
        """There is a new link to `peer`. `machine_version`: the version of that member's state machine. `protocol`: the
        version of the messages that both members use."""
        self.needs_turn = True
        self._part_ticks.is_forced = True  # all members may now have a new version
        self.admission.versions.known[peer] = machine_version
        self.replica_context.links.on_up(peer, protocol)
        self.node.on_link_reset(peer)
        for part in self.replica_context.parts:
            part.on_link(peer, is_up=True)
        self.replica_context.events.append(PeerConnected(peer))

    def on_link_down(self, peer: int) -> None:
        self.needs_turn = True
        self.replica_context.links.on_down(peer)
        self.node.on_link_lost(peer)
        for part in self.replica_context.parts:
            part.on_link(peer, is_up=False)

    def on_clock(self, now_ms: int) -> None:
        """Set the time at which the following inputs arrive. Unlike `on_tick`, this fires no timeout."""
        if now_ms == self.node.now_ms:
            return
        if self.meter.longest_ns >= BUSY_NS_MIN or self._timeouts.held_until_ms:
            self._timeouts.hold_long(now_ms)
        self.node.on_clock(now_ms)
        self.state.time.on_clock(now_ms)
        pending = self.replica_context.pending
        for batch in self.batches:
            batch.expected.on_clock(now_ms, batch.clients)
        if (pending.writes.clients or pending.reads.clients) and self._can_begin:  # the pace may allow a batch by now
            self.needs_turn = True
        if self.follower_reads.waiting.clients and self.follower_reads.wants_turn:
            self.needs_turn = True

    def on_wall_clock(self, now_ms: int, date_ms: int) -> None:
        """Note a reading of the wall clock (`HealthExchange.on_date`)."""
        self.health.on_date(now_ms, date_ms)

    def on_disk_measured(self, *, has_room: bool) -> None:
        """Note whether this member's disk has room for entries (`parts/disk_room.py`)."""
        self.disk_room.on_measured(is_enough=has_room)

    def on_quiet(self) -> None:
        """Nothing has arrived for a moment, so batches stop waiting for more clients (`expected_clients.py`)."""
        self.replica_context.pending.on_quiet()
        if self.node.role is LEADER:
            begins = self.node.on_quiet() or (bool(self.replica_context.pending) and self._can_begin)
        else:
            self.follower_reads.waiting.on_quiet()
            begins = self.follower_reads.wants_turn
        self.needs_turn = self.needs_turn or begins

    def on_tick(self, now_ms: int) -> None:
        """Time has passed: see to elections and heartbeats. The parts get some of these ticks (`part_ticks.py`).
        `now_ms` never goes back."""
        self.needs_turn = True
        self.on_clock(now_ms)
        waited_ms, settings = self._timeouts.waited_until(now_ms), self.replica_context.settings
        parts = self._part_ticks.take_due(somebody_waits=not self.next_tick_ms)
        self.node.on_quiet()  # reads may keep the leader from ever being quiet
        self.node.on_tick(now_ms)
        if not parts:
            return
        tick = Tick(now_ms, waited_ms - self._timeouts.request_timeout_ms, waited_ms - settings.no_leader_wait_ms)
        for part in parts:
            part.on_tick(tick)

    @property
    def next_tick_ms(self) -> int:
        """When `on_tick` has to be called again. An idle replica needs ticks only for heartbeats and elections. 0: at
        the usual interval, because something is waiting, and may time out."""
        node, pending, follower_reads = self.node, self.replica_context.pending, self.follower_reads
        if (
            (self._proposer.proposals.waiting or self._router.forwarder.in_flight)  # writes are in flight
            or (self.reads.rounds or self.reads.confirmed)  # reads, at the leader
            or (follower_reads.waiting.clients or follower_reads.asked or follower_reads.confirmed)  # and elsewhere
            or (pending.writes.clients or pending.reads.clients or pending.admin)  # requests wait for their turn
            or self.replica_context.awake  # a part has work
            or self._part_ticks.is_forced
            or node.transferring is not None  # the successor has a time limit
            or (node.role is LEADER and node.has_commit_to_tell)  # followers lack the commit index
            or node.role in (CANDIDATE, PRE_CANDIDATE)  # the election has a time limit
            or self.applier.rests  # committed entries wait
        ):
            return 0
        return node.heartbeat_due_ms if node.role is LEADER else node.election_due_ms

    def close(self) -> None:
        """The member stops. Send the replies that wait for effects, and close the snapshots that are being sent."""
        self.effects.release_all()
        self.snapshots.sender.close()
        self.recorder.log.close()

    # ---- the turn

    def turn(self) -> Turn:
        """Process all inputs since the last turn, and return the disk write, messages and file jobs that result."""
        node, replica_context = self.node, self.replica_context
        if node.entered or node.leader_id != self._known_leader_id:
            self._on_role()
        if self.reads.rounds:
            self.reads.settle()
        if replica_context.awake or replica_context.pending.admin:
            self._poll_parts()
        self.needs_turn = False

        # Followers route their waiting requests. The leader makes an entry of the writes, and a round of the reads.
        pending = replica_context.pending
        if node.role is not LEADER:
            waits = pending.writes.clients or pending.reads.clients or pending.admin  # avoids a call per turn
            if (waits or self.follower_reads.waiting.clients) and not self.users.have_changed:
                self._router.route()
        elif replica_context.may_propose:
            if pending.writes.clients:
                self._proposer.propose()
            if pending.reads.clients and self.reads.may_begin:
                self.reads.begin()
        return self._take_output()

    def _take_output(self) -> Turn:
        """Collect the I/O that the core and the parts ask for, and report new leaders and members as events."""
        node, replica_context = self.node, self.replica_context
        try:
            output = node.take_output()
        except StorageCorrupt as error:
            output = _output_without_stored_entries(replica_context, error)
        write = None
        if output.entries or output.hard_state is not None or output.snapshot_position is not None:
            write = Write(output.hard_state, output.entries, output.snapshot_position)
        chunks = self.snapshots.chunks() if node.wanting_snapshot or self.snapshots.sender.transfers else ()
        jobs = self.snapshots.take_jobs() if self.snapshots.jobs else []

        if (node.role, node.term, node.leader_id) != self._announced.leadership:
            self._announced.on_leadership_changed()
        if node.members is not self._announced.members:  # by identity: a promotion leaves the set equal
            self._announced.on_members_changed()

        # With several shards, send the highest known moment first. Otherwise an entry that one of these messages causes
        # could get an earlier moment than its cause (`moments.py`).
        if replica_context.named_group and replica_context.links.sends:
            replica_context.links.sends[:0] = replica_context.moments.tell(replica_context.links.sends, node.leader_id)
        sends = replica_context.links.take(output, chunks) if replica_context.links.sends or chunks else output.now
        return Turn(output.sequence, write, sends, jobs, output.after_sync)

    def _on_role(self) -> None:
        """Notify the parts of a change of the leader or of this member's role. The role may have changed several times
        since the last turn. A new role also requeues the requests that it cannot serve."""
        node, pending = self.node, self.replica_context.pending
        entered, node.entered, self._known_leader_id = node.entered, [], node.leader_id
        if LEADER in entered:
            pending.reads.add_all(self.follower_reads.requeue())
        if entered and node.role is not LEADER:
            pending.requeue(pending.take_all())  # requests of other members go back to them
        for part in self.replica_context.parts:
            part.on_role(entered)

    def _poll_parts(self) -> None:
        """At the leader, give each ADMIN request to the part that executes it. Then poll the parts that are awake."""
        replica_context = self.replica_context
        if replica_context.pending.admin and self.node.role is LEADER:
            requests, replica_context.pending.admin = replica_context.pending.admin, []
            for request in requests:
                if is_finalize(request):
                    self._finalization.take(request)
                else:
                    (self.consistency if is_verify(request) else self.members).take(request)
        for part in replica_context.parts:
            if part in replica_context.awake and not part.poll():
                del replica_context.awake[part]

    def apply(self) -> bool:
        """Apply committed entries, then answer confirmed reads. `turn` comes first, so its messages and disk writes are
        in flight meanwhile. Returns whether there is more to do."""
        node, state, replica_context = self.node, self.state, self.replica_context
        self.can_answer = False
        if state.applied < node.log.commit and not self.applier.rests:
            self.applier.apply_committed()
        if self._router.forwarder.early:
            self._router.answer_early()

        # A new leader's state may lack committed writes until the first entry of its own term is applied.
        if node.role is LEADER and self._leads_in_term != node.term and state.applied >= node.term_start:
            self._leads_in_term = node.term
            for part in replica_context.parts:
                part.on_lead()
            self.needs_turn = True  # from now on, requests may enter the log

        # After an ACL change, return early, so that `Retries.reconsider` runs before any read is answered. Otherwise a
        # client could read with a permission that it has lost.
        if self.users.have_changed:
            self.users.have_changed = False
            self.needs_turn = self.can_answer = True
            return True
        if self.reads.rounds or self.reads.confirmed:
            self.reads.serve()
        if self.follower_reads.confirmed:
            self.follower_reads.serve()

        has_more = state.applied < node.log.commit and not self.applier.rests
        if replica_context.awake:
            has_more = replica_context.let_parts_work() or has_more
        self.can_answer = has_more
        if replica_context.links.sends or self.snapshots.jobs or self.reads.awaits_clock:
            self.needs_turn = True
        elif replica_context.pending.writes.clients or replica_context.pending.reads.clients:
            self.needs_turn = self.needs_turn or self._can_begin
        return has_more

    @property
    def _can_begin(self) -> bool:
        """Whether this leader may propose an entry or begin a read round for its waiting requests now."""
        writes = self.replica_context.pending.writes
        has_writes = writes.is_ready and self._proposer.has_room
        return self.replica_context.may_propose and (has_writes or self.reads.may_begin)


def _output_without_stored_entries(replica_context: ReplicaContext, error: StorageCorrupt) -> Output:
    """Take the core's output again after it has failed to read old entries for another member. The state in memory is
    sound, so a snapshot can take the place of the entries that are only on the disk."""
    node = replica_context.node
    replica_context.report("reading old entries for another member", error)
    node.unreadable = min(replica_context.state.applied, node.log.memory_first - 1)
    return node.take_output()
