"""The order in which a member delivers Pub/Sub messages to its subscribers.

Messages come in *streams*: one from each member, and one from the log, for what the state machine publishes. Each
stream is in order, but a connection that alternates between PUBLISH and a script uses two. So a frame names the last
entry that precedes it, and an entry names the messages that precede it (`replica/message_order.py`). What arrives too
early is held, together with the rest of its stream.

If that takes too long, the subscribers are disconnected. What arrives afterwards, and was awaited, is older than every
new subscription, and is dropped.
"""

from collections import deque
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from raftkv.frontend.parts.pubsub.subscriptions import Publication
from raftkv.machine.batch import StreamPosition
from raftkv.runtime.member import Member

HELD_MS_MAX: Final = 10_000
"""This is longer than an election, or the repair of a link."""

LOG: Final = 0
"""The log's place among the ids of members. Its instance is 0, and its positions are the indexes of entries."""

EVERYBODY: Final = 2**63
"""As `MessageRange.connected_until_ms`."""

_ENDED: Final = 2**63
"""A position beyond all messages. A stream has reached it once its member has restarted."""


def do_nothing() -> None:
    pass


class MessageRange(msgspec.Struct):
    """Consecutive messages of one stream.

    position: that of the last one.
    after: what must be delivered first.
    is_gap: the messages are lost.
    connected_until_ms: clients that have connected later are not concerned, because the messages are older.
    when_sent: is called when the subscribers have the messages, or will never get them.
    """

    publications: Sequence[Publication]
    position: StreamPosition = (LOG, 0, 0)
    after: Sequence[StreamPosition] = ()
    is_gap: bool = False
    connected_until_ms: int = EVERYBODY
    when_sent: Callable[[], None] = do_nothing


def weight_of(publications: Sequence[Publication]) -> int:
    """Return the length of messages in a queue. A long message counts once more for each KiB."""
    return sum([1 + (len(channel) + len(message)) // 1024 for _, channel, message in publications])


class Ordering:
    """Holds messages back until their turn has come.

    deliver: gets each `MessageRange` when its turn has come. give_up: disconnects all subscribers.
    """

    def __init__(self, member: Member, deliver: Callable[[MessageRange], None], give_up: Callable[[], None]) -> None:
        self._member = member
        self._own_id = member.settings.node.id
        self._deliver = deliver
        self._give_up = give_up
        self.held: dict[int, deque[tuple[MessageRange, int]]] = {}
        """Member or LOG -> what waits in its stream, and since when."""

        self.held_weight = 0
        """Without the messages of other members, which their senders limit."""

        self._last_event = 0
        """The entry of the last event about messages that the front end has got."""

        self._reached: dict[tuple[int, int], int] = {}
        """Member and instance -> the position up to which its messages are delivered, or no longer wanted."""

        self._instances: dict[int, int] = {}
        """Member -> the instance of its last delivery."""

    def add(self, delivery: MessageRange) -> None:
        source = delivery.position[0]
        if source in self.held or not all(map(self.has_reached, delivery.after)):
            self.held.setdefault(source, deque()).append((delivery, self._member.now_ms()))
            self.held_weight += self._weight_of(delivery)
        else:
            self._pass_on(delivery)
        if self.held:
            self.release()

    def has_reached(self, position: StreamPosition) -> bool:
        """Whether nothing up to this position of a stream is still to be delivered."""
        source, instance, count = position
        if self._reached.get((source, instance), -1) >= count:
            return True
        held = self.held.get(source)
        if held and (source, instance, 0) <= held[0][0].position <= position:
            return False
        if source != LOG:
            return source == self._own_id
        replica = self._member.replica
        has_all_events = self._last_event >= replica.message_order.last_event
        return count <= (replica.applied if has_all_events else self._last_event)

    def release(self) -> None:
        """Deliver what need not wait any longer. One stream may free another."""
        while ready := [source for source, held in self.held.items() if all(map(self.has_reached, held[0][0].after))]:
            self._pass_on(self._take(ready[0]))

    def on_event(self, index: int) -> None:
        """The log's messages up to this entry have been added."""
        self._last_event = index
        if self.held:
            self.release()

    def on_tick(self, now_ms: int) -> None:
        if not self.held:
            return
        self.release()
        if any(now_ms - held[0][1] > HELD_MS_MAX for held in self.held.values()):
            self.drop_held()

    def drop_held(self) -> None:
        """Disconnect the subscribers, and wait for nothing that is older than the next ones."""
        self._give_up()
        while self.held:
            delivery = self._take(next(iter(self.held)))
            delivery.publications = ()
            for source, instance, count in delivery.after:
                self._reached[source, instance] = max(count, self._reached.get((source, instance), 0))
            self._pass_on(delivery)

    def _take(self, source: int) -> MessageRange:
        delivery, _ = self.held[source].popleft()
        self.held_weight -= self._weight_of(delivery)
        if not self.held[source]:
            del self.held[source]
        return delivery

    def _weight_of(self, delivery: MessageRange) -> int:
        return weight_of(delivery.publications) if delivery.position[0] in (LOG, self._own_id) else 0

    def _pass_on(self, delivery: MessageRange) -> None:
        """A frame that was sent again may have arrived before."""
        source, instance, count = delivery.position
        if (previous := self._instances.setdefault(source, instance)) != instance:
            self._instances[source], self._reached[source, previous] = instance, _ENDED
        if 0 < count <= self._reached.setdefault((source, instance), 0):
            delivery.publications, delivery.is_gap = (), False
        elif count:
            self._reached[source, instance] = count
        self._deliver(delivery)
