"""What the servers spend on each operation of a load."""

from benchmarks.conditions import CpuTicks
from benchmarks.peers import Peer


class Meter:
    """Counts from its creation, or from the last `start`."""

    def __init__(self, peer: Peer) -> None:
        self._peer = peer
        self._leader = peer.processes[peer.wait_for_leader()]
        self.start()

    def start(self) -> None:
        self._before = self._totals()
        self._ticks = CpuTicks.read()

    def spent(self) -> dict[str, float]:
        """Return the growth of each total, under the name that it has in a sample."""
        return {name: total - self._before[name] for name, total in self._totals().items() if name in self._before}

    def steal_share(self) -> float:
        return round(CpuTicks.read().steal_share_since(self._ticks), 3)

    def _totals(self) -> dict[str, float]:
        return {
            "cpu_us": self._peer.cpu_seconds() * 1e6,
            "leader_cpu_us": self._leader.cpu_seconds() * 1e6,
            "main_thread_us": self._leader.main_thread_seconds() * 1e6,
            **{f"{name}_per_op": count for name, count in self._peer.counters().items()},
        }
