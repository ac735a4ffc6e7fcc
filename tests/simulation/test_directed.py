"""Situations that are set up on purpose, and the replies that clients must get in each of them."""

import pytest

from raftkv.commands.command import Kind
from raftkv.raft.node import Node
from raftkv.raft.settings import RaftSettings
from raftkv.raft.state import Role
from raftkv.replica.request import INTERNAL, LONG_WEIGHT, Request
from tests.replica.alone import Catch
from tests.simulation.directing import IMPATIENT, PATIENT, directed, elect, leader_of, separate
from tests.simulation.mutants import answers_on_any_link
from tests.simulator.history import Operation, Outcome
from tests.simulator.linearizability import check_history
from tests.simulator.member import SimulatedMember
from tests.simulator.network import Network
from tests.simulator.simulation import Simulation

APPEND, GET = [[b"APPEND", b"a1", b"<x>"]], [[b"GET", b"a1"]]


def ask(simulation: Simulation, member: SimulatedMember, kind: Kind, commands: list[list[bytes]]) -> Operation:
    return simulation.clients.ask(member, kind, commands, lambda operation: None)


def wait(simulation: Simulation, *operations: Operation, within_ms: int = 10_000) -> None:
    simulation.run_until(lambda: all(op.outcome is not None for op in operations), within_ms, "an answer")


@pytest.mark.long
def test_halves_of_four_members_commit_nothing() -> None:
    simulation = directed(4, IMPATIENT)
    leader = leader_of(simulation)
    simulation.ask_until_done(leader, Kind.WRITE, APPEND, 1000)
    simulation.run_until(simulation.has_recovered, 1000, "the first write")
    committed = len(simulation.observed.committed)
    other = next(member.id for member in simulation.members.values() if member is not leader)
    separate(simulation, {leader.id, other})
    writes = [ask(simulation, member, Kind.WRITE, APPEND) for member in simulation.members.values()]
    reads = [ask(simulation, member, Kind.READ, GET) for member in simulation.members.values()]
    wait(simulation, *writes, *reads, within_ms=20_000)
    assert len(simulation.observed.committed) == committed
    assert Outcome.OK not in {operation.outcome for operation in (*writes, *reads)}
    assert not any(member.leads for member in simulation.members.values())
    separate(simulation, {leader.id, other}, cut=False)
    simulation.converge()
    check_history(simulation.clients.operations)


def deposed_with_a_pending_write(request_timeout_ms: int = 5000) -> tuple[Simulation, SimulatedMember, Operation]:
    """Return a cluster whose leader was cut off and then got a write. The other members have elected a new leader."""
    simulation = directed(3, IMPATIENT, request_timeout_ms=request_timeout_ms)
    old = leader_of(simulation)
    simulation.ask_until_done(old, Kind.WRITE, [[b"APPEND", b"a1", b"<first>"]], 1000)
    simulation.run_until(simulation.has_recovered, 1000, "the first write")
    separate(simulation, {old.id})
    write = ask(simulation, old, Kind.WRITE, APPEND)
    simulation.run_until(lambda: any(m.leads and m is not old for m in simulation.members.values()), 5000, "another")
    return simulation, old, write


def test_a_deposed_leader_answers_when_the_fate_of_its_write_becomes_known() -> None:
    simulation, old, write = deposed_with_a_pending_write()
    assert not write.replies
    separate(simulation, {old.id}, cut=False)
    wait(simulation, write)
    # The entry was replaced, so the write was certainly not executed. The member has sent it to the new leader.
    assert (write.outcome, write.replies) == (Outcome.OK, [len(b"<first><x>")])
    simulation.converge()
    check_history(simulation.clients.operations)


@pytest.mark.slow
def test_a_deposed_leader_says_unknown_if_the_fate_stays_unknown() -> None:
    simulation, old, write = deposed_with_a_pending_write(request_timeout_ms=1000)
    wait(simulation, write)
    assert write.outcome is Outcome.UNKNOWN
    separate(simulation, {old.id}, cut=False)
    simulation.converge()
    check_history(simulation.clients.operations)


def test_a_stopped_leader_never_answers_a_stale_read() -> None:
    simulation = directed(3, IMPATIENT)
    old = leader_of(simulation)
    simulation.ask_until_done(old, Kind.WRITE, [[b"APPEND", b"a1", b"<first>"]], 1000)
    simulation.run_until(simulation.has_recovered, 1000, "the first write")
    old.pause()
    new = None
    simulation.run_until(lambda: any(m.leads and m is not old for m in simulation.members.values()), 5000, "another")
    new = next(member for member in simulation.members.values() if member.leads and member is not old)
    simulation.ask_until_done(new, Kind.WRITE, APPEND, 1000)
    # The old leader still believes that it leads. It will find these requests in its sockets.
    reads = [ask(simulation, old, Kind.READ, GET) for _ in range(3)]
    simulation.run_for(100)
    assert old.leads
    old.resume()
    wait(simulation, *reads)
    assert [(read.outcome, read.replies) for read in reads] == [(Outcome.OK, [b"<first><x>"])] * 3


