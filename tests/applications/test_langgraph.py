"""LangGraph keeps its checkpoints and its long-term memory, although the leader dies."""

import asyncio
import contextlib
import operator
from typing import Annotated, TypedDict

import pytest
import redis
from langgraph.checkpoint.redis import AsyncRedisSaver, AsyncShallowRedisSaver, RedisSaver, ShallowRedisSaver
from langgraph.graph import START, StateGraph
from langgraph.store.base import GetOp, PutOp
from langgraph.store.redis import AsyncRedisStore, RedisStore
from langgraph.types import Command, Send, interrupt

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

TTL = {"default_ttl": 60, "refresh_on_read": True}
THREADS = 9


class State(TypedDict):
    log: Annotated[list[str], operator.add]


def approval_graph(saver):
    """Two parallel drafts, and then a subgraph that waits for an answer."""
    review = StateGraph(State).add_node("ask", lambda _: {"log": [interrupt("approve?")]}).add_edge(START, "ask")
    graph = StateGraph(State).add_node("draft", lambda name: {"log": [name]}).add_node("review", review.compile())
    graph.add_conditional_edges(START, lambda _: [Send("draft", "one"), Send("draft", "two")])
    return graph.add_edge("draft", "review").compile(checkpointer=saver)


def thread(number, **more):
    return {"configurable": {"thread_id": f"user-{number}:chat", **more}}


@contextlib.contextmanager
def opened(kind, url, **options):
    """Yield a saver or store, and the function that makes it, or a graph with it, synchronous."""
    manager = kind.from_conn_string(url, **options)
    if isinstance(manager, contextlib.AbstractContextManager):
        with manager as made:
            made.setup()
            yield made, lambda target: target
        return
    with asyncio.Runner() as runner:
        made = runner.run(manager.__aenter__())
        try:
            yield made, lambda target: Awaited(runner, target)
        finally:
            runner.run(manager.__aexit__(None, None, None))


@at_any_member
@pytest.mark.parametrize("kind", [RedisSaver, AsyncRedisSaver, ShallowRedisSaver, AsyncShallowRedisSaver])
def test_langgraph_resumes_interrupted_runs(failover, report, kind):
    with opened(kind, failover.url, ttl=TTL) as (saver, synchronous):
        graph = synchronous(approval_graph(saver))

        def begin(number):
            graph.invoke({"log": [text_of(number)]}, thread(number), durability="sync")

        report(write_all(failover, begin, THREADS))

    with opened(kind, failover.url, ttl=TTL) as (saver, synchronous):
        graph, saver = synchronous(approval_graph(saver)), synchronous(saver)
        for number in range(THREADS):
            assert graph.get_state(thread(number)).next == ("review",)
            log = graph.invoke(Command(resume="yes"), thread(number))["log"]
            assert set(log) == {text_of(number), "one", "two", "yes"}
            assert saver.get(thread(number))["channel_values"]["log"] == log
        assert len({each.config["configurable"]["thread_id"] for each in saver.list(None)}) == THREADS
        saver.delete_thread("user-0:chat")
        saver.prune(["user-1:chat"], strategy="delete")
        assert [saver.get_tuple(thread(number)) is None for number in range(3)] == [True, True, False]


@at_a_follower
@pytest.mark.parametrize("kind", [RedisSaver, AsyncRedisSaver])
def test_langgraph_keeps_the_history_of_a_thread(failover, kind):
    config = thread(1, checkpoint_ns="")
    with opened(kind, failover.url, ttl=TTL) as (saver, synchronous), redis.from_url(failover.url) as client:
        echo = StateGraph(State).add_node("echo", lambda _: {"log": ["ok"]}).add_edge(START, "echo")
        graph, saver = synchronous(echo.compile(checkpointer=saver)), synchronous(saver)
        write_all(failover, lambda number: graph.invoke({"log": [text_of(number)]}, config, durability="sync"), 6)

        history = list(graph.get_state_history(config))
        assert [each.metadata["step"] for each in history] == list(range(16, -2, -1))
        assert history[0].values["log"][::2] == [text_of(number) for number in range(6)]
        assert [each.metadata["step"] for each in saver.list(config, limit=2)] == [16, 15]
        assert len(list(saver.list(config, filter={"source": "input"}))) == 6
        assert [each.metadata["step"] for each in saver.list(config, filter={"step": 4})] == [4]
        assert saver.get_tuple(history[1].config).pending_writes[0][1:] == ("log", ["ok"])
        assert {0 < client.ttl(key) <= 3600 for key in client.scan_iter("checkpoint:*")} == {True}

        fork = graph.update_state(history[-3].config, {"log": ["edited"]})
        assert graph.get_state(fork).values["log"] == [text_of(0), "ok", "edited"]
        saver.prune(["user-1:chat"], keep_last=2)
        assert len(list(saver.list(config))) == 2


@at_any_member
@pytest.mark.parametrize("kind", [RedisStore, AsyncRedisStore])
def test_langgraph_store(failover, report, kind):
    index = {"dims": DIMENSIONS, "embed": lambda texts: [embed(text) for text in texts], "fields": ["text"]}
    with opened(kind, failover.url, index=index, ttl=TTL) as (store, synchronous):
        store = synchronous(store)

        def remember(number):
            store.put(("notes", topic_of(number)), f"note-{number}", {"text": text_of(number), "number": number})

        def found(*namespace, **options):
            return [item.value["number"] for item in store.search(namespace, **options)]

        report(write_all(failover, remember))
        assert sorted(found("notes", limit=100)) == list(range(COUNT))
        assert sorted(found("notes", limit=10) + found("notes", offset=10, limit=20)) == list(range(COUNT))
        assert sorted(found("notes", "tea")) == about("tea")
        assert found("notes", query="chess", limit=4) == about("chess")
        assert found("notes", filter={"number": 7}, limit=100) == [7]
        assert store.list_namespaces(prefix=("notes",)) == [("notes", topic) for topic in sorted(TOPICS)]
        assert store.list_namespaces(max_depth=1) == [("notes",)]

        store.put(("notes", "tea"), "note-0", {"text": "owls", "number": 100}, ttl=5)
        assert found("notes", query="owls", limit=1) == [100]
        store.delete(("notes", "tea"), "note-0")
        assert store.get(("notes", "tea"), "note-0") is None
        store.batch([PutOp(("user-1", "a@b"), "x y", {"number": 1}, index=False)])
        items = store.batch([GetOp(("user-1", "a@b"), "x y"), GetOp(("notes", "rain"), "note-7")])
        assert [item.value["number"] for item in items] == [1, 7]
