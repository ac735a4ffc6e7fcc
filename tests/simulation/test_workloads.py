"""Random runs with several groups and all features. `make sim-long` runs many other seeds."""

import os
import subprocess
import sys

import pytest

from raftkv.redis.engine.values import is_same
from tests.simulation.runs import first_run
from tests.simulation.test_determinism import PROGRAM
from tests.simulation.text_mutants import put_back
from tests.simulator.failure import SimulationFailed
from tests.simulator.member import SimulatedMember
from tests.simulator.scenario import UNDO_SEEDS, WORKLOAD_SEEDS, draw_scenario
from tests.simulator.simulation import run
from tests.simulator.workloads import WORKLOADS
from tests.support.limits import use_tables_above

IN_CI = WORKLOAD_SEEDS[:9]
DEEP = WORKLOAD_SEEDS[9:60]


@pytest.mark.long
@pytest.mark.parametrize("seed", [*IN_CI, *(pytest.param(seed, marks=pytest.mark.deep) for seed in DEEP)])
def test_seed(seed: int) -> None:
    assert first_run(seed).checks


@pytest.mark.long
@pytest.mark.parametrize("seeds", [UNDO_SEEDS[:3], pytest.param(UNDO_SEEDS[3:30], marks=pytest.mark.deep)])
def test_commands_are_undone_beside_other_workloads(seeds: range) -> None:
    assert sum(run(seed).checks.get("undone", 0) for seed in seeds) >= 3 * len(seeds)


def test_the_seeds_of_ci_have_every_workload_and_a_long_outage() -> None:
    scenarios = list(map(draw_scenario, IN_CI))
    assert {scenario.groups for scenario in scenarios} == {2, 3}
    assert {name for scenario in scenarios for name in scenario.workloads} | {"undos"} == set(WORKLOADS)
    assert max(scenario.outage_ms for scenario in scenarios) > 120_000


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("seed", IN_CI)
def test_a_run_repeats_itself_in_another_process(seed: int) -> None:
    environment = {**os.environ, "PYTHONHASHSEED": str(seed)}
    digest = subprocess.check_output([sys.executable, "-c", PROGRAM, str(seed)], env=environment, text=True)
    assert digest.strip() == first_run(seed).digest


@pytest.fixture
def mixed_forms(monkeypatch: pytest.MonkeyPatch) -> None:
    """In each group, one member always uses a `HashTable`, one converts to it as it grows, and one keeps its dicts."""
    step = SimulatedMember._step

    def step_in_own_form(member: SimulatedMember) -> None:
        with monkeypatch.context() as patch:
            use_tables_above(patch, (0, 5, sys.maxsize)[member.id % 3])
            step(member)

    monkeypatch.setattr(SimulatedMember, "_step", step_in_own_form)


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.usefixtures("mixed_forms")
@pytest.mark.parametrize("seed", WORKLOAD_SEEDS[:20])
def test_members_with_hash_tables_and_with_dicts_agree(seed: int) -> None:
    assert run(seed).checks


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.usefixtures("mixed_forms")
def test_a_comparison_of_values_by_identity_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    put_back(monkeypatch, is_same, "one == other", "False")
    with pytest.raises(SimulationFailed, match="state machine safety"):
        list(map(run, WORKLOAD_SEEDS[:20]))
