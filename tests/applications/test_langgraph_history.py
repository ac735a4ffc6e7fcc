"""LangGraph reads the history of a long chat.

Each turn stores three checkpoints, each with all messages so far, and `get_state_history` fetches them in one search.
So the data and the reply grow with the square of the turns.
"""

import time

import pytest
from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph

from tests.applications.retrieval import only_our_members  # noqa: F401
from tests.applications.test_langgraph import State, opened, thread

TURNS = 500


@pytest.fixture(scope="module")
def sizes():
    """Each member needs several gigabytes."""
    return (1,)


@pytest.mark.own_cluster
@pytest.mark.parametrize(("answer_bytes", "timeout_s"), [(400, None), (4000, 120)], ids=["150 MB", "1.5 GB"])
def test_langgraph_reads_a_history_of_500_turns(running, report, answer_bytes, timeout_s):
    [member] = running.wait_ready()
    url, config, answer = f"redis://127.0.0.1:{member.port}", thread(answer_bytes), "word " * (answer_bytes // 5)
    if timeout_s:
        url += f"?socket_timeout={timeout_s}"
        with member.client() as client:
            client("CONFIG", "SET", "client-query-timeout-ms", 1000 * timeout_s)
    with opened(RedisSaver, url) as (saver, _):
        chat = StateGraph(State).add_node("answer", lambda _: {"log": [answer]}).add_edge(START, "answer")
        graph = chat.compile(checkpointer=saver)
        for turn in range(TURNS):
            graph.invoke({"log": [str(turn)]}, config, durability="sync")
        began = time.monotonic()
        history = list(graph.get_state_history(config))
        report(f"{len(history)} checkpoints in {time.monotonic() - began:.1f} s")
    assert [each.metadata["step"] for each in history] == list(range(3 * TURNS - 2, -2, -1))
    messages = [text for turn in range(TURNS) for text in (str(turn), answer)]
    for turns, state in enumerate(reversed(history[::3]), 1):
        assert state.values["log"] == messages[: 2 * turns]
