"""Publishing: a message goes to the subscribers of this member at once, and to the other members when the pass ends.

Messages come from three sources: PUBLISH of this member's clients, the other members (`broadcast.py`), and the state
machine, which publishes on every member while it applies an entry (`Context.publish`).

To send one message to ten thousand subscribers takes some milliseconds, and so does comparing its channel with ten
thousand patterns. So a pass of the event loop sends at most about `COPIES_PER_PASS`, and other clients are served in
between. Further copies and messages wait in a queue, and keep their order.

A *run* is a few consecutive short messages to one channel. It needs one lookup, and one copy for each subscriber.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from typing import Final, Self

from raftkv.commands.replies import Error
from raftkv.frontend.part import EventHandlers, FrontendPart
from raftkv.frontend.parts.pubsub.broadcast import Broadcast
from raftkv.frontend.parts.pubsub.key_events import KeyEvents
from raftkv.frontend.parts.pubsub.leader_watch import LeaderWatch
from raftkv.frontend.parts.pubsub.subscriptions import (
    CHANNEL,
    NAME_BYTES_MAX,
    NAME_TOO_LONG,
    PATTERN,
    SHARD_CHANNEL,
    Audience,
    Audiences,
    NameKind,
    Publication,
    Subscriber,
    send_to,
)
from raftkv.group.events import MembersChanged, PeerConnected, Published, RoleChanged
from raftkv.net.rate_limit import RateLimit
from raftkv.runtime.member import Member

COPIES_PER_PASS: Final = 5000
"""All work is counted in copies of a short message. A copy takes about two microseconds."""

COPY_BYTES: Final = 16 * 1024
"""A copy of a long message counts once more for each of these bytes."""

RUN_MESSAGES_MAX: Final = 16
RUN_MESSAGE_BYTES_MAX: Final = COPY_BYTES // RUN_MESSAGES_MAX

CHANNEL_KINDS: Final = {
    b"PUBLISH": CHANNEL,
    b"publish": CHANNEL,
    b"SPUBLISH": SHARD_CHANNEL,
    b"spublish": SHARD_CHANNEL,
}

PATTERNS_FEW: Final = 10
QUEUE_MAX: Final = 1000
"""With more waiting messages than this, those who publish wait for their replies. A long message counts once more for
each KiB."""

LOST_FROM: Final = 100_000
"""The state machine cannot wait. With more waiting messages than this, its further messages are lost."""

JOINING_MS: Final = 2000
"""How long the first message for subscribers waits for members that are down."""


def _do_nothing() -> None:
    pass


class Publishing(FrontendPart[Subscriber]):
    """Publish/subscribe, as one member sees it."""

    def __init__(self, member: Member) -> None:
        super().__init__(member)
        self.audiences = Audiences(member.replica.machine_view.live_subscribers, self._on_audience_changed)
        self.broadcast = Broadcast(member, self.audiences, self.deliver)
        member.links.add_user(self.broadcast)
        member.replica.on_script_messages = self._on_script_messages
        self.key_events = KeyEvents(member, lambda messages: self.on_published(Published(messages, is_own=True)))
        self.leader_watch = LeaderWatch(member, self.deliver)
        self._event_loop = member.event_loop
        self._is_joining = True
        self._joining_until_ms = 0
        self._queue: deque[tuple[Iterator[int], Callable[[], None]]] = deque()
        """Messages that wait, and what to call when they are sent. The iterators send them, and yield the work of each
        step, as a number of copies."""

        self._queued = 0
        self._copies = 0
        """How many copies were sent in the pass that began at `_pass_ms`. What was too much counts for the next
        passes."""

        self._pass_ms = 0
        self._compared = 0
        """The work of comparing channels with patterns for the messages of clients, as a number of copies."""

        self._is_scheduled = False
        self._losses = RateLimit()

    def events(self) -> EventHandlers:
        return {
            Published: self.on_published,
            **dict.fromkeys((RoleChanged, MembersChanged, PeerConnected), self._on_cluster_changed),
        }

    def _on_cluster_changed(self, _event: object) -> None:
        self.leader_watch.look()
        self.key_events.look()

    def on_tick(self, now_ms: int) -> bool:  # noqa: ARG002
        self.broadcast.on_tick()
        return bool(self.broadcast.unsent)

    def on_settings(self) -> None:
        self.key_events.look()

    def on_reset(self, client: Subscriber) -> None:
        subscriptions, client.subscriptions = client.subscriptions, None
        for kind, name in subscriptions.names() if subscriptions else ():
            self.audiences.remove(client, kind, name)

    def adopt(self, client: Subscriber, before: Self) -> None:  # noqa: ARG002
        for kind, name in client.subscriptions.names() if client.subscriptions else ():
            self.audiences.add(client, kind, name)

    @property
    def is_joining(self) -> bool:
        """Whether a message has to wait, because this member has just started, and is not connected to all others yet.
        Clients send all that they have kept as soon as their member is back."""
        if self._is_joining:
            member, now_ms = self.member, self.member.now_ms()
            self._joining_until_ms = self._joining_until_ms or now_ms + JOINING_MS
            others = member.replica.status().membership.members - {member.settings.node.id}
            others |= member.replica.groups.addresses.keys()
            is_connected = all(member.links.get(member_id) is not None for member_id in others)
            self._is_joining = not is_connected and now_ms < self._joining_until_ms
        return self._is_joining

    def _on_audience_changed(self, kind: NameKind, name: bytes) -> None:
        self.broadcast.tell(kind, name)
        audience = self.audiences.of[kind].get(name)
        self.key_events.on_audience_changed(kind, name, audience is not None and bool(audience.clients))

    def publish(self, kind: NameKind, argv: list[bytes]) -> int | Error:
        """Execute PUBLISH or SPUBLISH: send a message of a client to all subscribers in the cluster. Returns how many
        copies they get."""
        _, channel, message = argv
        if len(channel) > NAME_BYTES_MAX:
            return NAME_TOO_LONG
        return self._publish([Publication(kind, channel, message)])[0]

    def publish_all(self, commands: list[list[bytes]]) -> list[int]:
        """Like `publish`, for valid commands that were accepted while `takes_many` was true."""
        return self._publish([Publication(CHANNEL_KINDS[name], channel, text) for name, channel, text in commands])

    def _publish(self, publications: list[Publication]) -> list[int]:
        """Return the number of subscribers of each message. Hot."""
        counts: list[int] = []
        is_awaited = False
        for run in _runs(publications):
            audiences = self.audiences.reached_by(run[0].kind, run[0].channel)
            here = elsewhere = 0
            for _, audience in audiences:
                here += len(audience.clients)
                elsewhere += audience.elsewhere
            counts += [here + elsewhere] * len(run)
            is_awaited = is_awaited or elsewhere > 0
            if here:
                self._send_or_queue(audiences, run)
        self._compared += self._comparing * len(publications)
        self.broadcast.publish(publications, is_awaited=is_awaited)
        if not is_awaited and len(self.broadcast.unsent) == len(publications):  # they wait for the next tick
            self.wake()
        return counts

    def _send_or_queue(self, audiences: list[tuple[bytes | None, Audience]], run: list[Publication]) -> None:
        if self._queue or not self._may_send:
            self.deliver(run)
        else:
            self._queue.append((_send(audiences, run), _do_nothing))
            self._send_queued()

    @property
    def _comparing(self) -> int:
        """The work of comparing a channel with all patterns, as a number of copies."""
        return len(self.audiences.of[PATTERN]) // 2

    def deliver(self, publications: Sequence[Publication], when_sent: Callable[[], None] = _do_nothing) -> None:
        """Send messages to the subscribers of this member only."""
        self._queue.append((self._send_each(publications), when_sent))
        self._queued += sum(map(_weight, publications))
        if not self._is_scheduled:
            self._send_queued()

    def on_published(self, event: Published) -> None:
        """Send what the state machine has published. Every member of its group does this for its own subscribers. One
        tells the other groups."""
        foreign = self.member.replica.groups.foreign if event.is_own else ()
        if not foreign and not self.audiences.has_clients:
            return
        messages = event.messages
        if not foreign and not self.audiences.of[PATTERN]:  # most notifications have no subscriber
            channels = self.audiences.of[CHANNEL]
            messages = [
                (channel, text, to_shard) for channel, text, to_shard in messages if to_shard or channel in channels
            ]
        publications = _publications(messages)
        for members, wanted in self.key_events.for_other_groups(publications) if foreign else ():
            self.broadcast.send_to(members, wanted)
        self._deliver_or_drop(publications)

    def _on_script_messages(self, messages: list[tuple[bytes, bytes, bool]]) -> None:
        """With several shards, the client's member publishes for its scripts (`sharding/scripts/messages.py`)."""
        publications = _publications(messages)
        self.broadcast.publish(publications, is_awaited=True)
        self._deliver_or_drop(publications)

    def _deliver_or_drop(self, publications: list[Publication]) -> None:
        if self._queued > LOST_FROM:
            if count := self._losses.count(self._event_loop.pass_ms):
                reason = "the machine publishes more than this member can deliver to its clients"
                self.member.log.warning("publications_lost", entries=count, reason=reason)
        elif self.audiences.has_clients:
            self.deliver(publications)

    @property
    def is_congested(self) -> bool:
        """Whether clients that publish should wait before they go on."""
        return self._queued > QUEUE_MAX or self.broadcast.is_congested

    @property
    def may_publish(self) -> bool:
        """Whether this pass may compare another client's message with the patterns."""
        if self._compared >= COPIES_PER_PASS:
            self._go_on_soon()
        return self._compared < COPIES_PER_PASS

    @property
    def takes_many(self) -> bool:
        """Whether the clients of the fast path may all publish in this pass."""
        has_few_patterns = len(self.audiences.of[PATTERN]) <= PATTERNS_FEW
        return has_few_patterns and self.may_publish and not self.is_joining and not self.is_congested

    @property
    def _may_send(self) -> bool:
        """Whether this pass may send more copies."""
        if self._event_loop.pass_ms != self._pass_ms:
            self._pass_ms = self._event_loop.pass_ms
            self._copies = max(0, self._copies - COPIES_PER_PASS)
        return self._copies < COPIES_PER_PASS

    def _go_on_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._event_loop.call_soon(self)

    def go_on(self) -> None:
        """Go on with the queue in the next pass."""
        self._is_scheduled = False
        self._pass_ms = -1
        self._compared = max(0, self._compared - COPIES_PER_PASS)
        self._send_queued()

    def _send_queued(self) -> None:
        queue = self._queue
        while queue and self._may_send:
            steps, when_sent = queue[0]
            for copies in steps:
                self._copies += copies
                if self._copies >= COPIES_PER_PASS:
                    break
            else:
                queue.popleft()
                when_sent()
        if queue:
            self._go_on_soon()

    def _send_each(self, publications: Sequence[Publication]) -> Iterator[int]:
        for run in _runs(publications):
            self._queued -= sum(map(_weight, run))
            found = self.audiences.reached_by(run[0].kind, run[0].channel)
            yield len(run) + self._comparing
            yield from _send(found, run)


def _runs(publications: Iterable[Publication]) -> Iterator[list[Publication]]:
    """Divide messages into runs. A long message ends its run."""
    run: list[Publication] = []
    for each in publications:
        if run and (each.channel != run[0].channel or each.kind != run[0].kind):
            yield run
            run = []
        run.append(each)
        if len(run) == RUN_MESSAGES_MAX or len(each.message) > RUN_MESSAGE_BYTES_MAX:
            yield run
            run = []
    if run:
        yield run


def _publications(messages: list[tuple[bytes, bytes, bool]]) -> list[Publication]:
    return [
        Publication(SHARD_CHANNEL if to_shard else CHANNEL, channel, message)
        for channel, message, to_shard in messages
        if len(channel) <= NAME_BYTES_MAX
    ]


def _weight(publication: Publication) -> int:
    """Return the length of a message in the queue. A long message counts as several."""
    return 1 + len(publication.message) // 1024


def _send(audiences: list[tuple[bytes | None, Audience]], run: list[Publication]) -> Iterator[int]:
    """Send a run to the clients of this member. Yields the work of each step, as a number of copies of a short
    message."""
    weight = 1 + len(run[-1].message) // COPY_BYTES
    for copies in send_to(audiences, run):
        yield copies * weight
