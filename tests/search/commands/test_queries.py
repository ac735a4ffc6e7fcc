"""FT.SEARCH, FT.AGGREGATE and FT.INFO give the same results on hashes and JSON, in one shard and in two."""

import pytest
import redis
from redis.commands.search import reducers
from redis.commands.search.aggregation import AggregateRequest, Asc, Desc
from redis.commands.search.query import GeoFilter, NumericFilter, Query

from tests.search.commands.shop import connect, send, vector

SEARCHES = [
    (Query("*").sort_by("price"), 5, "adbce"),
    (Query("*").sort_by("price", asc=False), 5, "cbdae"),
    (Query("*").sort_by("title", asc=False).paging(1, 3), 5, "cae"),
    (Query("*").paging(0, 0), 5, ""),
    (Query("*").paging(7, 3), 5, ""),
    (Query("tea").sort_by("title").no_content().timeout(1000.5), 3, "bad"),
    (Query("runs").language("english").with_scores(), 1, "c"),
    (Query("runs").verbatim(), 0, ""),
    (Query("shoes | (towel)=>{$weight: 100}").scorer("BM25"), 2, "dc"),
    (Query("(shoes)=>{$weight: 100} | towel").scorer("TFIDF"), 2, "cd"),
    (Query("black leaves").slop(0), 0, ""),
    (Query("tea green").slop(0), 1, "a"),
    (Query("tea green").slop(0).in_order(), 0, ""),
    (Query("tea").limit_fields("title").limit_ids("h:a", "j:a", "h:c"), 1, "a"),
    (Query("*").add_filter(NumericFilter("price", 4, 10, minExclusive=True)).sort_by("price"), 2, "db"),
    (Query("*").add_filter(GeoFilter("place", 13.4, 52.5, 10)).sort_by("price"), 2, "ac"),
    (Query("@kind:{$kind}"), 1, "c"),
    (Query("@kind:{$syntax}"), 0, ""),
    (Query("*=>[KNN 3 @v $q]"), 3, "cdb"),
    (Query("*=>[KNN 3 @v $q AS d]").sort_by("d", asc=False), 3, "bdc"),
    (Query("*=>[KNN 3 @v $q]").sort_by("price").paging(1, 5), 3, "bc"),
    (Query("tea=>[KNN 9 @v $q]").paging(0, 2), 3, "db"),
    (Query("@v:[VECTOR_RANGE 1 $q]=>{$YIELD_DISTANCE_AS: d}").sort_by("d"), 2, "cd"),
]
PARAMETERS = {"q": vector(2.25), "kind": "wear", "syntax": "wear|home"}


def rows(query="*"):
    return AggregateRequest(query)


def reduced(reducer):
    return rows().group_by([], reducer.alias("r"))


AGGREGATIONS = [
    (rows().sort_by(Desc("@price"), max=2), ["price 80.5", "price 10"]),
    (rows().sort_by("@price").limit(1, 2), ["price 9", "price 10"]),
    (
        rows().sort_by(Asc("@kind"), Desc("@price")).limit(1, 3),
        ["kind drink price 4", "kind home price 9", "kind home"],
    ),
    (rows("shoes").load("@price", "AS", "p").apply(twice="@p * 2"), ["p 80.5 twice 161"]),
    (rows().filter("@price > 5 && @kind == 'drink'"), ["price 10 kind drink"]),
    (rows().load("title").filter("!exists(@price)"), ["title gift card"]),
    (rows("tea").add_scores().filter("@__score > 0").group_by([], reducers.count()), ["__generated_aliascount 3"]),
    (rows("*=>[KNN 2 @v $q AS d]").sort_by(Desc("@d")), ["d 0.5625", "d 0.0625"]),
    (
        rows().group_by("@kind", reducers.count().alias("n")).filter("@n > 1").sort_by("@kind"),
        ["kind drink n 2", "kind home n 2"],
    ),
    (rows().group_by("@kind").group_by([], reducers.count().alias("n")), ["n 3"]),
    (rows("card").group_by("@price"), ["price None"]),
    (rows("snow").group_by("@kind"), []),
    (rows().group_by([], reducers.sum("@price")), ["__generated_aliassumprice 103.5"]),
    (reduced(reducers.min("price")), ["r 4"]),
    (reduced(reducers.max("price")), ["r 80.5"]),
    (reduced(reducers.avg("price")), ["r 25.875"]),
    (rows("@kind:{drink}").group_by([], reducers.stddev("price").alias("r")), ["r 4.24264068712"]),
    (reduced(reducers.quantile("price", 0.5)), ["r 9"]),
    (reduced(reducers.count_distinct("kind")), ["r 3"]),
    (reduced(reducers.count_distinctish("price")), ["r 4"]),
    (reduced(reducers.first_value("title", Desc("@price"))), ["r running shoes"]),
    (rows().sort_by("@kind").group_by([], reducers.tolist("kind").alias("r")), ["r ['drink', 'home', 'wear']"]),
    (rows("@kind:{home}").group_by([], reducers.random_sample("kind", 1).alias("r")), ["r ['home']"]),
]

