"""LlamaIndex's vector store keeps its nodes, although the leader dies.

It needs older versions of redisvl and redis-py than the other libraries, so the Makefile runs this file on its own.
"""

import asyncio

import pytest
from llama_index.core.schema import NodeRelationship, RelatedNodeInfo, TextNode
from llama_index.core.vector_stores import MetadataFilter, MetadataFilters, VectorStoreQuery
from llama_index.vector_stores.redis import RedisVectorStore
from redisvl.index import SearchIndex
from redisvl.schema import IndexSchema

from tests.applications.retrieval import (
    COUNT,
    DIMENSIONS,
    Awaited,
    about,
    at_any_member,
    embed,
    only_our_members,  # noqa: F401
    text_of,
    topic_of,
    write_all,
)

FIELDS = [
    *({"name": name, "type": "tag"} for name in ("id", "doc_id", "topic")),
    {"name": "text", "type": "text"},
    {"name": "number", "type": "numeric"},
    {"name": "vector", "type": "vector", "attrs": {"dims": DIMENSIONS, "algorithm": "flat"}},
]


def node(number):
    return TextNode(
        id_=f"node-{number}",
        text=text_of(number),
        embedding=embed(text_of(number)),
        metadata={"topic": topic_of(number), "number": number},
        relationships={NodeRelationship.SOURCE: RelatedNodeInfo(node_id=f"{topic_of(number)}.txt")},
    )


def where(*comparisons, condition="and"):
    filters = [MetadataFilter(key=key, operator=operator, value=value) for key, operator, value in comparisons]
    return MetadataFilters(filters=filters, condition=condition)


def numbers(nodes):
    return [each.metadata["number"] for each in nodes]


@at_any_member
@pytest.mark.parametrize("is_async", [False, True])
def test_llama_index_vector_store(failover, report, is_async):
    schema = IndexSchema.from_dict({"index": {"name": "nodes", "prefix": "llama"}, "fields": FIELDS})
    made = RedisVectorStore(schema, redis_url=failover.url, overwrite=True)
    with asyncio.Runner() as runner:
        store, writer = (Awaited(runner, made), Awaited(runner, made, "async_")) if is_async else (made, made)

        def nearest(count, filters=None):
            return numbers(store.query(VectorStoreQuery(embed("tea"), count, filters=filters)).nodes)

        report(write_all(failover, lambda number: writer.add([node(number)])))
        assert sorted(numbers(store.get_nodes([f"node-{number}" for number in range(COUNT)]))) == list(range(COUNT))
        assert nearest(4) == about("tea")
        assert nearest(9, where(("topic", "in", ["tea", "rain"]), ("number", ">=", 18))) == [18, 19]
        assert nearest(9, where(("number", "<", 1), ("number", "==", 5), condition="or")) == [0, 5]
        assert sorted(nearest(9, where(("text", "text_match", "owl"), ("topic", "!=", "tea")))) == about("owls")
        store.delete("tea.txt")
        store.delete_nodes(["node-1"])
        store.delete_nodes(filters=where(("number", ">", 3)))
        assert sorted(nearest(COUNT)) == [2, 3]
        made.persist()
        assert SearchIndex.from_existing("nodes", redis_url=failover.url).schema == schema
        writer.delete_index()
        assert not made.index_exists()
        runner.run(made.client.aclose())
