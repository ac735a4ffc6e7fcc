"""A request that times out in the leader's queue is told whether load or the quorum is the cause."""

import pytest

from raftkv.commands.failures import NO_QUORUM, OVERLOADED, TIMED_OUT_UNKNOWN
from raftkv.raft.messages import AppendReply
from raftkv.replica.proposer import Proposer


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_a_healthy_leader_says_that_it_is_overloaded(make_cluster, monkeypatch, at: int) -> None:
    cluster = make_cluster(voters=3)
    client = cluster.connect(at=at)
    with monkeypatch.context() as patch:
        patch.setattr(Proposer, "has_room", False)  # as if other writes filled every entry
        client.send([b"SET", b"a", b"1"])
        cluster.advance(6000)
    assert client.receive() == OVERLOADED
    assert client.ask("GET a") is None


def test_a_leader_whose_followers_store_nothing_blames_the_quorum(make_cluster, monkeypatch) -> None:
    cluster = make_cluster(voters=3, raft_proposals_inflight_max="1")
    deliver = cluster.deliver
    monkeypatch.setattr(
        cluster, "deliver", lambda at, sends: deliver(at, [each for each in sends if type(each[1]) is not AppendReply])
    )
    in_log, in_queue = cluster.connect(), cluster.connect()
    for client in (in_log, in_queue):
        client.send([b"SET", b"a", b"1"])
    cluster.advance(6000)
    assert (in_log.receive(), in_queue.receive()) == (TIMED_OUT_UNKNOWN, NO_QUORUM)
