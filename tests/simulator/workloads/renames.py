"""Clients race for keys of different shards with RENAME and MSETNX, outside of transactions.

one winner         At most one client succeeds, and the keys show only its write.
no early expiry    A renamed key lives at least for its TTL, from the moment when that was sent.
no lost TTL        It still has a TTL, and no longer one.
"""

from raftkv.commands.command import READ, WRITE
from tests.simulator.workloads.base import CommandResult, Steps, Workload
from tests.simulator.workloads.ttls import MISSING, PERSISTENT, Term, least_left_ms


class RenameWorkload(Workload):
    kind = "renames"
    expected_errors = ("ERR no such key",)

    def start(self) -> None:
        self.repeat(self._claim, pause_ms_max=300)
        if "eviction" not in self.scenario.workloads:
            self.repeat(self._rename, clients=2)

    def _race(self, lines: list[str], success: object) -> Steps[int | None]:
        """Return the position of the command that has certainly succeeded."""
        answers: dict[int, CommandResult] = {}

        def send(position: int) -> Steps[None]:
            yield from self.sleep_about_a_commit()
            answers[position] = yield from self.call(WRITE, lines[position])

        for position in range(len(lines)):
            self.spawn(send(position))
        yield from self.wait_for(lambda: len(answers) == len(lines), self.scenario.client_timeout_ms)
        winners = [position for position, answer in answers.items() if answer.reply == success]
        self.require(len(winners) <= 1, "one winner", f"{lines} replied {answers}")
        return winners[0] if winners else None

    def _claim(self) -> Steps[None]:
        left, shared, right = self.new_keys(3)
        winner = yield from self._race([f"MSETNX {left} a {shared} a", f"MSETNX {shared} b {right} b"], 1)
        answer = yield from self.call(READ, f"MGET {left} {shared} {right}")
        if answer.is_ok:
            states = [[b"a", b"a", None], [None, b"b", b"b"], [None, None, None]]
            possible = states if winner is None else [states[winner]]
            self.require(answer.reply in possible, "one winner", f"{shared} and its neighbors are {answer.reply}")

    def _rename(self) -> Steps[None]:
        left, source, right = self.new_keys(3)
        term = Term(self.now_ms, 20 + self.random.randint(2, 30) * self.scenario.commit_us // 1000)
        if not (yield from self.call(WRITE, f"SET {source} {self.clients.token().decode()} PX {term.ttl_ms}")).is_ok:
            return
        winner = yield from self._race([f"RENAME {source} {target}" for target in (left, right)], b"OK")
        answer = yield from self.multi(READ, [f"PTTL {key}" for key in (left, right, source)])
        if not answer.is_ok:
            return
        what = f"{source} had {term}; at {self.now_ms:.0f} ms, its targets and itself have {answer.reply}"
        left_ms = max(answer.reply) if winner is None else answer.reply[winner]
        self.require(sorted(answer.reply) == [MISSING, MISSING, left_ms], "one winner", what)
        self.require(left_ms != PERSISTENT and left_ms <= term.ttl_ms, "no lost TTL", what)
        self.require(max(left_ms, 0) >= least_left_ms(self, term, self.now_ms), "no early expiry", what)
