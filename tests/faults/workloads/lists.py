"""Each client appends rising numbers to a list of its own, at one member after another."""

from dataclasses import dataclass
from itertools import count

from tests.faults.connection import Failure, failed
from tests.faults.workloads.base import PAUSE_S, Workload

WRITES_PER_CONNECTION = 50


@dataclass
class Lists(Workload):
    """RPUSH in databases 0 and 1. Each acknowledged write is there once, where its reply says."""

    writers: int = 6
    """In database 0. Database 1 has three."""

    pause_ms: int = round(1000 * PAUSE_S)

    def clients(self):
        connections = self.bed.connect(self.writers, roams=True) + self.bed.connect(3, roams=True, database=1)
        self._replies = {connection: {} for connection in connections}
        return map(self._append, connections)

    def _append(self, connection):
        for number in count(1):
            self._replies[connection][number] = connection.ask("RPUSH", f"numbers:{connection.number}", number)
            if number % WRITES_PER_CONNECTION == 0:
                connection.hang_up()
            yield self.pause_ms / 1000

    def check(self):
        with self.bed.admin() as client:
            for connection, replies in self._replies.items():
                client("SELECT", connection.database)
                stored = client("LRANGE", f"numbers:{connection.number}", 0, -1)
                self._check_list([int(number) for number in stored], replies)

    def _check_list(self, stored, replies):
        lengths = {number: reply for number, reply in replies.items() if not failed(reply)}
        lost = lengths.keys() - set(stored)
        assert not lost, f"acknowledged, but lost: {sorted(lost)[:10]}"
        refused = [number for number in stored if replies[number] is Failure.NOT_DONE]
        assert not refused, f"refused, but executed: {refused[:10]}"
        assert len(set(stored)) == len(stored), "a write was executed twice"
        assert stored == sorted(stored), "a list has lost its order"
        wrong = [number for number, length in lengths.items() if stored[length - 1 : length] != [number]]
        assert not wrong, f"wrong replies to {wrong[:10]}"
        self.bed.count("list elements", len(stored))
