"""Queries load only the values that they need, and neither they nor an index build take memory from the data."""

from itertools import count
from unittest.mock import Mock

import pytest
from msgspec import msgpack

import raftkv.extensions.search.engine.view
from raftkv.commands.replies import OK
from raftkv.extensions.search.aggregation import pipeline as aggregation
from raftkv.extensions.search.commands.shards import Matches
from raftkv.extensions.search.model import Field, Hit, IndexDefinition, Result, SearchRequest
from raftkv.frontend.health_watch import own_report
from raftkv.health.problems import assess
from raftkv.machine import query_memory
from raftkv.redis.extensions.views import queries, transfer
from raftkv.redis.extensions.views.queries import ViewQueries
from raftkv.replica.settings import GroupSettings
from raftkv.runtime import memory
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
from tests.search.driver import Driver
from tests.support.moving import SPREAD
from tests.support.replies import says
from tests.support.views import use_shortest_slices, views_at

pytestmark = pytest.mark.long

MIB = 1 << 20
LIMIT = 1 << 40
DOCUMENTS = 200
TEXT = "x" * 12_000
CREATE = "FT.CREATE i SCHEMA n NUMERIC state TAG"
ALL = f"FT.SEARCH i * LIMIT 0 {DOCUMENTS}"
CURSOR = "FT.AGGREGATE i -@state:{hidden} LOAD * SORTBY 1 @n MAX 1000 WITHCURSOR COUNT 5 DIALECT 2"


def fill(client, text=TEXT):
    for n in range(DOCUMENTS):
        client.ask(f"HSET doc:{n} n {n} text {text}")


def numbers(rows):
    return [int(row[row.index(b"n") + 1]) for row in rows if TEXT.encode() in row]


def limit_memory(cluster, monkeypatch, free_bytes):
    """The member has `free_bytes()` left, and the smallest allowance."""
    monkeypatch.setattr(query_memory, "ALLOWANCE_SHARE", LIMIT)
    monkeypatch.setattr(memory, "resident_bytes", lambda: LIMIT)
    monkeypatch.setattr(cluster.frontend.memory, "used_bytes", lambda: LIMIT - free_bytes())
    assert cluster.connect().ask(f"CONFIG SET maxmemory {LIMIT}") == OK


@pytest.fixture
def cluster(make_cluster):
    return make_cluster()


@pytest.fixture(params=[1, 2], ids=["one shard", "two shards"])
def reader(cluster, client, request):
    """A client of an index whose documents exceed the limit of a result."""
    if request.param == 2:
        cluster.add_group(2, [2])
        assert client.ask(SPREAD) == OK
    fill(client)
    assert client.pipeline(CREATE, f"CONFIG SET client-query-result-bytes-max {MIB}") == [OK, OK]
    return client


def test_the_limit_of_a_result_is_a_setting(reader):
    grouping = "FT.AGGREGATE i * LOAD 1 text GROUPBY 1 @text"
    for line in (ALL, grouping):
        assert says(reader.ask(line), "client.query_result_bytes_max")
    reader.ask(f"CONFIG SET client-query-result-bytes-max {8 * MIB}")
    assert reader.ask(grouping)[0] == 1


def test_a_page_loads_only_its_own_values(reader):
    for offset in (17, 100, 197, 300):
        reply = reader.ask(f"FT.SEARCH i * SORTBY n LIMIT {offset} 5")
        assert (reply[0], numbers(reply[2::2])) == (DOCUMENTS, list(range(DOCUMENTS))[offset : offset + 5])
    assert len(numbers(reader.ask("FT.AGGREGATE i * LOAD * LIMIT 150 3")[1:])) == 3
    assert numbers(reader.ask("FT.AGGREGATE i * LOAD * SORTBY 2 @n DESC LIMIT 1 2")[1:]) == [198, 197]
    assert reader.ask("FT.AGGREGATE i * LOAD * GROUPBY 0 REDUCE MAX 1 @n AS m") == [1, [b"m", b"199"]]


