"""Clients of all members share a few keys. The simulator's checker judges their history."""

import time
from dataclasses import dataclass
from itertools import count

from raftkv.commands.command import Kind
from tests.faults.connection import Failure
from tests.faults.workloads.base import PAUSE_S, Workload
from tests.simulator.history import Operation, Outcome
from tests.simulator.linearizability import check_history

KEYS = [b"%b:%d" % (kind, number) for kind in (b"text", b"counter") for number in range(32)]


@dataclass
class Counters(Workload):
    """Shared counters and strings. The history of each key is linearizable."""

    clients_each: int = 1

    def prepare(self):
        self._history = []
        self._numbers = count()

    def clients(self):
        connections = self.bed.connect(self.clients_each * len(self.bed.cluster.members))
        return [self._work(connection, self.bed.new_random()) for connection in connections]

    def _work(self, connection, random):
        while True:
            self._record(connection.ask, self._draw_command(random))
            yield PAUSE_S

    def _draw_command(self, random):
        key = random.choice(KEYS)
        if key.startswith(b"counter"):
            return [random.choice([b"GET", b"INCR"]), key]
        name = random.choice([b"GET", b"GET", b"APPEND", b"APPEND", b"SETNX", b"GETSET", b"DEL"])
        if name in (b"GET", b"DEL"):
            return [name, key]
        return [name, key, b"<%d>" % next(self._numbers)]

    def _record(self, ask, argv):
        kind = Kind.READ if argv[0] == b"GET" else Kind.WRITE
        operation = Operation(next(self._numbers), kind, [argv], time.monotonic_ns() // 1000)
        reply = ask(*argv)
        operation.returned_us = time.monotonic_ns() // 1000
        if reply is Failure.NOT_DONE:
            return  # if it has an effect, the history cannot explain it
        if reply is Failure.UNKNOWN:
            operation.outcome, operation.replies = Outcome.UNKNOWN, []
        else:
            operation.outcome, operation.replies = Outcome.OK, [reply]
        self._history.append(operation)

    def _read_all(self, client):
        with client:
            for key in KEYS:
                self._record(client, [b"GET", key])

    def after_fault(self):
        """A later write could hide a lost one."""
        self._read_all(self.bed.admin())

    def check(self):
        for member in self.bed.cluster:
            self._read_all(member.client())
        check_history(self._history)
        self.bed.count("linearizable commands", len(self._history))
