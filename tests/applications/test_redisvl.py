"""redisvl's indexes, queries, caches, message histories and router, although the leader dies."""

import asyncio
from datetime import UTC, datetime, timedelta

import pytest
from redis.commands.search import reducers
from redisvl.extensions.cache.embeddings import EmbeddingsCache
from redisvl.extensions.cache.llm import SemanticCache
from redisvl.extensions.message_history import MessageHistory, SemanticMessageHistory
from redisvl.extensions.router import Route, SemanticRouter
from redisvl.extensions.router.schema import DistanceAggregationMethod
from redisvl.index import AsyncSearchIndex, SearchIndex
from redisvl.query import (
    AggregateHybridQuery,
    AggregationQuery,
    CountQuery,
    FilterQuery,
    MultiVectorQuery,
    TextQuery,
    Vector,
    VectorQuery,
    VectorRangeQuery,
)
from redisvl.query.filter import Geo, GeoRadius, Num, Tag, Text, Timestamp
from redisvl.redis.utils import array_to_buffer
from redisvl.utils.vectorize import CustomVectorizer

from tests.applications.retrieval import (
    COUNT,
    DIMENSIONS,
    TOPICS,
    Awaited,
    about,
    at_a_follower,
    at_any_member,
    embed,
    only_our_members,  # noqa: F401
    text_of,
    topic_of,
    write_all,
)

START = datetime(2024, 1, 1, 12, tzinfo=UTC)
VECTORS = {"float32": "cosine", "float64": "cosine", "float16": "l2", "bfloat16": "ip"}
FIELDS = [
    {"name": "topic", "type": "tag", "attrs": {"sortable": True}},
    {"name": "owner", "type": "tag", "attrs": {"index_missing": True, "case_sensitive": True}},
    {"name": "text", "type": "text", "attrs": {"weight": 2, "withsuffixtrie": True}},
    {"name": "number", "type": "numeric", "attrs": {"sortable": True}},
    {"name": "written", "type": "numeric"},
    {"name": "place", "type": "geo"},
    *(
        {
            "name": name,
            "type": "vector",
            "attrs": {"dims": DIMENSIONS, "datatype": name, "distance_metric": metric, "algorithm": "hnsw"},
        }
        for name, metric in VECTORS.items()
    ),
]
FILTERS = [
    (Tag("topic") == "tea", lambda n: n % 6 == 0),
    (Tag("topic") == ["tea", "rain"], lambda n: n % 6 < 2),
    (Tag("topic") != "tea", lambda n: n % 6 != 0),
    (Tag("topic") % "tr*", lambda n: n % 6 == 3),
    (Tag("owner") == "A-b c@example.com", lambda n: n % 2),
    (Tag("owner") == "a-b c@example.com", lambda n: False),
    (Tag("owner").is_missing(), lambda n: n % 2 == 0),
    (Num("number") == 3, lambda n: n == 3),
    (Num("number") != 3, lambda n: n != 3),
    ((Num("number") > 3) & (Num("number") <= 6), lambda n: 3 < n <= 6),
    ((Num("number") < 3) | (Num("number") >= 20), lambda n: not 3 <= n < 20),
    (Num("number").between(2, 5, inclusive="left"), lambda n: 2 <= n < 5),
    (Text("text") == "about rain", lambda n: n % 6 == 1),
    (Text("text") != "about rain", lambda n: n % 6 != 1),
    (Text("text") % "che*", lambda n: n % 6 == 2),
    (Text("text") % "*ead", lambda n: n % 6 == 4),
    (Text("text") % "%chass%", lambda n: n % 6 == 2),
    (Text("text") % "owl|tea", lambda n: n % 6 in (0, 5)),
    (Geo("place") == GeoRadius(0, 0, 250, "km"), lambda n: n < 3),
    (Geo("place") != GeoRadius(0, 0, 100, "mi"), lambda n: n > 1),
    (Timestamp("written") > START + timedelta(20), lambda n: n > 20),
    (Timestamp("written").between(START, START + timedelta(2)), lambda n: n < 3),
]