@pytest.mark.slow
def test_an_answer_from_before_a_restart_does_not_reach_another_client() -> None:
    """Seeds 243 and 300 found this bug. After a restart, a member begins again with request number 1."""
    simulation = directed(3, PATIENT)
    leader = elect(simulation, 1)
    follower = simulation.members[2]
    follower.set_room(is_enough=False)  # so it gets no entries, and the leader sends the replies
    simulation.run_for(1000)
    assert leader.replica is not None
    before = leader.replica.applied
    for member in simulation.members.values():
        member.disk.slow_factor = 1000
    former = ask(simulation, follower, Kind.WRITE, APPEND)
    simulation.run_until(lambda: len(leader.log) > before, 1000, "the write at the leader")
    follower.crash()
    follower.start()
    assert former.outcome is Outcome.UNKNOWN
    simulation.run_until(
        lambda: former.number not in follower.open_requests and leader.id in links(follower), 2000, "a link"
    )
    assert leader.replica.applied == before, "the write from before the restart is still in flight"
    write = ask(simulation, follower, Kind.WRITE, [[b"APPEND", b"a2", b"<another>"]])
    for member in simulation.members.values():
        member.disk.slow_factor = 1
    wait(simulation, write)
    assert (write.outcome, write.replies) == (Outcome.OK, [len(b"<another>")])


@pytest.mark.slow
def test_answers_on_any_link_are_found(monkeypatch: pytest.MonkeyPatch) -> None:
    answers_on_any_link(monkeypatch)
    with pytest.raises(AssertionError):
        test_an_answer_from_before_a_restart_does_not_reach_another_client()


def test_a_leader_that_hands_over_and_answers_late_is_asked_only_once() -> None:
    simulation = directed(3, PATIENT)
    old, new = elect(simulation, 1), simulation.members[2]
    transfer = ask(simulation, simulation.members[3], Kind.ADMIN, [[b"RAFT.TRANSFER_LEADER"]])
    assert new.replica is not None
    node = new.replica.node
    simulation.run_until(lambda: node.role is Role.CANDIDATE, 1000, "the election")
    old.pause()
    simulation.run_for(500)
    old.resume()
    wait(simulation, transfer)
    assert (transfer.outcome, transfer.replies) == (Outcome.OK, [b"OK"])
    assert new.leads


def links(member: SimulatedMember) -> set[int]:
    assert member.replica is not None
    return member.replica.replica_context.links.connected


def test_an_expired_key_is_not_returned_and_stays_gone() -> None:
    """This also holds if the next leader's clock is an hour behind."""
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    for member in simulation.members.values():
        member.clock.wall_offset_ms = 0 if member is leader else -3_600_000
    simulation.ask_until_done(leader, Kind.WRITE, [[b"SET", b"t1", b"<t>", b"PX", b"200"]], 1000)
    assert simulation.ask_until_done(leader, Kind.READ, [[b"GET", b"t1"]], 1000).replies == [b"<t>"]
    simulation.run_for(200)
    assert simulation.ask_until_done(leader, Kind.READ, [[b"GET", b"t1"]], 1000).replies == [None]
    leader.crash()
    new = leader_of(simulation)
    assert simulation.ask_until_done(new, Kind.READ, [[b"GET", b"t1"]], 1000).replies == [None]


@pytest.mark.slow
@pytest.mark.parametrize(("kind", "commands"), [(Kind.WRITE, APPEND), (Kind.READ, [[b"GET", b"t1"]])])
def test_when_all_disks_hang_all_clients_get_an_answer_in_time(kind: Kind, commands: list[list[bytes]]) -> None:
    """The leader stays in office, because heartbeats need no disk. The read needs one, because a key must expire
    first."""
    simulation = directed(3, IMPATIENT, request_timeout_ms=1000)
    leader = leader_of(simulation)
    simulation.ask_until_done(leader, Kind.WRITE, [[b"SET", b"t1", b"<t>", b"PX", b"100"]], 1000)
    for member in simulation.members.values():
        member.disk.slow_factor = 1_000_000
    simulation.run_for(200)
    asked = []
    for _ in range(6):
        asked.append(ask(simulation, leader, kind, commands))
        simulation.run_for(20)
    wait(simulation, *asked, within_ms=2000)
    assert leader.leads
    assert Outcome.OK not in {operation.outcome for operation in asked}


