"""mem0's vector store keeps its memories, although the leader dies."""

from tests.applications.retrieval import (
    COUNT,
    DIMENSIONS,
    about,
    at_any_member,
    embed,
    only_our_members,  # noqa: F401
    text_of,
    write_all,
)


def payload(number):
    created = f"2024-01-01T00:{number:02}:00+00:00"
    return {"data": text_of(number), "hash": "h", "user_id": f"user-{number // 12}", "created_at": created, "n": number}


def numbers(memories):
    return [memory.payload["n"] for memory in memories]


@at_any_member
def test_mem0_vector_store(failover, report):
    from mem0.vector_stores.redis import RedisDB  # reads the settings of its telemetry when it is imported

    first = RedisDB(failover.url, "memories", DIMENSIONS)
    report(
        write_all(failover, lambda number: first.insert([embed(text_of(number))], [payload(number)], [f"m-{number}"]))
    )

    store = RedisDB(failover.url, "memories", DIMENSIONS)  # drops the index, and creates it again
    assert numbers(store.list(top_k=100)[0]) == list(reversed(range(COUNT)))
    assert numbers(store.list({"user_id": "user-0"}, top_k=2)[0]) == [11, 10]
    assert numbers(store.search("tea", embed("tea"), 4)) == about("tea")
    assert numbers(store.search("tea", embed("tea"), 2, {"user_id": "user-1"})) == [12, 18]
    assert sorted(numbers(store.keyword_search("an owl", filters={"user_id": "user-0"}))) == [5, 11]
    store.update("m-0", embed("rain"), {**payload(0), "data": "rain"})
    store.delete("m-1")
    assert store.get("m-0").payload["data"] == "rain"
    assert numbers(store.search("rain", embed("rain"), 2)) == [0, 7]
    assert store.col_info("memories")["num_docs"] == COUNT - 1
    store.reset()
    assert store.list() == [[]]
    store.create_col("more", distance="l2")
    assert store.list_cols() == ["memories", "more"]
    store.delete_col()
    assert store.list_cols() == ["memories"]
