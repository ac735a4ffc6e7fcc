"""The state machine of `benchmarks.ledger`: dataclasses with a Decimal, a datetime and an enum, and an index."""

from dataclasses import dataclass, replace
from datetime import UTC, datetime
from decimal import Decimal
from enum import StrEnum

import raftkv


class Status(StrEnum):
    POSTED = "posted"
    VOID = "void"


@dataclass(frozen=True)
class Account:
    balance: Decimal = Decimal(0)
    transfers: int = 0


@dataclass(frozen=True)
class Transfer:
    source: str
    target: str
    amount: Decimal
    at: datetime
    status: Status = Status.POSTED


class Ledger(raftkv.Machine):
    accounts: raftkv.Map[str, Account]
    transfers: raftkv.Map[int, Transfer]
    by_account: raftkv.Map[tuple[str, int], bool]
    count: int = 0

    @raftkv.write
    def transfer(self, source: str, target: str, amount: Decimal) -> int:
        for name, change in ((source, -amount), (target, amount)):
            old = self.accounts.get(name) or Account()
            self.accounts[name] = replace(old, balance=old.balance + change, transfers=old.transfers + 1)
        self.count += 1
        at = datetime.fromtimestamp(self.context.date_ms / 1000, UTC)
        self.transfers[self.count] = Transfer(source, target, amount, at)
        self.by_account[source, self.count] = True
        return self.count

    @raftkv.read
    def size(self) -> int:
        return self.count
