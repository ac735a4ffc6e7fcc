"""Members restart with edited user code, during the usual faults.

The machine is a register that also sums up fees. Clients do not see the fees, so their history stays linearizable.
The data format is 12, in which each member executes the writes.
"""

from functools import partial
from random import Random

import pytest
from msgspec.structs import replace

import raftkv
from raftkv.errors import ReplayDiffers
from raftkv.machine.declared.executor import _record_effects
from raftkv.machine.declared.stored_form import StoredForm
from raftkv.replica.changes.chain import ChangeChain
from raftkv.replica.changes.comparison import ChainComparison
from raftkv.replica.changes.recorder import ChangeRecorder
from raftkv.replica.events import Divergence, KeysChanged
from raftkv.replica.state import ReplicatedState
from raftkv.sharding.replica import ShardedReplica
from raftkv.testing.failure import RuleBroken
from tests.simulation.text_mutants import put_back
from tests.simulator.clients import _ClientRequest
from tests.simulator.failure import SimulationFailed
from tests.simulator.invariants.state_machine_safety import StateMachineSafety
from tests.simulator.member import Observer
from tests.simulator.scenario import draw_scenario
from tests.simulator.simulation import Simulation

pytestmark = [pytest.mark.slow, pytest.mark.long]


class Original(raftkv.Machine):
    name = "fees"
    value: bytes | None = None
    fees: int = 0

    @raftkv.write
    def set(self, value: bytes) -> None:
        self._store(value)

    def _store(self, value):
        self.value = value
        self.fees += 1

    @raftkv.read
    def get(self) -> bytes | None:
        return self.value

    @raftkv.dirty
    def dirtyget(self) -> bytes | None:
        return self.value

    @raftkv.effect(durable=True)
    def mail(self) -> None:
        pass


class Refactored(Original):
    name = "fees"

    def _store(self, value):
        self.fees += 2
        self.value = value
        self.fees -= 1


class HigherFee(Original):
    name = "fees"

    def _store(self, value):
        super()._store(value)
        self.fees += self.context.index % 3 == 0


class Mailing(Original):
    name = "fees"

    def _store(self, value):
        super()._store(value)
        self.mail()


def scenario_of(seed):
    drawn = draw_scenario(seed)
    faults = drawn.faults | {"crash": 15, "crash_leader": 5}
    return replace(drawn, machine="register", faults=faults, duration_ms=1500, clients=2, think_us=(5000, 60_000))


def data_of(replica):
    return replica.machine.value, replica.machine.fees, len(replica.system_machine.outbox)


class Restarts(Observer):
    """Each start tries edited code, which must give the acknowledged data or be refused. The member then runs the
    original or the refactored code, and nobody may raise an alarm."""

    def __init__(self, seed):
        self.random = Random(seed)
        self.acknowledged = {}
        self.applied = {}
        self.simulation = Simulation(scenario_of(seed), lambda: self.random.choice((Original, Refactored))())
        self.simulation.groups[1].observers.append(self)
        for member in self.simulation.members.values():
            member.data_format = 12
            member.start = partial(self.start, member, member.start)

    def start(self, member, start):
        if not member.is_up:
            self.try_edit(member)
            if self.random.random() < 0.2:  # a power loss
                self.applied[member.id] = kept = self.random.randint(0, self.applied.get(member.id, 0))
                member.digests.recover(lambda index, _term: index <= kept)
        start()

    def try_edit(self, member):
        replica = ShardedReplica(
            member.id,
            member.founders,
            machine=self.random.choice((HigherFee, Mailing))(),
            store=member.disk.reopen(),
            snapshots=member.snapshots,
            digests=member.digests,
            settings=replace(self.simulation.scenario.replica, data_format=12),
            random=self.random,
            now_ms=0,
        )
        log, committed = replica.node.log, self.simulation.observed.committed
        assert log.commit <= log.last_index
        for entry in committed[replica.applied : self.applied.get(member.id, 0)]:
            if not log.has(entry.index, entry.term):
                break
            try:
                replica.applier._apply_entry(entry)
            except ReplayDiffers:
                break
            assert self.acknowledged.get(entry.index, data_of(replica)) == data_of(replica), "history was rewritten"

    def after_step(self, member):
        replica = member.replica
        self.acknowledged.setdefault(replica.applied, data_of(replica))
        if replica.state.records_changes and replica.state.changes.value:
            self.applied[member.id] = replica.applied

    def on_event(self, member, event):
        assert not isinstance(event, Divergence), f"a false alarm at member {member.id}: {event}"

    def run(self):
        self.simulation.run()
        members = self.simulation.present_members()
        self.simulation.run_until(
            lambda: all(each.replica.status().has_compared for each in members), 5000, "readiness"
        )


