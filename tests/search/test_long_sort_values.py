"""SORTBY compares whole strings, although an index keeps only their beginnings."""

from random import Random

import pytest

from raftkv.extensions.search.engine import ranking, segment
from raftkv.extensions.search.engine.columns import SORTED_BYTES_MAX
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.model import Field, IndexDefinition
from tests.search.commands.shop import connect, open_shop, send
from tests.search.driver import Driver

BEGINNING = "x" * SORTED_BYTES_MAX
KEYS = [f"t:{number}" for number in Random(0).sample(range(10, 40), 30)]
"""In the order of their values."""


@pytest.fixture(scope="module", params=[1, 2], ids=["one shard", "two shards"])
def shop(request):
    with open_shop(request.param) as cluster, connect(cluster) as client:
        vector = "v VECTOR FLAT 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC L2"
        send(client, f"FT.CREATE t PREFIX 1 t: SCHEMA s AS text TEXT s AS tag TAG s AS sortable TEXT SORTABLE {vector}")
        for place, key in enumerate(KEYS):
            send(client, f"HSET {key} s {BEGINNING}{place:02} v aaa?")
        yield client


@pytest.mark.parametrize("direction", ["ASC", "DESC"])
@pytest.mark.parametrize("field", ["text", "tag", "sortable"])
def test_searches_and_aggregations_sort_by_the_whole_string(shop, field, direction):
    expected = (KEYS if direction == "ASC" else KEYS[::-1])[3:8]
    for query in ("*", "'*=>[KNN 30 @v $v]' PARAMS 2 v bbb?"):
        assert send(shop, f"FT.SEARCH t {query} SORTBY {field} {direction} NOCONTENT LIMIT 3 5")[1:] == expected
    rows = send(shop, f"FT.AGGREGATE t * LOAD 1 @__key SORTBY 2 @{field} {direction} LIMIT 3 5")[1:]
    assert [row[1] for row in rows] == expected


@pytest.mark.parametrize("on", ["HASH", "JSON"])
@pytest.mark.parametrize("sortable", [False, True])
def test_strings_around_the_cut(monkeypatch, on, sortable):
    monkeypatch.setattr(segment, "ROWS_MAX", 25)
    monkeypatch.setattr(ranking, "STRINGS_PER_RUN", 10)
    random, field = Random(1), Field(b"s" if on == "HASH" else b"$.s", b"s", "TEXT", sortable=sortable)
    driver, texts = Driver(IndexDefinition((field,), on=on)), {}
    for number in range(100, 180):
        text = BEGINNING[3:] + "".join(random.choices("aAÄä\N{KELVIN SIGN}", k=random.randrange(6)))
        driver.write(b"%d" % number, {"s": text.encode() if on == "HASH" else text})
        texts[b"%d" % number] = (text.lower() if sortable else text).encode()
    for descending in (False, True):
        hits = driver.search("*", sort_by=b"s", descending=descending, count=7).hits
        expected = sorted(((text, key) for key, text in texts.items()), reverse=descending)[:7]
        assert [(hit.sort_value, hit.key) for hit in hits] == expected


def test_a_search_ends_with_the_order_of_one_moment_while_its_hits_change(monkeypatch):
    monkeypatch.setattr(SlicePace, "spend", lambda _pace, _cost: True)
    driver, random, texts, moments = Driver(IndexDefinition((Field(b"s", b"s", "TEXT"),))), Random(2), {}, []

    def write(key):
        texts[key] = f"{BEGINNING}{random.random()}".encode()
        driver.write(key, {"s": texts[key]})
        moments.append(sorted((text, key) for key, text in texts.items())[:3])

    for number in range(20):
        write(b"%d" % number)
    del moments[:-1]
    changing = iter(random.choices(list(texts), k=100))
    hits = driver.search("*", lambda: (key := next(changing, None)) and write(key), sort_by=b"s", count=3).hits
    assert len(moments) > 20
    assert [(hit.sort_value, hit.key) for hit in hits] in moments
