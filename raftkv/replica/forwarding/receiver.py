"""The leader's side of `forwarder.py`: checks each `Forward`, and submits its commands like those of a client."""

from raftkv.commands.command import KINDS, Kind
from raftkv.errors import ProtocolError
from raftkv.machine.batch import StreamPosition
from raftkv.machine.envelope import ENVELOPE_NAMES
from raftkv.raft.state import Role
from raftkv.replica.announcer import Announcer
from raftkv.replica.forwarding.leader_sync import LeaderSyncSender
from raftkv.replica.forwarding.remote_replies import RemoteResponder, confirms_leader
from raftkv.replica.part import Handlers, Part, ReplicaContext
from raftkv.replica.parts.users import UserChanges
from raftkv.replica.reads import ROUND_WEIGHT_MAX, LeaderReads
from raftkv.replica.request import BYTES_PER_COST, INTERNAL, Request, Route, Submit, between, names_of, split_weight
from raftkv.wire.peer import Forward, ForwardRefused, ForwardReply, MessagesBeforeForward


def is_sent_again(request: Request, member: int) -> bool:
    """Whether `member` sends these writes again after the next leader sync."""
    responder = request.responder
    return isinstance(responder, RemoteResponder) and responder.member == member and responder.forward.incarnation > 0


class ForwardReceiver(Part):
    def __init__(
        self,
        replica_context: ReplicaContext,
        sync_sender: LeaderSyncSender,
        users: UserChanges,
        reads: LeaderReads,
        announcer: Announcer,
        submit: Submit,
    ) -> None:
        super().__init__(replica_context)
        sync_sender.forgetting.append(self._forget)
        self._sync_sender = sync_sender
        self._users = users
        self._reads = reads
        self._announcer = announcer
        self._submit = submit
        self._published_before: dict[int, StreamPosition] = {}
        """Member -> the position in its Pub/Sub messages that its next `Forward` follows (`message_order.py`)."""

    def messages(self) -> Handlers:
        return {Forward: self._on_forward, MessagesBeforeForward: self._on_messages_before}

    def _on_messages_before(self, origin: int, message: MessagesBeforeForward) -> None:
        self._published_before[origin] = origin, message.instance, message.count

    def _forget(self, member: int) -> None:
        self.replica_context.pending.writes.forget(lambda request: is_sent_again(request, member))

    def _on_forward(self, origin: int, message: Forward) -> None:
        node, links = self.replica_context.node, self.replica_context.links
        if message.kind not in (Kind.WRITE, Kind.READ, Kind.ADMIN):
            raise ProtocolError(f"forwarded commands of kind {message.kind}")
        if message.databases and not 0 <= min(message.databases) <= max(message.databases) < len(message.commands):
            # Requests are joined into one batch, so this position would set the database of another client's command.
            raise ProtocolError(f"{len(message.commands)} forwarded commands, and databases for others")
        if self.replica_context.owner_check is not None and not all(message.commands):
            raise ProtocolError("a forwarded command without a name")

        # Ignore writes that do not follow this leader's newest leader sync. Their sender will repeat them, so they
        # would otherwise run twice.
        if message.incarnation and not self._sync_sender.has_synced(origin, message.term, message.leader_sync):
            return
        if node.role is not Role.LEADER:
            links.send(origin, ForwardRefused(message.request_id, node.leader_id))
        elif message.commands and self._users.known.get(origin, 0) < self._users.index:
            # The sender has checked its clients' permissions, and may have used an outdated ACL.
            links.send(origin, ForwardRefused(message.request_id, node.id, self._users.index))
        elif origin in links.foreign:
            self._take(origin, message, *self._estimate(message))
        else:
            node.on_asked(origin)
            self._announcer.on_forward(origin, message.sync_us)
            if not message.commands and confirms_leader(node, origin, message):
                # The sender and this leader are a quorum, so the read index needs no round.
                index, time_ms = self._reads.without_round()
                links.send(origin, ForwardReply(message.request_id, [b"%d" % index], time_ms=time_ms))
            else:
                self._take(origin, message, message.commands, message.weight)

    def _estimate(self, message: Forward) -> tuple[list[list[bytes]], int]:
        """Return the commands of a foreign member to execute now, and their weight. That member lacks the data to tell
        how long they take. The reads of one round share a limit of work, so those beyond it are deferred."""
        state, check, weight = self.replica_context.state, self.replica_context.owner_check, message.weight
        assert check is not None
        names = names_of(message.commands)
        may_be_long = any(name in ENVELOPE_NAMES or name in state.machine.long_commands for name in names)
        if not message.system and not may_be_long:
            return message.commands, weight
        inner, cost_of = state.system_machine.inner, state.machine.steps_of
        for position, argv in enumerate(message.commands):
            database = message.databases.get(position, 0)
            if not check.has_part_of(database):
                continue
            parts = state.machine.commands_in((inner(argv) or argv) if message.system else argv)
            cost = sum([cost_of(part, database) for part in parts if part])
            if cost and position and message.kind == Kind.READ and weight + cost * BYTES_PER_COST > ROUND_WEIGHT_MAX:
                return message.commands[:position], weight
            weight += cost * BYTES_PER_COST
        return message.commands, weight

    def _take(self, origin: int, message: Forward, commands: list[list[bytes]], weight: int) -> None:
        size_bytes, cost = split_weight(weight, sum(map(len, map(b"".join, commands))))
        databases = message.databases if commands is message.commands else between(0, len(commands), message.databases)
        responder = RemoteResponder(self.replica_context, origin, message)
        if origin in self._published_before:
            responder.published_before = self._published_before.pop(origin)
        request = Request(
            KINDS[message.kind], commands, databases, size_bytes, responder, INTERNAL, message.system, cost=cost
        )
        if message.share:
            request.route = Route(slots_digest=message.share)
        self._submit(request)
