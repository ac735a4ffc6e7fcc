"""The leader's end of `forwarder.py`: it takes in forwarded commands like those of a client."""

from __future__ import annotations

from raftkv.commands.command import KINDS, Kind
from raftkv.errors import ProtocolError
from raftkv.machine.envelope import ENVELOPE_NAMES
from raftkv.machine.interface import StreamPosition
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
        group: ReplicaContext,
        sync_sender: LeaderSyncSender,
        users: UserChanges,
        reads: LeaderReads,
        announcer: Announcer,
        submit: Submit,
    ) -> None:
        super().__init__(group)
        sync_sender.forgetting.append(self._forget)
        self._sync_sender = sync_sender
        self._users = users
        self._reads = reads
        self._announcer = announcer
        self._submit = submit
        self._published_before: dict[int, StreamPosition] = {}
        """Member -> what it has told about its next `Forward`."""

    def messages(self) -> Handlers:
        return {Forward: self._on_forward, MessagesBeforeForward: self._on_messages_before}

    def _on_messages_before(self, origin: int, message: MessagesBeforeForward) -> None:
        self._published_before[origin] = origin, message.instance, message.count

    def _forget(self, member: int) -> None:
        self.group.pending.writes.forget(lambda request: is_sent_again(request, member))

    def _on_forward(self, origin: int, message: Forward) -> None:
        node, links = self.group.node, self.group.links
        if message.kind not in (Kind.WRITE, Kind.READ, Kind.ADMIN):
            raise ProtocolError(f"forwarded commands of kind {message.kind}")
        if message.databases and not 0 <= min(message.databases) <= max(message.databases) < len(message.commands):
            # Together with those of others, this would be the database of another client's command.
            raise ProtocolError(f"{len(message.commands)} forwarded commands, and databases for others")
        if self.group.owner_check is not None and not all(message.commands):
            raise ProtocolError("a forwarded command without a name")
        if message.incarnation and not self._sync_sender.has_synced(origin, message.term, message.leader_sync):
            return  # its sender sends them again when it has followed the newest leader sync
        if node.role is not Role.LEADER:
            links.send(origin, ForwardRefused(message.request_id, node.leader_id))
        elif message.commands and self._users.known.get(origin, 0) < self._users.index:
            links.send(origin, ForwardRefused(message.request_id, node.id, self._users.index))
        elif origin in links.foreign:
            self._take(origin, message, *self._estimate(message))
        else:
            node.on_asked(origin)
            self._announcer.on_forward(origin, message.sync_us)
            if not message.commands and confirms_leader(node, origin, message):
                index, time_ms = self._reads.without_round()
                links.send(origin, ForwardReply(message.request_id, [b"%d" % index], time_ms=time_ms))
            else:
                self._take(origin, message, message.commands, message.weight)

    def _estimate(self, message: Forward) -> tuple[list[list[bytes]], int]:
        """A foreign member lacks the data to tell how long commands take. Return those to execute now, and their
        weight. The reads of one round share a limit of work, so those beyond it are deferred."""
        state, check, weight = self.group.state, self.group.owner_check, message.weight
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
        responder = RemoteResponder(self.group, origin, message)
        if origin in self._published_before:
            responder.published_before = self._published_before.pop(origin)
        request = Request(
            KINDS[message.kind], commands, databases, size_bytes, responder, INTERNAL, message.system, cost=cost
        )
        if message.share:
            request.route = Route(share=message.share)
        self._submit(request)
