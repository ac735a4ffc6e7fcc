"""When a snapshot is due, which entries stay for a member that is away, and how that member catches up."""

import sys
from contextlib import closing

import pytest

from raftkv.commands.replies import OK
from raftkv.config import load
from raftkv.raft.settings import RaftSettings
from raftkv.redis.machine import RedisMachine
from raftkv.replica.settings import SnapshotSettings, group_settings
from raftkv.replica.snapshots import log_length
from raftkv.replica.snapshots.log_length import LOG_BYTES_MIN, LOG_ENTRIES_MIN, Length, limits_for
from raftkv.settings import GIB, MIB
from tests.replica.alone import Alone
from tests.support.cluster import Cluster

LEAST = Length(LOG_ENTRIES_MIN, LOG_BYTES_MIN)
NOTHING = Length(0, 0)
LARGE = Length(4 * MIB, 4 * GIB)


@pytest.mark.parametrize(
    ("snapshot_bytes", "room_bytes", "due", "for_members", "archive_bytes"),
    [
        (MIB, sys.maxsize, LEAST, Length(2_000_000, 512 * MIB), 512 * MIB),
        (4 * GIB, sys.maxsize, LARGE, Length(8 * MIB, 8 * GIB), 8 * GIB),
        (4 * GIB, 5 * GIB + MIB, LARGE, NOTHING, 512 * MIB),
        (4 * GIB, 5 * GIB, LEAST, NOTHING, 512 * MIB),
    ],
)
def test_the_defaults_follow_the_data_while_there_is_room(snapshot_bytes, room_bytes, due, for_members, archive_bytes):
    limits = limits_for(SnapshotSettings(), snapshot_bytes, GIB, room_bytes)
    assert (limits.due, limits.for_members, limits.for_archive.size_bytes) == (due, for_members, archive_bytes)


def test_limits_that_are_set_stay_even_if_they_are_the_defaults_for_little_data():
    flags = {"snapshot.log_bytes_max": str(LOG_BYTES_MIN), "snapshot.log_entries_max": str(LOG_ENTRIES_MIN)}
    limits = limits_for(group_settings(load(None, {}, flags)).snapshots, 4 * GIB, 0, sys.maxsize)
    assert limits.due == limits.for_members == LEAST


@pytest.mark.long
@pytest.mark.parametrize("keys", [20, 200])
def test_snapshots_write_no_more_than_the_log(monkeypatch, keys):
    monkeypatch.setattr(log_length, "LOG_BYTES_MIN", 5000)
    member = Alone(RedisMachine())
    for number in range(3 * keys):
        member.write(b"SET", b"%d" % (number % keys), b"x" * 1000)
        member.advance(500)
        member.do_jobs()
        if number == keys:
            taken = member.replica.snapshots.taken
    assert member.replica.snapshots.taken - taken in (1, 2, 3)


def test_entries_that_wait_to_be_applied_do_not_stay_in_memory():
    member = Alone(RedisMachine(), raft=RaftSettings(log_cache_bytes_max=5000), apply_commands_max=1)
    replica, value = member.replica, b"x" * 1000
    member.write(b"SET", b"a", value)
    [entry] = member.store.read(replica.applied, replica.applied, 0)
    for _ in range(50):
        replica.node.append_own(entry.kind, entry.data)
    turn = replica.turn()
    member.store.append([turn.write])
    replica.on_synced(turn.sequence)
    assert replica.apply(), "most entries wait"
    assert replica.node.log.memory_bytes <= 5000
    member.run()
    assert replica.applied == replica.node.log.last_index


@pytest.fixture
def cluster(monkeypatch):
    """A snapshot is due after about ten calls of `write`."""
    monkeypatch.setattr(log_length, "LOG_BYTES_MIN", 12_000)
    with closing(Cluster(voters=3, storage_log_cache_bytes_max="0")) as made:
        made.does_jobs = True
        yield made


def write(cluster, count):
    client = cluster.connect()
    for _ in range(count):
        assert client.call(b"SET", b"a", b"x" * 1000) == OK
        cluster.advance(500, step_ms=50)


def have_entries_after(cluster, index):
    return [cluster.replicas[each].node.log.snapshot_index <= index for each in (1, 2)]


def stop_3(cluster):
    """Member 3 hears nothing from now on. Returns its last entry."""
    deliver = cluster.deliver
    cluster.deliver = lambda sender, sends: deliver(sender, [each for each in sends if 3 not in (sender, each[0])])
    return cluster.replicas[3].node.log.last_index


@pytest.mark.slow
def test_leader_and_follower_keep_the_entries_until_the_member_has_them(cluster):
    write(cluster, 5)
    last = stop_3(cluster)
    write(cluster, 15)
    assert all(cluster.replicas[each].snapshots.newest.meta.index > last for each in (1, 2))
    assert have_entries_after(cluster, last) == [True, True]
    del cluster.deliver
    cluster.restart(3)
    cluster.replicas[3].snapshots.installing = lambda _info: pytest.fail("it needs no snapshot")
    cluster.advance(3000)
    assert cluster.replicas[3].applied == cluster.replicas[1].applied
    assert have_entries_after(cluster, last) == [False, False]


@pytest.mark.long
@pytest.mark.parametrize(("writes", "room_bytes"), [(25, sys.maxsize), (15, 10_000)])
def test_the_entries_go_if_they_are_too_many_or_the_disk_runs_short(cluster, writes, room_bytes):
    last = stop_3(cluster)
    for replica in cluster.replicas.values():
        replica.snapshots.room_bytes = room_bytes
    write(cluster, writes)
    assert have_entries_after(cluster, last) == [False, False]


@pytest.mark.slow
@pytest.mark.parametrize("has_restarted", [False, True])
def test_the_leader_answers_the_clients_of_a_member_that_is_far_behind(cluster, has_restarted):
    if has_restarted:
        stop_3(cluster)
        write(cluster, 1)
        del cluster.deliver
        make = cluster._make_replica
        cluster._make_replica = lambda *args, **more: applying_nothing(make(*args, **more))
        cluster.restart(3)
    else:
        applying_nothing(cluster.replicas[3])
        write(cluster, 3)
    client = cluster.connect(at=3)
    assert [client.ask("SET b 1"), client.ask("GET b")] == [OK, b"1"]


def applying_nothing(replica):
    replica.applier.__class__ = type("Resting", (type(replica.applier),), {"rests": True})
    return replica
