"""A job is popped for a worker that is gone, and the worker's member hears of it only after other commands."""

from unittest import mock

import pytest

from raftkv.commands.replies import OK
from raftkv.frontend.parts.blocking.put_backs import PutBacks
from raftkv.redis.engine import deliveries
from raftkv.redis.engine.versions import FORGOTTEN_PURGES_SINCE, NEWEST
from raftkv.redis.machine import RedisMachine
from tests.support.moving import SPREAD


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(voters=3)


def put_back_after(cluster, lines, blocking="BLPOP q 0"):
    """Return a client."""
    worker, client = cluster.connect(at=2), cluster.connect()
    worker.send(blocking.encode().split())
    cluster.cut_off_only({2})
    worker.connection.close("test")
    for line in lines.split("; "):
        client.ask(line)
        cluster.advance(20)
    cluster.cut_off_only(set())
    cluster.advance(300)
    return client


@pytest.mark.long
@pytest.mark.parametrize(
    ("lines", "left"),
    [
        ("RPUSH q a b c; LPOP q", "a c"),
        ("RPUSH q a", "a"),
        ("RPUSH q a b; LPOP q", "a"),
        ("RPUSH q a b c; LPOP q 5", "a"),
        ("RPUSH q a b; LMOVE q r LEFT LEFT", "a"),
        ("DEL q; RPUSH q a; DEL other; SELECT 1; DEL q; FLUSHDB; SELECT 0", "a"),
        ("RPUSH q a b; DEL q", ""),
        ("RPUSH q a; UNLINK q", ""),
        ("RPUSH q a; FLUSHALL", ""),
        ("RPUSH q a b; FLUSHDB; RPUSH q new", "new"),
        ("RPUSH q a; SWAPDB 1 0", ""),
        ("RPUSH q a b; LTRIM q 1 0", ""),
        ("RPUSH q a b; RENAME q old", ""),
        ("RPUSH q a b; PEXPIRE q 5", ""),
        ("RPUSH q a; EVAL redis.call('del','q') 0", ""),
        ("MULTI; RPUSH q a; PEXPIRE q 5; EXEC", ""),
    ],
)
def test_a_job_returns_unless_its_queue_was_purged(cluster, lines, left):
    assert put_back_after(cluster, lines).ask("LRANGE q 0 -1") == left.encode().split()


@pytest.mark.parametrize(("line", "left"), [("ZPOPMIN q 5", [b"a"]), ("DEL q", []), ("ZREMRANGEBYRANK q 0 -1", [])])
def test_sorted_sets(cluster, line, left):
    assert put_back_after(cluster, f"ZADD q 1 a 2 b; {line}", "BZPOPMIN q 0").ask("ZRANGE q 0 -1") == left


def test_a_put_back_does_not_hide_the_warning_of_a_loss(cluster):
    warnings = []
    cluster.open(2)._frontend.log.warning = lambda event, **_: warnings.append(event)
    put_back_after(cluster, "RPUSH kept a", "BLPOP kept 0")
    put_back_after(cluster, "RPUSH q a; DEL q")
    assert warnings == ["element_lost"]


def test_a_queue_returns_with_its_ttl(cluster):
    assert 90 < put_back_after(cluster, "MULTI; RPUSH q a; EXPIRE q 100; EXEC").ask("TTL q") <= 100


@pytest.mark.parametrize(("lines", "left"), [("RPUSH q a b", [b"a", b"b"]), ("RPUSH q a", [b"a"])])
def test_a_job_whose_delivery_is_forgotten_is_not_lost(cluster, monkeypatch, lines, left):
    monkeypatch.setattr(deliveries, "DELIVERIES_MAX", 0)
    assert put_back_after(cluster, lines).ask("LRANGE q 0 -1") == left


@pytest.mark.parametrize(("lines", "left"), [(["RPUSH q a"], [b"a"]), (["RPUSH q a", "DEL q"], [])])
def test_a_queue_in_another_shard(cluster, lines, left):
    cluster.add_group(2, [4])
    worker, client = cluster.connect(), cluster.connect(at=4)
    assert client.ask(SPREAD) == OK
    worker.send(b"BLPOP q 0".split())
    client.post(*(line.encode().split() for line in lines))
    cluster.step()
    worker.connection.close("test")
    cluster.run()
    assert cluster.connect().ask("LRANGE q 0 -1") == left


@pytest.mark.parametrize("ending", ["PING", "DEL q"])
@pytest.mark.parametrize(("version", "left"), [(FORGOTTEN_PURGES_SINCE - 1, []), (NEWEST, [b"a"])])
def test_a_queue_that_returns_to_its_earlier_shard(make_cluster, ending, version, left):
    """A record from before the queue moved away must not refuse the job, but old entries replay as they did."""
    cluster = make_cluster(voters=3, version=version)
    cluster.add_group(2, [4])
    client = cluster.connect()
    client.pipeline("RPUSH q old", "BLPOP q 0", ending)
    assert client.ask("RAFT.GROUP MOVE 0 2") == OK

    worker = cluster.connect(at=2)
    worker.send(b"BLPOP q 0".split())
    put_backs = []
    with mock.patch.object(PutBacks, "submit", lambda *call: put_backs.append(call)):
        client.post(b"RPUSH q a".split())
        cluster.step()
        worker.connection.close("test")
        assert client.wait() == 1
        assert client.ask("RAFT.GROUP MOVE 0 1") == OK
    [call] = put_backs
    PutBacks.submit(*call)
    cluster.advance(300)
    assert client.ask("LRANGE q 0 -1") == left


def test_a_snapshot_has_the_deliveries(cluster):
    for key in ("kept", "purged"):
        cluster.connect().send(f"BLPOP {key} 0".encode().split())
    cluster.connect().pipeline("RPUSH kept a", "RPUSH purged a", "DEL purged")
    machine, restored = cluster.replicas[1].machine, RedisMachine()
    restored.restore(machine.snapshot())
    assert restored.state_hash() == machine.state_hash()
    restored.keyspace.databases[0].clear()
    assert restored.state_hash() != machine.state_hash()
    assert sum(restored.digests()) != sum(machine.digests())
