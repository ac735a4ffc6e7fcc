"""Clients that wait for jobs, while links break and leaders change. tests/simulator/waiting_clients.py has the
rules, and mutants.py has the bugs that prove them."""

import pytest
from msgspec.structs import replace

from raftkv.sharding.wait_timeouts import WaitTimeouts
from tests.simulation.mutants import with_waiting_clients
from tests.simulation.text_mutants import put_back
from tests.simulator.failure import SimulationFailed
from tests.simulator.simulation import Simulation


@pytest.mark.slow
def test_no_job_is_lost_or_given_twice() -> None:
    got = empty_handed = 0
    for seed in (11, 12):
        simulation = Simulation(with_waiting_clients(seed))
        simulation.run()
        got += simulation.waiting_clients.got
        empty_handed += len(simulation.waiting_clients.empty_handed)
    assert got > 40
    assert empty_handed > 40


def run_with_timeouts(seed: int) -> int:
    simulation = Simulation(replace(with_waiting_clients(seed), has_wait_timeouts=True))
    simulation.run()
    return simulation.waiting_clients.nulls


@pytest.mark.long
def test_no_null_beside_a_job() -> None:
    assert sum(map(run_with_timeouts, (11, 12))) > 10


@pytest.mark.long
@pytest.mark.parametrize(
    "wrong", ["self._end(client, None)", "self._ask_state(client)"], ids=["nobody looks", "the member's own state"]
)
def test_a_null_beside_a_job_is_found(monkeypatch: pytest.MonkeyPatch, wrong: str) -> None:
    put_back(monkeypatch, WaitTimeouts.begin, "self._read(client)", wrong)
    with pytest.raises(SimulationFailed, match="no null beside a job"):
        list(map(run_with_timeouts, range(1, 30)))
