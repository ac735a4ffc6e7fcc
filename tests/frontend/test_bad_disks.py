"""The clients of a follower whose disk is full or hung are served or told (`replica/parts/lagging.py`)."""

import pytest

from raftkv.commands.failures import NOT_APPLIED_HERE
from raftkv.commands.replies import NULL_ARRAY, OK, Error
from raftkv.health.problems import STALLED_MS
from raftkv.settings import DEFAULTS
from tests.support.bad_members import BAD, block, fill, hang
from tests.support.two_groups import groups as groups

pytestmark = pytest.mark.slow

WITH_BOTH = pytest.mark.parametrize("fault", [fill, hang])


def left_behind(make_cluster, fault):
    """Return a cluster in which the fault is two seconds old, and a client of its leader."""
    cluster = make_cluster(voters=3)
    cluster.open(BAD)
    leader = cluster.connect()
    fault(cluster)
    for _ in range(DEFAULTS.raft.inflight_appends_max + 1):
        leader.ask("INCR traffic")
    cluster.advance(2000)
    return cluster, leader


@WITH_BOTH
def test_the_leader_passes_over_its_workers_and_it_disconnects_them(make_cluster, fault):
    cluster = make_cluster(voters=3)
    stuck, reader = block(cluster, "BLPOP q 0"), block(cluster, "XREAD BLOCK 0 STREAMS s $")
    healthy, producer = block(cluster, "BLPOP q 0", at=3), cluster.connect()
    fault(cluster)
    producer.ask("INCR traffic")
    cluster.advance(2000)
    assert producer.ask("RPUSH q first second") == 2
    assert healthy.wait() == [b"q", b"first"]
    cluster.advance(STALLED_MS - 2500)
    assert not stuck.connection.closed
    cluster.advance(1500)
    assert stuck.is_closed
    assert reader.is_closed
    assert producer.ask("LRANGE q 0 -1") == [b"second"]


def test_a_follower_that_stays_one_entry_behind_is_not_lagging(make_cluster):
    cluster = make_cluster(voters=3)
    client, leader, disk = cluster.connect(), cluster.replicas[1], cluster._driver_of(BAD)._disk
    sync, unsynced = disk.submit, []
    disk.submit = lambda *write: unsynced.append(write)
    for _ in range(30):
        earlier = len(unsynced)
        client.ask("INCR traffic")
        for _ in range(earlier):
            sync(*unsynced.pop(0))
        cluster.advance(100)
        assert leader.node.progress[BAD].match < leader.node.log.commit
        assert not leader.replica_context.lagging


def test_no_job_is_lost_in_a_burst_right_after_the_disk_has_hung(make_cluster):
    cluster = make_cluster(voters=3)
    workers, producer = [block(cluster, "BLPOP q 0") for _ in range(3)], cluster.connect()
    hang(cluster)
    for _ in range(DEFAULTS.raft.inflight_appends_max + 1):
        producer.ask("INCR traffic")
    producer.ask("RPUSH q job")
    assert producer.ask("LLEN q") == 1
    assert all(worker.is_silent for worker in workers)


@WITH_BOTH
def test_a_backlog_is_served_and_a_timeout_is_certain(make_cluster, fault):
    cluster, leader = left_behind(make_cluster, fault)
    worker = cluster.connect(at=BAD)
    leader.ask("RPUSH q job")
    assert worker.ask("BLPOP q 0.1") == [b"q", b"job"]
    assert worker.ask("BLPOP q 0.1") in (None, NULL_ARRAY)
    cluster.advance(STALLED_MS)
    leader.ask("RPUSH q later")
    assert worker.ask("BLPOP q 0") == [b"q", b"later"]
    worker.send(b"BLPOP q 0".split(), b"INCR never".split())
    assert worker.is_closed
    assert leader.ask("GET never") is None


