"""Transaction clients whose commands may need no log entry (`replica/speculation.py`).

Their watches are provisional, and they call a script that usually only reads the counter. The linearizability checker
gets each call as a GET or an INCR.
"""

from typing import Final

from raftkv.commands.command import Kind
from raftkv.machine.envelope import Envelope
from raftkv.machine.internal_commands import WatchStamp, watch_command
from tests.simulator.history import Operation, Outcome
from tests.simulator.transaction_clients import TransactionClients

_SCRIPT: Final = b"redis.pcall(ARGV[1], KEYS[2]) return redis.call(ARGV[1], KEYS[1])"


class SpeculatingClients(TransactionClients):
    """provisional: how many WATCHes took no entry."""

    provisional = 0

    def _begin(self, redirected_to: int | None) -> None:
        if self.random.random() < 0.5:
            super()._begin(redirected_to)
        else:
            self._call_script(b"INCR" if self.random.random() < 0.15 else b"GET", redirected_to)

    def _call_script(self, name: bytes, redirected_to: int | None) -> None:
        database = self.any_database()
        operation = self.new_write([name, self._pair[0]], database)
        operation.kind = Kind.READ if name == b"GET" else Kind.WRITE

        def on_answer(attempt: Operation) -> None:
            operation.returned_us = self.schedule.now_us
            operation.outcome, operation.replies = attempt.outcome, attempt.replies
            if attempt.outcome is Outcome.OK and isinstance(attempt.replies[0], tuple):  # the cluster is still starting
                operation.outcome = Outcome.NOT_DONE
            self.think(self._begin, attempt.redirected_to)

        self.ask(Kind.WRITE, [[b"EVAL", _SCRIPT, b"2", *self._pair, name]], on_answer, redirected_to, database)

    def _watch_command(self, key: bytes) -> list[bytes]:
        return Envelope(watch_command([key]), is_provisional=True).encode()

    def _watch_of(self, database: int, key: bytes, stamp: int) -> WatchStamp:
        self.provisional += stamp < 0
        return database, key, abs(stamp)
