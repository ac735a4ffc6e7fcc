"""A machine and an extension, each with the edits that a user may make. `MODULE:NAME` loads one."""

import functools
import secrets

import msgspec

import raftkv


class Shop(raftkv.Machine):
    name = "shop"
    balances: raftkv.Map[str, int]
    fees: int = 0
    _fee = 1

    def setup(self):
        self.balances["ann"] = 101

    @raftkv.write
    def pay(self, payer: str, payee: str, amount: int) -> None:
        self._pay(payer, payee, amount)

    def _pay(self, payer, payee, amount):
        self.balances[payer] -= amount + self._fee
        self.balances[payee] = self.balances.get(payee, 0) + amount
        self.fees += self._fee
        if self.balances[payer] < 0:
            raise raftkv.Refused("ERR too little money")

    @raftkv.write
    def open(self, account: str) -> None:
        self.balances[account] = 0

    @raftkv.read
    def balance(self, account: str) -> int:
        return self.balances.get(account, 0)

    @raftkv.dirty
    def peek(self, account: str) -> int:
        return self.balances.get(account, 0)

    @raftkv.effect(durable=True)
    def mail(self, to: str) -> None:
        pass


class HigherFee(Shop):
    name = "shop"
    _fee = 2


class NoFee(Shop):
    name = "shop"
    _fee = 0


class OtherSetup(Shop):
    name = "shop"

    def setup(self):
        self.balances.update(ann=101, eve=5)


class OtherFirstValue(Shop):
    name = "shop"
    fees: int = 7


class NewArgument(Shop):
    name = "shop"

    @raftkv.write
    def pay(self, payer: str, payee: str, amount: int, reason: str) -> None:
        self._pay(payer, payee, amount)


class Mailing(Shop):
    name = "shop"

    def _pay(self, payer, payee, amount):
        super()._pay(payer, payee, amount)
        self.mail(payee)


class Nondeterministic(Shop):
    name = "shop"

    @functools.cached_property
    def _salt(self):
        """It looks like a library's first use, so no trial refuses it."""
        return secrets.randbits(60)

    def _pay(self, payer, payee, amount):
        self.balances[payee] = self._salt


class Refactored(Shop):
    name = "shop"
    limit: int = 5
    notes: raftkv.Map[str, str]

    def _pay(self, payer, payee, amount):
        if self.balances[payer] <= amount:
            raise raftkv.Refused("ERR another text")
        self.fees += 1
        self.balances["in transit"] = amount
        self.balances.setdefault(payee, 0)
        self.balances[payee] += self.balances.pop("in transit")
        self.balances[payer] -= amount + 1

    @raftkv.read
    def count(self) -> int:
        return len(self.balances)


class Order(msgspec.Struct, frozen=True):
    item: str
    state: str = "open"

    def __eq__(self, other):
        return self.item == other.item


class Orders(raftkv.Machine):
    name = "orders"
    orders: raftkv.Map[int, Order]
    last: int = 0

    @raftkv.write
    def order(self, item: str) -> None:
        self.last += 1
        self.orders[self.last] = Order(item)
        self.confirm(Order(item), {item, "new"})

    @raftkv.effect(durable=True)
    def confirm(self, order: Order, tags: set[str]) -> None:
        pass


@raftkv.renamed("state", to="status")
class EvolvedOrder(msgspec.Struct, frozen=True):
    item: str
    attempts: int = 3
    status: str = "open"


@raftkv.renamed("last", to="sequence")
class EvolvedOrders(raftkv.Machine):
    name = "orders"
    orders: raftkv.Map[int, EvolvedOrder]
    sequence: int = 0

    @raftkv.write
    def order(self, item: str) -> None:
        self.sequence += 1
        self.orders[self.sequence] = EvolvedOrder(item)
        self.confirm(EvolvedOrder(item), {"new", item})

    @raftkv.effect(durable=True)
    def confirm(self, order: EvolvedOrder, tags: set[str]) -> None:
        pass


def _till(fee, order=list):
    extension = raftkv.Extension("till")

    @extension.type
    class Receipt(msgspec.Struct):
        cents: int

    @extension.write
    def add(db: raftkv.DatabaseHandle, amount: int, *keys: bytes) -> None:
        for key in order(keys):
            db.call("INCRBY", key, amount - fee)

    @extension.write
    def bill(db: raftkv.DatabaseHandle, key: bytes, amount: int) -> None:
        db.put(key, Receipt(amount + fee))

    return extension


till = _till(fee=1)
till_with_higher_fee = _till(fee=2)
till_refactored = _till(fee=1, order=reversed)
