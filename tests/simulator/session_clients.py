"""Simulated clients that number their writes, so that each write is applied exactly once (docs/guides/exactly-once.md).

Such a client sends one to three numbered writes in a pipeline. It sends them again, through any member, until each one
is answered, and sometimes once more after that. Two rules are checked:

  exactly once       All replies to the same number are equal. Some errors are ignored, because they say nothing about
                     the write: the reply is not kept any more or does not fit into a frame, or the session has ended.
  linearizability    All attempts of one write are given to the checker as one operation, from the first request to
                     the first reply. If a write was applied twice, the checker finds no order that explains it.
"""

from raftkv.commands.command import Kind
from raftkv.testing.failure import RuleBroken
from tests.simulator.clients import SpecialClients
from tests.simulator.history import Operation, Outcome, outcome_of
from tests.simulator.key_model import TOO_LARGE

RETRY_US = (1000, 30_000)
LATE_US = (100_000, 1_500_000)
"""With several groups, some writes are repeated so late that their keys may have moved."""


class SessionClients(SpecialClients):
    """All clients of this kind, and what they share. There is one operation for each numbered write."""

    kind = "once"

    def start(self) -> None:
        for _ in range(self.scenario.session_clients):
            _SessionClient(self).open()


class _SessionClient:
    def __init__(self, shared: SessionClients) -> None:
        self._shared = shared
        self._session = 0
        self._seq = self._database = 0
        self._pipeline: list[tuple[int, Operation]] = []
        """(number, operation) of the writes that are being sent."""

    # ---- the session

    def open(self, redirected_to: int | None = None) -> None:
        ttl = b"%d" % self._shared.scenario.session_ttl_ms
        commands = [[b"RAFT.SESSION", b"OPEN", b"TTL", ttl]]
        self._shared.ask(Kind.WRITE, commands, self._on_opened, redirected_to, self._shared.any_database())

    def _on_opened(self, attempt: Operation) -> None:
        if attempt.outcome is Outcome.OK and isinstance(attempt.replies[0], int):
            self._session, self._seq = attempt.replies[0], 0
            self._begin_writes()
        else:
            self._shared.think(self.open, attempt.redirected_to, between_us=RETRY_US)

    # ---- the numbered writes

    def _begin_writes(self) -> None:
        if not self._shared.clients.working:
            return
        self._pipeline, self._database = [], self._shared.any_database()
        for _ in range(self._shared.random.choice((1, 1, 2, 3))):
            self._seq += self._shared.random.choice((1, 1, 1, 5))
            self._pipeline.append(
                (self._seq, self._shared.new_write(self._shared.clients.draw_write(), self._database))
            )
        self._send(None)

    def _send(self, redirected_to: int | None) -> None:
        prefix = [b"RAFT.ONCE", b"%d" % self._session]
        commands = [[*prefix, b"%d" % seq, *operation.commands[0]] for seq, operation in self._pipeline]
        self._shared.ask(Kind.WRITE, commands, self._on_answer, redirected_to, self._database)

    def _on_answer(self, attempt: Operation) -> None:
        if attempt.outcome is not Outcome.OK:
            self._shared.think(self._send, attempt.redirected_to, between_us=RETRY_US)
            return
        answered = {int(argv[2]): reply for argv, reply in zip(attempt.commands, attempt.replies, strict=True)}
        for seq, operation in self._pipeline:
            if seq in answered:  # the others were refused because disks are full
                self._record_reply(seq, operation, answered[seq])
        if any(_says(reply, "NOSESSION") for reply in attempt.replies):
            self._shared.think(self.open, between_us=RETRY_US)
        elif any(outcome_of(reply) is not Outcome.OK for reply in attempt.replies):
            self._shared.think(self._send, None, between_us=RETRY_US)
        elif self._shared.random.random() < 0.3:
            is_late = self._shared.scenario.groups > 1 and self._shared.random.random() < 0.3
            self._shared.think(self._send, None, between_us=LATE_US if is_late else None)
        else:
            self._shared.think(self._begin_writes)

    def _record_reply(self, seq: int, operation: Operation, reply: object) -> None:
        if reply == TOO_LARGE or _says(reply, "REPLYGONE", "NOSESSION") or outcome_of(reply) is not Outcome.OK:
            return
        if operation.outcome is None:
            operation.outcome, operation.replies = Outcome.OK, [reply]
            operation.returned_us = self._shared.schedule.now_us
        elif operation.replies != [reply]:
            what = f"session {self._session}, number {seq}: {operation.replies} before, {reply!r} now"
            raise RuleBroken("exactly once", what)


def _says(reply: object, *codes: str) -> bool:
    return isinstance(reply, tuple) and str(reply[1]).startswith(codes)
