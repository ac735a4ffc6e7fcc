"""Clients of all members append unique numbers to JSON arrays, and to the values of a user's extension."""

import json
from dataclasses import dataclass
from itertools import count

from tests.faults.connection import Failure
from tests.faults.workloads.base import Workload
from tests.support.ledger import LEDGER

KEYS = 16
PAUSE_S = 0.03
CALL = "return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))"


@dataclass
class Documents(Workload):
    """JSON and an extension's commands, also in scripts and transactions. Each write takes effect once."""

    extensions = (LEDGER,)

    def prepare(self):
        self._numbers = count()
        self._acknowledged = set()
        self._refused = set()
        with self.bed.admin() as client:
            for key in range(KEYS):
                client("JSON.SET", f"document:{key}", "$", "[]")

    def clients(self):
        return [self._work(connection, self.bed.new_random()) for connection in self.bed.connect()]

    def _work(self, connection, random):
        while True:
            match random.choice(("alone", "script", "transaction")):
                case "alone":
                    commands = [self._draw_command(random)]
                    reply = connection.ask(*commands[0])
                case "script":
                    commands = [self._draw_command(random)]
                    name, key, *arguments = commands[0]
                    reply = connection.ask("EVAL", CALL, 1, key, name, *arguments)
                case "transaction":
                    commands = [self._draw_command(random), self._draw_command(random)]
                    reply = connection.transact(*commands)
            if reply is not Failure.UNKNOWN:
                outcome = self._refused if reply is Failure.NOT_DONE else self._acknowledged
                outcome.update([command[-1] for command in commands])
            yield PAUSE_S

    def _draw_command(self, random):
        key, number = random.randrange(KEYS), next(self._numbers)
        return random.choice(
            [("JSON.ARRAPPEND", f"document:{key}", "$", number), ("LEDGER.ADD", f"page:{key}", number)]
        )

    def check(self):
        found = []
        with self.bed.admin() as client:
            for key in range(KEYS):
                found += json.loads(client("JSON.GET", f"document:{key}"))
                found += client("LEDGER.NUMBERS", f"page:{key}")
        lost = self._acknowledged.difference(found)
        assert not lost, f"acknowledged, but lost: {sorted(lost)[:5]}"
        assert len(found) == len(set(found)), "a write was executed twice"
        assert self._refused.isdisjoint(found), "refused, but executed"
        self.bed.count("document writes acknowledged", len(self._acknowledged))
