"""Watches that have ended leave the replicated table, and so do not evict live ones."""

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK

pytestmark = pytest.mark.long

ENDINGS = {
    "unwatch": ["UNWATCH"],
    "discard": ["MULTI", "DISCARD"],
    "reset": ["RESET"],
    "aborted": ["MULTI", "NONSENSE", "EXEC"],
    "empty": ["MULTI", "EXEC"],
    "read": ["MULTI", "GET b", "EXEC"],
    "read with a local command": ["MULTI", "GET b", "PING", "EXEC"],
    "read in the log": ["SET {b}x 1", "MULTI", "GET b", "EXEC"],
    "write": ["MULTI", "SET {b}x 1", "EXEC"],
    "write with a local command": ["MULTI", "SET {b}x 1", "PING", "EXEC"],
    "conflict": ["SET c 1", "MULTI", "SET {b}x 1", "EXEC"],
    "disconnect": [],
}


@pytest.fixture(params=["leader", "follower", "spread"])
def cluster(request, make_cluster):
    cluster = make_cluster(voters=3, at=1 if request.param == "leader" else 2)
    if request.param == "spread":
        cluster.add_group(2, [4])
        assert cluster.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    return cluster


def watch_many(number: int) -> str:
    return "WATCH " + " ".join(f"{number}:{each}" for each in range(100))


def commit(client):
    return client.pipeline("MULTI", "SET b 1", "EXEC")[-1]


@pytest.mark.parametrize("is_pipelined", [False, True])
@pytest.mark.parametrize("ending", ENDINGS)
def test_a_live_watch_outlasts_ended_ones(cluster, monkeypatch, ending, is_pipelined) -> None:
    """Both clients watch b, so the transaction also fails if a watch is released twice."""
    monkeypatch.setattr("raftkv.redis.engine.watches.WATCHED_KEYS_MAX", 350)
    live = cluster.connect()
    assert live.ask("WATCH a b {b}own") == OK
    for number in range(10):
        other, watch = cluster.connect(), f"{watch_many(number)} b c"
        if is_pipelined:
            other.pipeline(watch, *ENDINGS[ending])
        else:
            other.ask(watch)
            other.pipeline(*ENDINGS[ending])
        if ending == "disconnect":
            other.close()
    assert commit(live) == [OK]


@pytest.mark.parametrize("rounds_per_pipeline", [1, 100])
def test_20_000_ended_watches(make_cluster, rounds_per_pipeline) -> None:
    cluster = make_cluster()
    live, other = cluster.connect(), cluster.connect()
    live.ask("WATCH b")
    for first in range(0, 200, rounds_per_pipeline):
        numbers = range(first, first + rounds_per_pipeline)
        other.pipeline(*(line for number in numbers for line in (watch_many(number), "UNWATCH")))
    assert commit(live) == [OK]


def test_ended_watches_of_long_keys(cluster, monkeypatch) -> None:
    monkeypatch.setattr("raftkv.redis.engine.watches.WATCHED_BYTES_MAX", 300_000)
    live, other = cluster.connect(), cluster.connect()
    live.ask("WATCH b")
    for number in range(10):
        other.pipeline(f"WATCH {{b}}{number:050000}", "UNWATCH")
    assert commit(live) == [OK]


def test_a_reading_transaction_sees_a_conflict(cluster) -> None:
    client = cluster.connect()
    assert client.pipeline("WATCH a b", "MULTI", "GET b", "EXEC")[-1] == [None]
    assert client.pipeline("WATCH a b", "SET a 1", "MULTI", "GET b", "EXEC")[-1] == NULL_ARRAY


def test_a_few_ended_watches_add_no_entry(make_cluster) -> None:
    cluster = make_cluster()
    client, log = cluster.connect(), cluster.replicas[1].node.log
    client.ask("WATCH a b")
    last_index = log.last_index
    client.ask("UNWATCH")
    assert log.last_index == last_index


def test_a_single_ended_watch_is_released_soon(cluster) -> None:
    cluster.connect().pipeline("WATCH a", "UNWATCH")
    cluster.advance(1200, 50)
    assert not any(each.machine.keyspace.watches.count for each in cluster.replicas.values())


@pytest.mark.parametrize("queued", [["SET a 1"], ["GET a"], ["SET a 1", "PING"]])
def test_a_transaction_that_is_not_executed_releases_its_watches(make_cluster, queued) -> None:
    cluster = make_cluster(voters=3, at=2, raft_no_leader_wait_ms="100")
    client = cluster.connect()
    client.pipeline("WATCH a", "MULTI", *queued)
    cluster.cut_off_only({2})
    cluster.advance(1000, 50)
    cluster.connect().ask("WATCH b")  # the member is not idle, so the release waits until it has a leader again
    assert "CLUSTERDOWN" in str(client.ask("EXEC"))
    cluster.cut_off_only(set())
    cluster.advance(1500, 50)
    assert cluster.replicas[1].machine.keyspace.watches.count == 0


def test_unwatch_waits_for_no_commit(make_cluster) -> None:
    cluster = make_cluster(voters=3)
    client = cluster.connect()
    client.pipeline(watch_many(1), watch_many(2))
    cluster.cut_off |= {2, 3}
    assert client.pipeline("UNWATCH", "ECHO x") == [OK, b"x"]
