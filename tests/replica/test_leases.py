"""Reads by lease in a whole cluster, as clients and operators see them. `raft/reads.py` has the rules."""

from collections.abc import Callable

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.raft.messages import Heartbeat
from raftkv.raft.state import Role
from tests.support.cluster import Client, Cluster


@pytest.fixture
def make_three(make_cluster: Callable[..., Cluster]) -> Callable[..., Cluster]:
    """Three members. The first one leads, and has a lease."""

    def make(at: int = 1) -> Cluster:
        cluster = make_cluster(voters=3, at=at, raft_lease_drift_percent_max="10")
        cluster.advance(400)  # a member does not vote in its first moments
        cluster.replicas[1].node.campaign()
        cluster.advance(100)
        assert cluster.replicas[1].node.holds_lease
        return cluster

    return make


@pytest.fixture
def three(make_three: Callable[..., Cluster]) -> Cluster:
    return make_three()


@pytest.fixture
def client(three: Cluster) -> Client:
    return three.connect()


def test_a_read_by_lease_sends_no_message(three: Cluster, client: Client) -> None:
    assert client.ask("SET a 1") == OK
    seen = [three.noted(number, Heartbeat) for number in (2, 3)]
    assert client.ask("GET a") == b"1"
    assert seen == [[], []]


def test_a_leader_that_is_cut_off_stops_answering_when_its_lease_ends(three: Cluster, client: Client) -> None:
    client.ask("SET a 1")
    three.cut_off = {1}
    assert client.ask("GET a") == b"1", "the leader still has its lease"
    three.advance(400)
    assert three.replicas[1].node.role is Role.LEADER
    client.send([b"GET", b"a"])
    assert client.is_silent


def test_trigger_election_is_refused_while_a_lease_forbids_it(make_three: Callable[..., Cluster]) -> None:
    client = make_three(at=2).connect()
    reply = client.ask("RAFT.TRIGGER_ELECTION")
    assert isinstance(reply, Error)
    assert reply.text.startswith("TRYAGAIN no election: this member has promised member 1 not to stand for a moment")
    assert client.ask("SET a 1") == OK, "the member is still a follower"


def test_a_lease_counts_from_when_the_heartbeat_was_received(three: Cluster) -> None:
    """The follower is paused between reading its clock and reading the socket. If its promise counted from before, it
    would vote for another leader while the old one still reads by lease."""
    follower, later_ms = three.replicas[2], three.now_ms + 8000
    follower.state.time.read_clock = lambda: later_ms
    follower.on_message(1, Heartbeat(follower.node.term, 0, 1))
    assert follower.node.no_vote_before_ms == later_ms + follower.node.settings.election_timeout_ms_min
