"""Random runs with several groups and all features. `make sim-long` runs many other seeds."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from raftkv.testing.simulator.scenario import WORKLOAD_SEEDS, draw_scenario
from raftkv.testing.simulator.simulation import run
from raftkv.testing.simulator.workloads import WORKLOADS
from tests.simulation.runs import first_run
from tests.simulation.test_determinism import PROGRAM
from tests.support.limits import use_tables_above

IN_CI = WORKLOAD_SEEDS[:9]
DEEP = WORKLOAD_SEEDS[9:60]


@pytest.mark.long
@pytest.mark.parametrize("seed", [*IN_CI, *(pytest.param(seed, marks=pytest.mark.deep) for seed in DEEP)])
def test_seed(seed: int) -> None:
    assert first_run(seed).checks


def test_the_seeds_of_ci_have_every_workload_and_a_long_outage() -> None:
    scenarios = list(map(draw_scenario, IN_CI))
    assert {scenario.groups for scenario in scenarios} == {2, 3}
    assert {name for scenario in scenarios for name in scenario.workloads} == set(WORKLOADS)
    assert max(scenario.outage_ms for scenario in scenarios) > 120_000


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("seed", IN_CI)
def test_a_run_repeats_itself_in_another_process(seed: int) -> None:
    environment = {**os.environ, "PYTHONHASHSEED": str(seed)}
    digest = subprocess.check_output([sys.executable, "-c", PROGRAM, str(seed)], env=environment, text=True)
    assert digest.strip() == first_run(seed).digest


@pytest.mark.long
@pytest.mark.deep
@pytest.mark.parametrize("seed", [*IN_CI, *DEEP[:11]])
def test_a_run_is_the_same_in_the_form_of_large_databases(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    expected = first_run(seed).digest
    use_tables_above(monkeypatch, seed % 2 * 5)
    assert run(seed).digest == expected
