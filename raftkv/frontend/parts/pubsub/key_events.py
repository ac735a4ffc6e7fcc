"""Keyspace notifications: has the machine publish what happens to keys, while clients of this member listen.

The setting `redis.notify_keyspace_events` is the same on all members. But each member makes the messages itself, for
its own subscribers (`redis/notifications.py`). The machine gets only those letters of the setting that their channels
and patterns can match. Without any, writes cost nothing more. With several groups, each leader always makes all
messages, for the members of the other groups. Only one member sees a read, so it always makes `keymiss`, and sends it
to all members.
"""

import re
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Final

from raftkv.frontend.parts.pubsub.broadcast import Broadcast
from raftkv.frontend.parts.pubsub.subscriptions import CHANNEL, PATTERN, NameKind, Publication
from raftkv.redis.engine.notifier import IN_ALL, concerns_commands
from raftkv.redis.notifications import MISSING
from raftkv.runtime.member import Member

_CHANNELS: Final = {
    b"__keyspace@": "K",
    b"__keyevent@": "E",
    b"__subkeyspace@": "S",
    b"__subkeyevent@": "T",
    b"__subkeyspaceitem@": "I",
    b"__subkeyspaceevent@": "V",
}
"""How the names of all these channels begin, and their letters in the setting."""

_ALL_CLASSES: Final = IN_ALL + "nocm"
_CLASS_OF_EVENT: Final = {b"expired": "x", b"evicted": "e", b"del": "g", b"expire": "g"}
"""The events that programs commonly subscribe to by name."""

_ONE_EVENT: Final = re.compile(rb"__keyevent@[0-9*?]+__:([a-z]+)")
_OF_DATABASE_0: Final = tuple(start + b"0__:" for start in _CHANNELS)
_FIRST_WILDCARD: Final = re.compile(rb"[*?\[\\]")

Message = tuple[bytes, bytes, bool]
"""As in `Context.published`."""


class KeyEvents:
    """Tracks which keyspace notifications this member's subscribers can receive.

    broadcast: is told which notifications messages must not overtake. publish: sends messages to all members.
    """

    def __init__(self, member: Member, broadcast: Broadcast, publish: Callable[[list[Message]], None]) -> None:
        self._member = member
        self._broadcast = broadcast
        self._publish = publish
        self._names: set[tuple[NameKind, bytes]] = set()
        """The channels and patterns of this member's subscribers that such messages can reach."""

        self._letters: Counter[str] = Counter()
        """Letter of the setting -> how many of these names it concerns."""

        self._reported = ""
        self._has_led = False
        """Whether this member leads one of several groups, or has done so and its last entries are not applied."""

        self.missed: list[Message] = []

    def on_audience_changed(self, kind: NameKind, name: bytes, has_clients: bool) -> None:
        """Clients of this member have subscribed to a name, or have ended their subscriptions."""
        letters = letters_for(kind, name)
        if not letters or has_clients == ((kind, name) in self._names):
            return
        if has_clients:
            self._names.add((kind, name))
            self._letters.update(letters)
        else:
            self._names.remove((kind, name))
            self._letters.subtract(letters)
        self.look()

    def look(self) -> None:
        """Tell the machine which events to publish. Called when the setting, the leader or the groups have changed."""
        replica = self._member.replica
        flags = self._member.settings.redis.notify_keyspace_events
        subscribed = self._subscribed(flags)
        replica.message_order.has_notifications = concerns_commands(flags)
        self._broadcast.hears_writes = concerns_commands(subscribed)
        self._has_led = replica.groups.are_several and (
            replica.leads or (self._has_led and replica.status().proposals_waiting > 0)
        )
        wanted = flags if self._has_led else subscribed
        if MISSING in flags:
            wanted += "".join(letter for letter in flags if letter in "KE" + MISSING and letter not in wanted)
        if wanted != self._reported:
            self._reported = wanted
            self._member.replica.machine_info.report_events(wanted, self._on_miss)

    def on_tick(self) -> None:
        if self._has_led and not self._member.replica.leads:
            self.look()

    @property
    def foreign(self) -> dict[int, int]:
        """Each member of another group, with or without a link -> its group."""
        groups = self._member.replica.groups
        listed = {} if groups.table is None else groups.table.groups
        members = {member: number for number, group in listed.items() for member in group.addresses}
        return {member: number for member, number in {**members, **groups.foreign}.items() if number != groups.number}

    def _subscribed(self, flags: str) -> str:
        """Return the flags without those letters whose messages would reach no subscriber of this member."""
        letters = "".join(letter for letter in flags.replace("A", IN_ALL) if self._letters[letter])
        return "" if set(letters).isdisjoint(_CHANNELS.values()) else letters.replace(IN_ALL, "A")

    def for_other_groups(self, publications: list[Publication]) -> Iterator[tuple[list[int], list[Publication]]]:
        """Yield members of other groups, and what they get. Cluster clients subscribe to the events of database 0 at
        every master, so only the shard that answers them for this one gets these."""
        groups, foreign = self._member.replica.groups, self.foreign
        if self._member.settings.client.routing != "redirect":
            yield list(foreign), publications
            return
        others = [each for each in publications if not each.channel.startswith(_OF_DATABASE_0)]
        for number in set(foreign.values()):
            is_covering = groups.number in groups.owner_of(0).covered_by(number)
            if wanted := publications if is_covering else others:
                yield [member for member, group in foreign.items() if group == number], wanted

    def _on_miss(self, channel: bytes, message: bytes) -> None:
        """A read has not found its key. Reads are no part of an entry, so there is no event of the group."""
        if not self.missed:
            self._member.event_loop.call_soon(self)
        self.missed.append((channel, message, False))

    def resume(self) -> None:
        """Send the messages about missing keys: in the next pass of the event loop, or before a later message."""
        messages, self.missed = self.missed, []
        if messages:
            self._publish(messages)


def letters_for(kind: NameKind, name: bytes) -> str:
    """Return the kinds of channels and the classes whose notifications a subscriber of `name` may get."""
    if kind not in (CHANNEL, PATTERN):
        return ""
    if (one_event := _ONE_EVENT.fullmatch(name)) is not None:
        return "E" + _CLASS_OF_EVENT.get(one_event[1], _ALL_CLASSES)
    wildcard = _FIRST_WILDCARD.search(name) if kind is PATTERN else None
    channels = "".join(
        letter
        for start, letter in _CHANNELS.items()
        if name.startswith(start if wildcard is None else start[: wildcard.start()])
    )
    return channels + _ALL_CLASSES if channels else ""