def test_a_member_whose_disk_fails_stops_and_the_others_go_on() -> None:
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    leader.disk.fails_next = True
    write = ask(simulation, leader, Kind.WRITE, APPEND)
    wait(simulation, write)
    assert write.outcome is Outcome.UNKNOWN
    assert not leader.is_up
    simulation.ask_until_done(leader_of(simulation), Kind.WRITE, APPEND, 5000)
    leader.start()
    simulation.converge()
    check_history(simulation.clients.operations)


@pytest.mark.slow
def test_a_member_that_was_cut_off_returns_without_deposing_the_leader() -> None:
    simulation = directed(5, IMPATIENT)
    leader = leader_of(simulation)
    away = next(member for member in simulation.members.values() if member is not leader)
    separate(simulation, {away.id})
    simulation.run_for(3000)
    separate(simulation, {away.id}, cut=False)
    simulation.run_until(simulation.has_recovered, 5000, "catching up")
    assert leader.replica is not None
    assert leader.replica.node.role is Role.LEADER
    assert len(simulation.observed.leaders) == 1


def busy_leader(everybody: bool) -> tuple[Simulation, SimulatedMember]:
    """Return a cluster whose leader computes for eight seconds. That is longer than any request may take, and forty
    times the longest election timeout. With `everybody`, the other members do the same."""
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    simulation.ask_until_done(leader, Kind.WRITE, APPEND, 1000)
    simulation.run_until(simulation.has_recovered, 1000, "the first write")
    for member in simulation.members.values():
        if everybody or member is leader:
            member.compute(8_000_000 if member is leader else 7_500_000)
    return simulation, leader


@pytest.mark.long
@pytest.mark.parametrize("everybody", [False, True])
def test_a_busy_leader_stays_leader_and_answers_all_clients(everybody: bool) -> None:
    simulation, leader = busy_leader(everybody)
    simulation.run_for(100)
    asked = [ask(simulation, member, Kind.WRITE, APPEND) for member in simulation.members.values()]
    asked += [ask(simulation, member, Kind.READ, GET) for member in simulation.members.values()]
    wait(simulation, *asked)
    assert {operation.outcome for operation in asked} == {Outcome.OK}
    assert leader.leads
    assert len(simulation.observed.leaders) == 1


@pytest.mark.long
@pytest.mark.parametrize("everybody", [False, True])
def test_without_liveness_a_busy_leader_would_be_replaced(everybody: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Network, "send_liveness", lambda *_: None)
    with pytest.raises(AssertionError):
        test_a_busy_leader_stays_leader_and_answers_all_clients(everybody)


def test_a_busy_follower_counts_for_check_quorum() -> None:
    """One of three members is down, and another one computes. The leader hears only its liveness heartbeats."""
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    down, busy = (member for member in simulation.members.values() if member is not leader)
    down.crash()
    busy.compute(2_000_000)
    write = ask(simulation, leader, Kind.WRITE, APPEND)
    wait(simulation, write)
    assert write.outcome is Outcome.OK
    assert len(simulation.observed.leaders) == 1


@pytest.mark.long
def test_clients_wait_while_the_leader_is_busy_and_then_its_followers() -> None:
    """A long script does this. Each pause is longer than `request_timeout_ms`."""
    simulation, leader = busy_leader(everybody=False)
    simulation.run_for(100)
    asked = [
        ask(simulation, member, kind, command)
        for member in simulation.members.values()
        for kind, command in ((Kind.WRITE, APPEND), (Kind.READ, GET))
    ]
    simulation.run_for(7800)
    for member in simulation.members.values():
        if member is not leader:
            member.compute(8_000_000)
    wait(simulation, *asked)
    assert {operation.outcome for operation in asked} == {Outcome.OK}
    assert len(simulation.observed.leaders) == 1


@pytest.mark.long
def test_a_short_write_waits_for_no_second_script_when_the_followers_have_run_the_first() -> None:
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    simulation.ask_until_done(leader, Kind.WRITE, APPEND, 1000)
    assert leader.replica is not None
    leader.replica.meter.longest_ns = 5_000_000_000
    followers = [member for member in simulation.members.values() if member is not leader]
    for member in followers:
        member.compute(5_000_000)
    simulation.run_for(100)
    long = Catch()
    leader.replica.submit(Request(Kind.WRITE, GET, {}, LONG_WEIGHT + 1, long, INTERNAL))
    short = ask(simulation, followers[0], Kind.WRITE, APPEND)
    wait(simulation, short)
    assert (short.outcome, long.replies) == (Outcome.OK, None)
    simulation.run_for(1500)
    assert long.replies is not None


def test_a_leader_that_has_died_while_it_was_busy_is_no_excuse() -> None:
    simulation, leader = busy_leader(everybody=False)
    simulation.run_for(600)
    left, other = (member for member in simulation.members.values() if member is not leader)
    for member in (leader, other):
        member.crash()
    simulation.run_for(500)
    write = ask(simulation, left, Kind.WRITE, APPEND)
    wait(simulation, write, within_ms=simulation.scenario.replica.no_leader_wait_ms + 500)
    assert write.outcome is Outcome.NOT_DONE