def document(number, storage):
    vector = embed(text_of(number))
    return {
        "topic": topic_of(number),
        "text": text_of(number),
        "number": number,
        "written": (START + timedelta(number)).timestamp(),
        "place": f"{number},0",
        **({"owner": "A-b c@example.com"} if number % 2 else {}),
        **{name: vector if storage == "json" else array_to_buffer(vector, name) for name in VECTORS},
    }


def numbers(results):
    return [int(result["number"]) for result in results]


def vectorizer():
    async def aembed(text, **_options):
        return embed(text)

    return CustomVectorizer(embed, aembed=aembed)


@at_any_member
@pytest.mark.parametrize(
    ("storage", "kind"), [("hash", SearchIndex), ("json", SearchIndex), ("json", AsyncSearchIndex)]
)
def test_redisvl_index(failover, report, storage, kind):
    schema = {"index": {"name": "notes", "prefix": "note", "storage_type": storage}, "fields": FIELDS}
    made = kind.from_dict(schema, redis_url=failover.url)
    with asyncio.Runner() as runner:
        index = made if kind is SearchIndex else Awaited(runner, made, "")
        index.create()
        report(write_all(failover, lambda number: index.load([document(number, storage)], keys=[f"note:{number}"])))
        assert SearchIndex.from_existing("notes", redis_url=failover.url).schema.to_dict() == made.schema.to_dict()
        check_filters(index)
        check_vector_queries(index)
        check_text_queries_and_aggregations(index)
        check_maintenance(index)
        index.disconnect()


def check_filters(index):
    for condition, holds in FILTERS:
        expected = list(filter(holds, range(COUNT)))
        assert numbers(index.query(FilterQuery(condition, ["number"], COUNT, sort_by="number"))) == expected, condition
        assert (
            sorted(numbers(index.query(VectorQuery(embed("tea"), "float32", ["number"], condition, num_results=COUNT))))
            == expected
        )
        assert index.query(CountQuery(condition)) == len(expected)
    pages = index.paginate(FilterQuery(return_fields=["number"], sort_by=("number", "DESC")), page_size=5)
    assert [number for page in pages for number in numbers(page)] == list(reversed(range(COUNT)))


def check_vector_queries(index):
    queries = [VectorQuery(embed("tea"), name, ["number"], dtype=name, num_results=4) for name in VECTORS]
    tea = about("tea")
    assert [numbers(results) for results in index.batch_query(queries)] == [tea, tea, tea, tea[::-1]]
    tuning = {"hybrid_policy": "BATCHES", "batch_size": 5, "ef_runtime": 20}
    tuned = VectorQuery(embed("tea"), "float32", ["number"], Num("number") > 0, num_results=3, **tuning)
    assert numbers(index.query(tuned)) == tea[1:]
    near = VectorRangeQuery(embed("tea"), "float32", ["number"], Num("number") < 18, epsilon=0.1)
    assert numbers(index.query(near)) == tea[:3]
    vectors = [Vector(vector=embed("tea"), field_name=name, dtype=name) for name in ("float32", "float64")]
    assert numbers(index.query(MultiVectorQuery(vectors, ["number"], num_results=4))) == tea


def check_text_queries_and_aggregations(index):
    for scorer in ("BM25STD", "BM25", "TFIDF"):
        query = TextQuery("the rain 13", {"text": 2}, scorer, Num("number") > 1, ["number"], text_weights={"rain": 3})
        best, *others = numbers(index.query(query))
        assert (best, sorted(others)) == (13, [7, 19])
    hybrid = AggregateHybridQuery("13", "text", embed("rain"), "float32", num_results=4, return_fields=["number"])
    assert numbers(index.query(hybrid)) == [13, 1, 7, 19]
    sums = AggregationQuery("*").group_by("@topic", reducers.sum("number").alias("number")).sort_by("@number")
    assert [int(row[3]) for row in index.aggregate(sums).rows] == [sum(about(topic)) for topic in TOPICS]


