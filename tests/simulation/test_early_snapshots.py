"""Random runs in which members take early snapshots."""

import pytest

from raftkv.replica.snapshots.manager import Snapshots
from tests.simulation.mutants import cuts_before_the_snapshot_is_durable, verifying, with_snapshots
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import (
    AUTO_SEEDS_FROM,
    EARLY_SNAPSHOT_SEEDS,
    WORKLOAD_SEEDS,
    with_early_snapshots,
)
from tests.simulator.simulation import Simulation, run

pytestmark = pytest.mark.long


@pytest.mark.parametrize("first", [AUTO_SEEDS_FROM, pytest.param(WORKLOAD_SEEDS[0], marks=pytest.mark.deep)])
@pytest.mark.parametrize("offset", EARLY_SNAPSHOT_SEEDS)
def test_seed(monkeypatch, first, offset):
    were_early, on_taken = [], Snapshots._on_taken
    monkeypatch.setattr(
        Snapshots, "_on_taken", lambda self, info: (were_early.append(self._is_dispensable), on_taken(self, info))
    )
    run(first + offset)
    if first + offset == 1_000_087:  # this run ends before its first snapshot
        run(first + offset + 100)
    assert any(were_early)


def hashes_during_a_snapshot(patch):
    patch.setattr(Snapshots, "make_way", lambda _self: True)


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mutant", "kind"), [(cuts_before_the_snapshot_is_durable, with_snapshots), (hashes_during_a_snapshot, verifying)]
)
def test_they_reveal_a_bug(monkeypatch, mutant, kind):
    def fails(seed):
        try:
            Simulation(with_early_snapshots(kind(seed))).run()
        except SimulationFailed:
            return True
        return False

    mutant(monkeypatch)
    seed = next(filter(fails, range(30)))
    monkeypatch.undo()
    assert not fails(seed)
