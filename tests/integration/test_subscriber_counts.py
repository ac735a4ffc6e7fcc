"""Subscriber counts in the files of real members: an upgrade, backups, the archive, and `raftkv check-code`."""

import pytest

import raftkv
from raftkv.testing import check_code
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, wait_until
from tests.support.archives import restored, wait_archived
from tests.support.forked import run_raftkv
from tests.support.releases import restart_all_with, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]

STORE = "redis.call('SET', KEYS[1], redis.call('PUBLISH', 'c', 'm')) return tonumber(redis.call('GET', KEYS[1]))"

news = raftkv.Extension("news")


@news.write
def tell(db: raftkv.DatabaseHandle, key: bytes) -> None:
    db.call("SET", key, db.call("PUBLISH", "c", "m"))


def count_into(cluster, key):
    """Return what a script stores while a follower has a subscriber. The leader takes a snapshot."""
    leader = cluster.wait_leader()
    cluster.wait_linked()
    follower = next(member for member in cluster if member is not leader)
    with follower.client() as subscriber, leader.client() as client:
        subscriber("SUBSCRIBE", "c")
        wait_until("the leader counts it", lambda: client("PUBSUB", "NUMSUB", "c") == [b"c", 1])
        count = client("EVAL", STORE, 1, key)
        client("RAFT.SNAPSHOT", "NOW")
    return count


def test_scripts_count_after_an_upgrade_from_0_16_0(tmp_path):
    cluster, release = Cluster(tmp_path, 2), check_out("0.16.0")
    for member in cluster:
        use_release(member, release)
    with cluster:
        assert count_into(cluster, "old") == 0
        restart_all_with(cluster, None)
        wait_until("the upgrade is finalized", lambda: count_into(cluster, "new") == 1)
        cluster.wait_equal()
        with cluster.wait_leader().client() as client:
            assert client("MGET", "old", "new") == [b"0", b"1"]


def test_restores_and_the_code_check_replay_the_counts(tmp_path):
    archive, backup, code = tmp_path / "archive", tmp_path / "backup", ("--extension", f"{__name__}:news")
    with Cluster(tmp_path, 1, *code, "--backup-directory", str(archive), "--backup-log-every", "1s") as cluster:
        member = cluster.wait_leader()
        wait_archived(member)
        with member.client() as client, member.client() as first, member.client() as second:
            first("SUBSCRIBE", "c")
            client("NEWS.TELL", "a")
            second("PSUBSCRIBE", "*")
            client("NEWS.TELL", "b")
            assert run_raftkv("backup", f":{member.port}", backup)[0] == 0
            client("NEWS.TELL", "d")
            wait_archived(member)
    for path in (archive, member.data):
        assert check_code(path, extensions=[news]) == []
    for path in (archive, backup):
        with restored(tmp_path / "new", path, *code, serve=code) as client:
            client("NEWS.TELL", "later")
            assert client("MGET", "a", "b", "later") == [b"1", b"2", b"0"]
