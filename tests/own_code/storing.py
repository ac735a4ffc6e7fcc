"""Values that storing would cut, and arguments that violate their validation, each beside its correct twin.

The previous release loads these classes, too.
"""

from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated

import pydantic

import raftkv


@dataclass(frozen=True)
class Payment:
    cents: int


@dataclass(frozen=True)
class Card(Payment):
    last4: str = ""


@dataclass
class Cart:
    items: list[str]

    def __post_init__(self):
        self.history, self.size = [], len(self.items)


class Payments(raftkv.Machine):
    payments: raftkv.Map[str, Payment]
    cards: raftkv.Map[str, Card]
    carts: raftkv.Map[str, Cart]

    @raftkv.read
    def paid(self, key: str) -> str:
        return repr([rows.get(key) for rows in (self.payments, self.cards, self.carts)])

    @raftkv.write
    def store_subclass(self, key: str) -> None:
        self.payments[key] = Card(500, "4242")

    @raftkv.write
    def store_card(self, key: str) -> Card:
        self.cards[key] = Card(500, "4242")
        return self.cards[key]

    @raftkv.write
    def store_attribute(self, key: str) -> None:
        self.carts.setdefault(key, Cart([])).history.append("opened")

    @raftkv.write
    def store_field(self, key: str) -> None:
        self.carts.setdefault(key, Cart([])).items.append("book")

    @raftkv.write
    def charge_untyped(self, key: str) -> None:
        self.payments[key] = Payment(150)
        self.send_untyped(Decimal("1.5"))

    @raftkv.write
    def charge_typed(self, key: str) -> None:
        self.payments[key] = Payment(150)
        self.send_typed(Decimal("1.5"))

    @raftkv.effect(durable=True)
    def send_untyped(self, amount) -> None:
        pass

    @raftkv.effect(durable=True)
    def send_typed(self, amount: Decimal) -> None:
        pass

    @raftkv.write
    def store_validated(self, key: Annotated[str, pydantic.Field(pattern="^[a-z:]+$")]) -> None:
        self.payments[key] = Payment(1)
