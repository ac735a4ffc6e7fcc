"""A LangGraph run that resumes from its last checkpoint after the leader was killed. It needs no model or network::

pip install langgraph langgraph-checkpoint-redis
python -m examples.agent
"""

import operator
from collections.abc import Callable
from typing import Annotated, Any, TypedDict

from langgraph.checkpoint.redis import RedisSaver
from langgraph.graph import START, StateGraph
from langgraph.types import Command, interrupt

from raftkv.testing import EmbeddedCluster


class Order(TypedDict):
    steps: Annotated[list[str], operator.add]


def step(name: str) -> Callable[[Order], Order]:
    def execute(_order: Order) -> Order:
        print(f"step: {name}")
        return {"steps": [name]}

    return execute


def approve(_order: Order) -> Order:
    return {"steps": [interrupt("Ship this order?")]}


def run(address: str, request: object) -> Any:
    """Run until the next question or the end. All state comes from the cluster, as in a newly started worker."""
    graph = StateGraph(Order).add_sequence([("charge", step("charged")), approve, ("ship", step("shipped"))])
    graph.add_edge(START, "charge")
    with RedisSaver.from_conn_string(f"redis://{address}") as saver:
        saver.setup()
        config = {"configurable": {"thread_id": "order-1"}}
        return graph.compile(checkpointer=saver).invoke(request, config, durability="sync")


def main() -> None:
    with EmbeddedCluster(size=3) as cluster:
        leader = cluster.leader()
        run(cluster.addresses[leader - 1], {"steps": []})
        print("killing the leader while the order waits for approval")
        cluster.kill(leader)
        order = run(cluster.addresses[cluster.leader() - 1], Command(resume="approved"))
        print("finished:", ", ".join(order["steps"]))


if __name__ == "__main__":
    main()
