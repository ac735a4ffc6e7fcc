"""Connections publish rising numbers with PUBLISH, scripts and keyspace notifications, to subscribers at all members.

message order          A subscriber gets the messages of one connection in order, and at most once.
no missed message      It gets all that were published after it subscribed, or is disconnected before it gets a later
                       one. Only what a crashed member had to send may vanish.
no needless dismissal  It stays connected unless its member has caught up from a snapshot, a process has crashed,
                         or the run is longer than messages can wait.
"""

from collections.abc import Callable, Container
from dataclasses import dataclass, field
from functools import partial
from itertools import count
from typing import Any, Final, NamedTuple, cast

from raftkv.commands.command import WRITE
from raftkv.frontend.parts.pubsub.ordering import HELD_MS_MAX
from raftkv.frontend.parts.pubsub.send_queue import KEPT_MS
from raftkv.frontend.parts.pubsub.subscriptions import CHANNEL, PATTERN, Subscriptions
from raftkv.replica.events import Event, MessagesSkipped
from raftkv.testing.failure import RuleBroken
from tests.simulator.clients import Clients, SpecialClients
from tests.simulator.history import Operation, Outcome
from tests.simulator.member import Observer, SimulatedMember
from tests.simulator.network import Network
from tests.simulator.pubsub_frontend import PubSubFrontend

SCRIPT: Final = b"redis.call('PUBLISH', 'news', ARGV[1])"
NEWS: Final = CHANNEL, b"news"
KEY_EVENTS: Final = PATTERN, b"__keyevent@*__:sadd"
"""A message is `news:CONNECTION:NUMBER`. In a notification, that is the key."""

MESSAGES_PER_CONNECTION: Final = 20


@dataclass
class _Message:
    """sender: the process that must live for it to arrive, if there is one."""

    sent_us: int
    sender: tuple[SimulatedMember, int] | None
    is_acknowledged: bool = False
    is_key_event: bool = False

    @property
    def may_vanish(self) -> bool:
        return self.sender is not None and self.sender[0].incarnation != self.sender[1]


@dataclass(eq=False)
class _Subscriber:
    """A client of the front end. last: connection -> the number of its last message here."""

    member: SimulatedMember
    connected_ms: int
    subscribed_us: int
    connections: list[list[_Message]]
    hears_key_events: bool
    subscriptions: Subscriptions | None = field(default_factory=Subscriptions)
    last: dict[int, int] = field(default_factory=dict)
    resp3 = False

    def send_message(self, data: bytes) -> None:
        for line in data.split():
            if line.startswith(b"news:"):
                self._check(*map(int, line.split(b":")[1:]))

    def _check(self, connection: int, number: int) -> None:
        what = f"a subscriber at member {self.member.id} gets message {number} of connection {connection}"
        if number <= self.last.get(connection, -1):
            raise RuleBroken("message order", f"{what} after {self.last[connection]}")
        if missed := self.missed(connection, number):
            raise RuleBroken("no missed message", f"{what} without {missed}")
        self.last[connection] = number

    def missed(self, connection: int, before: int) -> list[int]:
        messages = self.connections[connection]
        return [number for number in range(self.last.get(connection, -1) + 1, before) if self._is_due(messages[number])]

    def _is_due(self, message: _Message) -> bool:
        is_wanted = message.sent_us > self.subscribed_us and (self.hears_key_events or not message.is_key_event)
        return is_wanted and message.is_acknowledged and not message.may_vanish


class _Publisher(NamedTuple):
    """A connection. write_share: of its messages, those that the state machine publishes."""

    number: int
    member: SimulatedMember
    incarnation: int
    write_share: float


