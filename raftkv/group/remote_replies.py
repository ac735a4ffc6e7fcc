"""Replies that the leader sends to another member: to commands of operators, and to commands of a member that cannot
tell the replies itself (`forwarding.py`)."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftkv.commands.replies import Error, Reply
from raftkv.group.request import REPLY_TOO_LARGE
from raftkv.machine.interface import PUT_OFF, Origin
from raftkv.wire.peer import Forward, ForwardRefused, ForwardReply
from raftkv.wire.resp_encode import encode

_REPLY_OVERHEAD_BYTES: Final = 8

Answer = ForwardReply | ForwardRefused


class RemoteResponder:
    """The responder of one `Forward`. `member`: its sender."""

    remote = True
    readonly = False

    def __init__(
        self,
        member: int,
        forward: Forward,
        reply_bytes_max: int,
        send: Callable[[Answer], object],
        applied: Callable[[], int],
    ) -> None:
        self._member = member
        self.forward = forward
        self.resp3 = forward.resp3
        self.needs_replies = True
        """Whether to send the replies. False once an entry names these writes, and their sender finds the replies
        itself."""

        self._applied = applied
        self._reply_bytes_max = reply_bytes_max
        self._send = send

    def is_repeated_by(self, member: int) -> bool:
        """Whether `member` has sent these writes, and sends them again after the next greeting. Version 0.2.0 does not
        do so."""
        return self._member == member and self.forward.life > 0

    def name(self, start: int, refusals: Mapping[int, Error]) -> Origin:
        """Name these writes for an entry that has them from position `start` on."""
        self.needs_replies = self.forward.wants_replies
        positions: dict[str, list[int]] = {}
        for position, error in refusals.items():
            positions.setdefault(error.text, []).append(position)
        return Origin(self.forward.life, self.forward.request_id, start, positions)

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        if not self.forward.commands:  # a question for the read index, which is applied by now
            self.on_encoded([b"%d" % self._applied()])
        elif self.needs_replies:
            self.on_encoded([b"" if each is PUT_OFF else encode(each, self.resp3) for each in replies[start:stop]])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        """Send replies in as few messages as possible. A reply that fits into no message becomes an error."""
        part: list[bytes] = []
        part_bytes = 0
        for reply in replies:
            if len(reply) > self._reply_bytes_max:
                reply = encode(REPLY_TOO_LARGE, self.resp3)
            if part and part_bytes + len(reply) > self._reply_bytes_max:
                self._send(ForwardReply(self.forward.request_id, part, more=True))
                part, part_bytes = [], 0
            part.append(reply)
            part_bytes += len(reply) + _REPLY_OVERHEAD_BYTES
        self._send(ForwardReply(self.forward.request_id, part))

    def on_redirect(self, leader_id: int) -> None:
        self._send(ForwardRefused(self.forward.request_id, leader_id))

    def on_not_done(self, error: Error) -> None:  # noqa: ARG002
        self._send(ForwardRefused(self.forward.request_id, None))

    def on_unknown(self, error: Error) -> None:
        """The other member has a time limit of its own."""