def test_two_passes_give_the_reply_of_one(client, monkeypatch):
    fill(client, "short")
    client.ask(CREATE)
    lines = [
        "FT.AGGREGATE i * LOAD * APPLY @n*2 AS n FILTER @n>9 SORTBY 2 @n DESC LIMIT 3 4",
        "FT.AGGREGATE i * ADDSCORES LOAD 4 @__key text AS t LIMIT 30 2",
        "FT.AGGREGATE i * LOAD * FILTER @n<0",
    ]
    expected = client.pipeline(*lines)
    assert [len(reply) for reply in expected] == [5, 3, 1]
    monkeypatch.setattr(aggregation, "_ONE_PASS_BYTES_MAX", 0)
    assert client.pipeline(*lines) == expected


def test_a_row_that_changes_between_the_passes_is_selected_again(reader, monkeypatch):
    load = aggregation._Aggregation.load

    def write_and_load(self, keys):
        self._client._may_write = True
        yield from self._client.call("HSET", "doc:0", "n", 500)
        return (yield from load(self, keys))

    monkeypatch.setattr(aggregation._Aggregation, "load", write_and_load)
    assert numbers(reader.ask("FT.AGGREGATE i * LOAD * SORTBY 1 @n LIMIT 0 2")[1:]) == [1, 2]


def test_a_large_cursor_loads_page_by_page(reader):
    page, cursor = reader.ask(CURSOR)
    found = numbers(page[1:])
    reader.pipeline("DEL doc:50", "HSET doc:51 state hidden")
    assert says(reader.ask(f"FT.CURSOR READ i {cursor} COUNT 1000"), "exceeds")
    while cursor:
        page, cursor = reader.ask(f"FT.CURSOR READ i {cursor} COUNT 8")
        found += numbers(page[1:])
    assert found == [n for n in range(DOCUMENTS) if n not in (50, 51)]


def test_a_full_member_answers_small_queries_and_refuses_large_ones(cluster, client, monkeypatch):
    fill(client)
    client.pipeline(CREATE, "FT.SEARCH i *")
    budget = cluster.frontend.query_memory
    limit_memory(cluster, monkeypatch, lambda: 1000 - budget.reserved_bytes)
    for line in (ALL, "FT.AGGREGATE i * LOAD *"):
        assert says(client.ask(line), "OOM", "query")
    assert budget.reserved_bytes == 0
    assert len(numbers(client.ask("FT.SEARCH i *")[2::2])) == 10
    assert all(client.ask(CURSOR)[1] for _ in range(3))
    cluster.advance(200)
    assert budget.reserved_bytes > 1000
    assert client.ask("SET k v") == OK


def test_ft_info_works_while_the_budget_is_exhausted(cluster, client, monkeypatch):
    fill(client)
    client.pipeline(CREATE, "FT.SEARCH i *")
    limit_memory(cluster, monkeypatch, lambda: 1000)
    cluster.frontend.query_memory.reserved_bytes = 2 * MIB
    assert says(client.ask(ALL), "OOM")
    assert b"num_docs" in client.ask("FT.INFO i")
    assert client.ask("SET k v") == OK


def test_a_cursor_gives_way_to_the_data(cluster, client, monkeypatch):
    fill(client)
    _, (_, cursor) = client.pipeline(CREATE, CURSOR)
    limit_memory(cluster, monkeypatch, lambda: MIB)
    cluster.advance(200 + IDLE_TICK_INTERVAL_MS)
    assert cluster.frontend.query_memory.reserved_bytes == 0
    assert says(client.ask(f"FT.CURSOR READ i {cursor}"), "Cursor not found")


