"""Measures the failover time: from ``kill -9`` of the leader to the first write that a surviving member acknowledges.

Two threads for each survivor try one write after the other, each on its own connection and with a short time limit.
They start right after the kill. An attempt that hangs, because the member has no leader, costs at most one time limit.
The first acknowledgement ends the measurement. Then the killed member is started again with its data, and the cluster
must be complete before the next trial.
"""

import threading
import time

from benchmarks.peers import Peer
from benchmarks.processes import PeerFailed

ATTEMPT_S_MAX = 0.1
PROBES_PER_MEMBER = 2
FAILOVER_S_MAX = 30.0


def measure_failover(peer: Peer) -> float:
    """Return the time of one trial in seconds. Raises PeerFailed when no write succeeds within FAILOVER_S_MAX."""
    leader = peer.wait_for_leader()
    survivors = [at for at in range(len(peer.processes)) if at != leader]
    acknowledged = _FirstSuccess()
    killed_at = time.monotonic()
    peer.processes[leader].kill()
    probes = [
        threading.Thread(target=_probe, args=(peer, member, acknowledged), daemon=True)
        for member in survivors
        for _ in range(PROBES_PER_MEMBER)
    ]
    for probe in probes:
        probe.start()
    try:
        acknowledged.event.wait(FAILOVER_S_MAX)
    finally:
        at = acknowledged.at
        acknowledged.event.set()
        for probe in probes:
            probe.join()
    if at is None:
        raise PeerFailed(f"{peer.name}: no write acknowledged within {FAILOVER_S_MAX:.0f} s of the leader's death")
    peer.processes[leader].start()
    peer.wait_whole()
    return at - killed_at


class _FirstSuccess:
    """Records when the first of several threads succeeded (monotonic seconds)."""

    def __init__(self) -> None:
        self.event = threading.Event()
        self.at: float | None = None
        self._lock = threading.Lock()

    def note(self) -> None:
        now = time.monotonic()
        with self._lock:
            if self.at is None:
                self.at = now
        self.event.set()


def _probe(peer: Peer, member: int, acknowledged: _FirstSuccess) -> None:
    while not acknowledged.event.is_set():
        if peer.try_write(member, ATTEMPT_S_MAX):
            acknowledged.note()
