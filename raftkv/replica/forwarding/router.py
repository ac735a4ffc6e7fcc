"""Decides where requests go on a member that does not lead. Each turn routes all requests that have gathered:

    this member's own reads          stay here (`FollowerReads`), unless this member is behind
    the leader is known and linked   one message to the leader; or the clients are told where the leader is
    otherwise                        wait for a leader, at most `no_leader_wait_ms`

`forwarder.py` makes the message, and keeps its requests until their outcome is known.
"""

from collections.abc import Sequence
from functools import partial

from raftkv.commands.command import Kind
from raftkv.commands.failures import REMOVED
from raftkv.machine.interface import StateMachine
from raftkv.machine.internal_commands import GROUPS, SETTINGS, USERS
from raftkv.raft.state import Role
from raftkv.replica.disk_speed import DiskSpeed
from raftkv.replica.forwarding.forwarder import Forwarder
from raftkv.replica.forwarding.leader_sync import LeaderSyncReceiver
from raftkv.replica.part import Handlers, Part, ReplicaContext, Tick
from raftkv.replica.parts.users import RequiredUsers
from raftkv.replica.reads import FollowerReads
from raftkv.replica.request import Request, Submit
from raftkv.replica.retries import Retries
from raftkv.wire.peer import (
    ForwardRefused,
    ForwardReply,
    MessagesBeforeForward,
    MessagesBeforeReply,
)


