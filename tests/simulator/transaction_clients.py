"""Simulated clients that count with transactions.

Two keys always have the same number. A client watches one key, reads both, and sets both to the next number in a
transaction. Sometimes a client increments both keys in a transaction without watching. Each step may go through another
member. Two rules are checked:

  all or nothing     A transaction that reads both keys finds the same number in both.
  linearizability    The checker gets each transaction as one INCR of the first key. If a transaction missed a change by
                     another client, two of them set the same number, and no order explains that.
"""

from collections.abc import Callable
from functools import partial

from raftkv.commands.command import Kind
from raftkv.machine.internal_commands import WatchStamp, watch_command
from raftkv.testing.failure import RuleBroken
from tests.simulator.clients import Commands, SpecialClients, transaction
from tests.simulator.history import Operation, Outcome
from tests.simulator.key_model import TOO_LARGE

PAIR = (b"n1", b"n2")


class TransactionClients(SpecialClients):
    """All clients of this kind. There is one operation for each transaction: an INCR.

    executed, refused: how many transactions were executed, or refused because a watched key had changed.
    """

    kind = "transactions"
    executed = refused = 0

    def start(self) -> None:
        self._pair = self.in_one_slot(PAIR)
        for _ in range(self.scenario.transaction_clients):
            self._begin(None)

    def _begin(self, redirected_to: int | None) -> None:
        database = self.any_database()
        if self.random.random() < 0.25:
            self._send(database, [[b"INCR", key] for key in self._pair], [], _same_number, redirected_to)
        else:
            key = self.random.choice(self._pair)
            then = partial(self._on_watched, database, key)
            self.ask(Kind.WRITE, [self._watch_command(key)], then, redirected_to, database)

    def _watch_command(self, key: bytes) -> list[bytes]:
        return watch_command([key])

    def _watch_of(self, database: int, key: bytes, stamp: int) -> WatchStamp:
        return database, key, stamp

    def _on_watched(self, database: int, key: bytes, attempt: Operation) -> None:
        stamp = attempt.replies[0] if attempt.outcome is Outcome.OK else None
        if isinstance(stamp, int):
            both = transaction(database, [[b"GET", each] for each in self._pair], [])
            self.ask(Kind.READ, [both], partial(self._on_read, self._watch_of(database, key, stamp)), None, database)
        else:
            self.think(self._begin, attempt.redirected_to)

    def _on_read(self, watched: WatchStamp, attempt: Operation) -> None:
        found = attempt.replies[0] if attempt.outcome is Outcome.OK else None
        if not isinstance(found, list):
            return self.think(self._begin, attempt.redirected_to)
        if found[0] != found[1]:
            raise RuleBroken("all or nothing", f"one transaction read {found}")
        number = int(found[0] or b"0") + 1
        lines = [[b"SET", key, b"%d" % number] for key in self._pair]
        return self._send(watched[0], lines, [watched], lambda _: number, None)

    def _send(
        self,
        database: int,
        lines: Commands,
        watched: list[WatchStamp],
        number: Callable[[object], object],
        redirected_to: int | None,
    ) -> None:
        """Send a transaction. `number` takes the replies of its commands and returns the number that was set."""
        operation = self.new_write([b"INCR", self._pair[0]], database)

        def on_answer(attempt: Operation) -> None:
            operation.returned_us = self.schedule.now_us
            operation.outcome = attempt.outcome
            if attempt.outcome is Outcome.OK:
                [replies] = attempt.replies
                if replies is None:
                    operation.outcome = Outcome.NOT_DONE
                    self.refused += 1
                elif replies == TOO_LARGE:
                    operation.outcome = Outcome.UNKNOWN
                else:
                    operation.replies = [number(replies)]
                    self.executed += 1
            self.think(self._begin, attempt.redirected_to)

        self.ask(Kind.WRITE, [transaction(database, lines, watched)], on_answer, redirected_to, database)


def _same_number(replies: object) -> object:
    if not isinstance(replies, list) or replies[0] != replies[1]:
        raise RuleBroken("all or nothing", f"one transaction answered {replies}")
    return replies[0]
