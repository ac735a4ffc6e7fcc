"""The leader's updates of the replicated subscriber counts (`machine/subscribers.py`).

SUBSCRIBE takes no log entry. The leader logs the counts that have changed only in front of a command that may use them,
so a subscription that has ended by then never enters the log. The first update of a term is the difference between
the live and the replicated counts. So an election logs only what has changed, too.
"""

from collections.abc import Iterable, Iterator
from itertools import chain, islice
from typing import Final

from raftkv.commands.command import WRITE
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.machine.subscribers import SubscriberCounting, SubscriberUpdate, subscribers_command
from raftkv.replica.part import ReplicaContext
from raftkv.replica.request import INTERNAL, ErrorResponder, Request, join

COUNT_BYTES: Final = 12
"""The most that a count takes in the log, beside its name."""


class _Unrepeated(ErrorResponder):
    remote = True  # so that an update in a lost entry is not tried again: the next leader logs its own counts


_RESPONDER: Final = _Unrepeated(lambda _: None)


class SubscriberUpdates:
    """The source of the internal SUBSCRIBERS commands that `Proposer` puts in front of clients' writes."""

    def __init__(self, replica_context: ReplicaContext, counting: SubscriberCounting) -> None:
        self._replica_context = replica_context
        self._counting = counting
        self._live = counting.live
        self._term = 0
        """The term of the last update. In any other term, it is unknown which earlier updates were committed."""

    @property
    def are_due(self) -> bool:
        """Whether the live counts may differ from the replicated ones, once the entries in flight are applied."""
        if self._term == self._replica_context.node.term:
            return any(self._live.changed or ())
        return any(self._live.of) or any(self._counting.replicated.of)

    def take(self, requests: list[Request], in_flight: Iterable[list[list[bytes]]]) -> list[Request]:
        """Return the updates that must precede these requests. Each fits into an entry, and all must be proposed."""
        replica_context, live = self._replica_context, self._live
        if replica_context.state.system_machine.version < self._counting.since or not self._may_count(
            requests, in_flight
        ):
            return []
        updates = (
            live.changes() if self._term == replica_context.node.term else live.differences(self._counting.replicated)
        )
        self._term, live.changed = replica_context.node.term, [{} for _ in live.of]
        bytes_max, now_ms = replica_context.settings.entry_bytes_max, replica_context.node.now_ms
        commands = (subscribers_command(part) for each in updates for part in _parts(each, bytes_max))
        return [
            Request(WRITE, [argv], IN_DATABASE_0, len(argv[1]), _RESPONDER, INTERNAL, clients=0, since_ms=now_ms)
            for argv in commands
        ]

    def _may_count(self, requests: list[Request], in_flight: Iterable[list[list[bytes]]]) -> bool:
        """Whether these requests may read subscriber counts. A cross-shard transaction gets its counts when it is
        prepared, which is after its client has sent it."""
        commands, others = join(requests)[0], self._replica_context.other_groups
        with self._replica_context.state.meter.contained("looking for scripts"):
            if others is not None and any(request.system for request in requests):
                commands += others.prepared_commands(commands)
            return self._counting.may_count(commands, in_flight)
        return True


def _parts(update: SubscriberUpdate, bytes_max: int) -> Iterator[SubscriberUpdate]:
    """Split an update into parts of at most `bytes_max`. Each name counts as the longest one, which is quick. The front
    end limits that length."""
    longest = max(map(len, chain(update.counts, update.ended)), default=0)
    names_max, counts = max(1, bytes_max // (longest + COUNT_BYTES)), iter(update.counts.items())
    while part := dict(islice(counts, names_max)):
        yield SubscriberUpdate(update.kind, part, [])
    for start in range(0, len(update.ended), names_max):
        yield SubscriberUpdate(update.kind, {}, update.ended[start : start + names_max])
