"""Clients whose scripts and transactions meet a limit after they have changed counters that others increment.

nothing written   Such a command gets an error. The counters never show its writes, and it deletes no key.
exactly once      The commands beside it in a pipeline or an entry run once.
undone            Only counts the errors that have needed a rewind.
"""

from typing import Final

from raftkv.commands.command import WRITE
from raftkv.machine.undo import WRITES_UNDONE
from raftkv.redis.engine.versions import UNDO_SINCE
from tests.simulator.history import Outcome
from tests.simulator.workloads.base import CommandResult, Steps, Tally, Workload, is_error

OVERFLOW: Final = "local function f() return 1 + f() end f()"
LIMITS: Final = (OVERFLOW, f"redis.call('GET', 'undeclared') {OVERFLOW}")
"""The second script overflows only where it may use the undeclared key."""


class UndoWorkload(Workload):
    kind = "undos"
    expected_errors = ("ERR", "CROSSSLOT", "OOM")

    def start(self) -> None:
        self._together, self._tally = self.new_keys(3), Tally()
        self._alone = {key: Tally() for key in self.new_keys(2)}
        self.repeat(self._increment_together, pause_ms_max=200)
        self.repeat(self._meet_limit, clients=2, pause_ms_max=300)

    @property
    def _are_undone(self) -> bool:
        """Whether all shards follow the rules of the present release."""
        replicas = ((each.replica for each in self.members_of(group)) for group in self.testbed.groups)
        return all(any(each and each.system_machine.version >= UNDO_SINCE for each in own) for own in replicas)

    def _increment_together(self) -> Steps[None]:
        answer = yield from self.multi(WRITE, [f"INCR {key}" for key in self._together])
        self._tally.add(answer)
        if answer.is_ok:
            self.require_equal(answer.reply, "nothing written")

    def _script(self, *keys: str) -> str:
        write = self.random.choice(("'INCRBY', key, 1000", "'DEL', key", "'PEXPIRE', key, 1"))
        text = f"for _, key in ipairs(KEYS) do redis.call({write}) end {self.random.choice(LIMITS)}"
        return f'EVAL "{text}" {len(keys)} {" ".join(keys)}'

    def _meet_limit(self) -> Steps[None]:
        if not self._are_undone:
            return
        first, second, _ = self.random.sample(self._together, 3)
        match self.random.choice(("pipeline", "pipeline", "transaction", "two shards", "copies")):
            case "pipeline":
                key = self.random.choice([*self._alone])
                before, answer, after = yield from self.pipeline(
                    WRITE, [f"INCR {key}", self._script(key), f"INCR {key}"]
                )
                self._alone[key].add(before)
                self._alone[key].add(after)
            case "transaction":
                answer = yield from self.multi(WRITE, [f"INCR {first}", self._script(first), f"INCR {first}"])
            case "two shards":
                answer = yield from self.multi(WRITE, [f"INCR {second}", self._script(first)])
            case _:
                answer = yield from self.call(WRITE, self._script(first, second))
        self._require_refused(answer)

    def _require_refused(self, answer: CommandResult) -> None:
        if answer.outcome is not Outcome.UNKNOWN and answer.reply is not None:
            self.require(is_error(answer.reply), "nothing written", f"a command at a limit replied {answer.reply}")
            self.checks["undone"] += answer.reply[1].endswith(WRITES_UNDONE)

    def verify(self) -> Steps[None]:
        yield from self._tally.verify(self, self._together)
        for key, tally in self._alone.items():
            yield from tally.verify(self, [key])