def test_a_busy_follower_is_no_excuse_while_a_quorum_answers() -> None:
    simulation = directed(3, IMPATIENT, request_timeout_ms=400)
    leader = leader_of(simulation)
    hanging, busy = (member for member in simulation.members.values() if member is not leader)
    hanging.disk.slow_factor = 10_000
    busy.compute(5_000_000)
    write = ask(simulation, leader, Kind.WRITE, APPEND)
    wait(simulation, write, within_ms=600)
    assert write.outcome is Outcome.UNKNOWN


@pytest.mark.long
def test_a_member_that_pauses_again_and_again_may_let_a_client_wait() -> None:
    """The long pause is an excuse until there was none for CALM_MS. The invariant "bounded waiting" must know that."""
    simulation = directed(3, PATIENT, request_timeout_ms=400)
    leader = elect(simulation, 1)
    leader.compute(12_000_000)
    for other in (2, 3):
        simulation.members[other].crash()
    simulation.run_for(12_100)
    write = ask(simulation, leader, Kind.WRITE, APPEND)
    for _ in range(6):
        leader.compute(350_000)
        simulation.run_for(1900)
    assert write.outcome is None
    wait(simulation, write, within_ms=1000)


def test_closed_links_show_that_a_leader_is_dead() -> None:
    simulation = directed(5, RaftSettings())
    old = leader_of(simulation)
    links = {peer: old._links.to(peer) for peer in old._links}
    old.crash()
    for peer, link in links.items():  # the simulated network may report that late
        simulation.members[peer].on_link_down(old.id, link)
    within_ms = RaftSettings().election_timeout_ms_min // 4
    simulation.run_until(lambda: any(member.leads for member in simulation.members.values()), within_ms, "another")


@pytest.mark.slow
def test_a_single_link_that_breaks_deposes_nobody() -> None:
    simulation = directed(5, RaftSettings())
    leader = leader_of(simulation)
    terms = len(simulation.observed.leaders)
    for other in 4 * sorted(simulation.members.keys() - {leader.id}):
        simulation.network.break_link(leader.id, other)
        simulation.run_for(200)
    assert leader.leads
    assert len(simulation.observed.leaders) == terms


def test_a_leader_that_hangs_is_replaced() -> None:
    simulation = directed(3, IMPATIENT, stall_ms_max=1000)
    old = leader_of(simulation)
    old.compute(60_000_000)
    simulation.run_for(900)
    assert len(simulation.observed.leaders) == 1
    simulation.run_until(lambda: any(m.leads and m is not old for m in simulation.members.values()), 1000, "another")


@pytest.mark.long
def test_a_busy_leader_that_is_cut_off_is_replaced_at_once() -> None:
    """A liveness heartbeat counts only while there is a link to the same member."""
    simulation, leader = busy_leader(everybody=False)
    separate(simulation, {leader.id})
    simulation.run_until(lambda: any(m.leads and m is not leader for m in simulation.members.values()), 1000, "another")


def test_a_long_call_in_c_on_all_members_costs_no_election() -> None:
    """Sorting a million strings also stops the liveness threads. The members finish at slightly different
    times."""
    simulation = directed(3, IMPATIENT)
    leader = leader_of(simulation)
    for member in simulation.members.values():
        member.pause()
    simulation.run_for(1000)
    for member in simulation.members.values():
        if member is not leader:
            member.resume()
    simulation.run_for(50)
    leader.resume()
    simulation.run_for(1000)
    assert leader.leads
    assert len(simulation.observed.leaders) == 1


def test_without_the_rule_for_long_pauses_such_a_call_costs_an_election(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Node, "on_stalled", lambda *_: None)
    with pytest.raises(AssertionError):
        test_a_long_call_in_c_on_all_members_costs_no_election()


@pytest.mark.slow
@pytest.mark.parametrize("timeout_ms", [400, 3000])
def test_frequent_pauses_prevent_neither_an_election_nor_a_step_down(timeout_ms: int) -> None:
    raft = RaftSettings(
        election_timeout_ms_min=timeout_ms, election_timeout_ms_max=2 * timeout_ms, heartbeat_interval_ms=100
    )
    simulation = directed(3, raft)
    simulation.run_for(2 * timeout_ms)
    old = leader_of(simulation)
    separate(simulation, {old.id})
    for _ in range(20):
        for member in simulation.members.values():
            member.pause()
        simulation.run_for(400)
        for member in simulation.members.values():
            member.resume()
        simulation.run_for(300)
    assert not old.leads
    assert any(member.leads for member in simulation.members.values())
