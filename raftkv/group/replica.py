"""One member's replica of a Raft group: consensus, state machine and log behind one call, `turn`. No sockets, no clock,
no awaits.

This class is the door of the group. Others use four things of it:

    submit       commands go in, and their `Responder` gets the replies
    wait         a client waits until its command can be carried out, and an event brings the reply
    status       everything that commands such as INFO show (`status.py`)
    take_events  what happens without anybody asking (`events.py`)

Inputs are only noted. A turn then deals with everything that has gathered, not with one command at a time::

    submit / on_message / on_synced / on_tick      note what has arrived, and set `needs_turn` or `can_answer`
    turn:   waiting requests    -->  one entry for all writes | one read round for all reads | one message to the leader
            output of the core  -->  a write for the disk, messages for the other members
    apply:  committed entries   -->  state machine  -->  replies
            confirmed reads     -->  state machine  -->  replies

Whoever drives the replica looks only at `needs_turn` and `can_answer`. Most answers of other members concern one of
them, or none.

The parts, in the order in which a command meets them:

    request.py              requests, and how long they wait
    proposer.py             writes enter the log, except those that must not
    reads.py                reads are answered, here and on the other members
    forwarding.py           on the other members: asks the leader; greetings.py  what a new leader changes there
    remote_replies.py       replies that the leader sends to other members
    outbound.py             messages to the other members
    state.py                the replicated state; system/ is what raftkv keeps beside the machine
    effects.py              what the machine wants done outside
    snapshots/              taken, sent, received and installed, a piece in each turn
    waiting_clients.py      clients whose command waits, such as BLPOP; waiting_queue.py  the leader's queue of them
    admin.py                changes of the members
    consistency_check.py    do all members have the same state? contained_exceptions.py  commands that raised exceptions
    health.py, clocks.py, disk_room.py    what members tell each other once a second
    eviction.py             keys are deleted when memory is full
    callbacks.py            the machine's callbacks outside the log
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from random import Random
from typing import Final

import msgspec

from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import Error, Reply
from raftkv.errors import ProtocolError, StorageCorrupt
from raftkv.group.parts.members import Admin
from raftkv.group.parts.callbacks import Callbacks, Report
from raftkv.group.parts.comparison import ComparisonMarks, ConsistencyCheck, StateDifference, StateHasher, is_verify
from raftkv.group.parts.contained_exceptions import ContainedExceptions
from raftkv.group.parts.disk_room import DiskRoom
from raftkv.group.parts.effects import EffectQueue
from raftkv.group.events import (
    ClientServed,
    Event,
    KeysChanged,
    MembersChanged,
    PeerConnected,
    Published,
    RoleChanged,
    SettingsChanged,
    WaitEnded,
)
from raftkv.group.parts.eviction import Eviction
from raftkv.group.forwarding import Forwarder, Router
from raftkv.group.greetings import Greeted, Greeter
from raftkv.group.parts.health import HealthExchange
from raftkv.group.outbound import Outbound
from raftkv.group.proposer import Admission, Housekeeping, Proposer
from raftkv.group.put_off import continued
from raftkv.group.reads import FollowerReads, LeaderReads, ReadExecutor
from raftkv.group.remote_replies import RemoteResponder
from raftkv.group.request import (
    LONG_BYTES,
    NO_LEADER,
    NO_QUORUM,
    OUTCOME_UNKNOWN,
    RIGHTS_CHANGED,
    PendingRequests,
    Request,
    Responder,
    answer,
    apart,
    by_age,
)
from raftkv.group.settings import GroupSettings
from raftkv.group.snapshots.file_jobs import Job
from raftkv.group.snapshots.manager import SnapshotManager
from raftkv.group.state import Effects, LogTime, ReplicatedState, Share, recover_node
from raftkv.group.status import GroupStatus, PeerStatus
from raftkv.group.system.machine import SystemMachine
from raftkv.group.system.versions import Versions
from raftkv.group.parts.waiting.clients import WaitingClients
from raftkv.group.parts.waiting.queue import WaitingQueue
from raftkv.machine.interface import IN_DATABASE_0, PUT_OFF, Batch, StateMachine
from raftkv.machine.meter import COMMIT, SNAPSHOT_SLICE, Meter
from raftkv.raft.membership import Membership, decode_membership
from raftkv.raft.messages import (
    AppendReply,
    Entry,
    EntryKind,
    HeartbeatReply,
    RaftMessage,
    SnapshotChunk,
    SnapshotReply,
)
from raftkv.raft.state import Progress, Role
from raftkv.settings import FRAME_SLACK_BYTES
from raftkv.storage.applying import Applying
from raftkv.storage.interface import LogStore, SnapshotInfo, SnapshotStore, Write
from raftkv.wire.peer import (
    HANDSHAKE,
    PROTOCOL_VERSION,
    Forward,
    ForwardRefused,
    ForwardReply,
    ForwardUnknown,
    Greeting,
    Health,
    KeysRead,
    MemoryExcess,
    PeerMessage,
    Pulse,
    StateDigest,
    UsersKnown,
    WaitReport,
    WaitsForgotten,
)

_WRITE = Kind.WRITE
_ADMIN = Kind.ADMIN
DEAF_MS_MIN = 300
"""After this time without a tick, the answers to waiting requests may still lie in the sockets."""

EXCUSED_MS = 1000
"""How long such a pause is an excuse. Further pauses within this time do not excuse the silence of others: a member
that is always busy must notice that its leader is dead, too."""

LOOK_INTERVAL_MS = 500
"""How often a member on which nobody waits sees to everything that is neither a heartbeat nor an election."""

APPLY_NS_MAX = 50_000_000
"""After this time, `apply` leaves further entries for its next call. A member that catches up must still take part in
elections, and a single entry may take as long as ten thousand others."""

REPLAYED_BYTES_PER_S = 4 * 1024 * 1024
"""Entries count at least this much in `ReplicatedState.applied_bytes` for each second that they take. Otherwise a log
of short but slow commands could grow for days before a snapshot is due, and a restart would take as long."""

REST = 3
"""After slow entries, a member that knows no leader applies nothing for REST times as long as they took. Otherwise
members that start together could not finish a handshake before all entries are applied, and nobody would lead."""

BUSY_MS_MIN = 50
SHORT_LATELY_MS = 2000
LONG_WAITS_MS_MAX = 1000

_FORWARDED_KINDS = frozenset({Kind.WRITE, Kind.READ, Kind.ADMIN})
_decode_batch = msgspec.msgpack.Decoder(Batch).decode
WAITING: Final = frozenset({Greeting, WaitReport, WaitsForgotten})
NONE_SKIPPED: Mapping[int, int] = {}


def _commands_of(entry: Entry) -> Batch | None:
    """The commands of an entry, or None if it has none. An entry that cannot be decoded comes from a faulty leader. All
    members have it, so it must not stop them at each start."""
    if entry.kind != EntryKind.COMMANDS:
        return None
    try:
        return _decode_batch(entry.data)
    except (msgspec.DecodeError, UnicodeDecodeError):
        return None


def _say_nothing(what: str, error: Exception) -> None:
    pass


class Turn(msgspec.Struct, gc=False):
    """What has to be done after a turn.

    sequence, write: a disk write, and its number. Answer it with `on_synced(sequence)`.
    sends: (member, message).
    after_sync: messages that may leave only when all writes up to `sequence` are durable.
    jobs: work with files (`snapshots/file_jobs.py`). Answer each job with `on_job_done`.
    """

    sequence: int
    write: Write | None
    sends: Sequence[tuple[int, PeerMessage]]
    jobs: list[Job]
    after_sync: list[tuple[int, RaftMessage]]


class Replica:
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
        report: Report = _say_nothing,
        applying: Applying | None = None,
        skipped: Mapping[int, int] = NONE_SKIPPED,
        meter: Meter | None = None,
    ) -> None:
        """members: the members that the cluster began with. Snapshot and log may have newer ones.
        report: called with exceptions that do not stop this member, of the machine and of work with snapshots.
        applying: the memory that `storage/applying.py` describes.
        skipped: index -> term of the entries that an operator has had skipped (`raftkv recover`). More may be added
            later.
        meter: measures the commands. Without one they are only counted.

        Raises MemberFailed if the machine's `init` raises an exception, and StorageCorrupt if snapshot or log cannot be
        used.
        """
        self.settings = settings
        self.machine = machine
        self._report = report
        self._callbacks = Callbacks(machine, report)
        self.system_machine = SystemMachine(machine)
        self._contained = ContainedExceptions(report)
        self.meter = Meter() if meter is None else meter
        self.meter.know(self.commands)
        self.meter.on_raised = report
        machine.use_meter(self.meter)
        self.state = state = ReplicatedState(
            machine,
            self.system_machine,
            members,
            LogTime(machine, report, now_ms),
            self._contained.on_raised,
            self.meter,
        )
        self._applying = applying or Applying()
        self._skipped = skipped
        self._cluster_id = cluster_id
        self.snapshots = SnapshotManager(
            snapshots,
            settings.snapshots,
            on_taken=self._cut_log,
            on_received=self._on_snapshot_received,
            tell=self._tell_snapshot_progress,
            report=report,
        )
        newest = self.snapshots.newest
        if newest is not None:
            state.restore(snapshots, newest)
        self.node = node = recover_node(member_id, store, newest, state, settings.raft, random, now_ms)
        self._tell_whether_new()
        self._callbacks.tell_role(Role.FOLLOWER)
        self.versions = Versions(member_id, lambda: node.members, machine, self.system_machine)
        self.admission = Admission(
            self.system_machine,
            self.versions,
            settings.outbox_max,
            settings.outbox_bytes_max,
            is_settled=lambda: state.applied == node.log.last_index,
            meter=self.meter,
        )
        if self._callbacks.judges_commands:
            self.admission.checks.append(self._callbacks.is_command)

        self._has_memory_to_free = False
        self._now_ms = now_ms
        self._ticked_ms = now_ms
        self._look_due_ms = now_ms
        self._deaf_ms = 0
        self._excused_until_ms = now_ms
        self._leader_busy_ms = self._leader_busy_until_ms = 0
        self._rests_until_ms = now_ms
        self._long_waits_until_ms = 0
        self._short_ms = now_ms - SHORT_LATELY_MS
        self._known_leader_id: int | None = None
        self.events: list[Event] = []
        """The events since the last `take_events`."""

        self._told_role: tuple[Role, int, int | None] = (Role.FOLLOWER, -1, None)
        self._told_members = node.members
        self._told_settings: Mapping[str, str] = {}
        self._told_users = 0
        self._users_known: dict[int, int] = {}
        """Member -> the entry with the last change of users that it has applied."""

        self.is_still_allowed: Callable[[Request], bool] = lambda _: True
        """Whether the clients of a request that has waited may still send its commands (`connections/accounts.py`)."""

        self._stored_index = node.log.last_index
        """The last entry that was in the log when this member started. It may have applied the entries up to this one
        before, and told its clients what they have published."""

        self._leads_in_term = 0
        """The newest term in which this member has led with all earlier entries applied."""

        self._links = Outbound()
        self.health = HealthExchange(node, self._links, state.time, settings.clock_offset_ms_max)
        self.disk_room = DiskRoom(node, self._links, self.health, self.admission, self.snapshots)
        self._pending = PendingRequests()
        self.needs_turn = True
        """Whether `turn` has something to do, and then `apply`."""

        self.can_answer = False
        """Whether `apply` has something to do: entries are committed, or a read round may be confirmed."""

        self.effects = EffectQueue(self.system_machine.outbox)
        self._greeted = Greeted(node, state, self._on_settled)
        self._waiting_clients = WaitingClients(
            node,
            self._greeted,
            self._tell_waiting,
            lambda event: self.events.append(event),
            self.versions.refusal,
        )
        self._reply_bytes_max = message_bytes_max = settings.frame_bytes_max - FRAME_SLACK_BYTES
        self._waiting_queue = WaitingQueue(node, state, self._tell_waiting, report, message_bytes_max)
        self._greeter = Greeter(node, self._links, self._tell_waiting, self._forget_requests_of)
        self.eviction = Eviction(node, state, self._links, settings.eviction)
        self._proposer = Proposer(
            node, state, self._pending, self.admission, self.eviction, settings, random, self._waiting_queue
        )
        self._proposals = self._proposer.proposals
        self._housekeeping = Housekeeping(state, self.versions, self.effects, settings.sessions, self._proposer, random)
        self._reader = ReadExecutor(machine, self.admission, state.time, report, self.meter)
        self._is_snapshot_due = False
        """Whether the log is so long that a snapshot should be taken. Each tick looks at this."""

        self.reads = LeaderReads(node, state, self._pending, self._proposer, self._reader)
        self.follower_reads = FollowerReads(lambda: state.applied)
        self._forwarder = Forwarder(random, self._reply_bytes_max)
        self._router = Router(
            node,
            self._pending,
            self.follower_reads,
            self._forwarder,
            self._greeted,
            self._links,
            self.admission,
            settings,
            has_effects=type(machine).run_effect is not StateMachine.run_effect,
        )
        self.admin = Admin(settings.joining_patience_ms, self.snapshots.sender.offset_of)
        self.state_hasher = StateHasher(self.system_machine, machine, report)
        self.consistency_check = ConsistencyCheck(member_id, settings.verify_interval_ms, settings.verify_patience_ms)
        self._comparison_marks = ComparisonMarks(
            node,
            self._links,
            self._proposer,
            self.snapshots.taker,
            self.state_hasher,
            self.consistency_check,
            stored_index=node.log.last_index,
        )

    def follow_settings(self, settings: GroupSettings) -> None:
        """Use these settings from now on. Only settings that CONFIG SET can change may differ
        (`connections/commands/config.py`)."""
        self.settings = self._proposer.settings = self._router.settings = settings
        self._housekeeping.limits = settings.sessions
        self.eviction.follow_settings(settings.eviction)
        self.admission.follow_settings(settings.outbox_max, settings.outbox_bytes_max)

    # ---- the door: status, and submit below

    @property
    def applied(self) -> int:
        """The last applied entry."""
        return self.state.applied

    @property
    def leads(self) -> bool:
        return self.node.role is Role.LEADER

    @property
    def leader_id(self) -> int | None:
        """None while this member knows no leader."""
        return self.node.leader_id

    @property
    def memory_is_full(self) -> bool:
        """Whether this member refuses commands that take more memory."""
        return self.admission.memory_is_full

    @property
    def commands(self) -> Mapping[bytes, Command]:
        """All commands that go through the group: the machine's, and raftkv's own replicated ones."""
        return {**self.machine.commands, **self.system_machine.commands}

    def steps_of(self, argv: list[bytes], database: int) -> int:
        """See `StateMachine.steps_of`. A RAFT.ONCE costs what the command in it costs."""
        return self.machine.steps_of(self.system_machine.inner(argv) or argv, database)

    def status(self) -> GroupStatus:
        node, log = self.node, self.node.log
        progress = node.progress if self.leads else {}
        newest = self.snapshots.newest
        return GroupStatus(
            member_id=node.id,
            role=node.role.value,
            term=node.term,
            leader_id=node.leader_id,
            membership=node.membership,
            quorum=node.quorum,
            transferring_to=node.transferring,
            first=log.snapshot_index + 1 if log.last_index else 0,
            last=log.last_index,
            synced=log.synced,
            commit=log.commit,
            applied=self.applied,
            peers={peer: self._status_of(peer, progress.get(peer)) for peer in node.peers if peer in node.members},
            clock_offsets_ms=self.health.clocks.offsets_ms,
            snapshot=None if newest is None else newest.meta.index,
            machine_version=self.machine.version,
            machine_version_in_force=self.system_machine.version,
            sessions=len(self.system_machine.sessions.table),
            outbox=len(self.system_machine.outbox),
            verdict=self.consistency_check.last,
            differing=self.consistency_check.alarms,
            proposals_waiting=len(self._proposals.waiting),
            forwards_waiting=len(self._forwarder.under_way),
            uncounted_bytes=self.eviction.uncounted_bytes,
            follower_reads=self.follower_reads.answered,
            has_disk_room=self.disk_room.is_enough,
        )

    def _status_of(self, peer: int, progress: Progress | None) -> PeerStatus:
        match, next_ = (None, None) if progress is None else (progress.match, progress.next)
        return PeerStatus(match, next_, self.health.matches.get(peer, 0), self.versions.known.get(peer))

    def others_know_users(self, index: int) -> bool:
        """Whether all members with a link to this one have applied the change of users in entry `index`."""
        return all(self._users_known.get(peer, 0) >= index for peer in self._links.connected)

    def _tell_users(self, peers: Iterable[int]) -> None:
        """Tell other members which change of users this one has applied last."""
        index = self.system_machine.users.index
        if index:
            for peer in peers:
                self._links.send(peer, UsersKnown(index))

    def take_events(self) -> list[Event]:
        """The events since the last call, in order."""
        events, self.events = self.events, []
        return events

    # ---- inputs

    def submit(
        self,
        kind: Kind,
        commands: list[list[bytes]],
        databases: Mapping[int, int],
        size_bytes: int,
        responder: Responder,
        system: bool = False,
        clients: int = 1,
    ) -> None:
        """Take in commands of one client, or of several `clients`.

        kind: WRITE, READ or ADMIN. There may be reads among writes. They then go through the log, and keep their place.
        databases: position of a command -> its database, if that is not 0.
        size_bytes: about how much room the commands take in an entry.
        responder: gets the result of all commands, once.
        system: whether any command is for raftkv's own state.

        A READ without commands asks for the read index. On the leader, the responder gets no replies, and `applied` is
        the index. On other members, `on_encoded` brings the leader's index.
        """
        request = Request(kind, commands, databases, size_bytes, responder, self._now_ms, system, None, clients)
        if size_bytes <= LONG_BYTES:
            self._short_ms = self._now_ms
        if system:
            self.admission.has_system = True
        if kind is _ADMIN:
            self.needs_turn = True
            self._pending.admin.append(request)
            return
        batch = self._pending.writes if kind is _WRITE else self._pending.reads
        batch.add(request)
        if batch.clients >= batch.expected or self.node.role is not Role.LEADER:
            self.needs_turn = True

    def wait(self, ticket: int, database: int, command: list[bytes]) -> None:
        """A client of this member begins to wait until the machine can carry out `command`.

        ticket: names the client in the whole cluster, and is never used again.
        command: may be a RAFT.ONCE. The reply is then kept, and a repeated command gets the same reply.

        Exactly one event tells what has become of the client: `ClientServed`, `WaitEnded` or `WaitLost`.
        """
        self.needs_turn = True
        # A member that has just started does not know yet which version is in force. It looks again before it tells the
        # leader.
        is_current = self.node.leader_id is not None and self.state.applied >= self.node.log.commit
        refusal = self.admission.refusal_of(command, by_version=is_current)
        if refusal is None:
            waiter = self.system_machine.waiter(ticket, database, command)
            refusal = self._callbacks.wait_refusal(waiter.command)
        if refusal is None:
            self._waiting_clients.begin(waiter)
        else:
            self.events.append(WaitEnded(ticket, refusal))

    def stop_waiting(self, ticket: int) -> None:
        """The client does not want to wait any longer, or its connection is closed. It may still be served until one of
        the three events has come."""
        self.needs_turn = True
        self._waiting_clients.stop(ticket)

    def read_dirty(self, commands: list[list[bytes]], databases: Mapping[int, int], now_ms: int) -> list[Reply]:
        """Answer reads from this member's present state, which may be behind."""
        self.state.time.on_clock(now_ms)
        return self._reader.read(commands, databases)

    def on_message(self, sender: int, message: PeerMessage) -> None:
        """Raises ProtocolError if no member of this version sends such a message. The link then has to be closed."""
        kind, node = type(message), self.node
        if kind is AppendReply:
            node.on_message(sender, message)  # type: ignore[arg-type]
            self._on_acknowledged(sender)
            return
        if kind is HeartbeatReply:
            node.on_message(sender, message)  # type: ignore[arg-type]
            self.can_answer = self.can_answer or bool(self.reads.requests)
            self.needs_turn = self.needs_turn or node.role is not Role.LEADER
            return
        self.needs_turn = True
        if kind is Forward:
            self._on_forward(sender, message)  # type: ignore[arg-type]
        elif kind is ForwardReply:
            self._forwarder.on_reply(sender, message, self.submit)  # type: ignore[arg-type]
        elif kind is ForwardRefused:
            self._on_refused(sender, message)  # type: ignore[arg-type]
        elif kind is ForwardUnknown:
            pass  # from a leader of version 0.2.0. This member's own time limit comes at the same time
        elif kind is StateDigest:
            self._comparison_marks.on_digest(sender, message)  # type: ignore[arg-type]
        elif kind is Health:
            self.health.on_message(sender, message)  # type: ignore[arg-type]
        elif kind is MemoryExcess or kind is KeysRead:
            self.eviction.on_message(sender, message)  # type: ignore[arg-type]
        elif kind in WAITING:
            self._on_waiting(sender, message)
        elif kind is UsersKnown:
            self._users_known[sender] = message.index  # type: ignore[union-attr]
        elif kind in HANDSHAKE:
            raise ProtocolError("a second handshake")
        elif kind is Pulse:
            raise ProtocolError("a pulse has a connection of its own")
        else:
            node.on_message(sender, message)  # type: ignore[arg-type]
            if node.snapshot_inputs:
                inputs, node.snapshot_inputs = node.snapshot_inputs, []
                for each in inputs:
                    self.snapshots.on_message(*each, self._now_ms)

    def _on_acknowledged(self, member: int) -> None:
        """`member`, which may be this one, has told what its disk has. For a leader, this nearly always commits entries
        or changes nothing. Then no turn is needed."""
        node = self.node
        if node.log.commit > self.state.applied:
            self.can_answer = True
        progress = node.progress.get(member)
        if (
            node.role is not Role.LEADER
            or node.entered
            or node.awaiting_commit
            or node.is_changing
            or node.transferring is not None
            or self.admin.changes
            or self._links.sends
            or (progress is not None and progress.next <= node.log.last_index)
        ):
            self.needs_turn = True

    def _tell_waiting(self, member: int, message: PeerMessage) -> None:
        """Send a message about waiting clients. The leader's own clients take the same way as those of the others."""
        if member == self.node.id:
            self._on_waiting(member, message)
        else:
            self._links.send(member, message)

    def _on_waiting(self, sender: int, message: PeerMessage) -> None:
        if isinstance(message, WaitReport):
            if self._greeter.has_greeted(sender, message.term, message.number):
                self._waiting_queue.on_report(sender, message)
        elif isinstance(message, Greeting):
            self._greeted.on_greeting(sender, message)
        elif isinstance(message, WaitsForgotten):
            self._waiting_clients.on_forgotten(message)

    def _on_settled(self) -> None:
        """It is certain what became of everything that this member has asked earlier leaders for."""
        self._try_again(self._forwarder.settle(self._greeted, self._links.connected))
        self._waiting_clients.on_settled()

    def _forget_requests_of(self, member: int) -> None:
        """Forget what another member has asked this leader for, unless it is in the log."""
        self._waiting_queue.forget_member(member)
        self._pending.writes.forget(
            lambda request: isinstance(request.responder, RemoteResponder) and request.responder.is_repeated_by(member)
        )

    def _on_forward(self, origin: int, message: Forward) -> None:
        if message.kind not in _FORWARDED_KINDS:
            raise ProtocolError(f"forwarded commands of kind {message.kind}")
        if message.databases and not 0 <= min(message.databases) <= max(message.databases) < len(message.commands):
            # Together with those of others, this would be the database of another client's command.
            raise ProtocolError(f"{len(message.commands)} forwarded commands, and databases for others")
        if message.life and not self._greeter.has_greeted(origin, message.term, message.greeting):
            return  # its sender sends them again when it has followed the newest greeting
        if self.node.role is not Role.LEADER:
            self._links.send(origin, ForwardRefused(message.request_id, self.node.leader_id))
            return
        users_index = self.system_machine.users.index
        if message.commands and self._users_known.get(origin, 0) < users_index:
            self._links.send(origin, ForwardRefused(message.request_id, self.node.id, users_index))
            return
        self.node.on_asked(origin)
        # The reply may leave only on the link that brought the commands. A restarted member counts its requests from 1
        # again, and would take an old reply for the answer to another client.
        send = partial(self._links.send_on, origin, self._links.number_of(origin))
        responder = RemoteResponder(
            origin,
            message,
            self._reply_bytes_max,
            send,
            lambda: self.state.applied,
        )
        size_bytes = max(message.size_bytes, sum(map(len, map(b"".join, message.commands))))
        self.submit(Kind(message.kind), message.commands, message.databases, size_bytes, responder, message.system)

    def _on_refused(self, sender: int, message: ForwardRefused) -> None:
        requests = self._forwarder.on_refused(sender, message)
        self._router.users_needed = max(self._router.users_needed, message.users_index)
        self._try_again(requests)

    def reconsider(self) -> None:
        """Ask `is_still_allowed` about all waiting requests, because users have changed. A member that was behind has
        let its clients send them by older rules."""
        since_ms = self._now_ms + 1
        waiting = self._pending.give_up_older_than(since_ms) + self.reads.give_up_older_than(since_ms)
        self._try_again(waiting + self.follower_reads.give_up_older_than(since_ms))

    def _try_again(self, requests: list[Request]) -> None:
        """These requests were certainly not carried out."""
        self.needs_turn = True
        patience_ms = self._deaf_ms + self.settings.no_leader_wait_ms + self.settings.request_timeout_ms
        late, requests = by_age(requests, self._now_ms - patience_ms)
        for request in late:
            request.responder.on_not_done(NO_QUORUM)
        for request in requests:
            if request.responder.remote or self.is_still_allowed(request):
                self._pending.requeue([request])
            elif request.clients > 1:
                self._try_again(apart(request))
            else:
                request.responder.on_not_done(RIGHTS_CHANGED)

    def on_link_up(self, peer: int, machine_version: int = 1, protocol: int = PROTOCOL_VERSION) -> None:
        """There is a new link to `peer`. `machine_version`: the version of that member's state machine. `protocol`: the
        version of the messages that both members use."""
        self.needs_turn = True
        self._look_due_ms = 0  # all members may now have a new version
        self.versions.known[peer] = machine_version
        self._users_known[peer] = 0
        self._links.on_up(peer, protocol)
        self._tell_users([peer])
        self.health.on_link_up(peer)
        self.node.on_link_reset(peer)
        self.snapshots.sender.on_link_up(peer)
        self._greeter.on_link_up(peer)
        self.events.append(PeerConnected(peer))

    def on_link_down(self, peer: int) -> None:
        self.needs_turn = True
        self._links.on_down(peer)
        self.node.on_link_lost(peer)
        self.consistency_check.on_gone(peer)
        self.snapshots.sender.on_link_down(peer)
        self._greeter.on_link_down(peer)

    def on_synced(self, sequence: int) -> None:
        """All disk writes up to number `sequence` are durable."""
        self.node.on_synced(sequence)
        self._on_acknowledged(self.node.id)

    def on_clock(self, now_ms: int) -> None:
        """Inputs from here on arrive at `now_ms`. Nothing else happens yet."""
        if now_ms == self._now_ms:
            return
        if now_ms - self._now_ms >= BUSY_MS_MIN or self._long_waits_until_ms:
            self._hold_long(now_ms)
        self._now_ms = now_ms
        self.node.on_clock(now_ms)
        self.state.time.on_clock(now_ms)

    def _hold_long(self, now_ms: int) -> None:
        """A member that was busy leaves as much time to short requests, if there are any. A short write needs five
        turns of several members. Otherwise each of these turns could wait for another long command."""
        batches = (self._pending.writes, self._pending.reads, self.follower_reads.waiting)
        busy_ms = now_ms - self._now_ms
        if busy_ms >= BUSY_MS_MIN and self._now_ms - self._short_ms < SHORT_LATELY_MS and not self.next_tick_ms:
            self._long_waits_until_ms = now_ms + min(busy_ms, LONG_WAITS_MS_MAX)
        elif now_ms >= self._long_waits_until_ms:
            self._long_waits_until_ms = 0
        for batch in batches:
            batch.holds_long = self._long_waits_until_ms > 0

    def on_date(self, now_ms: int, date_ms: int) -> None:
        """This member's clock showed the date `date_ms` (Unix time), and right after that the monotonic clock showed
        `now_ms`. Call this before any link is up, and then with each tick."""
        self.health.clocks.on_date(self.node.id, date_ms - now_ms)

    def trigger_election(self) -> None:
        """Stand for election now, whoever leads. Raises LeaseInForce."""
        self.needs_turn = True
        self.node.trigger_election()

    def on_job_done(self, job: Job, result: object, error: Exception | None = None) -> None:
        """A job of `Turn.jobs` was carried out, or has raised an OSError or StorageCorrupt."""
        self.needs_turn = True
        if error is None:
            job.then(result)
        else:
            job.failed(error)

    def on_effect_ended(self, effect_id: str, well: bool) -> None:
        """An effect from `effects.take_due` was carried out, or has failed."""
        self.needs_turn = True  # a reply that has waited for the effect may go to another member
        if self.effects.on_ended(effect_id, well):
            self._housekeeping.are_due = True

    def on_disk_measured(self, *, is_enough: bool) -> None:
        """The disk of this member was measured. `is_enough`: whether it has room for entries."""
        self.needs_turn = True
        self.disk_room.on_measured(is_enough=is_enough)

    def on_quiet(self) -> None:
        """Nothing has arrived for a moment. Waiting requests should go now."""
        self._pending.on_quiet()
        if self.node.role is Role.LEADER:
            somebody_waits = bool(self._pending or self._waiting_queue.clients)
            begins = self.node.on_quiet() or (somebody_waits and self._can_begin)
        else:
            self.follower_reads.on_quiet()
            begins = self.follower_reads.wants_turn
        self.needs_turn = self.needs_turn or begins

    def on_tick(self, now_ms: int) -> None:
        """Time has passed: see to elections and heartbeats. See to all the rest, too, if somebody waits, or if that was
        not done lately. `now_ms` never goes back."""
        self.needs_turn = True
        self.on_clock(now_ms)
        waited_ms = now_ms - max(self._deaf_for(now_ms), self._leader_busy_for(now_ms))
        if now_ms < self._look_due_ms and self.next_tick_ms and self.state.time.deadline_due() is None:
            self.node.on_tick(now_ms)
        else:
            self._look_due_ms = now_ms + LOOK_INTERVAL_MS
            self._look_around(now_ms, waited_ms)

    def _look_around(self, now_ms: int, waited_ms: int) -> None:
        """Do everything that depends on the time. `waited_ms`: the present time minus the time during which this member
        could hear nobody. Requests that arrived long before that have waited too long."""
        self._housekeeping.are_due = True
        self.on_quiet()
        self._is_snapshot_due = self.snapshots.is_due(now_ms, self.state.extent)
        if self.state_hasher.under_way:
            self.state_hasher.on_tick(is_awaited=self._is_snapshot_due)
        self._has_memory_to_free = self.machine.free_memory()
        self.node.on_tick(now_ms)
        self.health.on_tick()
        self.eviction.on_tick(now_ms)
        self.disk_room.on_tick(self.applied)
        self._router.applies_entries = self.disk_room.is_enough
        if self._contained.take_request(now_ms):
            self.submit(_ADMIN, [[b"RAFT.VERIFY"]], IN_DATABASE_0, 0, self._contained)
        timed_out_ms = waited_ms - self.settings.request_timeout_ms
        self._proposals.give_up_older_than(timed_out_ms)
        self.admin.give_up_older_than(timed_out_ms)
        self._cut_log()
        self.effects.release_older_than(timed_out_ms)
        self._waiting_queue.on_tick()
        self._greeted.on_leader()  # the term may have changed without the leader
        self._waiting_clients.give_up(timed_out_ms, waited_ms - self.settings.no_leader_wait_ms)
        self._pending.requeue(self._forwarder.give_up_older_than(timed_out_ms))
        for request in self.follower_reads.give_up_older_than(timed_out_ms):
            request.responder.on_not_done(NO_QUORUM)
        if self.node.role is Role.LEADER:
            # A quorum may still answer while its disks hang. It deposes nobody, and these requests would wait for ever.
            self._refuse_older_than(timed_out_ms, NO_QUORUM)
        else:
            self._refuse_older_than(waited_ms - self.settings.no_leader_wait_ms, NO_LEADER)

    @property
    def next_tick_ms(self) -> int:
        """When `on_tick` has to be called again. 0: at the usual interval, because somebody waits, perhaps for
        too long. Otherwise only heartbeats and elections depend on the time."""
        node, pending = self.node, self._pending
        if (
            self._proposals.waiting
            or self.reads.requests
            or self.reads.confirmed
            or pending.writes.clients
            or pending.reads.clients
            or pending.admin
            or self._forwarder.under_way
            or self._has_memory_to_free
            or self.eviction.next_deletion is not None
            or self.admin.changes
            or self.follower_reads.waiting.clients
            or self.follower_reads.asked
            or self.follower_reads.confirmed
            or self.state_hasher.under_way
            or self.snapshots.is_busy
            or self.consistency_check.mark
            or self.consistency_check.requests
            or self.effects.held
            or node.transferring is not None
            or (node.role is Role.LEADER and node.has_commit_to_tell)
            or node.role in (Role.CANDIDATE, Role.PRE_CANDIDATE)
            or self._rests
        ):
            return 0
        return node.heartbeat_due_ms if node.role is Role.LEADER else node.election_due_ms

    def _deaf_for(self, now_ms: int) -> int:
        """How long this member could hear no answer, because it was too busy or stopped, if that was just now. Waiting
        requests are given this time in addition. Otherwise their clients would get -UNKNOWN while the answers lie in
        the sockets."""
        pause_ms = now_ms - self._ticked_ms
        self._ticked_ms = now_ms
        is_excused = now_ms <= self._excused_until_ms
        if pause_ms >= DEAF_MS_MIN:
            self._deaf_ms = pause_ms
            if not is_excused:
                self._excused_until_ms = now_ms + EXCUSED_MS
                self.node.on_deaf(now_ms)
        elif not is_excused:
            self._deaf_ms = 0
        return self._deaf_ms

    def _leader_busy_for(self, now_ms: int) -> int:
        """How long the leader was too busy to answer, if that was just now. Its clients wait, and so do those of the
        others."""
        busy_ms = self.node.leader_busy_ms
        if busy_ms >= DEAF_MS_MIN:
            self._leader_busy_ms, self._leader_busy_until_ms = busy_ms, now_ms + EXCUSED_MS
        elif now_ms > self._leader_busy_until_ms:
            self._leader_busy_ms = 0
        return self._leader_busy_ms

    def _refuse_older_than(self, since_ms: int, error: Error) -> None:
        """Refuse requests that arrived before `since_ms`, and that are neither in the log nor on their way to another
        member. They are certainly not carried out."""
        late = self._pending.give_up_older_than(since_ms)
        for request in late + self.reads.give_up_older_than(since_ms):
            request.responder.on_not_done(error)

    # ---- the turn

    def turn(self) -> Turn:
        """Do everything that the inputs have made possible."""
        node = self.node
        self.needs_turn = False
        if node.entered:
            self._on_entered()
        if node.leader_id != self._known_leader_id:
            self._on_other_leader(node.leader_id)
        if self.reads.requests:
            self.reads.settle()
        if self._waiting_clients.has_news:
            self._waiting_clients.report()
        if node.role is Role.LEADER:
            self._lead()
        elif self._pending or self.follower_reads.waiting.clients:
            users = self.system_machine.users.index
            if users == self._told_users:  # otherwise a snapshot has brought other users, and `reconsider` comes first
                self._router.route(self._now_ms, users)
        if self.admin.changes:
            self.admin.settle(node)
        try:
            output = node.take_output()
        except StorageCorrupt as error:
            # The state in memory is sound, so a snapshot can take the place of the entries that are only on the disk.
            self._report("reading old entries for another member", error)
            node.unreadable = min(self.state.applied, node.log.memory_first - 1)
            output = node.take_output()
        write = None
        if output.entries or output.hard_state is not None or output.snapshot_position is not None:
            write = Write(output.hard_state, output.entries, output.snapshot_position)
        chunks = self._chunks_to_send() if node.wanting_snapshot or self.snapshots.sender.transfers else ()
        jobs = self.snapshots.take_jobs() if self.snapshots.jobs else []
        if (node.role, node.term, node.leader_id) != self._told_role or node.members is not self._told_members:
            self._tell_changes()
        sends: Sequence[tuple[int, PeerMessage]] = output.now
        if self._links.sends or chunks:
            sends = self._links.take(output, chunks)
        return Turn(output.sequence, write, sends, jobs, output.after_sync)

    def _tell_changes(self) -> None:
        """Make events of another role, term, leader or membership."""
        node = self.node
        role = (node.role, node.term, node.leader_id)
        if role != self._told_role:
            self._told_role = role
            self.events.append(RoleChanged(node.role.value, node.term, node.leader_id))
        if node.members is not self._told_members:
            self._told_members = node.members
            self.events.append(MembersChanged())

    def _on_entered(self) -> None:
        """The core has changed its role since the last turn, perhaps several times."""
        entered, self.node.entered = self.node.entered, []
        for role in entered:
            self._callbacks.tell_role(role)
        if Role.LEADER in entered:
            self._housekeeping.on_elected()
            self.eviction.forget()
            self._pending.reads.add_all(self.follower_reads.requeue())
        if self.node.role is not Role.LEADER:
            self._waiting_queue.clear()
            self._pending.requeue(self._pending.take_all())  # requests of other members go back to them
            self.consistency_check.on_not_leading()

    def _on_other_leader(self, leader_id: int | None) -> None:
        self._known_leader_id = leader_id
        self._greeted.on_leader()
        self._router.users_needed = 0  # a faulty leader may have asked for an entry that never comes

    def _lead(self) -> None:
        node, pending = self.node, self._pending
        if pending.admin:
            for request in pending.admin:
                (self.consistency_check if is_verify(request) else self.admin).take(request)
            pending.admin.clear()
        if self.state.applied < node.term_start or node.transferring is not None:
            return  # this leader does not know yet which entries are committed, or is about to step down
        if self._housekeeping.are_due:
            self._housekeeping.propose()
            self._comparison_marks.lead(self._now_ms, self.state.time.date_ms)
            self._proposer.make_room()
            self._proposer.tell_deadline()
        if pending.writes.clients:
            self._proposer.propose()
        if self._waiting_queue.clients:
            self._proposer.serve_waiting()
        if pending.reads.clients and self.reads.may_begin:
            self.reads.begin()

    def _chunks_to_send(self) -> list[tuple[int, SnapshotChunk]]:
        """Pieces of a snapshot for members that need entries which the log no longer has."""
        node = self.node
        wanting = [peer for peer in node.wanting_snapshot if peer in self._links.connected]
        newest, taker = self.snapshots.newest, self.snapshots.taker
        if wanting and newest is not None and newest.meta.index < node.unreadable:
            taker.wanted = taker.wanted or taker.may_begin(self._now_ms)
            wanting = []  # the present snapshot would not help them
        return self.snapshots.send(node.term, wanting, self._now_ms)

    def apply(self) -> bool:
        """Apply committed entries, then answer confirmed reads. `turn` comes first, so its messages and disk writes are
        under way meanwhile. Returns whether there is more to do: one call applies only `apply_commands_max`, and takes
        hardly longer than APPLY_NS_MAX."""
        node, state = self.node, self.state
        self.can_answer = False
        users, self._told_users = self._told_users, self.system_machine.users.index
        if state.applied < node.log.commit and not self._rests:
            self._apply_committed()
            if self._greeted.awaited:
                self._greeted.on_applied()
        leading = node.role is Role.LEADER and state.applied >= node.term_start
        if leading and self._leads_in_term != node.term:
            self._leads_in_term = node.term
            self.health.lead()
            self._waiting_queue.clear()
            self._greeter.lead()
            self._proposer.tell_deadline()
            self.needs_turn = True  # from now on, requests may enter the log
        if leading is not self.effects.leading:
            self.effects.on_leading(leading)
        if self._told_users != users:  # `reconsider` comes before the answers to reads
            self.needs_turn = self.can_answer = True
            return True
        if self.reads.requests or self.reads.confirmed:
            self.reads.serve()
        if self.follower_reads.confirmed:
            self._answer_follower_reads()
        has_more = state.applied < node.log.commit and not self._rests
        taker = self.snapshots.taker
        if self._is_snapshot_due or taker.wanted or taker.under_way or self.state_hasher.under_way:
            has_more = self._go_on_with_snapshot() or has_more
        self.can_answer = has_more
        if self._links.sends or self.snapshots.jobs or self.reads.awaits_clock:
            self.needs_turn = True
        elif self._pending.writes.clients or self._pending.reads.clients or self._waiting_queue.clients:
            self.needs_turn = self.needs_turn or self._can_begin
        return has_more

    def _answer_follower_reads(self) -> None:
        while requests := self.follower_reads.take_answerable():
            answer(requests, self._reader.read_requests(requests))
        self.needs_turn = self.needs_turn or self.follower_reads.wants_turn

    @property
    def _can_begin(self) -> bool:
        """Whether this leader can do something for waiting requests now, because others are answered or do not come."""
        if (
            self.node.role is not Role.LEADER
            or self.state.applied < self.node.term_start
            or self.node.transferring is not None
        ):
            return False
        writes = self._pending.writes
        has_writes = writes.clients >= writes.expected or self._waiting_queue.may_serve
        return (has_writes and self._proposer.may_propose) or self.reads.may_begin

    @property
    def _rests(self) -> bool:
        """Whether to apply nothing for a while, because members must first be able to elect a leader. See REST."""
        return self._now_ms < self._rests_until_ms and self.node.leader_id is None

    def _apply_committed(self) -> None:
        node, state = self.node, self.state
        budget = self.settings.apply_commands_max
        began_ns, bytes_before, taken_ns = self.meter.begin_long(), state.applied_bytes, 0
        while state.applied < node.log.commit and budget > 0 and taken_ns < APPLY_NS_MAX:
            for entry in node.log.slice(state.applied + 1, node.log.commit, 256, 1024 * 1024):
                budget -= self._apply_entry(entry)
                taken_ns = self.meter.taken_ns(began_ns)
                if budget <= 0 or taken_ns >= APPLY_NS_MAX:
                    break
            self._applying.end(min(state.applied, node.log.synced))
        replayed_bytes = taken_ns * REPLAYED_BYTES_PER_S // 1_000_000_000
        state.applied_bytes = max(state.applied_bytes, bytes_before + replayed_bytes)
        if taken_ns >= DEAF_MS_MIN * 1_000_000:
            self._rests_until_ms = self._now_ms + (1 + REST) * taken_ns // 1_000_000
        node.log.trim(state.applied)

    def note_nothing_applied(self) -> None:
        """No entry is to blame if this process ends now."""
        self._applying.begin(0, 0)

    @property
    def applying(self) -> int:
        """The entry that is being applied, or whose exception has ended this life. 0: none."""
        return self._applying.index

    @property
    def difference(self) -> StateDifference | None:
        """Why this member must stop: its state differs from the state of a majority. None: as far as is known, the
        states are equal."""
        return self._comparison_marks.majority.difference

    # ---- committed entries

    def _apply_entry(self, entry: Entry) -> int:
        """Apply one entry. Returns what it counts in `apply_commands_max`."""
        proposal, lost = self._proposals.on_applying(entry.index, entry.term)
        if lost:
            self._pending.requeue(lost)
            self.needs_turn = True
        self._applying.begin(entry.index, entry.term)
        is_skipped = bool(self._skipped) and self._skipped.get(entry.index) == entry.term
        batch = _commands_of(entry) if proposal is None else proposal.batch
        if batch is None:
            effects = self.state.apply_without_commands(entry, tells_machine=not is_skipped)
            if effects:
                self._on_effects(entry, effects, is_own=True)
            if self._waiting_queue.steps:
                self._waiting_queue.on_applied(entry.index, ())
            return 1
        if is_skipped:  # its time still passes
            batch = msgspec.structs.replace(batch, commands=[], databases={}, system=False, waiters=[], origins=[])
        requests: list[Request] = []
        shares: Sequence[Share] = ()
        if proposal is not None:
            requests, shares = proposal.requests, proposal.shares
            self.meter.note(COMMIT, proposal.began_ns)
        named = self._forwarder.named_by(batch.origins) if batch.origins else ()
        if named:
            shares = [*shares, *((origin.start, forwarded.stop_in(origin)) for forwarded, origin in named)]
        replies, context = self.state.apply(entry, batch, shares)
        if shares and replies[-1] is PUT_OFF:
            requests = continued(requests, self.submit)
            for forwarded, _ in named:
                forwarded.requests = continued(forwarded.requests, self.submit)
        effects = context.effects
        if context.served:
            self.events += [ClientServed(ticket, reply) for ticket, reply in context.served]
            self._waiting_clients.on_served([ticket for ticket, _ in context.served])
        if self._waiting_queue.steps:
            self._waiting_queue.on_applied(entry.index, [ticket for ticket, _ in context.served])
        if context.removed:
            self._waiting_queue.look_again(context.removed)
        if context.published and entry.index > self._stored_index:
            self.events.append(Published(context.published))
        if context.changed:
            self.events.append(KeysChanged(context.changed))
        if batch.system:
            self.admission.follow_system_state()
            self._tell_whether_new()
            settings, users = self.system_machine.settings, self.system_machine.users.index
            if settings is not self._told_settings or users != self._told_users:
                self._told_settings, self._told_users = settings, users
                self._tell_users(self._links.connected)
                self.events.append(SettingsChanged())
            if self.system_machine.is_marked:
                self.system_machine.is_marked = False
                self._comparison_marks.on_applied(entry)
        if requests:
            self._pending.writes.on_answered(requests)
        if not shares:
            requests = []  # other members answer them, and the machine may have returned no replies
        if effects:
            awaited = self._on_effects(entry, effects, is_own=proposal is not None)
            self.effects.answer(requests, replies, awaited)
        elif requests:
            answer(requests, replies)
        if named:
            self._forwarder.on_applied(named, replies)
        # Replies leave before the next entry is applied, because that one may be long.
        return self.settings.apply_commands_max if shares else 1 + len(batch.commands)

    def _on_effects(self, entry: Entry, effects: Effects, *, is_own: bool) -> dict[int, list[str]]:
        node = self.node
        is_own = is_own and node.role is Role.LEADER and node.term == entry.term
        awaited = self.effects.on_applied(entry.index, effects, is_own=is_own)
        self.admission.follow_system_state()
        return awaited

    def _tell_whether_new(self) -> None:
        """The version in force rises only when a leader has heard from all members."""
        if self.system_machine.version > 1:
            self.node.know_nobody_is_new()

    # ---- snapshots

    def _go_on_with_snapshot(self) -> bool:
        """Make one slice of the snapshot that is being taken, or begin one that is due. A hash of the state that is
        being made comes first. Returns whether more slices can be made at once."""
        if self.state_hasher.under_way:
            if self.state_hasher.has_more:
                self._comparison_marks.step()
            return self.state_hasher.has_more
        taker = self.snapshots.taker
        if taker.under_way:
            if taker.has_more:
                began_ns = self.meter.begin_long()
                taker.step()
                self.meter.note(SNAPSHOT_SLICE, began_ns)
        elif self.state.applied and self.snapshots.is_due(self._now_ms, self.state.extent):
            self._is_snapshot_due = False
            meta = self.state.meta(self.node.log.term(self.state.applied), self._cluster_id)
            self.snapshots.begin(meta, self.state.extent, self.system_machine, self.machine)
        return taker.under_way is not None and taker.has_more

    def _cut_log(self) -> None:
        """Forget the entries that the newest snapshot contains, except those that another member is about to need."""
        self.snapshots.sender.follow(self.node.progress, self.node.log.memory_first, self._now_ms)
        index = self.snapshots.cut_up_to(self.node.log.memory_first)
        if index > self.node.log.snapshot_index:
            self.node.compact(index)

    def _tell_snapshot_progress(self, index: int, offset: int) -> None:
        node = self.node
        if node.leader_id is not None and node.leader_id != node.id:
            node.send_after_sync(node.leader_id, SnapshotReply(node.term, index, offset, False), needs_entries=False)

    def _on_snapshot_received(self, info: SnapshotInfo) -> None:
        """The leader's snapshot has arrived, and is complete and durable. It replaces the state of this member."""
        node, meta = self.node, info.meta
        if not node.install_snapshot(meta.index, meta.term, decode_membership(meta.membership)):
            return  # the log has come that far by itself
        self.snapshots.on_installing(info, self.state.extent)
        self._comparison_marks.on_replacing_state()
        for request in self._proposals.on_skipped(meta.index):
            request.responder.on_unknown(OUTCOME_UNKNOWN)
        self._waiting_clients.on_state_replaced()
        self._forwarder.on_state_replaced()
        self._restore(info)
        self._greeted.on_applied()
        if node.leader_id is not None:
            node.send_after_sync(node.leader_id, SnapshotReply(node.term, meta.index, info.size_bytes, True))

    def _restore(self, info: SnapshotInfo) -> None:
        self.state.restore(self.snapshots.store, info)
        self.events.append(KeysChanged([(None, 0)]))  # nobody knows what the skipped entries have changed
        self.events.append(SettingsChanged())
        self._tell_users(self._links.connected)
        self._tell_whether_new()
        self.admission.follow_system_state()
