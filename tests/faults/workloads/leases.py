"""The option `ttls` of transfers: a transaction removes the TTLs of two keys just before they expire.

Keys may expire late, and each shard has its own clock, so a late transaction may save either key alone. But no key
expires early. If any effect of the transaction was seen before the deadline, it must have saved both.
"""

import time
from dataclasses import dataclass
from itertools import count
from math import inf

from raftkv.replica.log_time import ROUNDING_MS
from tests.faults.connection import failed

TTL_MS = 200


@dataclass
class Lease:
    keys: tuple[str, str]
    deadline_s: float
    """Neither key expires before this time."""

    seen_s: float = inf
    """When the transaction was first known to have taken effect."""

    replies: list[int] | None = None

    def mark_seen(self):
        self.seen_s = min(self.seen_s, time.monotonic())


class Leases:
    def __init__(self):
        self._numbers = count()
        self._all = []
        self._latest = {}

    def take(self, connection):
        """Return None if the keys could not be set."""
        number = next(self._numbers)
        deadline_s = time.monotonic() + (TTL_MS - ROUNDING_MS) / 1000
        lease = Lease((f"lease:{number}:a", f"lease:b:{number}"), deadline_s)
        if any(map(failed, connection.ask_all([("SET", key, 1, "PX", TTL_MS) for key in lease.keys]))):
            return None
        self._all.append(lease)
        self._latest[connection.number] = lease
        return lease

    def observe(self, connection, clients):
        """Poll the lease of the next member's client, because a fault may hold up that member. Each key needs its own
        observer, because the read of a locked key waits."""
        position = connection.number // clients
        neighbor = (connection.number + 1) % clients
        while True:
            lease = self._latest.get(neighbor)
            if lease and connection.ask("PTTL", lease.keys[position]) == -1:
                lease.mark_seen()
            yield 0.02

    def check(self, client):
        """Return how many leases were renewed in time."""
        in_time = 0
        for lease in self._all:
            saved = [int(client("PTTL", key) == -1) for key in lease.keys]
            assert lease.replies in (None, saved), f"PERSIST of {lease.keys} replied {lease.replies}, but saved {saved}"
            if lease.seen_s < lease.deadline_s:
                assert saved == [1, 1], f"one of {lease.keys} has expired inside a committed transaction"
                in_time += 1
        return in_time
