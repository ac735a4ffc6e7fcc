"""While indexed keys move between shards, writes do not wait for the index, and searches stay exact."""

from random import Random

import pytest

import raftkv.extensions.search.engine.view  # noqa: F401 (simulated time would outrun the import thread)
from raftkv.commands.replies import OK
from tests.support.moving import SPREAD, use_small_portions
from tests.support.views import use_shortest_slices, views_at

DOCUMENTS = 200
ALL = "FT.SEARCH i * NOCONTENT LIMIT 0 1000"
MOVE = "RAFT.GROUP MOVE 0 2 PREFIX doc:"


@pytest.fixture
def cluster(make_cluster, monkeypatch):
    cluster = make_cluster()
    cluster.add_group(2, [2])
    client = cluster.connect()
    client.pipeline(*(f"HSET doc:{n} n {n}" for n in range(DOCUMENTS)), "SET stays 0")
    client.pipeline("RAFT.GROUP MOVE 0 2 PREFIX q:", "SET q:count 0", "FT.CREATE i SCHEMA n NUMERIC", ALL)
    use_shortest_slices(monkeypatch)
    return cluster


def test_writes_do_not_wait_for_the_indexing_of_moved_keys(cluster, client, monkeypatch):
    [target] = views_at(cluster, 2)
    writer, update, indexed = cluster.connect(at=2), target.view.update, []

    def write_at_first_update(key):
        if not indexed:
            writer.post([b"HSET", b"q:doc", b"n", b"1"])
        indexed.append(key)
        return update(key)

    monkeypatch.setattr(target.view, "update", write_at_first_update)
    assert client.ask(MOVE) == OK
    assert writer.wait() == 1
    assert client.ask(ALL)[0] == DOCUMENTS + 1
    assert indexed.index(b"q:doc") < DOCUMENTS / 2


def test_a_portion_waits_until_the_previous_one_is_indexed(cluster, client, monkeypatch):
    use_small_portions(cluster)
    [target] = views_at(cluster, 2)
    waiting_keys = []

    def update_slowly(_key):
        waiting_keys.append(len(target.moved))
        yield from range(10)

    monkeypatch.setattr(target.view, "update", update_slowly)
    assert client.ask(SPREAD) == OK
    assert 0 < max(waiting_keys) <= 8


def test_a_search_across_a_handover_finds_each_key_once(cluster, client, monkeypatch):
    [source] = views_at(cluster, 1)
    reader, query, chance = cluster.connect(), source.view.query, Random(0)

    def query_until_moved(request):
        result = yield from query(request)
        while source.reader.hash(b"doc:0"):
            yield
        return result

    monkeypatch.setattr(source.view, "query", query_until_moved)
    reader.post(ALL.encode().split())
    while not source.queries:
        cluster.step_randomly(chance)
    client.post(MOVE.encode().split())
    while client.is_silent:
        cluster.step_randomly(chance)
    assert client.receive() == OK
    total, *keys = reader.wait()
    assert total == len(keys) == DOCUMENTS
