"""Replies that the leader sends to another member: to commands of operators, and to commands of a member that cannot
tell the replies itself (`forwarder.py`)."""

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from raftkv.commands.failures import REPLY_TOO_LARGE, Failure, Reason
from raftkv.commands.replies import Error, Reply
from raftkv.machine.batch import ForeignOrigin, Origin, StreamPosition
from raftkv.machine.interface import DEFERRED
from raftkv.raft.node import Node
from raftkv.replica.part import ReplicaContext
from raftkv.replica.system.stored_replies import is_longer
from raftkv.wire.peer import (
    Forward,
    ForwardRefused,
    ForwardReply,
    ForwardUnknown,
    MessagesBeforeReply,
)
from raftkv.wire.resp_encode import encode, encode_separately

_REPLY_OVERHEAD_BYTES: Final = 8


class RemoteResponder:
    """The leader's responder for one `Forward`, which sends the result back to `member`."""

    remote = True
    readonly = False
    is_abandoned = False
    """Whether the forwarding member has reported that all clients of the `Forward` have left."""

    published_before: StreamPosition | None = None
    """The position in the sender's Pub/Sub messages that these writes follow (`MessagesBeforeForward`)."""

    _proposed_after = 0
    """The last entry that was applied when these writes entered the log. 0: they have not."""

    def __init__(self, replica_context: ReplicaContext, member: int, forward: Forward) -> None:
        self.member = member
        self.forward = forward
        self.resp3 = forward.resp3
        self.is_foreign = member in replica_context.links.foreign
        self.needs_replies = True
        """Whether to send the replies. False once an entry names these writes, and their sender finds the replies
        itself."""

        self._replica_context = replica_context
        # The reply may leave only on the link that brought the commands. A restarted member counts its requests from 1
        # again, and would take an old reply for the answer to another client.
        self._send = partial(replica_context.links.send_on, member, replica_context.links.number_of(member))

    def name(self, start: int, stop: int, refusals: Mapping[int, Error]) -> Origin:
        """Return the `Origin` of these writes, for an entry that has them from position `start` to before `stop`. Also
        decide whether the leader sends the replies: unasked, it does so if the sender may not get the entry in time."""
        self.needs_replies = self.forward.wants_replies or not (
            self.is_foreign or self._replica_context.keeps_up(self.member)
        )
        if self.needs_replies and not self.forward.wants_replies:
            # This empty reply precedes the entry. Without it, both members would count the writes in their statistics.
            self._send(ForwardReply(self.forward.request_id, [], more=True))
        self._proposed_after = self._replica_context.state.applied
        positions: dict[str, list[int]] = {}
        for position, error in refusals.items():
            positions.setdefault(error.text, []).append(position)
        foreign = ForeignOrigin(self.member, stop, self.resp3, self.forward.received) if self.is_foreign else None
        return Origin(self.forward.incarnation, self.forward.request_id, start, positions, foreign)

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        if not self.forward.commands:  # a read index request, whose index is applied by now
            self.on_encoded([b"%d" % self._replica_context.state.applied])
        elif self.needs_replies:
            deferred = [b""] * (len(self.forward.commands) - (stop - start))  # see `ForwardReceiver._estimate`
            bytes_max = self._replica_context.settings.message_bytes_max
            self.on_encoded(encoded_for_member(replies[start:stop], self.resp3, bytes_max) + deferred)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        replica_context, order = self._replica_context, self._replica_context.links.message_order
        index = replica_context.state.applied if order.has_notifications else order.last_entry
        if 0 < self._proposed_after < index and not self.is_foreign:
            self._send(MessagesBeforeReply(index))
        *parts, last = in_parts(replies, self._replica_context.settings.message_bytes_max)
        for part in parts:
            self._send(ForwardReply(self.forward.request_id, part, more=True))
        is_in_log = self._proposed_after > 0
        self._send(ForwardReply(self.forward.request_id, last, index=replica_context.state.applied if is_in_log else 0))

    def on_redirect(self, leader_id: int) -> None:
        self._send(ForwardRefused(self.forward.request_id, leader_id))

    def on_not_done(self, error: Failure) -> None:
        is_overloaded = error.reason is Reason.OVERLOADED
        self._send(
            ForwardRefused(self.forward.request_id, self._replica_context.node.leader_id, is_overloaded=is_overloaded)
        )

    def on_unknown(self, error: Failure) -> None:
        """Tell only a foreign member. A member of this group has a timeout of its own."""
        if self.is_foreign:
            self._send(ForwardUnknown(self.forward.request_id, error.text))


def confirms_leader(node: Node, sender: int, forward: Forward) -> bool:
    """Whether this `Forward` proves as much as a read round that begins after its commands have arrived."""
    return forward.may_skip_round and node.is_confirmed_by(sender, forward.term)


def encoded_for_member(replies: list[Reply], resp3: bool, bytes_max: int) -> list[bytes]:
    """Encode replies as in `ForwardReply`. A reply that fits into no message becomes an error."""
    encoded = []
    for reply, share in zip(replies, encode_separately(replies, resp3), strict=True):
        if type(share) is not bytes:
            share = encode(REPLY_TOO_LARGE if is_longer(reply, bytes_max) else reply, resp3)
        if len(share) > bytes_max:
            share = encode(REPLY_TOO_LARGE, resp3)
        encoded.append(b"" if reply is DEFERRED else share)
    return encoded


def in_parts(replies: Sequence[bytes], bytes_max: int) -> list[list[bytes]]:
    """Put replies into as few messages as possible."""
    if sum(map(len, replies)) + _REPLY_OVERHEAD_BYTES * len(replies) <= bytes_max:
        return [list(replies)]
    parts: list[list[bytes]] = [[]]
    part_bytes = 0
    for reply in replies:
        if parts[-1] and part_bytes + len(reply) > bytes_max:
            parts.append([])
            part_bytes = 0
        parts[-1].append(reply)
        part_bytes += len(reply) + _REPLY_OVERHEAD_BYTES
    return parts