class Router(Part):
    def __init__(
        self,
        replica_context: ReplicaContext,
        follower_reads: FollowerReads,
        sync_receiver: LeaderSyncReceiver,
        required_users: RequiredUsers,
        retries: Retries,
        disk_speed: DiskSpeed,
        submit: Submit,
    ) -> None:
        super().__init__(replica_context)
        sync_receiver.settling.append(self._on_settled)
        self.forwarder = Forwarder(replica_context.random, replica_context.named)
        self._required_users = required_users
        self._deposed: int | None = None
        """A leader that seems deposed. It is asked again at the next tick, not in a busy loop."""

        self._has_effects = type(replica_context.state.machine).run_effect is not StateMachine.run_effect
        """Whether replies may have to wait for effects, which only the leader executes."""

        self._follower_reads = follower_reads
        self._sync_receiver = sync_receiver
        self._retries = retries
        self._disk_speed = disk_speed
        self._submit = submit

    def messages(self) -> Handlers:
        return {
            ForwardReply: partial(self.forwarder.on_reply, submit=self._submit),
            ForwardRefused: self._on_refused,
            MessagesBeforeReply: self._on_messages_before,
        }

    def answer_early(self) -> None:
        self.forwarder.answer_early(self._submit)

    def _on_messages_before(self, _sender: int, message: MessagesBeforeReply) -> None:
        order = self.replica_context.links.message_order
        order.last_entry = max(order.last_entry, message.index)

    def _on_settled(self) -> None:
        """Retry the forwarded requests that were not executed, as the new leader sync proves."""
        synced, connected = self._sync_receiver, self.replica_context.links.connected
        self._retries.retry(self.forwarder.settle(synced.leader_id, synced.leader_sync, connected))

    def _on_refused(self, sender: int, message: ForwardRefused) -> None:
        self._required_users.require(message.users_index)
        refused = self.forwarder.on_refused(sender, message)
        if refused and _seems_deposed(sender, message, refused[0]):
            self._deposed = sender
        self._retries.retry(refused)

    def on_role(self, entered: Sequence[Role]) -> None:
        self._required_users.reset()  # a faulty leader may have asked for an entry that never comes

    def on_tick(self, tick: Tick) -> None:
        self._deposed = None
        self._follower_reads.retry_uncommitted()
        leader_id = self.replica_context.node.leader_id
        if leader_id is not None and leader_id in self.replica_context.links.connected:
            self.forwarder.on_leader_linked(leader_id, tick.now_ms)
            self.forwarder.tell_abandoned(self.replica_context.links, leader_id, tick.now_ms)
        self.replica_context.requeue_allowed(self.forwarder.give_up_older_than(tick.timed_out_ms))
        self._required_users.refuse_late(self.replica_context.pending, tick)
        if not self.replica_context.gets_entries:  # these reads may wait for an entry that does not come
            self.replica_context.pending.requeue(self._follower_reads.give_up_older_than(tick.now_ms + 1))

    def on_restored(self) -> None:
        self.forwarder.on_state_replaced()

    def route(self) -> None:
        """Send the waiting requests to the leader, tell their clients where it is, or let them wait for one."""
        replica_context, node = self.replica_context, self.replica_context.node
        pending = replica_context.pending

        # Reads normally stay here, and only a read index request goes to the leader. If this member is behind, or its
        # state may be wrong, the leader answers them instead.
        is_behind = replica_context.is_outdated or replica_context.doubts_state or not self._sync_receiver.is_settled
        if pending.reads.clients and not is_behind and self._sync_receiver.is_current:
            self._keep_reads()
        if self._follower_reads.wants_turn:
            self._follower_reads.ask(pending.reads)
        if not pending:
            return

        mine = pending.take_all()
        if node.is_removed:
            # No leader will answer a removed member, so its clients would only wait for a timeout.
            for request in mine:
                request.responder.on_not_done(REMOVED)
            return
        leader_id = node.leader_id
        if leader_id is not None and not replica_context.settings.forwards:
            mine = _redirect(mine, leader_id)
        may_ask = leader_id in replica_context.links.connected and leader_id != self._deposed
        if leader_id is None or not may_ask or not self._sync_receiver.is_current:
            pending.requeue(mine)
            return

        self._forward(self._admitted(mine, leader_id), leader_id, wants_replies=is_behind or self._has_effects)

    def _admitted(self, mine: list[Request], leader_id: int) -> list[Request]:
        """Return the requests that may go to the leader now. The others are shed, refused, or queued again."""
        replica_context = self.replica_context
        mine = replica_context.without_old_writes(mine)
        if replica_context.entry_limit.weight:
            mine = replica_context.entry_limit.split(mine)
        mine = replica_context.admission.admit_for(leader_id, mine)

        # The leader would refuse commands until this member has applied the newest ACL change.
        if self._required_users.are_missing:
            replica_context.pending.requeue([request for request in mine if request.commands])
            mine = [request for request in mine if not request.commands]
        return mine

    def _forward(self, mine: list[Request], leader_id: int, *, wants_replies: bool) -> None:
        """Send requests to the leader, each `Forward` after the position of the Pub/Sub messages that precede it."""
        replica_context, node, leader_sync = (
            self.replica_context,
            self.replica_context.node,
            self._sync_receiver.leader_sync,
        )
        weight_max, has_data = (
            replica_context.entry_limit.weight or replica_context.settings.entry_bytes_max,
            not node.is_blank,
        )
        forward = partial(self.forwarder.forward, mine, leader_id, leader_sync, node.now_ms, weight_max)
        for message in forward(wants_replies=wants_replies, has_data=has_data, sync_us=self._disk_speed.sync_us):
            position = replica_context.links.message_order.unconfirmed
            if position and message.incarnation:
                replica_context.links.send(leader_id, MessagesBeforeForward(*position[1:]))
            replica_context.links.send(leader_id, message)

    def _keep_reads(self) -> None:
        """Move the reads that this member answers itself to `FollowerReads`: those of its own clients, for the machine.
        Read index requests go to the leader."""
        for request in self.replica_context.pending.reads.take_all():
            is_ours = request.commands and not request.system
            is_welcome = (
                self.replica_context.settings.forwards or request.responder.readonly or not request.may_redirect
            )
            if is_ours and is_welcome:
                self._follower_reads.take(request)
            else:
                self.replica_context.pending.reads.add(request)


def _seems_deposed(sender: int, refusal: ForwardRefused, request: Request) -> bool:
    """Whether a refusal suggests that its sender no longer leads, so that a retry at once would be a busy loop. A
    current leader also refuses commands, for example for keys in transit, which must not delay other requests. It then
    names itself. Writes cause no loop, because a deposed leader ignores them."""
    return not request.commands or (request.kind is not Kind.WRITE and refusal.leader_id != sender)


def _redirect(requests: list[Request], leader_id: int) -> list[Request]:
    """Tell clients who leads. Returns the requests that go to the leader all the same: reads of READONLY connections,
    commands of operators, those without keys, and the steps of a command for several groups (`Route`)."""
    carried = []
    for request in requests:
        is_for_operators = request.kind is Kind.ADMIN or (
            request.system and request.commands[0][0] in (SETTINGS, USERS, GROUPS)
        )
        if (
            is_for_operators
            or request.route is not None
            or not request.may_redirect
            or (request.responder.readonly and request.kind is not Kind.WRITE)
        ):
            carried.append(request)
        else:
            request.responder.on_redirect(leader_id)
    return carried
