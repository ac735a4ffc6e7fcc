"""A command for each of raftkv's own limits, and the data that it needs. All keys have the hash tag {a}."""

from typing import NamedTuple

import raftkv
from raftkv.redis.engine import limits, script_store
from raftkv.redis.extensions import database
from raftkv.redis.handlers import costs, dumping, sort
from raftkv.redis.types.string import lcs
from raftkv.redis.types.zset import geo_search
from tests.redis_machine.casework import MachineClient, words
from tests.support.limits import lower_transaction_limits

STEPS_MAX = 20_000
NUMBERS = " ".join(map(str, range(1000)))

blobs = raftkv.Extension("blobs")
BLOBS = f"{__name__}:blobs"


@blobs.type
class Blob:
    def __init__(self, size):
        self.size = size

    def to_chunks(self):
        return [bytes(self.size)]

    @classmethod
    def from_chunks(cls, chunks, version):
        return cls(len(chunks[0]))


@blobs.write(name="blobs.store")
def store(db: raftkv.DatabaseHandle, count_key: bytes, key: bytes, size: int) -> None:
    db.call("PUBLISH", "channel", "stored")
    db.call("INCR", count_key)
    db.put(key, Blob(size))


@blobs.write(name="blobs.call")
def call(db: raftkv.DatabaseHandle, name: str, count_key: bytes, *keys: bytes) -> None:
    db.call("INCR", count_key)
    db.call(name, *keys)


def lower_limits(monkeypatch):
    lower_transaction_limits(monkeypatch)
    monkeypatch.setattr(script_store, "SCRIPTS_BYTES_MAX", 5000)
    monkeypatch.setattr(database, "VALUE_BYTES_MAX", 1000)
    monkeypatch.setattr(dumping, "DUMPED_BYTES_MAX", 1000)
    monkeypatch.setattr(limits, "RESTORED_MEMBERS_MAX", -1000)
    monkeypatch.setattr(limits, "REPEATED_COST_MAX", 2000)
    monkeypatch.setattr(sort, "_LONG_BYTES_MAX", 10_000)
    monkeypatch.setattr(lcs, "_FIRST_BYTES_MAX", 1000)
    monkeypatch.setattr(costs, "CLAIMED_IDS_MAX", 2)
    monkeypatch.setattr(geo_search, "REPEATED_COST_MAX", 0)
    monkeypatch.setattr(geo_search, "_EDGES_PER_UNIT", 1)


DATA = [
    words(line)
    for line in (
        f"SADD {{a}}set {NUMBERS}",
        "SADD {a}names " + NUMBERS.replace(" ", "x x") + " " + NUMBERS.replace(" ", "y y"),
        "SETRANGE {a}long 99999 x",
        "SETRANGE {a}medium 2000 x",
        "RPUSH {a}list long",
        "XGROUP CREATE {a}stream group 0 MKSTREAM",
        "GEOADD {a}places 1 1 here",
    )
]


class Limit(NamedTuple):
    """commands: what a transaction queues. text: a part of the error."""

    commands: list[list[bytes]]
    text: str


def script(text, *keys):
    return [b"EVAL", text.encode(), b"%d" % (1 + len(keys)), b"{a}count", *keys]


def _payload():
    client = MachineClient()
    client.call(b"RPUSH", b"list", b"1", b"2")
    return client.call(b"DUMP", b"list")


OF_LUA = {
    "steps": ("while true do end", "steps (script-steps-max)"),
    "calls": ("local function f() f() end f()", "at most 400 calls"),
    "calls in a coroutine": ("local function f() f() end coroutine.wrap(f)()", "at most 400 calls"),
    "result": ("local t = {} t[1] = t return t", "at most 100 levels"),
}
"""Name -> the end of a script, and a part of its error."""

TOO_MUCH_MEMORY = script("redis.call('INCR', KEYS[1]) local s = ('x'):rep(1e6) while true do local _ = s .. 'y' end")
"""With STEPS_MAX, its steps would end first."""

OF_COMMANDS = {
    "repeated work": Limit([words("ZUNIONSTORE {a}union 5" + " {a}set" * 5)], "repeat too much work"),
    "pattern": Limit([[*words("SSCAN {a}set 0 MATCH"), b"?" * 9000]], "pattern is too long"),
    "JSON": Limit([[*words("JSON.SET {a}document"), b"$" + b".a" * 3000, b"1"]], "at most 4096 bytes"),
    "extension value": Limit([words("BLOBS.STORE {a}stored {a}blob 2000")], "cannot store a value"),
    "DUMP": Limit([words("DUMP {a}long")], "too long for DUMP"),
    "RESTORE": Limit([[*words("RESTORE {a}restored 0"), _payload()]], "Bad data format"),
    "SORT": Limit([words("SORT {a}list BY nosort GET {a}* STORE {a}sorted")], "look up are too long"),
    "LCS": Limit([words("LCS {a}medium {a}none")], "Insufficient memory"),
    "XCLAIM": Limit([words("XCLAIM {a}stream group me 0 1 2 3")], "at most 2 IDs"),
    "GEOSEARCH": Limit([words("GEOSEARCH {a}places BYPOLYGON 3 0 0 3 0 0 3")], "corners are too many"),
}

OF_TRANSACTIONS = {
    **OF_COMMANDS,
    **{name: Limit([script(end)], text) for name, (end, text) in OF_LUA.items()},
    "shared steps": Limit([script(f"for _ = 1, {STEPS_MAX // 3} do end")] * 4, "script-steps-max"),
    "read-only script": Limit([[b"EVAL_RO", *script("while true do end")[1:]]], "script-steps-max"),
    "unforeseen work": Limit(
        [script("redis.call('COPY', '{a}set', '{a}new')"), *[words("SUNIONSTORE {a}copy {a}new")] * 500],
        "transaction is too much work",
    ),
    "reads": Limit([words("SORT_RO {a}set")] * 100, "reads of the transaction are too much work"),
    "replies": Limit([words("SMEMBERS {a}names")] * 200, "replies are too large"),
}


def calling(argv):
    """Return a script that writes, and then calls this command."""
    return [*script("redis.call('INCR', KEYS[1]) return redis.call(unpack(ARGV))"), *argv]


OF_SCRIPTS = {
    **{name: Limit([calling(argv)], text) for name, ([argv], text) in OF_COMMANDS.items()},
    **{name: Limit([script(f"redis.call('INCR', KEYS[1]) {end}")], text) for name, (end, text) in OF_LUA.items()},
}
"""Each writes before it meets its limit."""
