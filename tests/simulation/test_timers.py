"""Under all faults of the simulator, each timer fires once and never early, and each result is recorded once."""

import pytest
from msgspec.structs import replace

import raftkv
from raftkv.machine.declared.state import Map, UndoLog
from raftkv.machine.declared.timers import DeadlineMap, Timer
from raftkv.replica.system.outbox import Outbox
from raftkv.testing.failure import RuleBroken
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import draw_scenario
from tests.simulator.simulation import Simulation

pytestmark = [pytest.mark.slow, pytest.mark.long]

SEEDS = range(1, 7)


class Alarms(raftkv.Machine):
    """A register for the simulator's clients. Each SET also sets a timer, whose effect records a result."""

    value: bytes | None = None
    count: int = 0
    due: raftkv.Map[int, int]
    wanted: raftkv.Map[int, int]
    """Like `due`, but an ordinary Map, which keeps the rows that have fired."""

    fired: raftkv.Map[int, list[int]]
    recorded: raftkv.Map[int, int]

    @raftkv.write
    def set(self, value: bytes) -> None:
        self.value = value
        self.count += 1
        self._set_timer(self.count)
        self._disturb()

    @raftkv.read
    def get(self) -> bytes | None:
        return self.value

    @raftkv.dirty
    def dirtyget(self) -> bytes | None:
        return self.value

    @raftkv.timer("due")
    def ring(self, number: int) -> None:
        self.fired.setdefault(number, []).append(self.time_ms)
        self.call(number)
        self._disturb()

    @raftkv.effect(durable=True)
    def call(self, number: int) -> raftkv.Then:
        return raftkv.then(self.answered, number)

    @raftkv.write
    def answered(self, number: int) -> None:
        self.recorded[number] = self.recorded.get(number, 0) + 1
        self._disturb()
        if (draw := self.context.random.random()) < 0.3:
            if draw < 0.1:
                self.due.clear()
            raise raftkv.Refused("this is rolled back")

    def _set_timer(self, number):
        self.due[number] = self.wanted[number] = self.time_ms + self.context.random.choice([0, 1, 50, 400, 1500])

    def _disturb(self):
        """Sometimes move or cancel a timer."""
        if self.due and (draw := self.context.random.random()) < 0.3:
            number = self.context.random.choice(list(self.due))
            self._set_timer(number)
            if draw < 0.05:
                del self.due[number], self.wanted[number]


def run(seed):
    """Return the number of timers that have fired."""
    simulation, outside = Simulation(replace(draw_scenario(seed), machine="register"), Alarms), Alarms()
    add_member = simulation._make_member

    def with_effects(member):
        member.execute_effect = lambda due: simulation.random.random() < 0.8 and outside.run_effect(due.effect, due.id)
        return member

    def replicas():
        return [member.replica for member in simulation.present_members()]

    def is_done():
        return all(each is not None and not (each.machine.due or each.system_machine.outbox) for each in replicas())

    simulation._make_member = lambda *arguments: with_effects(add_member(*arguments))
    for member in simulation.members.values():
        with_effects(member)
    simulation.run()
    simulation.run_until(is_done, 30_000, "firing all timers and recording their results")
    for machine in (each.machine for each in replicas()):
        once = dict.fromkeys(machine.wanted, 1)
        if {number: len(times) for number, times in machine.fired.items()} != once:
            raise RuleBroken("each timer fires once", str(machine.fired))
        if early := [number for number, [time_ms] in machine.fired.items() if time_ms < machine.wanted[number]]:
            raise RuleBroken("no timer is early", str(early))
        if dict(machine.recorded) != once:
            raise RuleBroken("each result is recorded once", str(machine.recorded))
    return len(once)


@pytest.mark.parametrize("seeds", [SEEDS, pytest.param(range(SEEDS.stop, 150), marks=pytest.mark.deep)], ids=str)
def test_timers_fire_once_and_results_are_recorded_once(seeds):
    assert sum(map(run, seeds)) > 20 * len(seeds)


@pytest.mark.parametrize("seeds", [range(1, 4), pytest.param(range(4, 40), marks=pytest.mark.deep)], ids=str)
def test_the_rules_hold_in_bursts_and_while_a_new_leader_hands_out_its_outbox(seeds, monkeypatch):
    monkeypatch.setattr("raftkv.machine.declared.timers.PER_ENTRY_MAX", 2)
    monkeypatch.setattr("raftkv.replica.parts.effects.HAND_OUT_MAX", 1)
    assert sum(map(run, seeds)) > 20 * len(seeds)


def ignore_the_outbox(monkeypatch):
    monkeypatch.setattr(Outbox, "__contains__", lambda *_: True)


def miss_a_rollback(monkeypatch):
    roll_back = UndoLog.roll_back

    def without_index(self):
        self._undo = [each for each in self._undo if "_by_time" not in each]
        roll_back(self)

    monkeypatch.setattr(UndoLog, "roll_back", without_index)


def miss_the_rows_of_a_snapshot(monkeypatch):
    monkeypatch.setattr(DeadlineMap, "loading", Map.loading)


def fire_early(monkeypatch):
    due = Timer.due
    monkeypatch.setattr(Timer, "due", lambda self, time_ms: due(self, time_ms + 1))


@pytest.mark.deep
@pytest.mark.parametrize(
    ("plant", "rule"),
    [
        (ignore_the_outbox, "recorded once"),
        (miss_a_rollback, "not in list|firing all"),
        (miss_the_rows_of_a_snapshot, "not in list|state machine safety|changes the result"),
        (fire_early, "early"),
    ],
)
def test_a_planted_bug_is_found(plant, rule, monkeypatch):
    plant(monkeypatch)
    with pytest.raises((RuleBroken, SimulationFailed), match=rule):
        list(map(run, range(1, 150)))