class Subscribers(SpecialClients, Observer):
    kind = "subscribers"

    def __init__(self, clients: Clients, network: Network) -> None:
        super().__init__(clients)
        self._network = network
        self._frontends: dict[int, PubSubFrontend] = {}
        self._connections: list[list[_Message]] = []
        self._publishers: list[_Publisher] = []
        self._arriving: dict[_Publisher, None] = {}
        """The connections whose next command their member has not read."""

        self._ids = count(1)
        self._has_restarts = False
        self._restored: set[int] = set()
        """The members that have caught up from a snapshot."""

        # Notifications of another shard have no order among the messages of PUBLISH.
        self._has_key_events = self.scenario.groups == 1 and self.random.random() < 0.5

    def start(self) -> None:
        for _ in range(3):
            self._connect_publisher()
        for member in self.clients.members.values():
            self._subscribe_soon(member)
        self.think(self._subscribe_anywhere)
        if self.scenario.duration_ms > KEPT_MS:
            self.schedule.after(500_000, self._keep_apart, *self.random.sample(sorted(self.clients.members), 2))

    def _keep_apart(self, first: int, second: int) -> None:
        """Cut a link for longer than messages are kept. The end of any partition may heal it, so this repeats."""
        if self.clients.working:
            self._network.cut(first, second)
            self.schedule.after(20_000, self._keep_apart, first, second)

    # ---- members

    def on_start(self, member: SimulatedMember) -> None:
        key_events = "Es" if self._has_key_events else ""
        self._frontends[member.id] = PubSubFrontend(member, next(self._ids), key_events, self._on_dismissed)
        if member.incarnation > 1:
            self._has_restarts = True
            for publisher in [each for each in self._arriving if each.member is member]:
                del self._arriving[publisher]
                self._connect_publisher()
            self._subscribe_soon(member)

    def on_event(self, member: SimulatedMember, event: Event) -> None:
        if isinstance(event, MessagesSkipped):
            self._restored.add(member.id)
        self._frontends[member.id].on_event(event)

    def after_step(self, member: SimulatedMember) -> None:
        self._frontends[member.id].end_pass()

    # ---- subscribers

    def _subscribe_anywhere(self) -> None:
        if self.clients.working:
            self._subscribe_soon(self.any_member())
            self.think(self._subscribe_anywhere, between_us=(0, self.scenario.duration_ms * 400))

    def _subscribe_soon(self, member: SimulatedMember) -> None:
        self.think(member.post, partial(self._subscribe, member), between_us=(0, 50_000))

    def _subscribe(self, member: SimulatedMember) -> None:
        frontend, names = self._frontends[member.id], Subscriptions()
        hears = member.id % 2 == 1  # the others make no notifications, and must still keep their order
        subscriber = _Subscriber(member, member.clock.now_ms(), self.schedule.now_us, self._connections, hears, names)
        client = frontend.clients[next(self._ids)] = cast("Any", subscriber)
        for kind, name in (NEWS, KEY_EVENTS) if hears else (NEWS,):
            names.of(kind)[name] = None
            frontend.publishing.audiences.add(client, kind, name)

    def _on_dismissed(self, subscriber: _Subscriber, reason: str) -> None:
        member = subscriber.member
        self.clients.events.record("dismissed", member.id, reason)
        has_crashes = self._has_restarts or not all(each.is_up for each in self.clients.members.values())
        is_late = self.schedule.now_us > 900 * KEPT_MS  # a clock may run fast
        if not (member.id in self._restored or has_crashes or is_late):
            raise RuleBroken("no needless dismissal", f"member {member.id} disconnects a subscriber: {reason}")
        self._subscribe_soon(member)

    # ---- publishers

    def _connect_publisher(self) -> None:
        """Each connection has its own share of writes, so that some have long runs of either kind."""
        member = self.any_member()
        publisher = _Publisher(len(self._connections), member, member.incarnation, self.random.random())
        self._connections.append([])
        self._publishers.append(publisher)
        self.think(self._send, publisher)

    def _send(self, publisher: _Publisher) -> None:
        member, messages = publisher.member, self._connections[publisher.number]
        if not self.clients.working:
            return
        is_open = member.is_up and member.incarnation == publisher.incarnation and self._knows_all(member)
        if is_open and len(messages) < MESSAGES_PER_CONNECTION:
            self._arriving[publisher] = None
            member.post(partial(self._on_arrived, publisher))
        else:
            self._connect_publisher()

    def _knows_all(self, member: SimulatedMember) -> bool:
        """While a member learns of a further shard, the messages of its scripts change their way."""
        return len(self._frontends[member.id].publishing.broadcast.others) == len(self.clients.members) - 1

    def _on_arrived(self, publisher: _Publisher) -> None:
        del self._arriving[publisher]
        self._execute(publisher)

    def _execute(self, publisher: _Publisher) -> None:
        member, messages = publisher.member, self._connections[publisher.number]
        text = b"news:%d:%d" % (publisher.number, len(messages))
        message = _Message(self.schedule.now_us, (member, publisher.incarnation))
        messages.append(message)
        if self.random.random() >= publisher.write_share:
            self._frontends[member.id].publishing.publish(CHANNEL, [b"PUBLISH", b"news", text])
            self._go_on(publisher)
            return
        if self.scenario.groups == 1:  # each member publishes by itself
            message.sender = None
        message.is_key_event = self._has_key_events and self.random.random() < 0.5
        argv = [b"SADD", text, b"x"] if message.is_key_event else [b"EVAL", SCRIPT, b"0", text]
        then = partial(self._on_answer, publisher)
        self.clients.ask(member, WRITE, [argv], then, self.any_database()).is_part = True

    def _on_answer(self, publisher: _Publisher, operation: Operation) -> None:
        """A connection ends at an error, because that command may run late."""
        if operation.outcome is Outcome.OK and not isinstance(operation.replies[0], tuple):
            self._go_on(publisher)
        else:
            self._connect_publisher()

    def _go_on(self, publisher: _Publisher) -> None:
        """The next command of a pipeline is executed at once, even while an entry is being applied."""
        self._connections[publisher.number][-1].is_acknowledged = True
        if self.clients.working and self.random.random() < 0.5:
            self._execute(publisher)
        else:
            self.think(self._send, publisher)

    # ---- the end

    @property
    def _connected(self) -> list[_Subscriber]:
        frontends = (self._frontends[number] for number, member in self.clients.members.items() if member.is_up)
        return [each for frontend in frontends for each in frontend.clients.values() if each.subscriptions is not None]

    def missing(self, groups: Container[int]) -> list[tuple[int, int, list[int]]]:
        """Return (member, connection, numbers) of the messages that connected subscribers still lack. Members outside
        of `groups` are left out, because a real member stops when its group is removed."""
        return [
            (subscriber.member.id, connection, missed)
            for subscriber in self._connected
            for connection, messages in enumerate(self._connections)
            if subscriber.member.group in groups and self._publishers[connection].member.group in groups
            if (missed := subscriber.missed(connection, len(messages)))
        ]

    def check(self, run_for: Callable[[int], None], groups: Callable[[], Container[int]]) -> None:
        """`run_for`: lets some milliseconds pass, after the faults have ended. `groups`: those of the cluster."""
        for _ in range(0, 2 * HELD_MS_MAX, 200):
            if not (missing := self.missing(groups())):
                return
            run_for(200)
        raise RuleBroken("no missed message", f"subscribers lack (member, connection, messages): {missing}")
