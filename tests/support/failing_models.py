"""A machine that 0.6.0 to 0.8.0 import, although they roll back its writes with a Pydantic model."""

from dataclasses import dataclass

import pydantic

import raftkv


class Receipt(pydantic.BaseModel):
    number: int


@dataclass(kw_only=True)
class Letter:
    receipt: Receipt | None = None
    to: str


class Receipts(raftkv.Machine):
    count: int = 0

    @raftkv.write
    def reply(self) -> Receipt:
        self.count += 100
        return Receipt(number=self.count)

    @raftkv.write
    def mail(self, with_receipt: bool) -> None:
        self.count += 10 if with_receipt else 1
        self.send(Letter(to="ann", receipt=Receipt(number=self.count) if with_receipt else None))

    @raftkv.read
    def total(self) -> int:
        return self.count

    @raftkv.effect(durable=True)
    def send(self, letter: Letter) -> None:
        pass
