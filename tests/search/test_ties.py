"""Replies depend only on the data, not on the order in which a member has indexed them."""

from random import Random

import pytest

from raftkv.extensions.search.engine import index, segment
from raftkv.extensions.search.model import Field, IndexDefinition
from tests.search.commands.shop import connect, open_shop, send
from tests.search.driver import Driver

KEYS = [f"t:{number}" for number in range(30)]


@pytest.fixture(scope="module", params=[1, 2], ids=["one shard", "two shards"])
def tied(request):
    with open_shop(request.param) as cluster, connect(cluster) as client:
        vector = "v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
        send(client, f"FT.CREATE t PREFIX 1 t: SCHEMA n NUMERIC s TAG absent NUMERIC {vector}")
        for key in Random(0).sample(KEYS, len(KEYS)):
            send(client, f"HSET {key} n 1 s x v aaa?")
        yield client


@pytest.mark.parametrize(
    "search",
    [
        "*",
        "@s:{x}",
        "'*=>[KNN 30 @v $v]' PARAMS 2 v bbb?",
        *(f"* SORTBY {field} {direction}" for field in ("n", "s", "absent") for direction in ("ASC", "DESC")),
    ],
)
def test_ties_are_ordered_by_key(tied, search):
    pages = [send(tied, f"FT.SEARCH t {search} RETURN 1 n LIMIT {offset} 10") for offset in (0, 10, 20)]
    assert [key for page in pages for key in page[1::2]] == (KEYS[::-1] if "DESC" in search else KEYS)


def test_groups_and_reducers_see_rows_in_that_order(tied):
    reducers = "REDUCE FIRST_VALUE 1 @__key AS first REDUCE TOLIST 1 @__key AS all"
    assert send(tied, f"FT.AGGREGATE t * GROUPBY 0 {reducers}") == [1, ["first", KEYS[0], "all", KEYS]]
    assert send(tied, "FT.AGGREGATE t * GROUPBY 1 @__key")[1:] == [["__key", key] for key in KEYS]


@pytest.mark.parametrize("scorer", ["TFIDF", "BM25STD"])
def test_scores_do_not_depend_on_the_history(monkeypatch, scorer):
    monkeypatch.setattr(segment, "ROWS_MAX", 7)
    monkeypatch.setattr(index, "DEAD_BYTES_MIN", 0)

    def scores(random):
        driver = Driver(IndexDefinition((Field(b"t", b"t", "TEXT", weight=0.1),)))
        for number in random.sample(range(40), 20):
            driver.write(b"%d" % number, {"t": b"tea time"})
        for number in random.sample(range(40), 40):
            driver.write(b"%d" % number, {"t": b"tea" + b" leaf" * number} if number % 5 else None)
        driver.compact()
        return frozenset((hit.key, hit.score) for hit in driver.search("tea", scorer=scorer, count=None).hits)

    assert len({scores(Random(seed)) for seed in range(8)}) == 1
