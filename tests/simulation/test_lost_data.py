"""Members start again without their data, one after the other, while others crash and links break."""

import pytest

from raftkv.raft.state import RaftState
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import Scenario
from tests.simulator.simulation import Simulation

pytestmark = pytest.mark.slow

FAULTS = {"lose_data": 8, "crash": 5, "crash_leader": 5, "partition": 5, "pause": 3}
SEEDS = range(8)


def run(*seeds: int) -> None:
    for seed in seeds:
        # With waiting clients, the members know each other's versions.
        Simulation(Scenario(seed=seed, faults=FAULTS, fault_interval_ms=(60, 300), waiting_clients=1)).run()


@pytest.mark.long
@pytest.mark.parametrize("seed", SEEDS)
def test_no_acknowledged_write_is_lost(seed: int) -> None:
    run(seed)


@pytest.mark.long
def test_writes_would_be_lost_if_such_members_voted(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RaftState, "has_forgotten", False)
    assert "leader completeness" in map(broken_rule, range(80))


def broken_rule(seed: int) -> str | None:
    try:
        run(seed)
    except SimulationFailed as failure:
        return failure.rule
    return None
