"""Who has subscribed to what: the names of one client, and the audience of each name.

There are three kinds of names. Channels and shard channels are separate: SPUBLISH reaches nobody who has sent
SUBSCRIBE. A pattern stands for all channels that it matches, but for no shard channel.

An `Audience` has the clients of this member. It also knows how many clients of the other members have subscribed, so
that PUBLISH and PUBSUB can count them.
"""

from collections.abc import Callable, Iterator, Sequence
from operator import attrgetter
from typing import Final, NamedTuple, Protocol

import msgspec

from raftkv.commands.replies import Error
from raftkv.frontend.part import PartClient
from raftkv.machine.subscribers import NameKind as NameKind
from raftkv.machine.subscribers import SubscriberTable
from raftkv.wire.resp_encode import encode_pushes

NAME_BYTES_MAX: Final = 1024
"""The longest name of a channel or pattern. The work of matching a channel against a pattern grows with both."""

NAME_TOO_LONG: Final = Error(f"ERR the name of a channel can have at most {NAME_BYTES_MAX} bytes")


CHANNEL: Final = NameKind.CHANNEL
PATTERN: Final = NameKind.PATTERN
SHARD_CHANNEL: Final = NameKind.SHARD_CHANNEL


class Publication(NamedTuple):
    """A message to a channel. kind: CHANNEL or SHARD_CHANNEL."""

    kind: int
    channel: bytes
    message: bytes


_message_of: Final = attrgetter("message")


class Subscriptions(msgspec.Struct, eq=False):
    """The names that one client has subscribed to, in the order of its commands. (A dict is a set with an order.)

    size_bytes: about how much memory they take.
    """

    channels: dict[bytes, None] = {}
    patterns: dict[bytes, None] = {}
    shard_channels: dict[bytes, None] = {}
    size_bytes: int = 0

    def __len__(self) -> int:
        return len(self.channels) + len(self.patterns) + len(self.shard_channels)

    def of(self, kind: NameKind) -> dict[bytes, None]:
        return (self.channels, self.patterns, self.shard_channels)[kind]

    def names(self) -> Iterator[tuple[NameKind, bytes]]:
        return ((kind, name) for kind in NameKind for name in self.of(kind))

    def counted_with(self, kind: NameKind) -> int:
        """Return the number in the reply to SUBSCRIBE and related commands. Shard channels are counted alone."""
        return len(self.shard_channels) if kind is SHARD_CHANNEL else len(self.channels) + len(self.patterns)


class Subscriber(PartClient, Protocol):
    subscriptions: Subscriptions | None


class Audience(msgspec.Struct, eq=False):
    """All who have subscribed to one name.

    clients: the clients of this member, in the order of their commands.
    elsewhere: how many clients of the other members there are, as far as this member has heard.
    """

    clients: dict[Subscriber, None] = {}
    elsewhere: int = 0

    def __len__(self) -> int:
        return len(self.clients) + self.elsewhere

    def send(self, head: list[bytes], publications: Sequence[Publication]) -> None:
        """Send messages to the clients of this member. They are encoded once for each version of RESP.

        head: the items that precede each message, such as "message" and the channel.
        """
        encoded: list[bytes | None] = [None, None]
        for client in list(self.clients):  # a client that does not read is closed here
            data = encoded[client.resp3]
            if data is None:
                data = encoded[client.resp3] = encode_pushes(head, map(_message_of, publications), client.resp3)
            client.send_message(data)


class Audiences:
    """The audience of every name in the cluster.

    counts: the member's live table, which this keeps up to date.
    on_changed: called when a name has more or fewer clients of this member than before.
    """

    def __init__(self, counts: SubscriberTable, on_changed: Callable[[NameKind, bytes], None]) -> None:
        self.of: dict[int, dict[bytes, Audience]] = {kind: {} for kind in NameKind}
        self.counts = counts
        self._on_changed = on_changed
        self._pairs = 0
        """How many pairs of a name and a client of this member there are."""

    def add(self, client: Subscriber, kind: NameKind, name: bytes) -> None:
        audience = self._made(kind, name)
        if client not in audience.clients:
            audience.clients[client] = None
            self._pairs += 1
            self._count(kind, name, audience)
            self._on_changed(kind, name)

    def remove(self, client: Subscriber, kind: NameKind, name: bytes) -> None:
        audience = self.of[kind].get(name)
        if audience is not None and client in audience.clients:
            del audience.clients[client]
            self._pairs -= 1
            self._count(kind, name, audience)
            self._on_changed(kind, name)

    @property
    def has_clients(self) -> bool:
        """Whether any client of this member has subscribed to anything."""
        return self._pairs > 0

    def change_elsewhere(self, kind: NameKind, name: bytes, change: int) -> None:
        """The other members have `change` more clients that have subscribed to `name`."""
        audience = self._made(kind, name)
        audience.elsewhere += change
        self._count(kind, name, audience)

    def _made(self, kind: NameKind, name: bytes) -> Audience:
        audience = self.of[kind].get(name)
        if audience is None:
            audience = self.of[kind][name] = Audience()
        return audience

    def _count(self, kind: NameKind, name: bytes, audience: Audience) -> None:
        count = len(audience)
        self.counts.set(kind, name, count)
        if not count:
            del self.of[kind][name]

    def reached_by(self, kind: int, channel: bytes) -> list[tuple[bytes | None, Audience]]:
        """Return the audiences of a message: (the pattern that matches, or None for the channel itself, audience)."""
        found: list[tuple[bytes | None, Audience]] = []
        audience = self.of[kind].get(channel)
        if audience is not None:
            found.append((None, audience))
        if kind == CHANNEL and (patterns := self.of[PATTERN]):
            found += [(pattern, patterns[pattern]) for pattern in self.counts.patterns.matching(channel)]
        return found


_MESSAGE: Final[dict[int, bytes]] = {CHANNEL: b"message", SHARD_CHANNEL: b"smessage"}


def send_to(audiences: list[tuple[bytes | None, Audience]], run: Sequence[Publication]) -> Iterator[int]:
    """Send messages of one channel to those clients of this member that `Audiences.reached_by` has found. Yields how
    many copies were sent, after each audience.

    As in Redis, a client gets one copy for the channel and one for each pattern, and all of them before the next
    message. So the messages share a copy only if there is a single audience."""
    kind, channel, _ = run[0]
    for publications in [run] if len(audiences) == 1 else zip(run):
        for pattern, audience in audiences:
            if copies := len(audience.clients):
                head = [_MESSAGE[kind], channel] if pattern is None else [b"pmessage", pattern, channel]
                audience.send(head, publications)
                yield copies
