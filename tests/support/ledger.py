"""An extension with a type of its own. Releases from 0.5.0 on can load this file."""

from dataclasses import dataclass, field

import raftkv

LEDGER = f"{__name__}:ledger"

ledger = raftkv.Extension("ledger")


@ledger.type
@dataclass
class Page:
    numbers: list[int] = field(default_factory=list)


@ledger.write
def add(db: raftkv.DatabaseHandle, key: bytes, number: int) -> int:
    page = db.get(key, Page) or Page()
    page.numbers.append(number)
    db.put(key, page)
    return len(page.numbers)


@ledger.read
def numbers(db: raftkv.DatabaseHandle, key: bytes) -> list[int]:
    return (db.get(key, Page) or Page()).numbers