def test_a_build_that_does_not_fit_stops_until_there_is_room(cluster, client, monkeypatch):
    use_shortest_slices(monkeypatch)
    monkeypatch.setattr(query_memory, "ALLOWANCE_BYTES_MIN", 5000)
    fill(client, "short")
    views, room = cluster.replicas[1].machine_info.extensions.views, [5000]
    limit_memory(cluster, monkeypatch, lambda: room[0] - views.unfinished_bytes())
    client.ask(CREATE)
    assert says(client.ask(ALL), "OOM", "does not fit")
    cluster.advance(3000, 100)
    assert [slot.failures for slot in views._slots()] == [1]
    info = client.ask("FT.INFO i")
    assert info[info.index(b"indexing") + 1] == 0
    assert "index_too_large" in [each.kind for each in assess([own_report(cluster.frontend)]).problems]
    assert cluster.frontend.procedures.has_loaded_views()
    assert client.ask("SET k v") == OK
    room[0] = MIB
    assert client.ask(ALL)[0] == DOCUMENTS


def test_large_hits_are_decoded_one_at_a_time():
    pages = [msgpack.encode([Hit(b"key", 0, 0, None, None, {b"text": bytes(MIB)})])] * 3
    matches = Matches(SearchRequest(b"*"), [Result(3, pages)])
    assert list(map(len, matches.hits(200))) == [1, 1, 1]


def test_the_default_timeout_is_a_setting(cluster, client):
    cluster.replicas[1].machine_info.extensions.views.load_modules = lambda _: False
    client.pipeline(CREATE, "CONFIG SET client-query-timeout-ms 70")
    assert says(client.ask(ALL), "LOADING", "70 ms")


def test_the_arrays_of_a_search_count():
    index = Driver(IndexDefinition((Field(b"text", b"text", "TEXT"),)))
    words = " ".join(f"w{n}" for n in range(20))
    for n in range(500):
        index.write(b"%d" % n, {"text": words.encode()})
    expected = index.search(words).hits
    index.keys.query_memory = query_memory.QueryMemory(default_bytes=100_000).reservation
    assert index.search(words).hits == expected
    with pytest.raises(raftkv.Refused, match="OOM"):
        index.search(30 * "w1 (w2 | " + "w3" + 30 * ")")


@pytest.mark.parametrize("rewritten", [range(20, 21), range(500)], ids=["runners-up", "new rows"])
def test_a_search_stops_prefetching_when_memory_runs_out(rewritten):
    index, document = Driver(IndexDefinition((Field(b"n", b"n", "NUMERIC"),))), {"text": bytes(100_000)}

    def write(keys):
        for n in keys:
            index.write(b"%d" % n, {"n": b"%d" % n, **document})

    write(range(500))
    index.keys.query_memory = query_memory.QueryMemory(default_bytes=10 * MIB).reservation
    index.keys.hash = read = Mock(wraps=index.keys.hash)
    search = index.start("*", count=500, sort_by=b"n", load_all=True)
    while not read.called:
        next(search)
    write(rewritten)
    read.reset_mock()
    with pytest.raises(raftkv.Refused, match="OOM"):
        index.finish(search)
    assert len({call.args[0] for call in read.mock_calls}) < 110  # about 100 documents fit


