"""Members with `node.id = "auto"` lose their disks at random moments, among all other faults. Each rule of
`raftkv/datadir/auto_id.py` has a mutant."""

import msgspec
import pytest

from raftkv.datadir import auto_id, origin
from raftkv.raft import changes, reads
from raftkv.raft.membership import Membership
from tests.simulator.failure import SimulationFailed
from tests.simulator.scenario import AUTO_FAULTS, AUTO_SEEDS_FROM, Scenario, draw_scenario
from tests.simulator.simulation import Simulation

pytestmark = pytest.mark.long


@pytest.mark.parametrize("seed", range(AUTO_SEEDS_FROM, AUTO_SEEDS_FROM + 4 * 12, 4))
def test_no_write_is_lost_and_no_second_cluster_begins(seed):
    scenario = draw_scenario(seed)
    assert "empty_disk" in scenario.faults
    assert Simulation(scenario).run().committed


def keeps_its_number(monkeypatch):
    choose = auto_id.choose_number
    monkeypatch.setattr(auto_id, "choose_number", lambda stored, it: stored.member_id if stored else choose(None, it))


def begins_a_cluster(monkeypatch):
    monkeypatch.setattr(origin, "first_membership", lambda _, began_empty: Membership.founding({began_empty: "new:1"}))


def leaves_the_old_member(monkeypatch):
    monkeypatch.setattr(changes, "_replaced_by", lambda *_: set())


def replaces_a_connected_member(monkeypatch):
    hasty = type("Reads", (), {"begin_round": reads.begin_round, "silent_members": lambda state: state.progress})
    monkeypatch.setattr(changes, "reads", hasty)


def ignores_the_history(monkeypatch):
    monkeypatch.setattr(auto_id, "is_same_cluster", lambda cluster_id, _, view: cluster_id == view.cluster_id)


def comes_back_after_its_removal(monkeypatch):
    check = auto_id.check_may_join
    monkeypatch.setattr(auto_id, "check_may_join", lambda *arguments: check(*arguments, is_forced=True))


MUTANTS = {
    keeps_its_number: "a number belongs to its data",
    begins_a_cluster: "election safety",
    leaves_the_old_member: "liveness",
    replaces_a_connected_member: "a connected member stays",
    ignores_the_history: "only the same history",
    comes_back_after_its_removal: "removed stays out",
}
QUIET = Scenario(
    members=5,
    clients=1,
    think_us=(100_000, 400_000),
    faults=AUTO_FAULTS | {"remove_member": 8},
    duration_ms=12_000,  # one replacement takes two seconds
    converge_ms_max=10_000,
)


@pytest.mark.deep
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.__name__)
def test_the_simulator_finds_a_broken_rule(monkeypatch, mutant):
    mutant(monkeypatch)
    assert MUTANTS[mutant] in map(broken_rule, range(100))


@pytest.mark.deep
@pytest.mark.parametrize("seed", range(16))
def test_the_simulator_finds_nothing_without_a_bug(seed):
    assert broken_rule(seed) is None


def broken_rule(seed):
    try:
        Simulation(msgspec.structs.replace(QUIET, seed=seed)).run()
    except SimulationFailed as failure:
        return failure.rule
    return None
