"""Bursts of clients that all use the same few keys. The rule "only a pause" forbids -TRYAGAIN for them.

all or nothing     Counters that only transactions increment are equal in each transaction and each MGET.
pipeline order     A pipeline that reads these counters one after the other never sees them fall.
exactly once       The counters count the transactions.
"""

from math import inf
from typing import Final

from raftkv.commands.command import READ, WRITE
from tests.simulator.workloads.base import Steps, Tally, Workload

BURST_CLIENTS: Final = 40


class ContentionWorkload(Workload):
    kind = "contention"

    def start(self) -> None:
        self._counters = self.new_keys(3)
        self._others = self.new_keys(4)
        self._tally = Tally()
        self.repeat(self._burst, pause_ms_max=1500)

    def _burst(self) -> Steps[None]:
        kinds = (self._increment, self._read, self._send_pipeline, self._use_one_key)
        for client in self.random.choices(kinds, k=BURST_CLIENTS):
            self.spawn(client())
        yield from self.wait_for(lambda: self.running == 1, inf)

    def _increment(self) -> Steps[None]:
        yield from self.sleep_about_a_commit()
        answer = yield from self.multi(WRITE, [f"INCR {key}" for key in self._counters])
        self._tally.add(answer)
        if answer.is_ok:
            self.require_equal(answer.reply, "all or nothing")

    def _read(self) -> Steps[None]:
        yield from self.sleep_about_a_commit()
        answer = yield from self.call(READ, f"MGET {' '.join(self._counters)}")
        if answer.is_ok:
            self.require_equal([int(value or 0) for value in answer.reply], "all or nothing")

    def _send_pipeline(self) -> Steps[None]:
        yield from self.sleep_about_a_commit()
        reads = [f"GET {key}" for key in self._counters * 2]
        writes = [f"SET {key} 1" for key in self.random.choice(([], self._others))]
        answers = yield from self.pipeline(WRITE if writes else READ, reads + writes)
        counts = [int(answer.reply or 0) for answer in answers[: len(reads)] if answer.is_ok]
        self.require(counts == sorted(counts), "pipeline order", f"{reads} replied {counts}")

    def _use_one_key(self) -> Steps[None]:
        yield from self.sleep_about_a_commit()
        key, least = self.random.choice(self._counters), self._tally.acknowledged
        kind, line = self.random.choice(((READ, f"GET {key}"), (WRITE, f"INCRBY {key} 0")))
        answer = yield from self.call(kind, line)
        if answer.is_ok:
            self.require(int(answer.reply or 0) >= least, "exactly once", f"{line} replied {answer.reply}, not {least}")

    def verify(self) -> Steps[None]:
        return self._tally.verify(self, self._counters)
