"""The service as a `Machine`. Release 0.10.0 can run it, too."""

import os
from dataclasses import dataclass
from functools import partial

import trio

import raftkv

from .http_client import HttpClient


@dataclass
class Order:
    item: str
    cents: int
    receipt: str = ""


class Shop(raftkv.Machine):
    counters: raftkv.Map[str, int]
    reserved: raftkv.Map[str, int]
    orders: raftkv.Map[str, Order]

    def __init__(self) -> None:
        port = int(os.environ["PROVIDER_PORT"])
        self._provider = HttpClient(partial(trio.open_tcp_stream, "127.0.0.1", port))

    @raftkv.write
    def add(self, name: str, amount: int) -> int:
        self.counters[name] = value = self.counters.get(name, 0) + amount
        return value

    @raftkv.write
    def place(self, order_id: str, item: str, cents: int) -> None:
        self.reserved[item] = self.reserved.get(item, 0) + 1
        self.orders[order_id] = Order(item, cents)
        self.charge(order_id, cents)

    @raftkv.effect(durable=True)
    async def charge(self, order_id: str, cents: int) -> raftkv.Then:
        return raftkv.then(self.paid, order_id, await self._provider.post("/charges", cents, order_id))

    @raftkv.write
    def paid(self, order_id: str, receipt: str) -> None:
        self.orders[order_id].receipt = receipt

    def is_paid(self, order_id: str) -> bool:
        return bool(self.orders[order_id].receipt)

    @raftkv.write(wait_until=is_paid)
    def receipt(self, order_id: str, *, timeout_ms: int | None = None) -> str | None:  # noqa: ARG002
        return self.orders[order_id].receipt

    @raftkv.read
    def reservations(self, item: str) -> int:
        return self.reserved.get(item, 0)
