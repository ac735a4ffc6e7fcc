"""Subscriber counts: how many clients of the cluster have subscribed to each channel and pattern.

A member has two tables. The *live* one follows the subscriptions at all members (`frontend/parts/pubsub/`), and answers
plain commands and reads. The *replicated* one answers the commands of log entries, because a script may store what
PUBLISH replies. The leader updates it in front of these commands (`group/subscriber_updates.py`).
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import Final, Protocol

from raftkv.commands.pattern_index import PatternIndex
from raftkv.machine.internal_commands import SubscriberCount


class NameKind(enum.IntEnum):
    """The kinds of names that clients subscribe to. These numbers are in the log, and in messages between members."""

    CHANNEL = 0
    PATTERN = 1
    SHARD_CHANNEL = 2


_CHANNEL: Final = NameKind.CHANNEL.value
_PATTERN: Final = NameKind.PATTERN.value


class SubscriberTable:
    """Subscriber counts by name.

    of: kind -> name -> its count, which is never 0.
    changed: (kind, name) -> its count before it changed, unless it has that count again. None: changes are not noted.
    """

    __slots__ = ("changed", "of", "patterns")

    def __init__(self) -> None:
        self.of: list[dict[bytes, int]] = [{} for _ in NameKind]
        self.patterns = PatternIndex()
        self.changed: dict[tuple[int, bytes], int] | None = None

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
        if self.changed is not None and self.changed.setdefault((kind, name), before) == count:
            del self.changed[kind, name]

    def update(self, counts: Iterable[SubscriberCount]) -> None:
        for kind, name, count in counts:
            self.set(kind, name, count)

    def receivers(self, kind: int, channel: bytes) -> int:
        """Return the reply to PUBLISH or SPUBLISH: a client counts once for the channel, and once for each pattern."""
        count, of_patterns = self.of[kind].get(channel, 0), self.of[_PATTERN]
        if kind == _CHANNEL and of_patterns:
            count += sum(of_patterns[pattern] for pattern in self.patterns.matching(channel))
        return count

    def differences(self, older: SubscriberTable) -> list[SubscriberCount]:
        """Return the update that makes `older` equal to this table."""
        found: list[SubscriberCount] = []
        for kind, (counts, before) in enumerate(zip(self.of, older.of, strict=True)):
            found += [(kind, name, 0) for name in before if name not in counts]
            found += [(kind, name, count) for name, count in counts.items() if before.get(name) != count]
        return found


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
