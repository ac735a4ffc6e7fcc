"""One shard goes down under load, for up to minutes. Once that is known, clients of the other shards check:

  healthy shards work   Commands, scripts, pipelines and transactions succeed if they need only healthy shards, even on
                        keys that were in use together with keys of the lost shard. If group 1 is down, such keys may
                        stay locked, and atomic cross-shard writes may fail.
  fails at once         A command that needs the lost shard is refused without waiting.
  all or nothing        When the shard is back, the interrupted transactions are complete or have no effect.

The keys are in a database that does not move.
"""

from typing import Final

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.command import READ, WRITE, Kind
from tests.simulator.history import Outcome
from tests.simulator.member import SimulatedMember
from tests.simulator.workloads.base import CommandResult, Steps, Tally, Testbed, Workload, mset

REPAIR_MS: Final = 1000
"""Earlier faults have scheduled their repairs within this time."""

SCRIPT: Final = "return redis.call('INCR', KEYS[1])"


class Outage(Workload):
    kind = "outage"

    def __init__(self, testbed: Testbed) -> None:
        super().__init__(testbed)
        self.database = self.scenario.outage_database
        self.is_over = False
        candidates = list(testbed.groups)
        if "flushes" in self.scenario.workloads:  # an undecided flush locks all sharded databases
            candidates.remove(FIRST_GROUP)
        self._lost = self.random.choice(candidates)
        self._healthy = [group for group in testbed.groups if group != self._lost]
        self._tally = Tally()

    def start(self) -> None:
        """Call this when the other faults have ended. It ends the load, and leaves the repair to its caller."""
        self._counters = [self.new_key(group) for group in self.testbed.groups]
        self._pipelined = [self.new_key(group) for _ in range(3) for group in self.testbed.groups]
        self.spawn(self._run())

    def _run(self) -> Steps[None]:
        yield from self.sleep(REPAIR_MS if self.scenario.faults else 0)
        self.repeat(self._increment, clients=2, pause_ms_max=1)
        self.repeat(self._send_pipeline, clients=2, pause_ms_max=1)
        for _ in range(5):
            yield from self.sleep_about_a_commit()
        self.clients.working = False
        self._take_down()
        end_ms, settings = self.now_ms + self.scenario.outage_ms, self.scenario.replica
        yield from self.sleep(settings.no_leader_wait_ms + 4 * settings.raft.election_timeout_ms_max + 1000)
        yield from self._probe()
        yield from self.sleep(end_ms - self.now_ms)
        yield from self._probe()
        self.is_over = True

    def _increment(self) -> Steps[None]:
        self._tally.add((yield from self.multi(WRITE, [f"INCR {key}" for key in self._counters])))

    def _send_pipeline(self) -> Steps[None]:
        yield from self.pipeline(WRITE, [f"SET {key} 1" for key in self._pipelined])

    def _take_down(self) -> None:
        """Stop all members of the shard, or all but one."""
        members = self.members_of(self._lost)
        stop = self.random.choice((SimulatedMember.crash, SimulatedMember.pause, self._isolate))
        self.clients.events.record("outage", self._lost, stop.__name__)
        for member in self.random.sample(members, len(members) - self.random.choice((0, 1))):
            stop(member)

    def _isolate(self, member: SimulatedMember) -> None:
        for other in sorted(self.clients.members.keys() - {member.id}):
            self.testbed.network.cut(member.id, other)
            self.testbed.network.cut(other, member.id)

    # ---- probes

    def _probe(self) -> Steps[None]:
        keys = [self.new_key(group) for _ in range(3) for group in self._healthy]
        if self._lost != FIRST_GROUP:
            keys += [key for key in self._pipelined + self._counters if self.group_of(key) != self._lost]
        writes = [f"INCRBY {key} 0" for key in keys if key not in self._counters]
        yield from self._expect_success(READ, [f"GET {key}" for key in keys])
        yield from self._expect_success(READ, [f"MGET {' '.join(keys)}"])
        yield from self._expect_success(WRITE, writes)
        yield from self._expect_success(WRITE, [f'EVAL "{SCRIPT}" 1 {{{key}}}:same-slot' for key in keys[-3:]])
        if self._lost != FIRST_GROUP:
            yield from self._expect_success(WRITE, [mset(keys[:3], 1)])
        lost, healthy = self.new_key(self._lost), keys[0]
        yield from self._expect_refusal(READ, f"GET {lost}")
        yield from self._expect_refusal(WRITE, f"SET {lost} 1")
        yield from self._expect_refusal(READ, f"MGET {healthy} {lost}")
        yield from self._expect_refusal(WRITE, mset([healthy, lost], 1))
        answers = yield from self.pipeline(READ, [f"GET {lost}", f"GET {healthy}"] * 3, self._healthy_member())
        self._require_success("the reads behind a failed one", answers[1::2])

    def _healthy_member(self) -> SimulatedMember:
        return self.random.choice(self.members_of(self.random.choice(self._healthy)))

    def _expect_success(self, kind: Kind, lines: list[str]) -> Steps[None]:
        self._require_success(str(lines), (yield from self.pipeline(kind, lines, self._healthy_member())))

    def _require_success(self, commands: str, answers: list[CommandResult]) -> None:
        errors = [answer.reply for answer in answers if not answer.is_ok]
        self.require(not errors, "healthy shards work", f"without group {self._lost}, {commands} got {errors[:1]}")

    def _expect_refusal(self, kind: Kind, line: str) -> Steps[None]:
        sent_ms = self.now_ms
        answer = yield from self.call(kind, line, self._healthy_member())
        waited_ms = self.now_ms - sent_ms
        is_prompt = waited_ms <= 2 * self.scenario.tick_ms + self.scenario.commit_us / 1000
        what = f"without group {self._lost}, {line} got {answer.reply} after {waited_ms:.0f} ms"
        self.require(answer.outcome is Outcome.NOT_DONE and is_prompt, "fails at once", what)

    def verify(self) -> Steps[None]:
        return self._tally.verify(self, self._counters)
