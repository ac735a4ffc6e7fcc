"""Two versions of a machine whose schema and checksums releases have recorded. Do not edit them."""

import msgspec

import raftkv


class Account(msgspec.Struct, frozen=True):
    cents: int = 0
    payments: int = 0


class NotedAccount(Account, frozen=True):
    note: str = "none"


class Ledger(raftkv.Machine):
    name = "ledger"
    accounts: raftkv.Map[str, Account]

    @raftkv.write
    def pay(self, owner: str, amount: int) -> None:
        old = self.accounts.get(owner, Account())
        self.accounts[owner] = Account(old.cents - amount - 2, old.payments + 1)


class RefundingLedger(raftkv.Machine):
    name = "ledger"
    version = 2
    accounts: raftkv.Map[str, NotedAccount]

    @raftkv.write
    def pay(self, owner: str, amount: int) -> None:
        fee = 1 if self.context.version >= 2 else 2
        old = self.accounts.get(owner, NotedAccount())
        self.accounts[owner] = NotedAccount(old.cents - amount - fee, old.payments + 1, old.note)

    @raftkv.migrate(version=2)
    def refund(self) -> None:
        for owner, old in list(self.accounts.items()):
            if old.payments > 1:
                self.accounts[owner] = NotedAccount(old.cents + old.payments, old.payments, "refunded")

    @raftkv.read
    def show(self, owner: str) -> str:
        account = self.accounts[owner]
        return f"{account.cents} {account.payments} {account.note}"
