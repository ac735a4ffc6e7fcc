"""Leaders crash while a held upgrade is finalized. The workload `upgrade` has the rules."""

import pytest
from msgspec.structs import replace

from tests.simulation.test_workload_mutants import with_only
from tests.simulator.simulation import Simulation

HELD_SEEDS = range(0, 24, 2)


@pytest.mark.long
@pytest.mark.parametrize(
    "seed", [*HELD_SEEDS[:3], *(pytest.param(each, marks=pytest.mark.deep) for each in HELD_SEEDS[3:])]
)
def test_all_shards_finalize_although_their_leaders_crash(seed):
    scenario = replace(with_only("upgrade", seed), expects_no_errors=False)
    checks = Simulation(scenario).run().checks
    assert checks["held"]
    assert checks["leaders crashed during finalization"]
