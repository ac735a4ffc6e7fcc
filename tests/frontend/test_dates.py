"""The present, as clients see it, follows the leader's wall clock."""

import pytest

from raftkv.commands.replies import OK
from tests.support.cluster import Cluster

HOUR_MS = 3_600_000
TIME = b"local time = redis.call('TIME') return time[1] * 1000000 + time[2]"
WRITING_TIME = b"redis.call('INCR', 'calls') " + TIME


@pytest.fixture
def cluster():
    made = Cluster(voters=3)
    yield made
    made.close()


def set_clocks(cluster, ahead_ms, members=(1, 2, 3)):
    cluster.wall_ahead_ms.update(dict.fromkeys(members, ahead_ms))
    cluster.advance(6000, step_ms=50)


def hand_over(cluster, client, member):
    assert client.ask(f"RAFT.TRANSFER_LEADER {member}") == OK
    cluster.advance(10)
    assert cluster.replicas[member].node.leads_and_is_ready


@pytest.mark.parametrize("ahead_ms", [0, 60, -60, HOUR_MS])
def test_stream_ids_and_time_follow_the_clock_after_elections(cluster, ahead_ms):
    client = cluster.connect()
    client.ask("SET lock 1 EX 1000")
    set_clocks(cluster, ahead_ms)
    expiry_ms = client.ask("PEXPIRETIME lock")
    for member in (2, 3, 1) * 3:
        hand_over(cluster, client, member)
    cluster.advance(200)
    now_ms = cluster.now_ms + ahead_ms
    assert abs(client.call(b"EVAL_RO", TIME, b"0") // 1000 - now_ms) <= 1
    assert 0 <= client.call(b"EVAL", WRITING_TIME, b"0") // 1000 - now_ms <= 1
    added = client.ask("XADD s * f v")
    assert 0 <= int(added.split(b"-")[0]) - now_ms <= 1
    assert client.ask(f"XRANGE s {now_ms} +") == [[added, [b"f", b"v"]]]
    assert client.ask("PEXPIRETIME lock") == expiry_ms


def test_scripts_get_new_microseconds_from_a_leader_whose_clock_is_behind(cluster):
    client = cluster.connect()
    client.ask("SET calls 0")
    set_clocks(cluster, -30, members=[2])
    times = []
    for member in (2, 1):
        for _ in range(40):
            times.append(client.call(b"EVAL", WRITING_TIME, b"0"))
            cluster.advance(1, step_ms=1)
        hand_over(cluster, client, member)
    assert times == sorted(set(times))


def test_an_idle_cluster_writes_one_entry_for_a_new_date(cluster):
    cluster.connect().ask("SET a 1")
    before = cluster.replicas[1].applied
    set_clocks(cluster, 50)
    assert cluster.replicas[1].applied == before + 1
