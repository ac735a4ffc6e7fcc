"""Locks while members are paused, killed and asked to hand over. ``python -m tests.integration.locks 600`` does this
for ten minutes.

Clients at all members take locks with ``SET NX PX``, and never release them. A lock is given early if a client has its
OK before the time to live is over, counted from when the former holder sent its command. All clients have one clock.
"""

from __future__ import annotations

import argparse
import os
import signal
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import pairwise
from pathlib import Path
from random import Random

from benchmarks.peers.base import CHECKOUT
from benchmarks.peers.raftkv import Raftkv
from benchmarks.processes import stop_all
from raftkv.group.log_time import ROUNDING_MS
from tests.integration.cluster import Client, ReplyError

TTLS_MS = (500, 2000, 6000, 8000)
"""There is one lock for each."""

CLIENTS_PER_MEMBER = 2


class Run:
    def __init__(self, cluster: Raftkv, seed: int) -> None:
        self.cluster = cluster
        self.random = Random(seed)
        self.over = threading.Event()
        self.faults: Counter[str] = Counter()
        self.grants: dict[int, list[tuple[float, float]]] = {ttl_ms: [] for ttl_ms in TTLS_MS}
        """Lock -> when each successful command was sent, and when it was answered, in milliseconds."""

    def take_locks(self, port: int) -> None:
        while not self.over.wait(0.05):
            with suppress(OSError, ReplyError), Client(port) as client:
                while not self.over.wait(0.001):
                    for ttl_ms, grants in self.grants.items():
                        sent_ms = 1000 * time.monotonic()
                        if client("SET", f"lock:{ttl_ms}", port, "NX", "PX", ttl_ms) == b"OK":
                            grants.append((sent_ms, 1000 * time.monotonic()))

    def gaps(self) -> list[tuple[float, int]]:
        """Return for each two holders of a lock how much longer than needed the second has waited, and the lock.
        Replies may be late, so either may have been the first."""
        return [
            (max(one[1] - other[0], other[1] - one[0]) - ttl_ms, ttl_ms)
            for ttl_ms, grants in self.grants.items()
            for order in (sorted(grants), sorted(grants, key=lambda grant: grant[1]))
            for one, other in pairwise(order)
        ]

    # ---- faults

    def disturb(self) -> None:
        faults = (self.pause, self.pause_across_a_failover, self.kill_leader, self.kill_all, self.hand_over)
        [fault] = self.random.choices(faults, (8, 2, 2, 1, 2))
        self.faults[fault.__name__] += 1
        fault(self.random.randrange(3))
        self.cluster.wait_whole()
        self.wait(0.5)

    def wait(self, seconds_max: float) -> None:
        self.over.wait(self.random.uniform(0, seconds_max))

    @contextmanager
    def paused(self, member: int) -> Iterator[None]:
        os.kill(self.cluster.processes[member].pid, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(self.cluster.processes[member].pid, signal.SIGCONT)

    def hand_over(self, member: int) -> None:
        with suppress(OSError, ReplyError), Client(self.cluster.ports[member]) as client:
            client("RAFT.TRANSFER_LEADER", member + 1)

    def pause(self, member: int) -> None:
        with self.paused(member):
            self.wait(self.random.choice((0.3, 2.0, 6.0)))
        self.hand_over(member)

    def pause_across_a_failover(self, _: int) -> None:
        """A follower finds only late messages, and then it leads. Then a member leads that was not paused."""
        leader = self.cluster.wait_for_leader()
        late, other = (leader + 1) % 3, (leader + 2) % 3
        with self.paused(late):
            self.wait(6.0)
            self.cluster.processes[leader].kill()
            self.wait(4.0)
        self.hand_over(late)
        self.wait(2.0)
        self.hand_over(other)
        self.cluster.processes[leader].start()

    def kill_leader(self, _: int) -> None:
        process = self.cluster.processes[self.cluster.wait_for_leader()]
        process.kill()
        process.start()

    def kill_all(self, _: int) -> None:
        for process in self.cluster.processes:
            process.kill()
        for process in self.cluster.processes:
            process.start()


def run(directory: Path, seconds: float, seed: int = 1, checkout: Path = CHECKOUT) -> str:
    """Return a summary. Raises AssertionError if a lock was given early."""
    cluster = Raftkv(directory, checkout)
    locks = Run(cluster, seed)
    try:
        cluster.start()
        for port in cluster.ports * CLIENTS_PER_MEMBER:
            threading.Thread(target=locks.take_locks, args=(port,), daemon=True).start()
        end = time.monotonic() + seconds
        while time.monotonic() < end or not locks.gaps():
            locks.disturb()
    finally:
        locks.over.set()
        stop_all(cluster.processes)
    (gap_ms, ttl_ms), given = min(locks.gaps()), sum(map(len, locks.grants.values()))
    assert gap_ms > -ROUNDING_MS, f"of {given} locks, one of {ttl_ms} ms was given {-gap_ms:.0f} ms early"
    return f"{given} locks, none given early (the closest: {gap_ms:.1f} ms late); {dict(locks.faults)}"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("seconds", type=float)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--checkout", type=Path, default=CHECKOUT, help="run the members from another checkout")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="raftkv-locks-") as directory:
        print(run(Path(directory), options.seconds, options.seed, options.checkout.resolve()))


if __name__ == "__main__":
    main()
