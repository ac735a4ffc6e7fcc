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

**Slow members and broken links.** A member confirms the messages that it has delivered. Until then they are kept, and
sent again on a new link (`send_queue.py`). While too many are in flight, those who publish wait for their replies
(`is_congested`), but not for a member that delivers nothing. If messages cannot be kept, their receiver hears of the
gap, and disconnects its subscribers.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator
from functools import partial
from typing import Any, Final

import msgspec

from raftkv.frontend.parts.pubsub.ordering import EVERYBODY, LOG, MessageRange
from raftkv.frontend.parts.pubsub.send_queue import WINDOW_BYTES, KeptFrame, SendQueue
from raftkv.frontend.parts.pubsub.subscriptions import Audiences, NameKind, Publication
from raftkv.machine.batch import StreamPosition
from raftkv.net.rate_limit import RateLimit
from raftkv.runtime.member import Member
from raftkv.wire.peer import (
    FOR_SUBSCRIBERS,
    PeerMessage,
    Publications,
    PublicationsDelivered,
    SubscriberCounts,
)

FRAME_BYTES: Final = 64 * 1024
"""Messages travel together up to this size. So the links stay free for the messages of the Raft group."""

MESSAGE_BYTES: Final = 64
"""How many bytes a message counts in addition to its text."""

REPORT_INTERVAL_MS: Final = 100

NAMES_TOLD_MAX: Final = 1_000_000
"""The number of names for which a member keeps the counts of another one. Further names are not counted."""

FORGOTTEN_PER_PASS: Final = 200
"""If the leader has gone, each message of the election waits for one pass."""


class OtherMember(msgspec.Struct, kw_only=True, eq=False):
    """The subscriptions that this member and another one have told each other since their link is up.

    untold: kind -> names of which it does not know the number of subscribers here.
    counts: kind and name -> how many of its clients have subscribed.
    is_new: whether it has not yet heard how many messages this member has sent.
    unreported_bytes: the size of its own messages that were delivered here without telling it.
    reported_ms: when it was last told so.
    """

    untold: dict[NameKind, dict[bytes, None]]
    counts: dict[tuple[int, bytes], int] = {}
    is_new: bool = True
    unreported_bytes: int = 0
    reported_ms: int


def _size_bytes(messages: Collection[tuple[int, bytes, bytes]]) -> int:
    return sum([len(channel) + len(message) for _, channel, message in messages]) + MESSAGE_BYTES * len(messages)


