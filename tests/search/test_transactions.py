"""Searches between MULTI and EXEC."""

import pytest

from raftkv.commands.failures import INDEXED_KEYS_CHANGED
from raftkv.commands.replies import OK
from raftkv.frontend import procedure_transactions, procedures
from tests.search.commands.shop import connect
from tests.support.moving import SPREAD
from tests.support.replies import says
from tests.support.search import allow_builds, lose_indexes
from tests.support.views import use_shortest_slices

SEARCH = "FT.SEARCH i *"
READS = (SEARCH, "HGET d:1 n", "FT.AGGREGATE i * LOAD 1 n")


def replies_for(n):
    return [[1, b"d:1", [b"n", n]], n, [1, [b"n", n]]]


@pytest.fixture
def cluster(make_cluster, monkeypatch):
    use_shortest_slices(monkeypatch)
    monkeypatch.setattr(procedures, "SLICE_MS", 0)
    cluster = make_cluster(voters=3)
    cluster.open(2)
    cluster.open(3)
    cluster.connect().pipeline("HSET d:1 n 0", "FT.CREATE i PREFIX 1 d: SCHEMA n NUMERIC")
    cluster.advance(600, 100)
    return cluster


def execute(client, *lines):
    return client.pipeline("MULTI", *lines, "EXEC")[-1]


def begin(client):
    client.pipeline("MULTI", *READS)
    client.post([b"EXEC"])


@pytest.mark.parametrize("protocol", [2, 3])
def test_the_default_pipeline_of_redis_py(cluster, protocol):
    with connect(cluster, protocol, at=2) as client:
        results = []
        for batch in (client.pipeline(), client.pipeline(transaction=False)):
            for _ in range(20):
                batch.execute_command(*SEARCH.split())
            batch.hgetall("d:1")
            results.append(repr(batch.execute()))
        assert results[0] == results[1]


def test_an_error_is_one_item_of_the_reply(client):
    missing, cursor, found = execute(client, "FT.SEARCH no *", "FT.AGGREGATE i * WITHCURSOR", SEARCH)
    assert says(missing, "No such index")
    assert says(cursor, "not allowed inside a transaction")
    assert found[0] == 1


@pytest.mark.long
@pytest.mark.parametrize("member", [1, 2])
@pytest.mark.parametrize(
    ("holds_ms", "key", "succeeds"), [((0, 80), b"d:1", True), ((0,), b"other", True), ((0, 0), b"d:1", False)]
)
def test_all_replies_are_of_one_state_during_writes(cluster, monkeypatch, member, holds_ms, key, succeeds):
    monkeypatch.setattr(procedure_transactions, "HOLDS_MS", holds_ms)
    reader, writer = cluster.connect(at=member), cluster.connect()
    begin(reader)
    writer.post([b"HINCRBY", key, b"n", b"1"])
    for _ in range(300):
        cluster.step()
        reader.connection.frontend.on_tick()
        if not reader.is_silent:
            break
        if not writer.is_silent:
            writer.receive()
            writer.post([b"HINCRBY", key, b"n", b"1"])
    assert not reader.is_silent
    reply = reader.receive()
    assert reply == (replies_for(reply[1]) if succeeds else INDEXED_KEYS_CHANGED)


def test_a_follower_that_lags_sees_acknowledged_writes(cluster, client, monkeypatch):
    reader = cluster.connect(at=2)
    with monkeypatch.context() as patch:
        patch.setattr(cluster.replicas[2], "on_message", lambda *_: None)
        client.ask("HSET d:1 n 7")
        begin(reader)
        cluster.advance(50)
    cluster.relink(1, 2)
    assert reader.wait() == replies_for(b"7")


def test_another_member_executes_it_during_a_rebuild(cluster, client):
    lose_indexes(cluster, 1, 2)
    assert execute(client, *READS) == replies_for(b"0")
    lose_indexes(cluster, 3)
    assert says(execute(client, f"{SEARCH} TIMEOUT 20")[0], "LOADING")
    begin(client)
    cluster.advance(50)
    allow_builds(cluster, 1)
    assert client.wait() == replies_for(b"0")


def test_the_database_can_be_in_another_shard_but_not_in_several(cluster, client):
    cluster.add_group(2, [4])
    other = cluster.connect(at=4)
    assert execute(other, *READS) == replies_for(b"0")
    client.pipeline("RAFT.GROUP MOVE 1 2", "SELECT 1", "HSET d:1 n 5", "FT.CREATE i SCHEMA n NUMERIC")
    assert execute(client, *READS) == replies_for(b"5")
    assert other.ask(SPREAD) == OK
    assert says(execute(other, SEARCH), "EXECABORT", "sharded database", "without MULTI")


def test_permissions_hold_at_the_member_that_executes_it(cluster, client):
    client.ask("ACL SETUSER ann on nopass +@all ~own")
    cluster.add_group(2, [4])
    for member in (1, 4):
        ann = cluster.connect(at=member)
        ann.ask("AUTH ann x")
        search, script = execute(ann, SEARCH, "EVAL_RO return(redis.call('hget','d:1','n')) 0")
        assert says(search, "NOPERM")
        assert "key" in script.text


@pytest.mark.long
@pytest.mark.parametrize(
    ("before", "queued", "reason"),
    [
        ("PING", "DEL d:1", "cannot have DEL"),
        ("PING", "SELECT 1", "cannot have SELECT"),
        ("PING", "FT.DROPINDEX i", "previous errors"),
        ("PING", "FT.CURSOR READ i 1", "previous errors"),
        ("WATCH d:1", "GET a", "WATCH"),
        ("CLIENT TRACKING ON", "GET a", "TRACKING"),
    ],
)
def test_other_transactions_are_refused_as_a_whole(client, before, queued, reason):
    client.ask(before)
    assert says(execute(client, queued, SEARCH), "EXECABORT", reason)
    assert execute(client, SEARCH)[0][0] == 1
