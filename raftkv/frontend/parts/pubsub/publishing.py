"""Publishing: a message goes to the subscribers of this member at once, and to the other members when the pass ends.

Messages come from three sources: PUBLISH of this member's clients, the other members (`broadcast.py`), and the state
machine, which publishes on every member while it applies an entry (`Context.publish`). `ordering.py` merges them.

A subscriber gets every message, or loses its connection, as in Redis. Caches rely on that, because they resynchronize
when they reconnect. So whatever drops a message calls `_dismiss`.

To send one message to ten thousand subscribers takes some milliseconds, and so does comparing its channel with ten
thousand patterns. So a pass of the event loop sends at most about `COPIES_PER_PASS`, and other clients are served in
between. Further copies and messages wait in a queue, and keep their order.

A *run* is a few consecutive short messages to one channel. It needs one lookup, and one copy for each subscriber.
"""

import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final, Self

from raftkv.commands.replies import Error
from raftkv.frontend.part import EventHandlers, FrontendPart
from raftkv.frontend.parts.pubsub.broadcast import Broadcast
from raftkv.frontend.parts.pubsub.key_events import KeyEvents
from raftkv.frontend.parts.pubsub.leader_watch import LeaderWatch
from raftkv.frontend.parts.pubsub.ordering import EVERYBODY, LOG, MessageRange, Ordering, do_nothing, weight_of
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
    Subscriptions,
    send_to,
)
from raftkv.machine.batch import StreamPosition
from raftkv.replica.events import MembersChanged, MessagesSkipped, PeerConnected, Published, RoleChanged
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
"""The state machine cannot wait. With more waiting messages than this, the subscribers are disconnected."""

MATCHING_COST_MAX: Final = 50_000
"""The machine's channels can be as long as keys. To find the patterns of one may take about this many microseconds."""

_SENTINEL_EVENT: Final = re.compile(rb"(\+|-|\[-\+\])([so]down|sentinel|slave|\w+-reconf-done)|\+?switch-master")
"""The channels and patterns to which client libraries subscribe at a Sentinel."""

JOINING_MS: Final = 2000
"""For this long after its start, a member delays messages until it is connected to all other members."""


