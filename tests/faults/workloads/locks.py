"""Clients of all members take locks with ``SET NX PX``, and never release them.

A lock is granted early if a client has its OK before the TTL is over, counted from when the former holder sent its
command. All clients have one clock.
"""

import time
from dataclasses import dataclass
from itertools import pairwise
from typing import NamedTuple

from raftkv.replica.log_time import ROUNDING_MS
from tests.faults.workloads.base import Workload

TTLS_MS = (500, 2000, 6000, 8000)
"""There is one lock for each."""


class Grant(NamedTuple):
    sent_ms: float
    answered_ms: float


@dataclass
class Locks(Workload):
    """Locks with TTLs. None is granted before the previous one has expired."""

    def clients(self):
        self._grants = {ttl_ms: [] for ttl_ms in TTLS_MS}
        return map(self._take_locks, self.bed.connect(2 * len(self.bed.cluster.members)))

    def _take_locks(self, connection):
        while True:
            for ttl_ms, grants in self._grants.items():
                sent_ms = 1000 * time.monotonic()
                if connection.ask("SET", f"lock:{ttl_ms}", connection.number, "NX", "PX", ttl_ms) == b"OK":
                    grants.append(Grant(sent_ms, 1000 * time.monotonic()))
            yield 0.001

    def has_done_enough(self):
        return any(len(grants) > 1 for grants in self._grants.values())

    def check(self):
        for ttl_ms, grants in self._grants.items():
            by_answer = sorted(grants, key=lambda grant: grant.answered_ms)
            for one, other in (*pairwise(sorted(grants)), *pairwise(by_answer)):
                # Replies may be late, so either may have been the first.
                apart_ms = max(one.answered_ms - other.sent_ms, other.answered_ms - one.sent_ms)
                early_ms = ttl_ms - apart_ms
                assert early_ms < ROUNDING_MS, f"a lock of {ttl_ms} ms was granted {early_ms:.0f} ms early"
            self.bed.count("locks granted", len(grants))
