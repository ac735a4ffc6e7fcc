"""Scripts and WATCHes without a log entry are linearizable (tests/simulator/speculating_clients.py)."""

import pytest
from msgspec.structs import replace

from raftkv.redis.provisional_watches import KeyspaceWatches
from raftkv.redis.scripting.runner import Runner
from raftkv.replica.speculation import SpeculativeReads, _HeldReplies
from tests.simulation.mutants import by_lease, with_stale_leaders, with_transactions
from tests.simulation.test_group_mutants import with_failovers
from tests.simulation.text_mutants import put_back
from tests.simulator.failure import SimulationFailed
from tests.simulator.simulation import Simulation

SCENARIOS = [with_stale_leaders, by_lease, with_transactions, with_failovers]

MUTANTS = {
    "no read round": (SpeculativeReads._answer, "pending.reads.add(", "held._on_read_index() and ("),
    "a round of another term": (_HeldReplies._on_read_index, "self._replica_context.node.term == self._term", "True"),
    "the attempt writes": (Runner.run, "script.may_write and not is_read", "script.may_write"),
    "a stamp from the future": (KeyspaceWatches.watch_as_read, "version + 1", "version + 2"),
}
RARE = {"a round of another term": pytest.mark.deep}


def run(draw, seed: int) -> int:
    scenario = replace(draw(seed), speculates=True, clients=0, session_clients=0, transaction_clients=6)
    simulation = Simulation(scenario)
    simulation.run()
    return simulation.transaction_clients.provisional


@pytest.mark.long
@pytest.mark.parametrize("draw", SCENARIOS)
def test_speculative_reads_are_linearizable(draw) -> None:
    assert run(draw, 1) > 0


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("draw", SCENARIOS)
def test_more_seeds(draw) -> None:
    assert sum(run(draw, seed) for seed in range(2, 12)) > 0


@pytest.mark.long
@pytest.mark.parametrize("mutant", [pytest.param(name, marks=RARE.get(name, ())) for name in MUTANTS])
def test_the_simulator_finds_the_bug(monkeypatch, mutant) -> None:
    put_back(monkeypatch, *MUTANTS[mutant])
    with pytest.raises(SimulationFailed, match=r"linearizability|state machine safety"):
        sum(run(with_stale_leaders, seed) for seed in range(1, 100))
