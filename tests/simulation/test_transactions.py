"""Transactions with watched keys, while members crash and leaders change. The rules are in
tests/simulator/transaction_clients.py. mutants.py has bugs that prove the rules."""

import pytest

from tests.simulation.mutants import with_transactions
from tests.simulator.simulation import Simulation


@pytest.mark.long
def test_no_increment_is_lost() -> None:
    executed = refused = 0
    for seed in range(11, 21):
        simulation = Simulation(with_transactions(seed))
        simulation.run()
        executed += simulation.transaction_clients.executed
        refused += simulation.transaction_clients.refused
    assert executed > 100
    assert refused > 20
