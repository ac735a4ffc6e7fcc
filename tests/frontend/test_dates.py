"""The present, as clients see it, and absolute deadlines follow the wall clock."""

import pytest

from raftkv.commands.replies import OK
from raftkv.replica.state import date_of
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


@pytest.mark.parametrize("ahead_ms", [60, -60])
def test_the_archive_dates_an_entry_like_its_stream_id(cluster, ahead_ms):
    client, leader = cluster.connect(), cluster.replicas[1]
    client.ask("SET a 1")
    set_clocks(cluster, ahead_ms)
    added_ms = int(client.ask("XADD s * f v").split(b"-")[0])
    [entry] = leader.node.log.slice(leader.applied, leader.applied, 1, 1000)
    assert date_of(entry) == leader.state.meta(entry.term, "").archived_ms == added_ms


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


def set_both_kinds(cluster, client):
    """Return the date of the absolute deadlines. With two shards, the tag b stays in the first one."""
    at_ms = cluster.now_ms + HOUR_MS
    client.pipeline(
        f"SET {{a}}token 1 PXAT {at_ms}", f"HSETEX {{a}}hash PXAT {at_ms} FIELDS 1 f 1", "SET {a}lock 1 EX 3600"
    )
    return at_ms


@pytest.mark.parametrize("member", [1, 2])
def test_an_absolute_deadline_holds_after_the_machines_have_slept(cluster, member):
    client = cluster.connect(at=member)
    at_ms = set_both_kinds(cluster, client)
    hand_over(cluster, client, 3)
    set_clocks(cluster, HOUR_MS // 2)
    assert client.pipeline("PEXPIRETIME {a}token", "HPEXPIRETIME {a}hash FIELDS 1 f") == [at_ms, [at_ms]]
    assert abs(client.ask("PTTL {a}token") - (at_ms - cluster.now_ms - HOUR_MS // 2)) <= 1
    set_clocks(cluster, 8 * HOUR_MS)
    assert client.ask("KEYS *") == [b"{a}lock"]
    assert client.ask("TTL {a}lock") > 3500


@pytest.mark.parametrize("voters", [2, 3])
def test_one_clock_that_is_ahead_expires_nothing(voters):
    cluster = Cluster(voters=voters)
    try:
        client = cluster.connect()
        set_both_kinds(cluster, client)
        set_clocks(cluster, 8 * HOUR_MS, members=[1])
        for member in (2, 1):
            hand_over(cluster, client, member)
            assert client.ask("INCR calls") > 0
        assert client.ask("EXISTS {a}token {a}hash {a}lock") == 3
    finally:
        cluster.close()


@pytest.mark.parametrize("moves_slots", [True, False])
def test_deadlines_keep_their_kind_in_another_shard(cluster, moves_slots):
    cluster.add_group(2, [4])
    client, move = cluster.connect(), "RAFT.GROUP MOVE 0 2 SLOTS 8000 16383"
    cluster.advance(1000)
    if not moves_slots:
        assert client.ask(move) == OK
    at_ms = set_both_kinds(cluster, client)
    cluster.advance(500)
    if moves_slots:
        assert client.ask(move) == OK
    else:
        assert client.pipeline(*(f"RENAME {{a}}{key} {{b}}{key}" for key in ("token", "hash", "lock"))) == [OK] * 3
    token, with_field, lock = (f"{{{'a' if moves_slots else 'b'}}}{key}" for key in ("token", "hash", "lock"))
    assert client.pipeline(f"PEXPIRETIME {token}", f"HPEXPIRETIME {with_field} FIELDS 1 f") == [at_ms, [at_ms]]
    set_clocks(cluster, 8 * HOUR_MS, members=range(1, 5))
    assert [client.ask(f"EXISTS {key}") for key in (token, with_field, lock)] == [0, 0, 1]
