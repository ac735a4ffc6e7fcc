"""The leader chooses who writes the archive, and all members keep the entries that it lacks."""

from contextlib import closing

import pytest

from raftkv.replica.snapshots import log_length
from raftkv.wire.peer import BackupOffer, BackupPlan
from tests.support.cluster import Cluster


@pytest.fixture
def cluster():
    flags = {"snapshot_log_entries_max": "10", "snapshot_log_bytes_max": "1024", "storage_log_cache_bytes_max": "0"}
    with closing(Cluster(voters=3, **flags)) as made:
        made.does_jobs = True
        yield made


def offer(cluster, offers):
    """Return the plan on which all members agree afterwards."""
    for member, each in offers.items():
        cluster.replicas[member].backups.offer(each)
    cluster.advance(3500)
    [plan] = {replica.status().backups.member for replica in cluster.replicas.values()}
    assert plan == cluster.replicas[1].status().backups.member
    return cluster.replicas[1].status().backups


def test_nothing_is_sent_without_a_directory(cluster):
    noted = [cluster.noted(2, BackupPlan), cluster.noted(2, BackupOffer)]
    cluster.advance(3000)
    assert (noted, cluster.replicas[1].status().backups) == ([[], []], None)


@pytest.mark.slow
def test_a_follower_writes_until_it_fails_and_the_leader_only_if_nobody_else_can(cluster):
    failed = BackupOffer(problem="full", is_able=False)
    assert offer(cluster, dict.fromkeys((1, 2, 3), BackupOffer())).member == 2
    assert offer(cluster, {2: failed}).member == 3
    assert offer(cluster, {2: BackupOffer()}).member == 3
    assert offer(cluster, {2: failed, 3: failed}).member == 1
    assert offer(cluster, {1: failed}).problem == "full"


def test_the_safe_moment_moves_on_only_while_the_archive_has_everything(cluster):
    leader = cluster.replicas[1]
    idle = offer(cluster, {2: BackupOffer(leader.applied, 1)})
    assert leader.state.time.date_ms - 1500 <= idle.safe_ms
    cluster.connect().ask("SET a 1")
    assert offer(cluster, {}).safe_ms == idle.safe_ms


def write(cluster, count, size=1):
    client = cluster.connect()
    for _ in range(count):
        client.call(b"SET", b"a", b"x" * size)
    cluster.advance(2500)


@pytest.mark.slow
def test_entries_stay_until_the_archive_has_them(cluster):
    archived = cluster.replicas[1].applied
    offer(cluster, {2: BackupOffer(archived), 3: BackupOffer()})
    write(cluster, 50)
    assert [cluster.replicas[each].status().first > archived + 1 for each in (1, 2, 3)] == [True, False, False]
    offer(cluster, {2: BackupOffer(archived + 40)})
    assert [cluster.replicas[each].status().first for each in (2, 3)] == [archived + 41] * 2


@pytest.mark.slow
@pytest.mark.parametrize("has_room", [True, False])
def test_entries_do_not_stay_without_limit(cluster, monkeypatch, has_room):
    if has_room:
        monkeypatch.setattr(log_length, "ARCHIVE_BYTES_MIN", 20_000)
    follower = cluster.replicas[2]
    follower.backups.has_room = has_room
    offer(cluster, {2: BackupOffer(problem="gone")})
    for _ in range(5):
        write(cluster, 10, 1000)
    assert follower.applied - follower.status().first <= 20