def test_xread_does_not_take_an_old_entry_for_a_new_one(make_cluster):
    cluster, leader = left_behind(make_cluster, fill)
    leader.ask("XADD s 1-1 is old")
    reader = block(cluster, "XREAD BLOCK 0 STREAMS s $")
    cluster.replicas[BAD].on_disk_measured(has_room=True)
    cluster.advance(1000)
    leader.ask("XADD s 2-1 is new")
    assert reader.wait() == [[b"s", [[b"2-1", [b"is", b"new"]]]]]


@pytest.mark.long
@WITH_BOTH
@pytest.mark.parametrize(
    ("lines", "last_reply"),
    [
        (["SET k 1", "GET k"], b"1"),
        (["WATCH k", "MULTI", "INCR k", "EXEC"], [1]),
        (["SET k 1", "WAIT 1 1000"], 1),
        (["EVAL return(redis.call('INCR','k')) 0"], 1),
        (
            [
                "XGROUP CREATE s g $ MKSTREAM",
                "XADD s 1-1 a b",
                "XREADGROUP GROUP g c BLOCK 0 STREAMS s >",
                "XACK s g 1-1",
            ],
            1,
        ),
        (["JSON.SET j $ 1", "JSON.GET j"], b"1"),
        (["FT.CREATE i SCHEMA t TEXT", "HSET d t word", "FT.SEARCH i word NOCONTENT"], [1, b"d"]),
    ],
    ids=lambda each: each[0] if isinstance(each, list) and isinstance(each[0], str) else "",
)
def test_other_clients_get_the_right_reply(make_cluster, fault, lines, last_reply):
    cluster, _ = left_behind(make_cluster, fault)
    client = cluster.connect(at=BAD)
    replies = [client.ask(line) for line in lines]
    assert not any(isinstance(reply, Error) for reply in replies), replies
    assert replies[-1] == last_reply


def test_a_change_of_settings_or_users_gets_an_error_that_says_what_is_certain(make_cluster):
    cluster, leader = left_behind(make_cluster, fill)
    assert cluster.connect(at=BAD).ask("CONFIG SET maxmemory-samples 7") == NOT_APPLIED_HERE
    assert leader.ask("CONFIG GET maxmemory-samples")[-1] == b"7"
    assert cluster.connect(at=BAD).ask("ACL SETUSER worker on").text.startswith("TRYAGAIN")
    assert leader.ask("ACL USERS") == [b"default"]


def test_workers_drain_a_queue_when_all_disks_are_full(make_cluster):
    cluster = make_cluster(voters=3)
    worker, operator = block(cluster, "BLPOP q 0"), cluster.connect()
    operator.ask("RPUSH delayed job")
    for member in cluster.replicas:
        fill(cluster, member)
    cluster.advance(2 * STALLED_MS, step_ms=50)
    assert operator.ask("RPUSH q more").text.startswith("MISCONF")
    assert operator.ask("RENAME delayed q") == OK
    assert worker.wait() == [b"q", b"job"]


@pytest.mark.long
def test_a_short_slow_sync_disconnects_nobody(make_cluster):
    cluster = make_cluster(voters=3)
    worker, producer = block(cluster, "BLPOP q 0"), cluster.connect()
    disk, held = cluster._driver_of(BAD)._disk, []
    disk.submit = lambda *write: held.append(write)
    producer.ask("INCR traffic")
    cluster.advance(3000)
    producer.ask("RPUSH q job")
    del disk.submit
    for write in held:
        disk.submit(*write)
    assert worker.wait() == [b"q", b"job"]


@pytest.mark.long
@WITH_BOTH
def test_a_queue_in_another_shard_loses_nothing(groups, fault):
    served, producer = block(groups, "BLPOP q 0", db=1), groups.connect(db=1)
    withdrawn = block(groups, "BLPOP q 0", db=1)
    fault(groups)
    groups.connect().ask("INCR traffic")
    groups.advance(2500, step_ms=50)
    producer.ask("RPUSH q first")
    assert served.wait() == [b"q", b"first"]
    groups.advance(STALLED_MS, step_ms=50)
    assert withdrawn.is_closed
    assert producer.ask("RPUSH q second") == producer.ask("LLEN q") == 1
