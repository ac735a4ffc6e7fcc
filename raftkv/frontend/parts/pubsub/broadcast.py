"""Publish/subscribe between members: messages go to all members, and each member tells the others how many subscribers
it has.

    client ── PUBLISH ──> member 1 ── Publications ──> member 2 ──> its subscribers
                              │  └── Publications ──> member 3 ──> its subscribers
                              └──> its subscribers

**Every message goes to every member**, whether it has subscribers or not. So a message that is published after a
SUBSCRIBE was answered always arrives, at whatever members this happens. If members sent messages only where they know
subscribers, SUBSCRIBE would have to wait until all members have heard of it. But if a message has no
known subscriber elsewhere, it is in no hurry, and waits for others until the next tick.

Apart from this, the numbers of subscribers are only for the replies to PUBLISH and PUBSUB. A member tells the numbers
that have changed when a pass of the event loop ends, and all of them when a link is new.

**Slow members.** A member that gets more messages than it can deliver must still hear the leader. So at most
`WINDOW_BYTES` are on their way to it, and it says when it has delivered them. The rest waits here, and meanwhile those
who publish wait for their replies (`is_congested`). Nobody waits for a member that delivers nothing: it misses
messages when `WAITING_BYTES_MAX` wait for it.

As in Redis, a message is delivered at most once. If a link breaks, the messages on their way are lost.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator
from typing import Any, Final

import msgspec

from raftkv.frontend.parts.pubsub.subscriptions import Audiences, NameKind, Publication
from raftkv.net.rate_limit import RateLimit
from raftkv.runtime.member import Member
from raftkv.wire.peer import FOR_SUBSCRIBERS, PeerMessage, Publications, PublicationsDelivered, SubscriberCounts

FRAME_BYTES: Final = 64 * 1024
"""Messages travel together up to this size. So the links stay free for the messages of the Raft group."""

MESSAGE_BYTES: Final = 64
"""How many bytes a message counts in addition to its text."""

WINDOW_BYTES: Final = 4 * 1024 * 1024
WAITING_BYTES_MAX: Final = 32 * 1024 * 1024
STALLED_MS: Final = 2000
"""A member that has delivered nothing for this time holds nobody up any more."""

REPORT_INTERVAL_MS: Final = 100

NAMES_TOLD_MAX: Final = 1_000_000
"""The number of names for which a member keeps the counts of another one. Further names are not counted."""

FORGOTTEN_PER_PASS: Final = 5000


class OtherMember(msgspec.Struct, kw_only=True, eq=False):
    """The subscriptions that this member and another one have told each other since their link is up.

    untold: kind -> names of which it does not know the number of subscribers here.
    counts: kind and name -> how many of its clients have subscribed.
    waiting: messages that are not on their way yet, with their sizes.
    in_flight_bytes: the size of the messages that are on their way.
    moved_ms: when it last had nothing to deliver, or said that it has delivered something.
    unreported_bytes: the size of its own messages that were delivered here without telling it.
    reported_ms: when it was last told so.
    """

    untold: dict[NameKind, dict[bytes, None]]
    counts: dict[tuple[int, bytes], int] = {}
    waiting: deque[tuple[Publications, int]] = msgspec.field(default_factory=deque)
    waiting_bytes: int = 0
    in_flight_bytes: int = 0
    moved_ms: int
    unreported_bytes: int = 0
    reported_ms: int


def _size_bytes(messages: Iterable[tuple[int, bytes, bytes]]) -> int:
    return sum(len(channel) + len(message) + MESSAGE_BYTES for _, channel, message in messages)


class Broadcast:
    """This member's side of publish/subscribe between members.

    deliver: sends messages of another member to the subscribers here, and calls its second argument when that is done.
    """

    receives = FOR_SUBSCRIBERS

    def __init__(
        self, member: Member, audiences: Audiences, deliver: Callable[[list[Publication], Callable[[], None]], None]
    ) -> None:
        self._links, self._event_loop, self._log = member.links, member.event_loop, member.log
        self._audiences = audiences
        self._deliver = deliver
        self._members: dict[int, OtherMember] = {}
        self.unsent: list[Publication] = []
        """Messages that are sent at the end of this pass of the event loop, or at the next tick."""

        self._unsent_bytes = 0

        self._forgotten: list[dict[tuple[int, bytes], int]] = []
        """The counts of members whose link is down. They are removed step by step."""

        self._is_due = False
        self._losses = RateLimit()

    # ---- out

    def publish(self, publications: list[Publication], *, is_awaited: bool) -> None:
        """Send messages to the other members. `is_awaited`: one of them is known to have subscribers."""
        if self._members:
            self.unsent += publications
            self._unsent_bytes += _size_bytes(publications)
            if is_awaited or self._unsent_bytes > FRAME_BYTES:
                self._send_soon()

    def send_to(self, members: Container[int], publications: list[Publication]) -> None:
        """Send messages to these members only, and at once."""
        self._links.send_all([each for frame in _frames(publications) for each in self._send_or_keep(frame, members)])

    def on_tick(self) -> None:
        if self.unsent:
            self._send_soon()

    def tell(self, kind: NameKind, name: bytes) -> None:
        """The number of subscribers of `name` has changed here."""
        for member in self._members.values():
            member.untold[kind][name] = None
        self._send_soon()

    def has_told(self, peer_id: int) -> bool:
        """Whether all numbers of subscribers have been sent to a member with a link."""
        return not any(self._members[peer_id].untold.values())

    def _send_soon(self) -> None:
        if not self._is_due:
            self._is_due = True
            self._event_loop.send_at_end(self)

    def send_what_is_due(self) -> None:
        """Send numbers and messages at the end of the pass.

        The numbers come first. They leave before the client gets the reply to its SUBSCRIBE, so the next PUBLISH at
        another member nearly always counts it."""
        self._is_due = False
        sends: list[tuple[int, PeerMessage]] = []
        for peer_id, member in self._members.items():
            if any(member.untold.values()):
                sends.append((peer_id, self._counts_for(member)))
                if any(member.untold.values()):
                    self._event_loop.call_soon(self)
        if self.unsent:
            published, self.unsent, self._unsent_bytes = self.unsent, [], 0
            for frame in _frames(published):
                sends += self._send_or_keep(frame, self._members)
        if sends:
            self._links.send_all(sends)

    def go_on(self) -> None:
        """Go on with what is too long for one pass: tell members more numbers, and forget numbers of members whose link
        is down."""
        self._send_soon()
        if self._forgotten:
            counts = self._forgotten[-1]
            for _ in range(min(len(counts), FORGOTTEN_PER_PASS)):
                (kind, name), count = counts.popitem()
                self._audiences.change_elsewhere(NameKind(kind), name, -count)
            if not counts:
                self._forgotten.pop()
            if self._forgotten:
                self._event_loop.call_soon(self)

    def _counts_for(self, member: OtherMember) -> SubscriberCounts:
        """Return the next numbers that a member does not know. All together may be too long for one frame."""
        counts: list[tuple[int, bytes, int]] = []
        size_bytes = 0
        for kind, names in member.untold.items():
            while names and size_bytes < FRAME_BYTES:
                name, _ = names.popitem()
                audience = self._audiences.of[kind].get(name)
                counts.append((kind, name, 0 if audience is None else len(audience.clients)))
                size_bytes += len(name) + MESSAGE_BYTES
        return SubscriberCounts(counts)

    def _send_or_keep(self, frame: Publications, members: Container[int]) -> Iterator[tuple[int, PeerMessage]]:
        """Yield (member, frame) for those of `members` that can take it now, and keep it for the others."""
        size_bytes = _size_bytes(frame.messages)
        for peer_id, member in self._members.items():
            if peer_id not in members:
                continue
            if not member.waiting and member.in_flight_bytes < WINDOW_BYTES:
                if not member.in_flight_bytes:
                    member.moved_ms = self._event_loop.pass_ms
                member.in_flight_bytes += size_bytes
                yield peer_id, frame
            elif member.waiting_bytes < WAITING_BYTES_MAX:
                member.waiting.append((frame, size_bytes))
                member.waiting_bytes += size_bytes
            elif count := self._losses.count(self._event_loop.pass_ms):
                reason = "it does not deliver its messages to its clients fast enough"
                self._log.warning("publications_lost", peer=peer_id, frames=count, reason=reason)

    @property
    def is_congested(self) -> bool:
        """Whether those who publish should wait until the other members have delivered more."""
        since_ms = self._event_loop.pass_ms - STALLED_MS
        return any(member.waiting and member.moved_ms > since_ms for member in self._members.values())

    # ---- in

    def on_link_up(self, peer_id: int) -> None:
        # This copies a million names in some milliseconds. Names without clients here are told as 0.
        untold = {kind: dict.fromkeys(self._audiences.of[kind]) for kind in NameKind}
        now_ms = self._event_loop.pass_ms
        self._members[peer_id] = OtherMember(untold=untold, moved_ms=now_ms, reported_ms=now_ms)
        self._event_loop.call_soon(self)

    def on_link_down(self, peer_id: int) -> None:
        member = self._members.pop(peer_id, None)
        if member is not None and member.counts:
            self._forgotten.append(member.counts)
            self._event_loop.call_soon(self)

    def on_message(self, peer_id: int, message: Any) -> None:
        member = self._members.get(peer_id)
        if member is None:
            return  # the link was closed after this message had arrived
        if isinstance(message, Publications):
            self._on_publications(peer_id, member, message)
        elif isinstance(message, SubscriberCounts):
            self._on_counts(member, message)
        else:
            self._on_delivered(peer_id, member, message)

    def _on_publications(self, peer_id: int, member: OtherMember, message: Publications) -> None:
        size_bytes = _size_bytes(message.messages)

        def report() -> None:
            now_ms = self._event_loop.pass_ms
            member.unreported_bytes += size_bytes
            is_due = member.unreported_bytes >= WINDOW_BYTES // 4 or now_ms - member.reported_ms >= REPORT_INTERVAL_MS
            if is_due and self._members.get(peer_id) is member:
                self._links.send_all([(peer_id, PublicationsDelivered(member.unreported_bytes))])
                member.unreported_bytes, member.reported_ms = 0, now_ms

        self._deliver([Publication(*each) for each in message.messages], report)

    def _on_counts(self, member: OtherMember, message: SubscriberCounts) -> None:
        counts = member.counts
        for kind, name, count in message.counts:
            before = counts.pop((kind, name), 0)
            if count and len(counts) < NAMES_TOLD_MAX:
                counts[kind, name] = count
            else:
                count = 0
            if count != before:
                self._audiences.change_elsewhere(NameKind(kind), name, count - before)

    def _on_delivered(self, peer_id: int, member: OtherMember, message: PublicationsDelivered) -> None:
        member.in_flight_bytes = max(0, member.in_flight_bytes - message.size_bytes)
        member.moved_ms = self._event_loop.pass_ms
        sends: list[tuple[int, PeerMessage]] = []
        while member.waiting and member.in_flight_bytes < WINDOW_BYTES:
            frame, size_bytes = member.waiting.popleft()
            member.waiting_bytes -= size_bytes
            member.in_flight_bytes += size_bytes
            sends.append((peer_id, frame))
        if sends:
            self._links.send_all(sends)


def _frames(published: list[Publication]) -> Iterator[Publications]:
    """Put messages together into frames. A message above FRAME_BYTES has a frame of its own."""
    frame: list[tuple[int, bytes, bytes]] = []
    size_bytes = 0
    for publication in published:
        message_bytes = len(publication.channel) + len(publication.message) + MESSAGE_BYTES
        if frame and size_bytes + message_bytes > FRAME_BYTES:
            yield Publications(frame)
            frame, size_bytes = [], 0
        frame.append(publication)
        size_bytes += message_bytes
    if frame:
        yield Publications(frame)