RESP2_REPLIES = {
    "FT.SEARCH h shoes RETURN 5 price AS p none kind": [1, "h:c", ["p", "80.5", "kind", "wear"]],
    "FT.SEARCH h shoes RETURN 0": [1, "h:c"],
    "FT.SEARCH h * NOCONTENT WITHSCORES INKEYS 1 h:a": [1, "h:a", "0.5"],
    "FT.SEARCH j card": [1, "j:e", ["$", '{"title":"gift card","kind":"home","v":[4,0]}']],
    "FT.SEARCH j card RETURN 1 $.kind DIALECT 3": [1, "j:e", ["$.kind", '["home"]']],
    "FT.AGGREGATE h shoes LOAD 1 __key WITHCURSOR": [[1, ["__key", "h:c"]], 0],
    "FT.AGGREGATE j card LOAD *": [1, ["$", '{"title":"gift card","kind":"home","v":[4,0]}']],
    "FT.AGGREGATE h * GROUPBY 1 @kind LIMIT 0 0": [3],
    "FT.AGGREGATE h tea LOAD * APPLY split(@colors) AS c GROUPBY 1 @c REDUCE COUNT 0 AS n SORTBY 1 @c MAX 2": [
        3,
        ["c", "black", "n", "1"],
        ["c", "green", "n", "2"],
    ],
    "FT._LIST": ["h", "j"],
}

ERRORS = {
    "FT.SEARCH none *": "No such index none",
    "FT.INFO none": "Unknown index name",
    "FT.DROPINDEX none": "Unknown Index name",
    "FT.DROPINDEX h KEEPDOCS": "Unknown argument `KEEPDOCS`",
    "FT.SEARCH h (": "Syntax error",
    "FT.SEARCH h * LIMIT 0": "Missing argument for LIMIT",
    "FT.SEARCH h * LIMIT -1 1": "not an integer from 0",
    "FT.SEARCH h * SORTBY none": "not loaded nor in schema",
    "FT.SEARCH h * SORTBY kind SORTBY price": "sorts by one field",
    "FT.SEARCH h * PARAMS 4 a 1 a 2": "Duplicate parameter",
    "FT.SEARCH h * FILTER price nan 1": "not a number",
    "FT.AGGREGATE h * APPLY @none AS x": "`none` not loaded nor in schema",
    "FT.AGGREGATE h * GROUPBY 1 @kind SORTBY 1 @price": "`price` not loaded nor in pipeline",
    "FT.AGGREGATE h * GROUPBY 1 kind": "write the property as `@kind`",
    "FT.AGGREGATE h * GROUPBY 1 @kind LOAD *": "LOAD must precede GROUPBY",
    "FT.AGGREGATE h * GROUPBY 1 @kind REDUCE COUNT 0 AS kind": "same name",
    "FT.AGGREGATE h * APPLY @kind+1": "Could not convert",
    "FT.CURSOR READ h 1": "Cursor not found",
    "FT.CREATE h SCHEMA a TAG": "Index already exists",
    "FT.CREATE x SCHEMA": "Missing argument for SCHEMA",
    "FT.CREATE x SCHEMA a TAG SEPARATOR ab": "single ASCII character",
    "FT.CREATE x SCHEMA v VECTOR FLAT 2 DIM 2": "needs TYPE, DIM and DISTANCE_METRIC",
    "FT.CREATE x ON JSON SCHEMA $[ TAG": "(?i)path",
    "FT.ALTER h SCHEMA ADD other AS kind TEXT": "Duplicate field in schema - kind",
    "FT.ALIASDEL h": "Alias does not exist",
}
LEFT_OUT = [
    "FT.HYBRID h SEARCH tea",
    "FT.CONFIG GET *",
    "FT.SEARCH h * HIGHLIGHT",
    "FT.SEARCH h * SCORER DISMAX",
    "FT.AGGREGATE h * APPLY matched_terms()",
    "FT.AGGREGATE h * GROUPBY 0 REDUCE HLL 1 kind",
    "FT.CREATE x SKIPINITIALSCAN SCHEMA a TAG",
    "FT.CREATE x LANGUAGE chinese SCHEMA a TEXT",
    "FT.CREATE x SCHEMA a TEXT PHONETIC dm:en",
    "FT.CREATE x SCHEMA a GEOSHAPE",
    "FT.CREATE x SCHEMA v VECTOR SVS-VAMANA 0",
    "FT.CREATE x SCHEMA v VECTOR FLAT 2 TYPE INT8",
    "FT.ALTER h SKIPINITIALSCAN SCHEMA ADD a TAG",
]


