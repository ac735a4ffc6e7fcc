"""The latest pops of blocking commands, and whether their queues were purged since.

A member puts an element back if its client is gone (`redis/put_back.py`), which may be seconds after the pop. The key
alone cannot tell whether that is right: a queue is missing both after its last pop and after DEL. This table is part of
the replicated state, so that no purge can come between the check and the write.

A client that has waited has a ticket, which names the record of its pop. All other pops from a key share one record, so
that a busy queue costs next to nothing (`queue_ticket`). Once that record is purged, each further job gets a record of
its own (`job_ticket`), which tells it from the jobs of the purged queue. The oldest records are forgotten first, so
those of the jobs outlast that of their queue.
"""

from collections import OrderedDict, defaultdict
from functools import lru_cache
from hashlib import blake2b
from typing import Final
from zlib import crc32

import msgspec

from raftkv.commands.shares import Share

DELIVERIES_MAX: Final = 10_000
KEY_BYTES_MAX: Final = 1024
"""Pops from longer keys are not recorded."""


@lru_cache(1024)
def queue_ticket(database: int, key: bytes) -> int:
    """The ticket of all pops from a key by clients that have not waited. It is negative, unlike that of a client."""
    return -1 - (int.from_bytes(blake2b(b"%d %b" % (database, key), digest_size=8).digest()) >> 2)


def job_ticket(queue: int, job: bytes) -> int:
    """The ticket of one such pop. `queue`: the `queue_ticket`."""
    return queue - 1 - crc32(job)


class Delivery(msgspec.Struct, frozen=True, array_like=True, gc=False, tag="delivery"):
    """The record of a pop, which is also its snapshot record. deadline_ms: that of the key before the pop."""

    ticket: int
    database: int
    key: bytes
    deadline_ms: int | None
    is_purged: bool = False


class Deliveries:
    def __init__(self) -> None:
        self._by_ticket: OrderedDict[int, Delivery] = OrderedDict()
        self._unpurged: defaultdict[int, dict[bytes, set[int]]] = defaultdict(dict)
        """Database -> key -> tickets."""

    def records(self) -> list[Delivery]:
        """The oldest first."""
        return list(self._by_ticket.values())

    def add(self, delivery: Delivery) -> None:
        if len(delivery.key) > KEY_BYTES_MAX or delivery.ticket in self._by_ticket:
            return
        self._by_ticket[delivery.ticket] = delivery
        if not delivery.is_purged:
            self._unpurged[delivery.database].setdefault(delivery.key, set()).add(delivery.ticket)
        if len(self._by_ticket) > DELIVERIES_MAX:
            self.pop(next(iter(self._by_ticket)))

    def get(self, ticket: int) -> Delivery | None:
        return self._by_ticket.get(ticket)

    def renew(self, ticket: int, database: int, key: bytes, deadline_ms: int | None) -> None:
        """Like `add`, for a ticket that may have a record already."""
        old = self._by_ticket.get(ticket)
        if old is not None and old.deadline_ms == deadline_ms and not old.is_purged:
            self._by_ticket.move_to_end(ticket)
        else:
            self.pop(ticket)
            self.add(Delivery(ticket, database, key, deadline_ms))

    def pop(self, ticket: int) -> Delivery | None:
        delivery = self._by_ticket.pop(ticket, None)
        if delivery is not None and not delivery.is_purged:
            queues = self._unpurged[delivery.database]
            queues[delivery.key].remove(ticket)
            if not queues[delivery.key]:
                del queues[delivery.key]
        return delivery

    def purge(self, database: int, key: bytes) -> None:
        """The key's name is dropped too, so that later backups do not reveal it."""
        for ticket in self._unpurged[database].pop(key, ()):
            self._by_ticket[ticket] = Delivery(ticket, database, b"", None, is_purged=True)

    def purge_all(self, database: int, among: Share | None = None) -> None:
        for key in list(self._unpurged[database]):
            if among is None or key in among:
                self.purge(database, key)

    def forget_purges(self, database: int) -> None:
        """Delete the purged records of a database into which slots have moved.

        If this shard has owned the slots before, an old record would refuse a job that was popped in another shard. A
        purged record has no key, so those of other slots are deleted too."""
        for delivery in self.records():
            if delivery.is_purged and delivery.database == database:
                self.pop(delivery.ticket)
