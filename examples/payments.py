"""Card payments, in the style of Python 3.15: aliases, constants, classes further down, and a lazy import.

raftkv dev --temp --machine examples.payments:Payments

redis-cli -p 7001 payment.start 4242 1999      -> an ID, such as 01a2...
redis-cli -p 7002 payment.result ID            -> its receipt, once the provider has answered
redis-cli -p 7003 payment.start 4242 -5        -> ERR cents must be greater than 0
redis-cli -p 7003 payment.paid ID forged       -> ERR unknown command, because only an effect may record a result

`client.invoke(Payments.result, payment)` returns a `Paid`, a `Declined` or None. The provider here declines card 0000.
"""

from dataclasses import dataclass
from typing import Annotated, Final
from uuid import UUID, uuid7
lazy import hashlib

import msgspec

import raftkv

type Positive[T] = Annotated[T, msgspec.Meta(gt=0)]
type Result = Paid | Declined


class Payments(raftkv.Machine):
    FEE_CENTS: Final = 30

    payments: raftkv.Map[UUID, Payment]

    @raftkv.write(name="payment.start")
    def start(self, card: str, cents: Positive[int]) -> UUID:
        """Charge a card, and return the ID of the payment."""
        payment = uuid7()
        self.payments[payment] = Payment(cents + self.FEE_CENTS)
        self.charge(payment, card, cents + self.FEE_CENTS)
        return payment

    @raftkv.read(name="payment.result")
    def result(self, payment: UUID) -> Result | None:
        """How a payment has ended. Null while it is pending."""
        if payment not in self.payments:
            raise raftkv.Refused("there is no such payment")
        return self.payments[payment].result

    @raftkv.effect(durable=True)
    def charge(self, payment: UUID, card: str, cents: int) -> raftkv.Then:
        if card == "0000":
            return raftkv.then(self.declined, payment, "no funds")
        return raftkv.then(self.paid, payment, hashlib.sha256(f"{payment} {cents}".encode()).hexdigest()[:12])

    @raftkv.write(name="payment.paid", private=True)
    def paid(self, payment: UUID, receipt: str) -> None:
        self.payments[payment].result = Paid(receipt)

    @raftkv.write(name="payment.declined", private=True)
    def declined(self, payment: UUID, reason: str) -> None:
        self.payments[payment].result = Declined(reason)


@dataclass
class Payment:
    cents: int
    result: Result | None = None


class Paid(msgspec.Struct, tag=True):
    receipt: str


class Declined(msgspec.Struct, tag=True):
    reason: str
