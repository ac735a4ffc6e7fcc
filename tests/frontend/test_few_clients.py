"""A lone request causes no needless message, tick or turn."""

from unittest import mock

import pytest

from raftkv.commands.replies import OK
from raftkv.raft.messages import RaftMessage
from raftkv.replica.parts.lagging import UNACKNOWLEDGED_MS_MAX
from raftkv.settings import DEFAULTS


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(voters=3, raft_inflight_appends_max="100")
    cluster.advance(1000)
    return cluster


def test_a_write_takes_six_messages(cluster, client):
    received = [cluster.noted(member, RaftMessage) for member in cluster.replicas]
    assert client.ask("SET a 1") == OK
    assert [len(messages) for messages in received] == [2, 2, 2]
    assert all(cluster.keys_at(member, 0) == [b"a"] for member in cluster.replicas)


@pytest.mark.parametrize("at", [1, 2])
def test_quick_requests_cause_no_ticks(cluster, at):
    client, replica = cluster.connect(at=at), cluster.replicas[at]
    with mock.patch.object(replica, "on_tick", wraps=replica.on_tick) as on_tick:
        for _ in range(25):
            cluster.now_ms += 4
            assert client.ask("SET a 1") == OK
    assert on_tick.call_count <= 1, "only a heartbeat is due"


def test_a_follower_takes_no_turn_for_its_sync(cluster, client):
    follower = cluster.replicas[2]
    with mock.patch.object(follower, "turn", wraps=follower.turn) as turn:
        assert client.ask("SET a 1") == OK
    assert turn.call_count == 2, "one for the entry, and one for the commit index"


def test_a_follower_is_told_of_the_commit_although_its_write_has_waited(cluster):
    client, leader = cluster.connect(at=2), cluster.replicas[1]
    client.post([b"SET", b"a", b"1"])
    while not leader.replica_context.pending:
        cluster.event_loop._pass(0.0)
        cluster.turn(2)
    leader.node.has_commit_to_tell = True
    cluster.turn(1, quiet=True)
    for member in (2, 3, 1, 2):
        cluster.turn(member)
    assert client.receive() == OK


def test_a_hung_disk_is_noticed_under_quick_writes(cluster, client):
    cluster._driver_of(2)._disk.submit = lambda *_: None
    for _ in range(0, UNACKNOWLEDGED_MS_MAX + DEFAULTS.raft.heartbeat_interval_ms, 50):
        assert client.ask("SET a 1") == OK
        cluster.advance(50)
    assert cluster.replicas[1].replica_context.lagging == {2}
