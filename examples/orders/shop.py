"""An order service with a timer, and with effects that record their results. Run these in the checkout:

python -m examples.orders.provider
raftkv dev --temp --machine examples.orders.shop:Shop

redis-cli -p 7001 stock.add tea 10
redis-cli -p 7002 order.place a1 tea 2 500 good                       -> pending
redis-cli -p 7003 order.status a1                                     -> paid
redis-cli -p 7001 order.place a2 tea 2 500 declined                   becomes declined
redis-cli -p 7001 order.place a3 tea 2 500 slow pay_within_ms 500     becomes expired, and then refunded

    pending ──> paid
       ├──────> declined
       └──────> expired ──(the payment arrives after all)──> refunding ──> refunded

Only pending and paid orders hold stock. The client chooses a unique ID for each order, such as a UUID, so it can safely
repeat ORDER.PLACE. That ID is also the idempotency key, so not even a restore of a backup charges an order twice.
"""

import json
from dataclasses import dataclass
from http import HTTPStatus
from http.client import HTTPConnection
from typing import Annotated, Literal
from urllib.parse import quote

import msgspec

import raftkv

Name = Annotated[str, msgspec.Meta(min_length=1, max_length=100)]
Amount = Annotated[int, msgspec.Meta(gt=0, le=10**9)]
Status = Literal["pending", "paid", "declined", "expired", "refunding", "refunded"]


@dataclass
class Order:
    item: str
    count: int
    cents: int
    status: Status = "pending"
    receipt: str = ""


class CardDeclined(Exception):
    pass


def post(address: str, path: str, key: str, body: dict[str, object]) -> str:
    """Call the provider, and return its receipt. This blocks."""
    connection = HTTPConnection(address, timeout=10)
    try:
        connection.request("POST", path, json.dumps(body), {"Idempotency-Key": quote(key)})
        with connection.getresponse() as response:
            if response.status == HTTPStatus.PAYMENT_REQUIRED:
                raise CardDeclined
            if response.status != HTTPStatus.OK:
                raise ConnectionError(f"the provider has answered {response.status}")
            return str(json.load(response)["receipt"])
    finally:
        connection.close()


class Shop(raftkv.Machine):
    replicated_options = ()

    stock: raftkv.Map[str, int]
    orders: raftkv.Map[str, Order]
    unpaid_until: raftkv.Map[str, int]

    def __init__(self, provider: str = "127.0.0.1:8090") -> None:
        self._provider = provider

    @raftkv.write(name="stock.add")
    def add_stock(self, item: Name, count: Amount) -> int:
        """Add to the stock of an item. Returns how many are available."""
        self.stock[item] = self.available(item) + count
        return self.stock[item]

    @raftkv.read(name="stock.available")
    def available(self, item: str) -> int:
        """How many of an item are neither reserved nor sold."""
        return self.stock.get(item, 0)

    @raftkv.write(name="order.place")
    def place(
        self, order_id: Name, item: Name, count: Amount, cents: Amount, card: Name, *, pay_within_ms: Amount = 600_000
    ) -> Status:
        """Reserve stock, and charge the card. Returns the order's status."""
        if (order := self.orders.get(order_id)) is not None:
            if (order.item, order.count, order.cents) != (item, count, cents):
                raise raftkv.Refused("another order has this ID")
            return order.status
        if self.available(item) < count:
            raise raftkv.Refused(f"only {self.available(item)} in stock")
        self.stock[item] = self.available(item) - count
        self.orders[order_id] = Order(item, count, cents)
        self.unpaid_until[order_id] = self.time_ms + pay_within_ms
        self.charge(order_id, cents, card)
        return "pending"

    @raftkv.read(name="order.status")
    def status(self, order_id: str) -> Status | None:
        """The status of an order."""
        return self.orders[order_id].status if order_id in self.orders else None

    @raftkv.timer("unpaid_until")
    def expire(self, order_id: str) -> None:
        self._release(self.orders[order_id], "expired")

    @raftkv.effect(durable=True)
    async def charge(self, order_id: str, cents: int, card: str) -> raftkv.Then:
        """This also runs for an expired order, because only the provider knows whether an earlier attempt succeeded."""
        try:
            receipt = await self._post("/charges", order_id, {"cents": cents, "card": card})
        except CardDeclined:
            return raftkv.then(self.declined, order_id)
        return raftkv.then(self.accepted, order_id, receipt)

    @raftkv.effect(durable=True)
    async def refund(self, order_id: str, receipt: str) -> raftkv.Then:
        await self._post("/refunds", order_id, {"receipt": receipt})
        return raftkv.then(self.refunded, order_id)

    @raftkv.write(name="payment.accepted", private=True)
    def accepted(self, order_id: str, receipt: str) -> None:
        """Record a payment, and refund it if the order has expired."""
        if (order := self.orders.get(order_id)) is None:
            return
        order.receipt = receipt
        if order.status == "pending":
            order.status = "paid"
            del self.unpaid_until[order_id]
        elif order.status == "expired":
            order.status = "refunding"
            self.refund(order_id, receipt)

    @raftkv.write(name="payment.declined", private=True)
    def declined(self, order_id: str) -> None:
        """Record that the card was declined."""
        if self.status(order_id) == "pending":
            self._release(self.orders[order_id], "declined")
            del self.unpaid_until[order_id]

    @raftkv.write(name="payment.refunded", private=True)
    def refunded(self, order_id: str) -> None:
        """Record a refund."""
        if self.status(order_id) == "refunding":
            self.orders[order_id].status = "refunded"

    def _release(self, order: Order, status: Status) -> None:
        order.status = status
        self.stock[order.item] += order.count

    async def _post(self, path: str, key: str, body: dict[str, object]) -> str:
        return await raftkv.offload(post, self._provider, path, key, body)
