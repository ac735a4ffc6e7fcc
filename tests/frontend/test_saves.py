"""SAVE, BGSAVE and SYNC under `raftkv serve` have every acknowledged write, or fail."""

from unittest import mock

import pytest

from raftkv.commands.replies import OK
from raftkv.health.report import read_info
from raftkv.replica.applier import Applier
from tests.support.bad_members import hang

pytestmark = pytest.mark.slow


@pytest.fixture(params=[1, 2], ids=["one shard", "two shards"])
def cluster(make_cluster, request):
    cluster = make_cluster(voters=3, at=2)
    if request.param == 2:
        cluster.add_group(2, [4, 5, 6])
        assert cluster.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    cluster.does_jobs = True
    return cluster


def persistence(client):
    text = client.ask("INFO persistence")
    return read_info(text.decode())


def test_a_save_at_a_lagging_member_waits_for_the_write(cluster):
    client, follower = cluster.connect(), cluster.replicas[2]
    with mock.patch.object(Applier, "rests", property(lambda applier: applier is follower.applier)):
        assert cluster.connect(at=1).ask("SET key value") == OK
        acknowledged = cluster.replicas[1].applied
        client.send([b"SAVE"])
        cluster.advance(200)
        assert client.is_silent
    assert client.wait() == OK
    assert follower.snapshots.newest_index >= acknowledged


def test_a_member_that_is_cut_off_saves_nothing(cluster):
    client = cluster.connect()
    before = client.ask("LASTSAVE")
    cluster.cut_off_only({2})
    assert cluster.connect(at=1).ask("SET key value") == OK
    client.send([b"SAVE"])
    assert "no quorum has confirmed" in client.wait().text
    client.ask("BGSAVE")
    assert persistence(client)["rdb_bgsave_in_progress"] == "1"
    cluster.advance(6000, 50)
    fields = persistence(client)
    assert (fields["rdb_bgsave_in_progress"], fields["rdb_last_bgsave_status"]) == ("0", "err")
    assert client.ask("LASTSAVE") == before
    cluster.cut_off_only(set())
    cluster.advance(1000)
    client.send([b"SAVE"])
    assert client.wait() == OK
    assert persistence(client)["rdb_last_bgsave_status"] == "ok"


def test_lastsave_changes_with_each_bgsave_of_an_idle_cluster(cluster, monkeypatch):
    cluster.frontend.started_date_ms = cluster.now_ms
    monkeypatch.setattr(cluster.frontend, "date_us", lambda: cluster.now_ms * 1000)
    client = cluster.connect()
    for _ in range(3):
        before = client.ask("LASTSAVE")
        client.ask("BGSAVE")
        for _ in range(25):
            cluster.advance(50)
            if client.ask("LASTSAVE") != before:
                break
        assert before < client.ask("LASTSAVE") <= cluster.now_ms // 1000
    cluster.advance(2000, 50)
    client.send([b"SAVE"])
    assert client.wait() == OK
    assert client.ask("LASTSAVE") >= cluster.now_ms // 1000 - 1


@pytest.mark.parametrize("expires", [[], ["PX 200"]], ids=["no deadline", "a passed deadline"])
def test_the_leader_has_all_writes_while_the_disks_of_both_followers_hang(cluster, expires):
    leader = cluster.connect(at=1)
    assert leader.ask(" ".join(["SET key value", *expires])) == OK
    cluster.advance(100)
    hang(cluster, 2)
    hang(cluster, 3)
    cluster.connect(at=2).send([b"SET", b"never", b"acknowledged"])
    cluster.advance(300)
    assert cluster.replicas[1].node.commit_bound > cluster.replicas[1].applied
    leader.send([b"RAFT.STALENESS"])
    assert leader.wait() in range(100)
    leader.send([b"SAVE"])
    assert leader.wait() == OK


def test_a_member_that_is_cut_off_sends_no_dump(make_cluster):
    cluster = make_cluster(voters=3, at=2)
    cluster.does_jobs = True
    cluster.cut_off_only({2})
    client = cluster.connect()
    client.send([b"SYNC"])
    assert "no quorum has confirmed" in client.wait().text
