"""Replies that the leader sends to another member: to commands of operators, and to commands of a member that cannot
tell the replies itself (`forwarder.py`)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Final

from raftkv.commands.replies import Error, Reply
from raftkv.group.part import ReplicaContext
from raftkv.group.request import REPLY_TOO_LARGE
from raftkv.machine.interface import DEFERRED, Origin
from raftkv.wire.peer import Forward, ForwardRefused, ForwardReply
from raftkv.wire.resp_encode import encode

_REPLY_OVERHEAD_BYTES: Final = 8


class RemoteResponder:
    """The responder of one `Forward`. `member`: its sender."""

    remote = True
    readonly = False

    def __init__(self, group: ReplicaContext, member: int, forward: Forward) -> None:
        self.member = member
        self.forward = forward
        self.resp3 = forward.resp3
        self.needs_replies = True
        """Whether to send the replies. False once an entry names these writes, and their sender finds the replies
        itself."""

        self._group = group
        # The reply may leave only on the link that brought the commands. A restarted member counts its requests from 1
        # again, and would take an old reply for the answer to another client.
        self._send = partial(group.links.send_on, member, group.links.number_of(member))

    def name(self, start: int, refusals: Mapping[int, Error]) -> Origin:
        """Name these writes for an entry that has them from position `start` on."""
        self.needs_replies = self.forward.wants_replies
        positions: dict[str, list[int]] = {}
        for position, error in refusals.items():
            positions.setdefault(error.text, []).append(position)
        return Origin(self.forward.incarnation, self.forward.request_id, start, positions)

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        if not self.forward.commands:  # a question for the read index, which is applied by now
            self.on_encoded([b"%d" % self._group.state.applied])
        elif self.needs_replies:
            self.on_encoded([b"" if each is DEFERRED else encode(each, self.resp3) for each in replies[start:stop]])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        """Send replies in as few messages as possible. A reply that fits into no message becomes an error."""
        part: list[bytes] = []
        part_bytes, bytes_max = 0, self._group.settings.message_bytes_max
        for reply in replies:
            if len(reply) > bytes_max:
                reply = encode(REPLY_TOO_LARGE, self.resp3)
            if part and part_bytes + len(reply) > bytes_max:
                self._send(ForwardReply(self.forward.request_id, part, more=True))
                part, part_bytes = [], 0
            part.append(reply)
            part_bytes += len(reply) + _REPLY_OVERHEAD_BYTES
        self._send(ForwardReply(self.forward.request_id, part))

    def on_redirect(self, leader_id: int) -> None:
        self._send(ForwardRefused(self.forward.request_id, leader_id))

    def on_not_done(self, error: Error) -> None:
        self._send(ForwardRefused(self.forward.request_id, None))

    def on_unknown(self, error: Error) -> None:
        """The other member has a time limit of its own."""
