"""Clients whose cross-shard commands arrive together. Members 1 to 3 are shards 1 to 3, with the keys b, c and a."""

import pytest

from raftkv.commands.replies import OK
from raftkv.sharding.transactions.batches import Batches
from raftkv.sharding.transactions.reading import CONFLICTS_MIN, CONTENDED_MS, Contention
from tests.support.replies import says

pytestmark = pytest.mark.slow


@pytest.fixture
def shards(make_cluster):
    cluster = make_cluster()
    cluster.add_group(2, [2])
    cluster.add_group(3, [3])
    moves = ["RAFT.GROUP MOVE 0 2 SLOTS 5000 9999", "RAFT.GROUP MOVE 0 3 SLOTS 10000 16383"]
    assert cluster.connect().pipeline(*moves) == [OK, OK]
    return cluster


@pytest.fixture
def clients_per_transaction(monkeypatch) -> list[int]:
    counts, add = [], Batches.add
    monkeypatch.setattr(Batches, "add", lambda *given: (counts.append(given[1].request.clients), add(*given)))
    return counts


def send_together(cluster, *pipelines: str, resp3: bool = False) -> list:
    clients = [cluster.connect(at=2, resp3=resp3) for _ in pipelines]
    for client in clients:
        client.ask("PING")
    for client, lines in zip(clients, pipelines, strict=True):
        client.post(*(line.encode().split() for line in lines.split(";")))
    cluster.run()
    return clients


@pytest.mark.parametrize("resp3", [False, True])
def test_clients_that_need_the_same_shards_share_a_transaction(shards, clients_per_transaction, resp3) -> None:
    lines = ["MSET b 1 c 2", "INCR {b}n; INCR {c}n; INCR {b}n; LLEN {c}n", "MSET a 3 {c}x 4"]
    first, second, third = send_together(shards, *lines, resp3=resp3)
    assert [client.wait() for client in (first, second, second, second, third)] == [OK, 1, 1, 2, OK]
    assert says(second.wait(), "WRONGTYPE")
    readers = send_together(shards, "MGET c a {a}none b", "EXISTS a b c a", resp3=resp3)
    assert [reader.wait() for reader in readers] == [[b"2", b"3", None, b"1"], 4]
    assert sorted(clients_per_transaction) == [1, 2, 2]


def test_a_long_value_reaches_its_client(shards) -> None:
    assert shards.connect().ask("SETRANGE a 99999 x") == 100_000
    first, second = send_together(shards, "GET a; GET b; STRLEN a; GET b", "MGET b a")
    value = bytes(99_999) + b"x"
    assert [first.wait() for _ in range(4)] == [value, None, 100_000, None]
    assert second.wait() == [None, value]


def test_each_client_is_refused_alone(shards, clients_per_transaction) -> None:
    assert shards.connect().ask("MSET a 1 c 2") == OK
    shards.replicas[3].admission.memory_is_full = True
    writer, deleter = send_together(shards, "MSET {a}x 1 {c}x 1", "DEL a c")
    assert says(writer.wait(), "OOM")
    assert deleter.wait() == 2
    assert deleter.ask("DBSIZE") == 0
    assert 2 in clients_per_transaction


def test_no_client_waits_for_a_shard_that_only_others_need(shards) -> None:
    shards.kill(3)
    *affected, other = send_together(shards, "MSET a 1 b 1", "MSET a 2 b 2", "MSET b 3 c 3")
    assert other.wait(ms=50) == OK
    assert all(says(client.wait(), "CLUSTERDOWN") for client in affected)


def test_reads_take_locks_only_while_they_keep_conflicting() -> None:
    contention = Contention()
    for _ in range(CONFLICTS_MIN):
        assert not contention.is_high(0)
        contention.on_attempt(0, has_conflict=True)
    assert contention.is_high(0)
    assert not contention.is_high(CONTENDED_MS)
    contention.on_attempt(CONTENDED_MS, has_conflict=False)
    assert not contention.is_high(CONTENDED_MS)
