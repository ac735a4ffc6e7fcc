"""Blocking commands beside members and logs of the last release."""

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, wait_until
from tests.integration.groups import GroupedCluster
from tests.support.releases import LAST_RELEASE, restart_all_with, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_a_queue_in_a_shard_that_is_not_upgraded(tmp_path):
    cluster = GroupedCluster(tmp_path, (1, 1))
    for member in cluster:
        use_release(member, check_out(LAST_RELEASE))
    with cluster:
        new, _ = cluster
        cluster.move_slots(2, 8192, 16383)
        restart_all_with([new], None, holds=True)
        cluster.wait_whole()
        with new.client() as client:
            for line in ("BLPOP q 0.05", "BLPOP b q 0.05", "XREAD BLOCK 50 STREAMS q $"):
                assert client(*line.split()) is None, line
            assert client("RPUSH", "q", "job") == 1
            assert client("BLPOP", "q", "0.05") == [b"q", b"job"]


def ttl_after_a_put_back(member, key):
    """The member is paused, so that it finds the pop and the end of its connection together."""
    with member.client() as client:
        assert [client("RPUSH", key, "job"), client("EXPIRE", key, 1000)] == [1, 1]
        last = client.status()["last"]
        with member.client() as worker:
            worker("PING")
            member.pause()
            worker.send("BLPOP", key, 1)
        member.resume()
        wait_until("the job has returned", lambda: client.status()["applied"] >= last + 2)
        assert client("LRANGE", key, 0, -1) == [b"job"]
        return client("TTL", key)


def test_a_put_back_of_0_16_0_replays_without_its_ttl(tmp_path):
    cluster = Cluster(tmp_path, 1)
    [member] = cluster
    use_release(member, check_out("0.16.0"))
    with cluster:
        assert ttl_after_a_put_back(cluster.wait_leader(), "old") == -1
        restart_all_with(cluster, None)
        assert ttl_after_a_put_back(cluster.wait_leader(), "new") > 0
        with member.client() as client:
            assert [client("LRANGE", "old", 0, -1), client("TTL", "old")] == [[b"job"], -1]
