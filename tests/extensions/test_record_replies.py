"""A command of an extension can return its dataclass or Struct."""

from dataclasses import dataclass

import msgspec

import raftkv
from raftkv.testing import Harness
from tests.support.extensions import reply_at_version

bank = raftkv.Extension("bank")


class Owner(msgspec.Struct):
    name: str


@bank.type
@dataclass
class Account:
    owners: list[Owner]
    cents: int = 0


@bank.write
def create(db: raftkv.DatabaseHandle, key: bytes, name: str) -> Account:
    account = Account([Owner(name)])
    db.put(key, account)
    return account


def test_the_reply_is_a_map_and_invoke_returns_the_class():
    harness = Harness(extensions=[bank])
    assert harness.call("BANK.CREATE", "key", "ann") == {b"owners": [{b"name": b"ann"}], b"cents": 0}
    assert harness.invoke(create, b"key", "ann") == Account([Owner("ann")])


def test_old_entries_keep_their_error():
    assert "TypeError" in reply_at_version(13, "BANK.CREATE key ann", bank).text
