"""Bugs are put back on purpose, and the simulator must find each within a fixed set of seeds."""

import pytest

from tests.simulation.mutants import MUTANTS, Kind, Mutant, by_lease, losing_data_far_apart
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import draw_scenario
from tests.simulator.simulation import Simulation

pytestmark = [pytest.mark.long, pytest.mark.deep]

SEEDS = (*range(1, 61), *range(201, 441))
"""The first seeds find nearly all bugs. One seed in fifty finds the rarest bug. Any change of the order of random
numbers changes which seeds these are."""

TRIED_FIRST = {
    "reads_before_its_first_entry-changing_leaders": 6,
    "leads_without_a_no_op-changing_leaders": 4,
    "takes_lost_leadership_for_lost_writes-draw_scenario": 7,
    "matches_proposals_by_index_alone-with_snapshots": 4,
    "expires_by_the_wall_clock-draw_scenario": 4,
    "stamps_with_an_old_clock-with_long_delays": 15,
    "goes_by_the_last_four_samples-with_long_delays": 10,
    "takes_chunks_of_any_place-with_repeated_chunks": 8,
    "goes_by_a_membership_that_was_cut-with_changes": 7,
    "joins_a_question_that_was_asked_before-reading_locally": 20,
    "forgets_the_outgoing_voters-changing_far_apart": 5,
    "answers_questions_before_its_first_commit-far_apart": 45,
    "keeps_an_earlier_read_index-across_zones": 52,
    "believes_old_requests-with_failovers": 4,
    "believes_old_requests-with_waiting_clients": 6,
    "has_one_incarnation-with_failovers": 4,
}
"""For bugs that the first seeds miss: a seed that finds the bug. If it does not, the test only takes longer."""

IDS = [f"{mutant.__name__}-{kind.__name__}" for mutant, kind, _ in MUTANTS]
KINDS = list(
    dict.fromkeys([*(kind for _, kind, _ in MUTANTS if kind is not draw_scenario), by_lease, losing_data_far_apart])
)
"""Without `draw_scenario`, whose first seeds are those of test_seeds.py. `by_lease` has its bugs in
test_directed_leases.py."""


@pytest.mark.parametrize(("mutant", "kind", "rules"), MUTANTS, ids=IDS)
def test_the_simulator_finds_each_bug(
    mutant: Mutant, kind: Kind, rules: set[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    mutant(monkeypatch)
    first, others = TRIED_FIRST.get(f"{mutant.__name__}-{kind.__name__}"), set()
    for seed in sorted(SEEDS, key=lambda seed: seed != first):
        try:
            Simulation(kind(seed)).run()
        except SimulationFailed as failed:
            if failed.rule in rules:
                print(f"seed {seed} has found it")
                return
            others.add(failed.rule)  # a bug may break another rule first
    pytest.fail(f"no seed found it by {rules}; broken instead: {others}")


@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("seed", range(1, 9))
def test_the_simulator_finds_nothing_without_a_bug(kind: Kind, seed: int) -> None:
    Simulation(kind(seed)).run()
