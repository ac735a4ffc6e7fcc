"""A member takes a snapshot whenever that is cheap, and those who need an older one do not suffer from it."""

import errno
from contextlib import closing

import pytest

from raftkv.commands.replies import OK
from raftkv.redis.machine import RedisMachine
from raftkv.replica.settings import SnapshotSettings
from raftkv.replica.snapshots import taker
from raftkv.replica.snapshots.pins import PIN_MS
from raftkv.settings import MIB
from tests.replica.alone import Alone
from tests.support.cluster import Cluster

BYTES_MIN = 10_000


def new_member(**settings):
    return Alone(RedisMachine(), snapshots=SnapshotSettings(early_bytes_min=BYTES_MIN, **settings))


def overwrite(member, size_bytes=BYTES_MIN):
    for _ in range(size_bytes // 1000):
        assert member.write(b"SET", b"a", b"x" * 1000) == OK


def takes_snapshot(member, within_ms=2000):
    """It takes no time."""
    taken = member.replica.snapshots.taken
    for _ in range(within_ms // 100):
        member.advance(100)
        member.do_jobs()
        if member.replica.snapshots.taken > taken:
            return True
    return False


def age(member, snapshots):
    for _ in range(snapshots):
        overwrite(member)
        assert takes_snapshot(member)


def stored(member):
    return [info.meta.index for info in member.snapshots.list()]


def test_the_log_must_reach_the_minimum():
    member = new_member()
    overwrite(member, BYTES_MIN // 2)
    assert not takes_snapshot(member)
    overwrite(member, BYTES_MIN // 2)
    assert takes_snapshot(member)
    assert not takes_snapshot(member, 10_000), "an idle member writes nothing"


def test_the_log_must_reach_the_size_of_the_last_snapshot():
    member = new_member()
    member.write(b"SET", b"large", b"x" * 3 * BYTES_MIN)
    assert takes_snapshot(member)
    overwrite(member, 2 * BYTES_MIN)
    assert not takes_snapshot(member)
    overwrite(member, 2 * BYTES_MIN)
    assert takes_snapshot(member)


@pytest.mark.parametrize(("duration_ms", "pause_ms"), [(0, 1000), (200, 20_000)])
def test_the_pause_follows_the_duration_of_the_last_snapshot(duration_ms, pause_ms):
    member = new_member()
    member.advance(5000)
    member.replica.snapshots.begin_at_once()
    member.run()
    member.advance(duration_ms)
    member.do_jobs()
    overwrite(member)
    assert not takes_snapshot(member, pause_ms - 100)
    assert takes_snapshot(member, 600)


@pytest.mark.parametrize("threshold", ["log_bytes_max", "log_entries_max"])
def test_a_threshold_that_is_set_counts_as_it_is(threshold):
    member = new_member(**{threshold: MIB})
    overwrite(member)
    assert not takes_snapshot(member)


@pytest.mark.parametrize(
    ("part", "name", "value"),
    [
        ("snapshots", "code_obstacle", lambda: "changed code"),
        ("snapshots", "room_bytes", BYTES_MIN),
        ("snapshots", "keeps_log", True),
        ("snapshots", "end_other_walk", lambda: None),
        ("replica_context", "is_stopping", True),
        ("replica_context", "doubts_state", True),
    ],
)
def test_an_obstacle_postpones_it(monkeypatch, part, name, value):
    member = new_member()
    overwrite(member)
    monkeypatch.setattr(getattr(member.replica, part), name, value)
    assert not takes_snapshot(member)
    assert not member.replica.snapshots.is_due
    monkeypatch.undo()
    assert takes_snapshot(member)


def test_a_replay_ends_first():
    member = Alone(RedisMachine(), snapshots=SnapshotSettings(early_bytes_min=BYTES_MIN), apply_commands_max=1)
    overwrite(member, 3 * BYTES_MIN)
    last = member.replica.applied
    member.restart(RedisMachine(), leads=False)
    while not member.replica.snapshots.is_taking:
        member.now_ms += 500
        member.driver.read_clock()
        member.driver.turn()
    assert member.replica.applied >= last


def test_after_a_failure_another_snapshot_must_succeed_first():
    member = new_member()
    member.snapshots.fails_next = OSError(errno.EIO, "broken")
    overwrite(member)
    assert not takes_snapshot(member, 30_000)
    member.replica.snapshots.request(member.replica.applied)
    assert takes_snapshot(member)
    age(member, 1)


def test_an_interruption_is_no_failure():
    member = new_member()
    overwrite(member)
    while not member.replica.snapshots.is_taking:
        member.advance(100)
    member.replica.snapshots.interrupt()
    assert member.do_jobs()[-1] == "abandon"
    assert not member.reported
    assert takes_snapshot(member)


@pytest.mark.parametrize("end", ["an hour", "a full disk", "damage"])
def test_a_pinned_snapshot_stays_until(end):
    member = new_member()
    age(member, 1)
    snapshots, [pinned] = member.replica.snapshots, stored(member)
    snapshots.pin(pinned)
    age(member, 4)
    assert stored(member)[2:] == [pinned]
    if end == "an hour":
        member.now_ms += PIN_MS
    elif end == "a full disk":
        snapshots.room_bytes = 0
    else:
        snapshots.replace_all()
    member.tick_parts()
    member.do_jobs()
    assert pinned not in stored(member)


def test_no_more_snapshots_are_pinned_than_are_retained():
    member, pinned = new_member(keep=2), []
    for _ in range(4):
        age(member, 1)
        pinned.insert(0, member.replica.snapshots.newest_index)
        member.replica.snapshots.pin(pinned[0])
    age(member, 3)
    assert stored(member)[2:] == pinned[:2]


def test_the_archive_does_not_displace_the_pin_of_a_backup():
    member = new_member(keep=1)
    age(member, 1)
    snapshots, [pinned] = member.replica.snapshots, stored(member)
    snapshots.pin(pinned)
    for _ in range(3):
        age(member, 1)
        snapshots.pin(snapshots.newest_index, "archive")
    assert pinned in stored(member)


@pytest.mark.parametrize("has_walked", [True, False])
def test_it_does_not_keep_a_member_from_being_verified(monkeypatch, has_walked):
    monkeypatch.setattr(taker, "UNWRITTEN_BYTES_MAX", MIB if has_walked else 1)
    with closing(Cluster(voters=3)) as cluster:
        cluster.replicas[1].snapshots.code_obstacle = lambda: "a leader would wait for its own snapshot"
        client = cluster.connect()
        assert client.ask("SET a 1") == OK
        for replica in cluster.replicas.values():
            replica.state.applied_bytes += 4 * MIB
        cluster.advance(2000)
        assert cluster.replicas[2].snapshots.taker.in_flight.made_all == has_walked
        client.send([b"RAFT.VERIFY"])
        client.wait()
        digests = {*cluster.replicas[1].status().verdict.digests.values()}
        assert len(digests) == 1
        assert all(digests)