class Publishing(FrontendPart[Subscriber]):
    """Publish/subscribe, as one member sees it.

    instance: see `Broadcast`. dismiss: ends a subscriber's connection, for a reason.
    """

    def __init__(
        self,
        member: Member,
        instance: int,
        clients: Mapping[int, Subscriber],
        dismiss: Callable[[Any, str], None],
    ) -> None:
        super().__init__(member)
        self._clients, self._dismiss_client = clients, dismiss
        self.audiences = Audiences(member.replica.machine_info.live_subscribers, self._on_audience_changed)
        self.ordering = Ordering(member, self._on_turn, lambda: self._dismiss("earlier messages have not arrived"))
        self.broadcast = Broadcast(member, self.audiences, instance, self._order)
        member.links.add_user(self.broadcast)
        member.replica.on_script_messages = self._on_script_messages
        self.key_events = KeyEvents(member, self.broadcast, self._on_misses)
        self.leader_watch = LeaderWatch(member, self.deliver)
        self._event_loop = member.event_loop
        self._is_joining = True
        self._first_tick_ms: int | None = None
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
        self.key_events.look()

    def events(self) -> EventHandlers:
        return {
            Published: self.on_published,
            MessagesSkipped: self._on_skipped,
            MembersChanged: self._on_members_changed,
            **dict.fromkeys((RoleChanged, PeerConnected), self._on_cluster_changed),
        }

    def _on_members_changed(self, event: MembersChanged) -> None:
        self.broadcast.follow_members()
        self._on_cluster_changed(event)

    def _on_cluster_changed(self, _event: object) -> None:
        self.leader_watch.look()
        self.key_events.look()

    def on_tick(self, now_ms: int) -> bool:
        if self._first_tick_ms is None:
            self._first_tick_ms = now_ms
        self.broadcast.on_tick(now_ms)
        self.key_events.on_tick()
        self.ordering.on_tick(now_ms)
        return bool(self.broadcast.unsent or self.ordering.held)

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
            member = self.member
            is_new = self._first_tick_ms is None or member.now_ms() - self._first_tick_ms < JOINING_MS
            is_connected = all(member.links.get(member_id) is not None for member_id in self.broadcast.others)
            self._is_joining = is_new and not is_connected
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
        """Return the number of subscribers of each message."""
        if self.key_events.missed:
            self.key_events.resume()
        counts: list[int] = []
        is_awaited = False
        after = self._preceding() if self.audiences.has_clients else ()
        must_wait = bool(self.ordering.held) or not all(map(self.ordering.has_reached, after))
        for run in _runs(publications):
            audiences = self.audiences.reached_by(run[0].kind, run[0].channel)
            here = elsewhere = 0
            for _, audience in audiences:
                here += len(audience.clients)
                elsewhere += audience.elsewhere
            counts += [here + elsewhere] * len(run)
            is_awaited = is_awaited or elsewhere > 0
            if here and not must_wait:
                self._send_or_queue(audiences, run)
        self._compared += self._comparing * len(publications)
        position = self.broadcast.publish(publications, is_awaited=is_awaited)
        if must_wait:
            self._order_or_drop(MessageRange(publications, position, after))
        if not is_awaited and len(self.broadcast.unsent) == len(publications):  # they wait for the next tick
            self.wake()
        return counts

    def _publish_later(self, publications: list[Publication]) -> None:
        """Like `_publish`, but channels are compared with the patterns when a pass has time for it."""
        self.key_events.resume()
        position = self.broadcast.publish(publications, is_awaited=True)
        self._order_or_drop(MessageRange(publications, position, self._preceding()))

    def _preceding(self) -> Sequence[StreamPosition]:
        """Return what a message of a client must not overtake: the machine's messages about its earlier commands."""
        replica = self.member.replica
        index = replica.message_order.last_entry
        if self.broadcast.hears_writes:
            index = max(index, replica.applied)
        return [(LOG, 0, index)] if index else ()

    def _send_or_queue(self, audiences: list[tuple[bytes | None, Audience]], run: list[Publication]) -> None:
        if self._queue or not self._may_send:
            self.deliver(run)
        else:
            self._queue.append((_send(audiences, run), do_nothing))
            self._send_queued()

    @property
    def _comparing(self) -> int:
        """The work of comparing a channel with all patterns, as a number of copies."""
        return len(self.audiences.of[PATTERN]) // 2

    def deliver(self, publications: Sequence[Publication]) -> None:
        """Send messages to the subscribers of this member only."""
        self._enqueue(MessageRange(publications))

    def _enqueue(self, delivery: MessageRange) -> None:
        self._queue.append((self._send_each(delivery.publications, delivery.connected_until_ms), delivery.when_sent))
        self._queued += weight_of(delivery.publications)
        if not self._is_scheduled:
            self._send_queued()

    def on_published(self, event: Published) -> None:
        """Send what the state machine has published. Every member of its group does this for its own subscribers. One
        tells the other groups."""
        messages = event.messages
        if event.is_own and self.member.replica.groups.are_several:
            self._send_to_other_groups(_publications(messages))
        if not self.audiences.has_clients:
            messages = []
        elif not self.audiences.of[PATTERN]:  # most notifications have no subscriber
            channels = self.audiences.of[CHANNEL]
            messages = [
                (channel, text, to_shard) for channel, text, to_shard in messages if to_shard or channel in channels
            ]
        if messages:
            self._order_or_drop(MessageRange(_publications(messages), (LOG, 0, event.index), event.after))
        self.ordering.on_event(event.index)

    def _on_skipped(self, event: MessagesSkipped) -> None:
        self._dismiss("this member has caught up from a snapshot, which has no messages")
        self.ordering.on_event(event.index)
        if event.has_own and self.member.settings.redis.notify_keyspace_events:
            self.broadcast.send_gap_to(self.key_events.foreign)

    def _send_to_other_groups(self, publications: list[Publication]) -> None:
        for members, wanted in self.key_events.for_other_groups(publications):
            self.broadcast.send_to(members, wanted)

    def _on_script_messages(self, messages: list[tuple[bytes, bytes, bool]]) -> None:
        """With several shards, the client's member publishes for its scripts (`sharding/scripts/messages.py`)."""
        self._publish_later(_publications(messages))

    def _on_misses(self, messages: list[tuple[bytes, bytes, bool]]) -> None:
        publications = _publications(messages)
        if self.member.settings.client.routing != "redirect":
            return self._publish_later(publications)
        self._send_to_other_groups(publications)
        position = self.broadcast.send_to(self.member.replica.status().membership.members, publications)
        return self._order_or_drop(MessageRange(publications, position, self._preceding()))

    def _order_or_drop(self, delivery: MessageRange) -> None:
        """Take messages whose source cannot be slowed down."""
        if not self.audiences.has_clients:
            return
        if self._queued > LOST_FROM:
            self._dismiss("this member cannot deliver the messages as fast as they are published")
            return
        self._order(delivery)
        if self.ordering.held_weight > LOST_FROM:
            self.ordering.drop_held()

    def _order(self, delivery: MessageRange) -> None:
        self.ordering.add(delivery)
        if self.ordering.held:
            self.wake()

    def _on_turn(self, delivery: MessageRange) -> None:
        if delivery.is_gap:
            self._dismiss("another member could not keep its messages for this one", delivery.connected_until_ms)
        if delivery.publications or self._queue:
            self._enqueue(delivery)
        else:
            delivery.when_sent()

    def _dismiss(self, reason: str, connected_until_ms: int = EVERYBODY, *, only_patterns: bool = False) -> None:
        """Disconnect the subscribers, because they may have missed a message. They get no later one."""
        for client in list(self._clients.values()) if self.audiences.has_clients else ():
            names = client.subscriptions
            if names is None or client.connected_ms > connected_until_ms or _is_for_sentinel(names):
                continue
            if names.patterns or not only_patterns:
                self.on_reset(client)
                self._dismiss_client(client, reason)

    @property
    def is_congested(self) -> bool:
        """Whether clients that publish should wait before they go on."""
        return self._queued > QUEUE_MAX or self.broadcast.is_congested

    @property
    def may_publish(self) -> bool:
        """Whether this pass may compare another client's message with the patterns."""
        if self._compared >= COPIES_PER_PASS:
            self._resume_soon()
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

    def _resume_soon(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            self._event_loop.call_soon(self)

    def resume(self) -> None:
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
            self._resume_soon()

    def _send_each(self, publications: Sequence[Publication], connected_until_ms: int) -> Iterator[int]:
        for run in _runs(publications):
            self._queued -= weight_of(run)
            kind, channel, _ = run[0]
            if len(channel) > NAME_BYTES_MAX:  # only patterns can match it
                cost = self.audiences.counts.patterns.cost(channel)
                if cost > MATCHING_COST_MAX:
                    self._dismiss("a channel is too long to be compared with the patterns", only_patterns=True)
                    continue
                yield cost // 2
            found = self.audiences.reached_by(kind, channel)
            if connected_until_ms != EVERYBODY:
                found = [(pattern, _connected_until(connected_until_ms, each)) for pattern, each in found]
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
        Publication(SHARD_CHANNEL if to_shard else CHANNEL, channel, message) for channel, message, to_shard in messages
    ]


def _connected_until(until_ms: int, audience: Audience) -> Audience:
    """Newer connections do not get a message that was sent again. Their clients may have got it at another member."""
    return Audience({client: None for client in audience.clients if client.connected_ms <= until_ms})


def _is_for_sentinel(subscriptions: Subscriptions) -> bool:
    """Whether a client listens only to Sentinel's events, which each member makes for its own clients."""
    return all(_SENTINEL_EVENT.fullmatch(name) for _, name in subscriptions.names())


def _send(audiences: list[tuple[bytes | None, Audience]], run: list[Publication]) -> Iterator[int]:
    """Send a run to the clients of this member. Yields the work of each step, as a number of copies of a short
    message."""
    weight = 1 + len(run[-1].message) // COPY_BYTES
    for copies in send_to(audiences, run):
        yield copies * weight
