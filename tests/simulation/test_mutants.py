"""Bugs are put back on purpose, and the simulator must find each within a fixed set of seeds."""

from __future__ import annotations

import pytest

from raftkv.testing.failure import SimulationFailed
from raftkv.testing.simulator.scenario import draw_scenario
from raftkv.testing.simulator.simulation import Simulation
from tests.simulation.mutants import MUTANTS, Kind, Mutant, by_lease

pytestmark = pytest.mark.long

SEEDS = (*range(1, 61), *range(201, 441))
"""The first seeds find nearly all bugs. One seed in fifty finds the rarest bug. Any change of the order of random
numbers changes which seeds these are."""

TRIED_FIRST = {
    "votes_for_outdated_logs-draw_scenario": 7,
    "takes_lost_leadership_for_lost_writes-draw_scenario": 18,
    "restores_no_time-restarting_together": 6,
    "takes_with_the_members_of_the_logs_end-with_changes": 5,
    "overwrites_what_is_not_written_yet-with_many_sessions": 5,
    "goes_by_a_membership_that_was_cut-with_changes": 13,
    "reads_before_it_is_applied-reading_locally": 7,
    "joins_a_question_that_was_asked_before-reading_locally": 12,
    "believes_old_requests-with_failovers": 24,
    "believes_old_requests-with_waiting_clients": 13,
    "has_one_incarnation-with_failovers": 4,
}
"""For bugs that the first seeds miss: a seed that finds the bug. If it does not, the test only takes longer."""

IDS = [f"{mutant.__name__}-{kind.__name__}" for mutant, kind, _ in MUTANTS]
KINDS = list(dict.fromkeys([*(kind for _, kind, _ in MUTANTS if kind is not draw_scenario), by_lease]))
"""Without `draw_scenario`, whose first seeds are those of test_seeds.py. `by_lease` has its bugs in
test_directed_leases.py."""


@pytest.mark.parametrize(("mutant", "kind", "rules"), MUTANTS, ids=IDS)
def test_the_simulator_finds_each_bug(
    mutant: Mutant, kind: Kind, rules: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant(monkeypatch)
    found = None
    first = TRIED_FIRST.get(f"{mutant.__name__}-{kind.__name__}")
    for seed in sorted(SEEDS, key=lambda seed: seed != first):
        try:
            Simulation(kind(seed)).run()
        except SimulationFailed as failed:
            found = failed
            print(f"seed {seed} has found it")
            break
    assert found is not None, "no seed found it"
    assert found.rule in rules, str(found)


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", range(1, 9))
def test_the_simulator_finds_nothing_without_a_bug(kind: Kind, seed: int) -> None:
    Simulation(kind(seed)).run()