class MixedCode(Observer):
    """Each start takes any code that passes its replay, so the members diverge. A quorum must always remain. In the
    end, each member must know whether it differs, and whether a majority is against it."""

    def __init__(self, seed):
        drawn = scenario_of(seed)
        faults = {name: weight for name, weight in drawn.faults.items() if name != "change_members"}
        settings = replace(drawn.replica, verify_interval_ms=0)
        scenario = replace(drawn, members=3 + seed % 3, spares=0, faults=faults, replica=settings)
        self.random = Random(seed)
        self.code = {}
        self.has_replaced_state = False
        self.simulation = Simulation(scenario)
        observers = self.simulation.groups[1].observers
        observers[:] = [*(each for each in observers if not isinstance(each, StateMachineSafety)), self]
        self.members = self.simulation.members.values()
        for member in self.members:
            member.data_format = 12
            member._new_machine = partial(self.new_machine, member)

    def new_machine(self, member):
        snapshot = max((each.meta.index for each in member.snapshots.list()), default=0)
        if member.digests.first_from(snapshot + 1) is None:
            self.code[member.id] = self.random.choice((Original, Refactored, HigherFee, Mailing))
        return self.code[member.id]()

    def on_event(self, member, event):
        self.has_replaced_state |= isinstance(event, KeysChanged)  # by a snapshot, perhaps from the other side

    def has_quorum(self):
        outvoted = [each for each in self.members if each.replica and each.replica.replica_context.is_outvoted]
        return 2 * len(outvoted) < len(self.members)

    def after_step(self, member):
        assert self.has_quorum() or self.has_replaced_state, "no quorum remains"
        if member.replica.replica_context.is_outvoted:
            assert not member.replica.snapshots.is_taking, "a snapshot of wrong data"

    def knows_its_state(self, member):
        chains = [each.replica.state.changes.value for each in self.members]
        others = {*chains} - {member.replica.state.changes.value}
        is_outvoted = member.replica.replica_context.is_outvoted
        if any(2 * chains.count(each) > len(chains) for each in others) and not is_outvoted:
            return False
        return bool(member.replica.status().divergence) == bool(others) and not (is_outvoted and member.leads)

    def run(self):
        simulation = self.simulation
        simulation.start()
        simulation.clients.start()
        simulation.faults.start()
        simulation.run_for(2 * simulation.scenario.duration_ms)
        simulation.clients.working = False
        simulation.faults.end_all()
        simulation._run_while_recovering(simulation.has_recovered, "the recovery")
        simulation.run_until(lambda: all(map(self.knows_its_state, self.members)), 5000, "reporting the divergence")
        simulation.run_until(self.has_quorum, 1000, "counting the votes again")


@pytest.fixture(autouse=True)
def outvoted_members_may_not_know_outcomes(monkeypatch):
    usual = _ClientRequest._without_excuse
    monkeypatch.setattr(
        _ClientRequest,
        "_without_excuse",
        lambda self: [] if self._member.replica.replica_context.is_outvoted else usual(self),
    )


@pytest.mark.parametrize("world", [Restarts, MixedCode])
@pytest.mark.parametrize("seed", range(4))
def test_some_seeds(world, seed):
    world(seed).run()


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(4, 300))
def test_edits_are_refused_and_there_is_no_false_alarm(seed):
    Restarts(seed).run()


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(4, 100))
def test_divergence_is_found_and_leaves_a_quorum(seed):
    MixedCode(seed).run()


MUTANTS = {
    "a replay is not checked": (Restarts, ChangeChain._check, "digests == expected", "True"),
    "effects are not recorded": (Restarts, _record_effects, "if effect.durable", "if False"),
    "the order of changes counts": (Restarts, StoredForm.stored_changes, "ordered.sort()", "pass"),
    "snapshots lack the chain": (Restarts, ReplicatedState.meta, "self.changes.value", "0"),
    "an old chain is taken for the present one": (Restarts, ChangeRecorder.chain_at, ">= self._chain.since", ">= 0"),
    "a minority outvotes": (MixedCode, ChainComparison._opposing_majority, "self._is_quorum(agreeing)", "True"),
    "nobody is outvoted": (MixedCode, ChainComparison._judge, "self._opposing_majority()", "set()"),
    "an outvoted member leads": (MixedCode, ChainComparison._judge, "self._hand_over(self._majority)", "pass"),
    "an outvoted member takes snapshots": (MixedCode, ChainComparison._restrict, "= OUTVOTED if", "= '' if"),
}


def run_seeds(world):
    for seed in range(100):
        world(seed).run()


@pytest.mark.deep
@pytest.mark.parametrize("name", MUTANTS)
def test_a_broken_rule_is_found(name, monkeypatch):
    world, *bug = MUTANTS[name]
    put_back(monkeypatch, *bug)
    with pytest.raises((AssertionError, RuleBroken, SimulationFailed)):
        run_seeds(world)
