"""Subscriber counts: how many clients of the cluster have subscribed to each channel and pattern.

A member has two tables. The *live* one follows the subscriptions at all members (`frontend/parts/pubsub/`), and answers
plain commands and reads. The *replicated* one answers the commands of log entries, because a script may store what
PUBLISH replies. The leader updates it in front of these commands (`replica/subscriber_updates.py`).
"""

import enum
from collections.abc import Iterable
from itertools import filterfalse
from typing import Annotated, Final, Protocol

import msgspec

from raftkv.commands.pattern_index import PatternIndex
from raftkv.machine.internal_commands import SUBSCRIBERS


class NameKind(enum.IntEnum):
    """The kinds of names that clients subscribe to. These numbers are in the log, and in messages between members."""

    CHANNEL = 0
    PATTERN = 1
    SHARD_CHANNEL = 2


_PATTERN: Final = NameKind.PATTERN.value


class SubscriberUpdate(msgspec.Struct, array_like=True):
    """The argument of the internal command SUBSCRIBERS.

    kind: a `NameKind`. counts: name -> the number of its subscribers. ended: the names that have none left.
    """

    kind: Annotated[int, msgspec.Meta(ge=0, le=2)]
    counts: dict[bytes, Annotated[int, msgspec.Meta(ge=1)]]
    ended: list[bytes]


decode_subscribers: Final = msgspec.msgpack.Decoder(SubscriberUpdate).decode


def subscribers_command(update: SubscriberUpdate) -> list[bytes]:
    """Make the internal command that sets replicated subscriber counts. Its reply is OK."""
    return [SUBSCRIBERS, msgspec.msgpack.encode(update)]


class SubscriberTable:
    """Subscriber counts by name.

    of: kind -> name -> its count, which is never 0.
    changed: kind -> name -> its count before `set`, unless it has that count again. None: changes are not noted.
    """

    __slots__ = ("changed", "of", "patterns")

    def __init__(self) -> None:
        self.of: list[dict[bytes, int]] = [{} for _ in NameKind]
        self.patterns = PatternIndex()
        self.changed: list[dict[bytes, int]] | None = None

    def set(self, kind: int, name: bytes, count: int) -> None:
        counts = self.of[kind]
        before = counts.get(name, 0)
        if count == before:
            return
        if count:
            counts[name] = count
        else:
            del counts[name]
        if kind == _PATTERN and not before:
            self.patterns.add(name)
        elif kind == _PATTERN and not count:
            self.patterns.remove(name)
        if self.changed is not None and self.changed[kind].setdefault(name, before) == count:
            del self.changed[kind][name]

    def update(self, update: SubscriberUpdate) -> None:
        """Change the replicated table. Clients wait for this after an election, so channels do not take `set`."""
        if update.kind == _PATTERN:
            for name, count in (update.counts | dict.fromkeys(update.ended, 0)).items():
                self.set(_PATTERN, name, count)
            return
        counts = self.of[update.kind]
        counts.update(update.counts)
        for name in update.ended:
            counts.pop(name, None)

    def differences(self, older: SubscriberTable) -> list[SubscriberUpdate]:
        """Return the updates that make `older` equal to this table."""
        updates = []
        for kind, (counts, before) in enumerate(zip(self.of, older.of, strict=True)):
            changed = dict(filterfalse(before.items().__contains__, counts.items()))
            updates.append(SubscriberUpdate(kind, changed, [*filterfalse(counts.__contains__, before)]))
        return updates

    def changes(self) -> list[SubscriberUpdate]:
        """Return the updates for the names in `changed`."""
        updates = []
        for kind, names in enumerate(self.changed or ()):
            if names:
                counts = self.of[kind]
                changed = {name: counts[name] for name in names if name in counts}
                updates.append(SubscriberUpdate(kind, changed, [name for name in names if name not in counts]))
        return updates


class SubscriberCounting(Protocol):
    """The part of a machine whose commands can count subscribers. since: the version that has the replicated table."""

    since: int

    @property
    def live(self) -> SubscriberTable: ...

    @property
    def replicated(self) -> SubscriberTable: ...

    def may_count(self, commands: list[list[bytes]], in_flight: Iterable[list[list[bytes]]]) -> bool:
        """Whether any of these commands may use the replicated table. `in_flight`: the commands of the entries that
        precede them, and are not applied yet."""
