"""The service on Restate's Python SDK, served by Granian: ``python -m benchmarks.service.restate_app PORT``."""

import asyncio
import os
import sys
from typing import Any

import restate
from granian.server.embed.asyncio import Server

from benchmarks.service.http_client import asyncio_client

provider = asyncio_client(int(os.environ["PROVIDER_PORT"]))


async def add(context: restate.ObjectContext, amount: int) -> int:
    value: int = (await context.get("value") or 0) + amount
    context.set("value", value)
    return value


async def charge(order_id: str, cents: int) -> str:
    return str(await provider.post("/charges", cents, order_id))


async def place(context: restate.WorkflowContext, order: dict[str, Any]) -> str:
    await context.object_call(add, f"reserved-{order['item']}", 1)
    receipt: str = await context.run_typed("charge", charge, order_id=context.key(), cents=order["cents"])
    context.set("order", order | {"receipt": receipt})
    return receipt


if __name__ == "__main__":
    counters, orders = restate.VirtualObject("Counter"), restate.Workflow("Order")
    add = counters.handler()(add)
    orders.main()(place)
    server = Server(
        restate.app([counters, orders]), address="127.0.0.1", port=int(sys.argv[1]), interface="asginl", backlog=1024
    )
    asyncio.run(server.serve())