@pytest.mark.long
@pytest.mark.parametrize("index", "hj")
def test_searches(reader, index):
    for query, total, keys in SEARCHES:
        result = reader.ft(index).search(query, PARAMETERS)
        assert (result.total, "".join(each.id[2:] for each in result.docs)) == (total, keys), query.get_args()


@pytest.mark.long
@pytest.mark.parametrize("index", "hj")
def test_aggregations(reader, index):
    for request, expected in AGGREGATIONS:
        result = reader.ft(index).aggregate(request, PARAMETERS)
        assert [" ".join(map(str, row)) for row in result.rows] == expected, request.build_args()


@pytest.mark.parametrize("ascending", [True, False])
def test_pages_neither_repeat_nor_skip_ties(reader, ascending):
    pages = [reader.ft("h").search(Query("*").sort_by("kind", ascending).paging(offset, 1)) for offset in range(5)]
    assert len({page.docs[0].id for page in pages}) == 5


def test_a_cursor_returns_all_rows(reader):
    page = reader.ft("h").aggregate(rows("tea").sort_by("@price").cursor(count=2, max_idle=1.5))
    assert page.rows == [["price", "4"], ["price", "9"]]
    page = reader.ft("h").aggregate(page.cursor)
    assert (page.rows, page.cursor.cid) == ([["price", "10"]], 0)


def test_resp2_replies(shared_shop):
    with connect(shared_shop, 2) as client:
        assert {line: send(client, line) for line in RESP2_REPLIES} == RESP2_REPLIES
        info = send(client, "FT.INFO h")
    assert info[4:6] == ["index_definition", ["key_type", "HASH", "prefixes", ["h:"], "default_score", "1"]]
    assert info[7][0] == ["identifier", "title", "attribute", "title", "type", "TEXT", "WEIGHT", "2", "SORTABLE"]
    assert info[7][-1][7::2] == ["HNSW", "FLOAT32", 2, "L2", 8, 200]


def test_resp3_replies(shared_shop):
    with connect(shared_shop, 3) as client:
        found = send(client, "FT.SEARCH h * INKEYS 1 h:a WITHSCORES RETURN 1 kind")
        info = client.ft("j").info()
    hit = {"id": "h:a", "score": 0.5, "extra_attributes": {"kind": "drink"}, "values": []}
    assert found == {"attributes": [], "format": "STRING", "results": [hit], "total_results": 1, "warning": []}
    assert info["attributes"][1] == {
        "identifier": "$.kind",
        "attribute": "kind",
        "type": "TAG",
        "SEPARATOR": "",
        "flags": [],
    }
    assert (info["num_docs"], info["indexing"], info["percent_indexed"]) == (5, 0, 1)


def test_errors(reader):
    for line, text in (ERRORS | dict.fromkeys(LEFT_OUT, "is not supported")).items():
        with pytest.raises(redis.ResponseError, match=text):
            send(reader, line)
    assert send(reader, "FT._LIST") == ["h", "j"]
