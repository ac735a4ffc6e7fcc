"""A user's extension, written for 0.5.0. Released data depends on it (`old_extensions.py`), so never change it."""

from dataclasses import dataclass

import raftkv

wallet = raftkv.Extension("wallet")


@wallet.type
@dataclass
class Account:
    cents: int
    notes: list[str]


@wallet.write
def deposit(db: raftkv.DatabaseHandle, key: bytes, cents: int, note: str) -> int:
    account = db.get(key, Account) or Account(0, [])
    db.put(key, Account(account.cents + cents, [*account.notes, note]))
    return account.cents + cents


@wallet.write
def charge(db: raftkv.DatabaseHandle, key: bytes, cents: int) -> int:
    return db.call("HINCRBY", key, "fees", cents)


@wallet.read
def statement(db: raftkv.DatabaseHandle, key: bytes) -> str:
    account = db.get(key, Account)
    return f"{account.cents}: {', '.join(account.notes)}"