class Broadcast:
    """This member's side of publish/subscribe between members.

    instance: tells this stream of messages from those that the member has sent before it started.
    receive: takes the messages of another member.
    """

    receives = FOR_SUBSCRIBERS

    def __init__(
        self, member: Member, audiences: Audiences, instance: int, receive: Callable[[MessageRange], None]
    ) -> None:
        self._member = member
        self._links, self._event_loop, self._log = member.links, member.event_loop, member.log
        self._order = member.replica.message_order
        self._audiences = audiences
        self._receive = receive
        self._members: dict[int, OtherMember] = {}
        """The members to which there is a link."""

        self._queues: dict[int, SendQueue] = {}
        """Each other member of the cluster has one, with or without a link."""

        self._own_id, self._instance = member.settings.node.id, instance
        self._count = 0
        """How many messages this instance has published."""

        self.unsent: list[Publication] = []
        """Messages that are sent at the end of this pass of the event loop, or at the next tick."""

        self._unsent_bytes = 0
        self._after = (0, 0)
        """`Publications.last_entry` and `Publications.applied` of the unsent messages."""

        self._framed: list[tuple[KeptFrame, Collection[int] | None]] = []
        """Frames that are sent at the end of this pass, and their receivers. None: all members."""

        self._last: KeptFrame | None = None
        """A gap in place of all frames so far, for a member that this one did not know."""

        self.hears_writes = False
        """Whether subscribers of this member get keyspace notifications of commands."""

        self._unlinked_ms: defaultdict[int, int] = defaultdict(int)
        """Member -> when its last link has closed."""

        self._forgotten: list[dict[tuple[int, bytes], int]] = []
        """The counts of members whose link is down. They are removed step by step."""

        self._is_due = False
        self._losses = RateLimit()
        self.follow_members()

    @property
    def others(self) -> set[int]:
        """The other members of all shards."""
        replica = self._member.replica
        return {*replica.status().membership.members, *replica.groups.addresses} - {self._own_id}

    def follow_members(self) -> None:
        """Keep messages for each member of the cluster, and for no other one."""
        peers = sorted(self.others | self._members.keys())
        self._queues = {peer_id: self._queues.get(peer_id) or self._new_queue() for peer_id in peers}

    def _new_queue(self) -> SendQueue:
        queue = SendQueue()
        if self._last is not None:
            queue.add(self._last.as_gap())
        return queue

    # ---- out

    def publish(self, publications: list[Publication], *, is_awaited: bool) -> StreamPosition:
        """Send messages to the other members, and return the position of the last one. `is_awaited`: a member is known
        to have subscribers."""
        order = self._order
        if self._queues:
            after = order.last_entry, self._member.replica.applied if order.has_notifications else 0
            if after != self._after:
                self._make_frames()
                self._after = after
            self.unsent += publications
            self._unsent_bytes += _size_bytes(publications)
            # What the machine publishes waits for these messages at every member.
            if is_awaited or after != (0, 0) or self._unsent_bytes > FRAME_BYTES:
                self._send_soon()
        self._count += len(publications)
        position = self._own_id, self._instance, self._count
        order.unconfirmed = position if self._queues else None
        return position

    def send_to(self, members: Collection[int], publications: list[Publication]) -> StreamPosition:
        """Like `publish`, for these members only."""
        self._make_frames()
        self._count += len(publications)
        self._frame(publications, _size_bytes(publications), members)
        return self._own_id, self._instance, self._count

    def send_gap_to(self, members: Collection[int]) -> None:
        """Tell these members that they will never get some messages."""
        self._make_frames()
        self._count += 1
        gap = Publications([], self._instance, self._count, is_gap=True)
        self._framed.append((KeptFrame(gap, 0, self._member.now_ms()), members))
        self._send_soon()

    def _make_frames(self) -> None:
        if self.unsent:
            self._frame(self.unsent, self._unsent_bytes, None)
            self.unsent, self._unsent_bytes = [], 0

    def _frame(self, publications: list[Publication], size_bytes: int, members: Collection[int] | None) -> None:
        """Make frames of the newest messages. They leave later, because an entry may be being applied."""
        count, now_ms = self._count - len(publications), self._member.now_ms()
        for messages, frame_bytes in _split(publications) if size_bytes > FRAME_BYTES else [(publications, size_bytes)]:
            count += len(messages)
            kept = KeptFrame(Publications(messages, self._instance, count, *self._after), frame_bytes, now_ms)
            is_too_long = frame_bytes > self._member.settings.peer.frame_bytes_max
            self._framed.append((kept.as_gap() if is_too_long else kept, members))
        self._send_soon()

    def on_tick(self, now_ms: int) -> None:
        if self.unsent:
            self._send_soon()
        for peer_id, member in list(self._members.items()):
            if member.unreported_bytes:
                self._report(peer_id, member, 0)
        for peer_id, queue in self._queues.items():
            if queue.waiting_bytes:
                self._drop_excess(peer_id, queue, now_ms)
        if self._order.unconfirmed is not None and not self._lacked_by(self._queues.values()):
            self._order.unconfirmed = None

    @property
    def is_sending(self) -> bool:
        """Whether a member that stops should wait, because others have yet to confirm messages of its clients."""
        now_ms = self._member.now_ms()
        queues = [self._queues[peer_id] for peer_id in self._members]
        return self._lacked_by(queue for queue in queues if queue.is_moving(now_ms))

    def _lacked_by(self, queues: Iterable[SendQueue]) -> bool:
        """Whether messages of this member's clients are unsent, or in one of these queues."""
        if self._order.unconfirmed is None:
            return False
        count = self._order.unconfirmed[2]
        return bool(self.unsent or self._framed) or any(queue.has_messages_up_to(count) for queue in queues)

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
        self._make_frames()
        self._is_due = False
        sends: list[tuple[int, PeerMessage]] = []
        for peer_id, member in self._members.items():
            if any(member.untold.values()):
                sends.append((peer_id, self._counts_for(member)))
                if any(member.untold.values()):
                    self._event_loop.call_soon(self)
            if member.is_new:
                member.is_new = False
                sends += [(peer_id, frame) for frame in self._first_frames(self._queues[peer_id])]
        framed, self._framed = self._framed, []
        for kept, members in framed:
            self._last = kept
            for peer_id, queue in self._queues.items():
                if members is not None and peer_id not in members:
                    continue
                if queue.add(kept):
                    sends.append((peer_id, kept.frame))
                else:
                    self._drop_excess(peer_id, queue, kept.published_ms)
        if sends:
            self._links.send_all(sends)

    def _first_frames(self, queue: SendQueue) -> list[Publications]:
        """Return what a new link begins with: the frames that the member may lack, or else how many there have been."""
        return queue.take() or [Publications([], self._instance, 0 if self._last is None else self._last.frame.count)]

    def _drop_excess(self, peer_id: int, queue: SendQueue, now_ms: int) -> None:
        if queue.drop_excess(now_ms) and queue.is_linked and (count := self._losses.count(now_ms)):
            reason = "it does not deliver its messages to its clients fast enough"
            self._log.warning("publications_lost", peer=peer_id, gaps=count, reason=reason)

    def resume(self) -> None:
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

    @property
    def is_congested(self) -> bool:
        """Whether those who publish should wait until the other members have delivered more."""
        now_ms = self._event_loop.pass_ms
        return any(queue.waiting and queue.is_moving(now_ms) for queue in self._queues.values())

    # ---- in

    def on_link_up(self, peer_id: int) -> None:
        # This copies a million names in some milliseconds. Names without clients here are told as 0.
        untold = {kind: dict.fromkeys(self._audiences.of[kind]) for kind in NameKind}
        now_ms = self._member.now_ms()
        self._members[peer_id] = OtherMember(untold=untold, reported_ms=now_ms)
        queue = self._queues.get(peer_id) or self._new_queue()
        queue.on_link_up(now_ms)
        self._queues[peer_id] = queue
        self._event_loop.call_soon(self)

    def on_link_down(self, peer_id: int) -> None:
        member = self._members.pop(peer_id, None)
        if member is None:
            return
        self._unlinked_ms[peer_id] = self._member.now_ms()
        self._queues[peer_id].on_link_down()
        if member.counts:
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
            self._on_delivered(peer_id, message)

    def _on_publications(self, peer_id: int, member: OtherMember, message: Publications) -> None:
        report = partial(self._report, peer_id, member, _size_bytes(message.messages))
        delivery = MessageRange((), (peer_id, message.instance, message.count), (), message.is_gap, EVERYBODY, report)
        if self._audiences.has_clients:
            delivery.publications = [Publication(*each) for each in message.messages]
            index = max(message.last_entry, message.applied) if self.hears_writes else message.last_entry
            if index and peer_id not in self._member.replica.groups.foreign:
                delivery.after = [(LOG, 0, index)]
            if message.age_ms:  # older clients get it in any case, because this member's clock may have stopped
                delivery.connected_until_ms = max(self._member.now_ms() - message.age_ms, self._unlinked_ms[peer_id])
        self._receive(delivery)

    def _report(self, peer_id: int, member: OtherMember, size_bytes: int) -> None:
        """Confirm delivered messages, many at a time."""
        now_ms = self._event_loop.pass_ms
        member.unreported_bytes += size_bytes
        is_due = member.unreported_bytes >= WINDOW_BYTES // 4 or now_ms - member.reported_ms >= REPORT_INTERVAL_MS
        if is_due and member.unreported_bytes and self._members.get(peer_id) is member:
            confirmation = PublicationsDelivered(member.unreported_bytes)
            member.unreported_bytes, member.reported_ms = 0, now_ms
            self._links.send_all([(peer_id, confirmation)])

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

    def _on_delivered(self, peer_id: int, message: PublicationsDelivered) -> None:
        queue = self._queues[peer_id]
        queue.on_confirmed(message.size_bytes, self._event_loop.pass_ms)
        if frames := queue.take():
            self._links.send_all([(peer_id, frame) for frame in frames])


def _split(published: list[Publication]) -> Iterator[tuple[list[Publication], int]]:
    """Yield the messages of each frame, and their size. A message above FRAME_BYTES has a frame of its own."""
    frame: list[Publication] = []
    size_bytes = 0
    for publication in published:
        message_bytes = len(publication.channel) + len(publication.message) + MESSAGE_BYTES
        if frame and size_bytes + message_bytes > FRAME_BYTES:
            yield frame, size_bytes
            frame, size_bytes = [], 0
        frame.append(publication)
        size_bytes += message_bytes
    yield frame, size_bytes
