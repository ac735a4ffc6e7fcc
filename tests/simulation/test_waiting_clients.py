"""Clients that wait for jobs, while links break and leaders change. raftkv/testing/simulator/waiting_clients.py has the
rules, and mutants.py has the bugs that prove them."""

from __future__ import annotations

import pytest

from raftkv.testing.simulator.simulation import Simulation
from tests.simulation.mutants import with_waiting_clients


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
