"""Keyspace notifications: has the machine publish what happens to keys, while clients of this member listen.

The setting `redis.notify_keyspace_events` is the same on all members. But each member makes the messages itself, for
its own subscribers (`redis/notifications.py`). While none of them can get such a message, the machine makes none, and
writes cost nothing more. With several groups, each leader always makes them, for the members of the other groups.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Final

from raftkv.frontend.parts.pubsub.subscriptions import CHANNEL, PATTERN, NameKind, Publication
from raftkv.runtime.member import Member

_CHANNELS: Final = tuple(
    b"__%b@" % kind for kind in b"keyspace keyevent subkeyspace subkeyevent subkeyspaceitem subkeyspaceevent".split()
)
"""How the names of all these channels begin."""

_OF_DATABASE_0: Final = tuple(start + b"0__:" for start in _CHANNELS)
_FIRST_WILDCARD: Final = re.compile(rb"[*?\[\\]")

Message = tuple[bytes, bytes, bool]
"""As in `Context.published`."""


class KeyEvents:
    def __init__(self, member: Member, deliver: Callable[[list[Message]], None]) -> None:
        """`deliver`: sends messages to the subscribers of this member, and to the other groups."""
        self._member = member
        self._deliver = deliver
        self._names: set[tuple[NameKind, bytes]] = set()
        """The channels and patterns of this member's subscribers that such messages can reach."""

        self._reported = ""
        self._missed: list[Message] = []

    def on_audience_changed(self, kind: NameKind, name: bytes, has_clients: bool) -> None:
        """Clients of this member have subscribed to a name, or have ended their subscriptions."""
        if may_get_key_events(kind, name):
            (self._names.add if has_clients else self._names.discard)((kind, name))
            self.look()

    def look(self) -> None:
        """Tell the machine which events to publish. Called when the setting, the leader or the groups have changed."""
        replica = self._member.replica
        is_heard = self._names or (replica.leads and replica.groups.are_several)
        wanted = self._member.settings.redis.notify_keyspace_events if is_heard else ""
        if wanted != self._reported:
            self._reported = wanted
            self._member.replica.machine_view.report_events(wanted, self._on_miss)

    def for_other_groups(self, publications: list[Publication]) -> Iterator[tuple[list[int], list[Publication]]]:
        """Yield members of other groups, and what they get. Cluster clients subscribe to the events of database 0 at
        every master, so only the shard that answers them for this one gets these."""
        groups = self._member.replica.groups
        if self._member.settings.client.routing != "redirect":
            yield list(groups.foreign), publications
            return
        others = [each for each in publications if not each.channel.startswith(_OF_DATABASE_0)]
        for number in set(groups.foreign.values()):
            is_covering = groups.number in groups.owner_of(0).covered_by(number)
            if wanted := publications if is_covering else others:
                yield [member for member, group in groups.foreign.items() if group == number], wanted

    def _on_miss(self, channel: bytes, message: bytes) -> None:
        """A read has not found its key. Reads are no part of an entry, so there is no event of the group."""
        if not self._missed:
            self._member.event_loop.call_soon(self)
        self._missed.append((channel, message, False))

    def go_on(self) -> None:
        """Send the messages about missing keys. The event loop calls this in its next pass."""
        messages, self._missed = self._missed, []
        self._deliver(messages)


def may_get_key_events(kind: NameKind, name: bytes) -> bool:
    """Whether a client that has subscribed to `name` may get notifications about keys."""
    if name.startswith(_CHANNELS):
        return kind in (CHANNEL, PATTERN)
    wildcard = _FIRST_WILDCARD.search(name)
    return (
        kind is PATTERN
        and wildcard is not None
        and any(each.startswith(name[: wildcard.start()]) for each in _CHANNELS)
    )