def check_maintenance(index):
    index.create(overwrite=True)
    assert index.search("@topic:{tea}").total == 4
    assert [result.total for result in index.batch_search(["rain", "snow"])] == [4, 0]
    assert (index.listall(), index.info()["num_docs"]) == (["notes"], COUNT)
    index.update_by_filter(Tag("topic") == "tea", {"topic": "coffee"}, batch_size=3)
    assert index.fetch("18")["topic"] == "coffee"
    index.drop_by_filter(Tag("topic") == "coffee", batch_size=3)
    assert (index.drop_keys(["note:1", "note:2"]), index.drop_documents("3")) == (2, 1)
    index.expire_keys("note:4", 0)
    assert index.clear() == COUNT - 8
    index.load([{"topic": "tea"}], keys=["note:last"], ttl=3600)
    index.delete()
    assert not index.exists()
    assert not index.fetch("last")


@at_a_follower
@pytest.mark.parametrize("is_async", [False, True])
def test_redisvl_caches(failover, is_async):
    fields = [{"name": "number", "type": "numeric"}]
    answers = SemanticCache(vectorizer=vectorizer(), filterable_fields=fields, ttl=3600, redis_url=failover.url)
    vectors = EmbeddingsCache(ttl=3600, redis_url=failover.url)
    texts = [text_of(number) for number in range(COUNT)]
    with asyncio.Runner() as runner:
        if is_async:
            answers, vectors = Awaited(runner, answers), Awaited(runner, vectors)

        def store(number):
            answers.store(texts[number], f"answer {number}", filters={"number": number})
            vectors.set(texts[number], "fixed", embed(texts[number]))

        write_all(failover, store)
        assert [answers.check(text)[0]["response"] for text in texts] == [f"answer {n}" for n in range(COUNT)]
        assert answers.check("snow") == []
        [hit] = answers.check("tea", num_results=5, filter_expression=Num("number") > 12)
        answers.update(hit["key"], metadata={"seen": True})
        assert answers.check(texts[18])[0]["metadata"] == {"seen": True}
        answers.drop(keys=[hit["key"]])
        assert numbers(answers.check("tea", num_results=5)) == [0, 6, 12]
        answers.clear()
        assert answers.check("tea") == []
        answers.delete()

        assert [each["embedding"] for each in vectors.mget(texts, "fixed")] == list(map(embed, texts))
        vectors.mdrop(texts[:2], "fixed")
        assert vectors.mexists(texts[:3], "fixed") == [False, False, True]
        vectors.clear()
        assert vectors.get(texts[2], "fixed") is None
        answers.disconnect()
        vectors.disconnect()


@at_a_follower
def test_redisvl_message_histories(failover):
    plain = MessageHistory("plain", redis_url=failover.url)
    semantic = SemanticMessageHistory("semantic", vectorizer=vectorizer(), redis_url=failover.url)

    def say(number):
        for history in (plain, semantic):
            history.add_message({"role": "system" if number % 2 else "user", "content": text_of(number)})

    write_all(failover, say)
    assert semantic.get_relevant("owls", as_text=True) == [text_of(number) for number in about("owls")]
    for history in (plain, semantic):
        history.store("question", "answer", session_tag="other")
        assert (history.count(), history.count("other")) == (COUNT, 2)
        assert history.messages[0]["content"] == text_of(0)
        assert history.get_recent(COUNT, as_text=True) == [text_of(number) for number in range(COUNT)]
        assert history.get_recent(2, as_text=True, role="user") == [text_of(20), text_of(22)]
        history.drop()
        assert history.get_recent(1, as_text=True) == [text_of(22)]
        history.clear()
        assert history.messages == []
        history.delete()


@at_a_follower
def test_redisvl_router(failover):
    routes = [Route(name=topic, references=[topic], distance_threshold=0.4) for topic in TOPICS]
    router = SemanticRouter("topics", routes, vectorizer(), redis_url=failover.url)
    write_all(failover, lambda number: router.add_route_references(topic_of(number), text_of(number)))
    for method in DistanceAggregationMethod:
        assert [router(topic, aggregation_method=method).name for topic in TOPICS] == list(TOPICS)
    assert router("snow").name is None
    assert {match.name for match in router.route_many("tea and bread", max_k=3)} == {"tea", "bread"}
    assert [len(router.get_route_references(topic)) for topic in TOPICS] == [5] * len(TOPICS)
    assert router.delete_route_references("rain") == 5
    router.remove_route("tea")
    assert [router(topic).name for topic in TOPICS[:3]] == [None, None, "chess"]
    router.clear()
    router.delete()
