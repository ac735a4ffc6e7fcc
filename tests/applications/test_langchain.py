"""langchain-redis keeps its documents, cached answers and chat history, although the leader dies."""

import pytest
from langchain_core.embeddings import Embeddings
from langchain_core.outputs import Generation
from langchain_redis import RedisCache, RedisChatMessageHistory, RedisSemanticCache, RedisVectorStore
from redisvl.query.filter import Num, Tag

from tests.applications.retrieval import (
    COUNT,
    about,
    at_a_follower,
    at_any_member,
    embed,
    only_our_members,  # noqa: F401
    text_of,
    topic_of,
    write_all,
)


class FixedEmbeddings(Embeddings):
    def embed_documents(self, texts):
        return [embed(text) for text in texts]

    def embed_query(self, text):
        return embed(text)


def numbers(documents):
    return [int(document.page_content.split()[1]) for document in documents]


@at_any_member
@pytest.mark.parametrize("storage", ["hash", "json"])
def test_langchain_vector_store(failover, report, storage):
    schema = [{"name": "topic", "type": "tag"}, {"name": "number", "type": "numeric"}]
    options = {"redis_url": failover.url, "storage_type": storage}
    store = RedisVectorStore(FixedEmbeddings(), index_name="notes", metadata_schema=schema, ttl=3600, **options)

    def add(number):
        store.add_texts([text_of(number)], [{"topic": topic_of(number), "number": number}], keys=[str(number)])

    report(write_all(failover, add))
    assert numbers(store.get_by_ids([str(number) for number in range(COUNT)])) == list(range(COUNT))
    assert numbers(store.similarity_search("tea", k=COUNT, sort_by="number")) == list(range(COUNT))
    assert numbers(store.as_retriever().invoke("tea")) == about("tea")
    assert numbers(store.similarity_search_by_vector(embed("rain"), return_all=True)) == about("rain")
    assert numbers(store.similarity_search("tea", k=10, distance_threshold=0.2)) == about("tea")
    assert numbers(store.similarity_search("tea", filter=(Tag("topic") == "owls") & (Num("number") < 6))) == [5]
    [(document, distance)] = store.similarity_search_with_score(text_of(7), k=1)
    assert (document.metadata["topic"], distance) == ("rain", pytest.approx(0, abs=1e-6))
    varied = store.max_marginal_relevance_search("tea and bread", k=2)
    assert {topic_of(number) for number in numbers(varied)} == {"tea", "bread"}
    assert store.delete(["0", "6"])
    reopened = RedisVectorStore.from_existing_index("notes", FixedEmbeddings(), **options)
    assert numbers(reopened.similarity_search("tea", k=2)) == [12, 18]


@at_a_follower
def test_langchain_caches_and_chat_history(failover):
    exact, semantic = RedisCache(failover.url, ttl=3600), RedisSemanticCache(FixedEmbeddings(), failover.url)
    resp2_url = f"{failover.url}?protocol=2"  # the history cannot read FT.INFO in RESP3, the default of redis-py 8
    history, other = (RedisChatMessageHistory(name, resp2_url, ttl=3600) for name in ("chat-1", "chat-2"))
    other.add_ai_message("tea")

    def chat(number):
        history.add_user_message(text_of(number))
        for cache in (exact, semantic):
            cache.update(text_of(number), "model", [Generation(text=str(number))])

    write_all(failover, chat)
    assert (exact.lookup("rain", "model"), semantic.lookup("rain", "model")[0].text) == (None, "1")
    for cache in (exact, semantic):
        assert [int(cache.lookup(text_of(number), "model")[0].text) for number in range(COUNT)] == list(range(COUNT))
        cache.clear()
        assert cache.lookup(text_of(0), "model") is None
    assert [message.content for message in history.messages] == [text_of(number) for number in range(COUNT)]
    assert {each["content"] for each in history.search_messages("tea")} == set(map(text_of, about("tea")))
    history.clear()
    assert (len(history), len(other)) == (0, 1)
    history.delete()