def test_queries_take_turns_while_memory_is_scarce(cluster, client, monkeypatch):
    fill(client)
    client.pipeline(CREATE, "FT.SEARCH i *")
    limit_memory(cluster, monkeypatch, lambda: 1000)
    monkeypatch.setattr(queries, "SLICE_NS", 0)
    [index] = views_at(cluster, 1)
    query = index.view.query

    def query_with_large_arrays(request):
        with index.reader.query_memory() as reserve:
            reserve(MIB // 3)
            yield from range(20)
            return (yield from query(request))

    monkeypatch.setattr(index.view, "query", query_with_large_arrays)
    readers = [cluster.connect() for _ in range(8)]
    for each in readers:
        each.post(b"FT.SEARCH i * LIMIT 0 0".split())
    assert [reader.wait() for reader in readers] == 8 * [[DOCUMENTS]]


def test_queries_share_a_recent_measurement_of_memory(cluster, monkeypatch):
    budget, free_bytes = cluster.frontend.query_memory, Mock(return_value=101 * MIB)
    limit_memory(cluster, monkeypatch, lambda: free_bytes() - budget.reserved_bytes)
    free_bytes.reset_mock()
    with budget.reservation() as reserve:
        for _ in range(30):
            reserve(MIB)
            assert not budget.is_scarce()
        assert budget.available_bytes() == 40 * MIB
    assert budget.available_bytes() == 100 * MIB
    assert free_bytes.call_count == 1
    free_bytes.return_value = 11 * MIB
    cluster.advance(query_memory.MEASUREMENT_AGE_MS_MAX + 1)
    assert budget.available_bytes() == 10 * MIB


def test_a_query_can_use_memory_that_has_just_been_freed(cluster, monkeypatch):
    budget, free_bytes = cluster.frontend.query_memory, Mock(return_value=0)
    limit_memory(cluster, monkeypatch, free_bytes)
    with budget.reservation() as reserve:
        with pytest.raises(raftkv.Refused):
            reserve(10 * MIB)
        free_bytes.return_value = 100 * MIB
        reserve(10 * MIB)
        assert budget.reserved_bytes == 10 * MIB


def test_the_largest_query_fails_first():
    budget = query_memory.QueryMemory(default_bytes=10 * MIB)
    with budget.reservation() as large, budget.reservation() as small, budget.reservation() as other:
        large(5 * MIB)
        other(3 * MIB)
        with pytest.raises(raftkv.Refused):
            large(MIB)
        small(MIB)


def test_the_fragmentation_that_a_build_leaves_fails_no_write(cluster, client, monkeypatch):
    budget, gauge = cluster.frontend.query_memory, cluster.frontend.memory
    monkeypatch.setattr(gauge, "used_bytes", lambda: 0.7 * LIMIT)
    client.ask(f"CONFIG SET maxmemory {LIMIT}")

    def measure(*, resident, build):
        monkeypatch.setattr(memory, "resident_bytes", lambda: int(resident * LIMIT))
        budget.unfinished_view_bytes = lambda: int(build * LIMIT)
        cluster.advance(1000, 100)
        assert client.ask("SET k v") == OK

    measure(resident=0.9, build=0.1)
    measure(resident=1.12, build=0.2)
    assert budget.room_for_views() < 0
    measure(resident=1.15, build=0)
    assert budget.available_bytes() == budget.allowance_bytes


def test_a_reply_counts_until_its_client_has_read_it(cluster, client):
    fill(client)
    client.pipeline(CREATE, "FT.SEARCH i *")
    client.send(ALL.encode().split())
    cluster.advance(200)
    assert cluster.frontend.query_memory.reserved_bytes > DOCUMENTS * len(TEXT)
    client.close()
    cluster.advance(200)
    assert cluster.frontend.query_memory.reserved_bytes == 0


@pytest.mark.parametrize("lost_answer", [None, 0, 3])
def test_a_result_may_exceed_a_message(cluster, client, monkeypatch, lost_answer):
    cluster.add_group(2, [2])
    fill(client)
    client.pipeline(SPREAD, CREATE)
    monkeypatch.setattr(GroupSettings, "message_bytes_max", 200_000)
    monkeypatch.setattr(transfer, "ANSWER_BYTES", 100_000)
    execute, answers = ViewQueries.execute, count()

    def execute_again(self, db, argv):
        reply = execute(self, db, argv)
        return execute(self, db, argv) if len(reply) > len(TEXT) and next(answers) == lost_answer else reply

    monkeypatch.setattr(ViewQueries, "execute", execute_again)
    line = "FT.AGGREGATE i * LOAD 1 text APPLY @n+strlen(@text) AS size GROUPBY 0 REDUCE SUM 1 @size AS sum"
    assert client.ask(line) == [1, [b"sum", b"%d" % sum(n + len(TEXT) for n in range(DOCUMENTS))]]
    assert cluster.frontend.query_memory.reserved_bytes == 0
