"""Members apply entries slowly, with default settings: who leads next, and what the health rules say."""

import pytest

from raftkv.commands.command import WRITE
from raftkv.raft import election
from raftkv.raft.messages import EntryKind
from raftkv.raft.settings import RaftSettings
from raftkv.raft.state import RaftState
from raftkv.replica.parts.backlog import ApplyBacklog
from tests.simulation.directing import directed, elect, separate
from tests.simulation.runs import first_run
from tests.simulation.text_mutants import put_back
from tests.simulator.clock import HOUR_MS
from tests.simulator.scenario import BACKLOG_SEEDS

pytestmark = pytest.mark.long

INCR = WRITE, [[b"INCR", b"n"]]


def append(simulation, count):
    """The writes of clients would share a few entries."""
    for _ in range(count):
        simulation.members[1].replica.node.append_own(EntryKind.NO_OP, b"")


def with_slow(*slow):
    """Member 1 leads, and the slow ones need over 20 more seconds. Member 2 would win any tie."""
    simulation = directed(3, RaftSettings())
    elect(simulation, 1)
    for member in slow:
        simulation.members[member].entry_us = 20_000
    append(simulation, 1500)
    simulation.run_for(7000)
    return simulation


def leaders(simulation):
    """Return the members that have led, in order."""
    return list(simulation.groups[1].observed.leaders.values())


def backlog_problem(simulation):
    problems = simulation.groups[1].verdict.health().problems
    return [member for each in problems if each.kind == "apply_backlog" for member in each.members]


def crash(simulation):
    simulation.members[1].crash()


def freeze(simulation):
    simulation.members[1].pause()


def transfer(simulation, *target):
    simulation.faults._ask([b"RAFT.TRANSFER_LEADER", *target])


def fill_disk(simulation):
    simulation.members[1].set_room(is_enough=False)


def remove(simulation):
    simulation.faults._ask([b"RAFT.NODE", b"REMOVE", b"1"])


@pytest.mark.parametrize("depose", [crash, freeze, transfer, fill_disk, remove])
def test_the_current_follower_takes_over(depose):
    simulation = with_slow(2)
    assert backlog_problem(simulation) == [2]
    depose(simulation)
    simulation.run_for(1500)
    assert leaders(simulation) == [1, 3]
    simulation.ask_until_done(simulation.members[3], *INCR, 400)


@pytest.mark.parametrize(("slow", "expected"), [((2,), [1, 3]), ((2, 3), [1])])
def test_a_wrong_clock_never_makes_a_slow_member_lead(slow, expected):
    simulation = with_slow(*slow)
    simulation.members[1].clock.wall_offset_ms += HOUR_MS
    simulation.run_for(12_000)
    assert leaders(simulation) == expected


def test_a_named_member_takes_over_and_stays_the_leader():
    simulation = with_slow(2)
    transfer(simulation, b"2")
    simulation.run_for(5000)
    assert leaders(simulation) == [1, 2]


def test_one_of_two_slow_followers_is_elected():
    simulation = with_slow(2, 3)
    crash(simulation)
    simulation.run_for(5000)
    assert len(leaders(simulation)) == 2
    assert backlog_problem(simulation) == [2, 3]


def test_the_only_complete_log_wins_and_is_passed_on():
    simulation = with_slow(2)
    separate(simulation, {3})
    simulation.ask_until_done(simulation.members[1], *INCR, 1000)
    crash(simulation)
    simulation.network.break_link(1, 3)
    separate(simulation, {3}, cut=False)
    simulation.run_for(5000)
    assert leaders(simulation) == [1, 2, 3]
    simulation.ask_until_done(simulation.members[3], *INCR, 400)


def test_a_member_that_has_caught_up_is_chosen_again():
    simulation = with_slow(2)
    simulation.members[2].entry_us = 0
    simulation.run_for(1000)
    assert not backlog_problem(simulation)
    transfer(simulation)
    simulation.run_for(500)
    assert leaders(simulation) == [1, 2]


def test_entries_that_are_long_for_all_members_leave_nobody_behind():
    simulation = directed(3, RaftSettings())
    elect(simulation, 1)
    for member in simulation.members.values():
        member.entry_us = 3_000_000
    append(simulation, 10)
    backlogs_ms = []
    for _ in range(400):
        simulation.run_for(100)
        statuses = [member.replica.status() for member in simulation.members.values()]
        assert not any(each.stays_behind for each in statuses)
        backlogs_ms.append(min(each.backlog_ms for each in statuses))
    assert max(backlogs_ms) > 10_000


@pytest.mark.parametrize(
    ("bug", "test"),
    [
        ((election.on_election_timeout, "and not defers", ""), lambda: test_the_current_follower_takes_over(crash)),
        (
            (RaftState.best_successor, "peer not in self.behind", "0"),
            lambda: test_the_current_follower_takes_over(transfer),
        ),
        (
            (election.on_election_timeout, "state.now_ms < state.deferred_until_ms", "True"),
            test_one_of_two_slow_followers_is_elected,
        ),
        ((ApplyBacklog._hand_over, "node.was_appointed", "True"), test_the_only_complete_log_wins_and_is_passed_on),
        ((ApplyBacklog._hand_over, "node.was_appointed", "False"), test_a_named_member_takes_over_and_stays_the_leader),
        (
            (ApplyBacklog._compare_with_leader, "self._health.applied", "{}"),
            test_entries_that_are_long_for_all_members_leave_nobody_behind,
        ),
    ],
    ids=["no delay", "any successor", "no candidate", "keeps leading", "hands back", "ignores the leader"],
)
def test_each_rule_is_needed(bug, test, monkeypatch):
    put_back(monkeypatch, *bug)
    with pytest.raises(AssertionError):
        test()


@pytest.mark.parametrize(
    "seed", [*BACKLOG_SEEDS[:5], *(pytest.param(seed, marks=pytest.mark.deep) for seed in BACKLOG_SEEDS[5:50])]
)
def test_seed(seed):
    assert first_run(seed).operations["ok"] > 0
