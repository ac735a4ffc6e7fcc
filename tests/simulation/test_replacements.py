"""Runs in which replaced processes return, and a bug for each rule of `raft/directories.py`."""

from collections import Counter

import pytest

from raftkv.raft import directories, election, reads, replication
from raftkv.raft.node import Node
from raftkv.raft.state import RaftState
from tests.raft import test_directories as core
from tests.simulation.text_mutants import put_back
from tests.simulator.failure import SimulationFailed
from tests.simulator.member import SimulatedMember
from tests.simulator.scenario import REPLACEMENT_SEEDS
from tests.simulator.simulation import run

SEEDS = [seed for seed in REPLACEMENT_SEEDS[:16] if seed % 2 == 0]
"""The even seeds have one group."""

WIPED = core.test_a_wiped_member_counts_when_the_others_have_committed_its_token
DEPOSED = core.test_a_wiped_member_does_not_help_a_deposed_leader

MUTANTS = {
    "its vote counts": (
        Node.on_message,
        "sender in self.uncounted",
        "False",
        core.test_the_old_directory_elects_no_leader_without_an_acknowledged_write,
    ),
    "its requests are ignored": (
        Node.on_message,
        "and kind in _ANSWERS",
        "",
        core.test_a_member_that_has_missed_the_replacement_follows_the_new_directory,
    ),
    "it counts before the commit": (RaftState.compare_tokens, "if before else", "if False else", WIPED),
    "its request confirms a read": (reads.is_confirmed_by, "peer not in state.uncounted", "True", DEPOSED),
    "it keeps a leader": (
        election.on_liveness,
        "sender not in state.uncounted",
        "True",
        core.test_liveness_heartbeats_of_a_wiped_member_keep_no_leader,
    ),
    "it campaigns": (
        RaftState.may_campaign.fget,
        "self.id in self.uncounted",
        "False",
        core.test_a_process_that_knows_of_its_replacement_does_not_campaign,
    ),
    "it is replaced without a quorum": (
        directories.list_tokens,
        "are_enough(state.voter_sets, answering)",
        "True",
        core.test_a_volume_that_was_only_unmounted_counts_again_if_it_could_not_be_replaced,
    ),
    "the commit is not stored": (
        replication._on_membership_committed,
        "before is not None",
        "False",
        core.test_the_new_directory_counts_after_a_restart_of_all,
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_a_directed_test_finds_the_bug(name, monkeypatch):
    *bug, test = MUTANTS[name]
    put_back(monkeypatch, *bug)
    with pytest.raises(AssertionError):
        test()


@pytest.mark.long
@pytest.mark.parametrize(
    ("groups", "seeds"), [(1, SEEDS), pytest.param(2, REPLACEMENT_SEEDS[:16], marks=pytest.mark.deep)], ids=["1", "2"]
)
def test_random_runs_wake_replaced_processes_and_start_old_directories(groups, seeds):
    cases = sum((Counter(run(seed, groups).replacements) for seed in seeds), Counter())
    assert cases.keys() >= {"a replaced process wakes up", "an old directory is started"}
    assert cases.total() >= len(seeds) // 2


@pytest.mark.long
def test_random_runs_replace_directories_while_voters_change_and_disks_hang():
    missing = {"the voters change meanwhile", "another disk hangs"}
    for seed in REPLACEMENT_SEEDS[3:200:4]:
        if not (missing := missing - run(seed, 1).replacements.keys()):
            break
    assert not missing


@pytest.mark.long
def test_random_runs_find_an_old_process_that_counts(monkeypatch):
    monkeypatch.setattr(RaftState, "compare_tokens", lambda _: None)
    monkeypatch.setattr(SimulatedMember, "refuses", lambda *_: False)
    with pytest.raises(SimulationFailed, match=r"commitment|leader completeness|linearizability|read index"):
        list(map(run, REPLACEMENT_SEEDS[:200:2]))
