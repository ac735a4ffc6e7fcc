"""Situations that one seed in thousands reaches. Any change of the messages takes a seed's case away, so these tests
set it up themselves."""

import pytest

from raftkv.commands.command import Kind
from raftkv.raft.messages import VoteReply
from raftkv.raft.state import FORGOTTEN
from raftkv.storage.interface import Write
from raftkv.testing.failure import RuleBroken
from tests.simulation.directing import PATIENT, directed, elect
from tests.simulator.history import Operation, Outcome
from tests.simulator.invariants.durable_promises import DurablePromises
from tests.simulator.linearizability import check_history
from tests.simulator.scenario import Scenario
from tests.simulator.simulation import Simulation

pytestmark = pytest.mark.slow


def operation(number: int, *lines: str, replies: list[object] | None = None) -> Operation:
    """Return an operation that begins after those of lower numbers. Without replies, its outcome is unknown."""
    commands = [line.encode().split() for line in lines]
    outcome = Outcome.UNKNOWN if replies is None else Outcome.OK
    return Operation(
        number, Kind.WRITE, commands, 2 * number, outcome=outcome, returned_us=2 * number + 1, replies=replies or []
    )


def test_the_mark_of_lost_data_counts_as_a_durable_vote() -> None:
    simulation = directed(3, PATIENT)
    member, invariant = simulation.members[1], DurablePromises(simulation.observed)
    vote = VoteReply(term=5, granted=True, pre=False)
    with pytest.raises(RuleBroken, match="votes for 2"):
        invariant.on_send(member, 2, vote)
    member.disk.votes[5] = FORGOTTEN
    invariant.on_send(member, 2, vote)


def test_many_writes_that_nobody_has_seen_are_not_tried_in_all_combinations() -> None:
    unseen = [operation(number, f"APPEND a1 <{number}>") for number in range(10, 40)]
    check_history([*unseen, operation(40, "APPEND a1 <40>", replies=[12])])
    with pytest.raises(RuleBroken, match="no order explains"):
        check_history([*unseen, operation(40, "APPEND a1 <40>", replies=[13])])


def test_full_disks_let_in_only_the_deletions_of_a_pipeline_whose_outcome_is_unknown() -> None:
    clients = Simulation(Scenario(faults={"fill_disk": 1})).clients
    clients.operations += [
        operation(1, "SET s1 <1>", replies=[b"OK"]),
        operation(2, "DEL s1", "SET s1 <2>"),
        operation(3, "GET s1", replies=[None]),
    ]
    with pytest.raises(RuleBroken, match="no order explains"):
        check_history(clients.operations)
    check_history(clients.operations_to_check())


def test_no_disk_is_emptied_while_another_member_has_its_first_entry_only_in_memory() -> None:
    simulation = directed(3, PATIENT)
    slow = simulation.members[3]
    slow.disk.slow_factor = 10_000
    elect(simulation, 1)
    simulation.run_for(100)
    assert not slow.replica.node.is_blank
    assert slow.replica.node.log.synced == 0
    victims = {process.number for _ in range(50) if (process := simulation.auto._choose())}
    assert victims == {3}


def test_one_write_may_have_a_snapshot_and_the_entries_behind_it() -> None:
    simulation = directed(3, PATIENT)
    leader, behind = elect(simulation, 1), simulation.members[3]
    behind.pause()
    for _ in range(3):
        simulation.ask_until_done(leader, Kind.WRITE, [[b"SET", b"k", b"v"]], 1000)
    *_, in_snapshot, last = leader.log
    assert len(behind.log) < in_snapshot.index
    behind._observe(Write(None, [last], (in_snapshot.index, in_snapshot.term)))
    assert behind.log == leader.log
