"""The first election waits for all first members, so that no empty cluster takes the place of data."""

from collections.abc import Sequence

import msgspec
import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import Reply
from raftkv.raft.node import Node
from raftkv.raft.state import RaftState
from raftkv.replica.settings import GroupSettings
from raftkv.testing.failure import RuleBroken
from raftkv.wire.resp_encode import encode
from tests.replica.alone import Catch
from tests.simulation.directing import IMPATIENT, leader_of
from tests.simulator.scenario import Scenario
from tests.simulator.simulation import Simulation

TIMEOUT_MS = 3000
NEVER = 0


class Encoding(Catch):
    """Keeps the replies encoded, whether they come from this member or from the leader."""

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self.on_encoded([encode(reply, resp3=True) for reply in replies[start:stop]])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self.replies = list(replies)


def scenario(timeout_ms: int, **more: object) -> Scenario:
    raft = msgspec.structs.replace(IMPATIENT, bootstrap_timeout_ms=timeout_ms)
    return Scenario(replica=GroupSettings(raft=raft), **more)


def started(timeout_ms: int, *member_ids: int, **more: object) -> Simulation:
    simulation = Simulation(scenario(timeout_ms, **more))
    simulation.network.attach(simulation.members)
    for member_id in member_ids:
        simulation.members[member_id].start()
    return simulation


def node(simulation: Simulation, member_id: int) -> Node:
    replica = simulation.members[member_id].replica
    assert replica is not None
    return replica.node


def with_two_emptied(timeout_ms: int, machine: str = "redis") -> tuple[Simulation, int]:
    """A follower with the data is paused. Also returns its id."""
    simulation = started(timeout_ms, 1, 2, 3, machine=machine)
    survivor = leader_of(simulation).id % 3 + 1
    simulation.run_for(300)
    simulation.members[survivor].pause()
    for member_id in {1, 2, 3} - {survivor}:
        simulation.members[member_id].lose_data()
        simulation.members[member_id].start()
    return simulation, survivor


def has_leader(simulation: Simulation) -> bool:
    return any(member.leads for member in simulation.members.values())


@pytest.mark.parametrize("members", [1, 2, 3, 5])
def test_a_complete_cluster_does_not_wait(members: int) -> None:
    simulation = started(NEVER, *range(1, members + 1), members=members)
    assert node(simulation, leader_of(simulation).id).missing_voters == ()


@pytest.mark.long
def test_a_majority_waits_until_the_last_member_starts() -> None:
    simulation = started(NEVER, 1, 2)
    simulation.run_for(40_000)
    assert [(node(simulation, each).term, node(simulation, each).missing_voters) for each in (1, 2)] == [(0, (3,))] * 2
    simulation.members[3].start()
    assert leader_of(simulation)


def test_a_majority_begins_after_the_timeout() -> None:
    simulation = started(TIMEOUT_MS, 1, 2)
    simulation.run_for(TIMEOUT_MS - 100)
    assert not has_leader(simulation)
    assert node(simulation, leader_of(simulation).id).missing_voters == (3,)


def test_each_member_of_the_majority_waits_its_own_time() -> None:
    """So a member also waits if the candidate has a shorter timeout, or older software."""
    simulation = started(TIMEOUT_MS, 1)
    simulation.run_for(2 * TIMEOUT_MS)
    simulation.members[2].start()
    simulation.run_for(TIMEOUT_MS - 100)
    assert not has_leader(simulation)
    assert leader_of(simulation)


def test_a_triggered_election_waits_too() -> None:
    simulation = started(TIMEOUT_MS, 1)
    simulation.run_for(2 * TIMEOUT_MS)
    simulation.members[2].start()
    simulation.run_for(500)
    simulation.members[2].trigger_election()
    simulation.run_for(500)
    assert not has_leader(simulation)


def test_later_elections_need_only_a_majority() -> None:
    simulation = started(NEVER, 1, 2, 3)
    first = leader_of(simulation)
    simulation.run_for(300)
    first.crash()
    assert leader_of(simulation) is not first


@pytest.mark.long
@pytest.mark.parametrize("machine", ["redis", "register"])
@pytest.mark.parametrize(("timeout_ms", "pause_ms"), [(TIMEOUT_MS, 0), (TIMEOUT_MS, 1000), (NEVER, 10_000)])
def test_emptied_members_that_have_met_the_data_never_begin(timeout_ms: int, pause_ms: int, machine: str) -> None:
    """Nor do they elect the survivor, which may lack acknowledged writes. That is for an operator to decide."""
    simulation, survivor = with_two_emptied(timeout_ms, machine)
    simulation.run_for(pause_ms)
    simulation.members[survivor].resume()
    simulation.run_for(2 * TIMEOUT_MS)
    assert not has_leader(simulation)
    for member in simulation.members.values():
        member.crash()
        if member.id != survivor:
            member.start()
    simulation.run_for(2 * TIMEOUT_MS)
    assert not has_leader(simulation)


def test_they_would_begin_without_the_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(RaftState, "awaits_all_voters", False)
    simulation, _ = with_two_emptied(NEVER)
    with pytest.raises(RuleBroken):
        simulation.run_for(1000)


@pytest.mark.parametrize("member_id", [1, 2])
def test_a_majority_has_all_commands_from_the_first_one_on(member_id: int) -> None:
    simulation = started(1, 1, 2, waiting_clients=1)
    member, write, read = simulation.members[member_id], Encoding(), Encoding()
    member.submit(Kind.WRITE, [[b"XGROUP", b"CREATE", b"s", b"g", b"$", b"MKSTREAM"]], 0, write)
    member.submit(Kind.READ, [[b"XLEN", b"s"]], 0, read)
    simulation.run_until(lambda: bool(write.replies and read.replies), 2000, "the first commands")
    assert (write.replies, read.replies) == ([b"+OK\r\n"], [b":0\r\n"])


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_a_cluster_that_waits_for_ever_begins_despite_faults(seed: int) -> None:
    faults = {"lose_data": 4, "crash": 5, "crash_leader": 5, "partition": 5, "pause": 3}
    waiting = scenario(NEVER, seed=seed, faults=faults, fault_interval_ms=(30, 300), waiting_clients=1)
    assert Simulation(waiting).run().committed
