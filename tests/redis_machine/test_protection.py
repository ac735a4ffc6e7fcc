"""BLESS. Redis has it from 8.12 on. test_eviction.py shows its effect."""

import pytest

from raftkv.commands.refusals import NO_SUCH_KEY
from raftkv.commands.replies import OK, Error
from raftkv.redis.engine import database
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import SYNTAX, MachineClient, arity, cases, error, words

FLAGS = [b"NO-EVICT"]
PROTECTED = [("SET a 1", OK), ("BLESS SET a NO-EVICT", 1)]

CASES = cases(
    {
        "BLESS SET and CLEAR tell whether the key has changed": [
            *PROTECTED,
            ("bless set a no-evict", 0),
            ("BLESS GET a", FLAGS),
            ("BLESS SCAN 0 NO-EVICT", [b"0", [b"a"]]),
            ("BLESS CLEAR a NO-EVICT", 1),
            ("BLESS CLEAR a NO-EVICT", 0),
            ("BLESS GET a", []),
            ("BLESS SCAN 0 NO-EVICT COUNT 5", [b"0", []]),
        ],
        "BLESS refuses": [
            ("BLESS SET none NO-EVICT", NO_SUCH_KEY),
            ("BLESS CLEAR none NO-EVICT", NO_SUCH_KEY),
            ("BLESS GET none", NO_SUCH_KEY),
            ("BLESS SET none OTHER", SYNTAX),
            ("BLESS SET none", arity("bless|set")),
            ("BLESS SCAN x NO-EVICT", error("invalid cursor")),
            ("BLESS SCAN 0 OTHER", SYNTAX),
            ("BLESS SCAN 0 NO-EVICT COUNT", SYNTAX),
        ],
        "a key stays protected while it exists": [
            *PROTECTED,
            ("SET a 2 EX 100", OK),
            ("SADD s x", 1),
            ("SUNIONSTORE a s", 1),
            ("BLESS GET a", FLAGS),
            ("SREM a x", 1),
            ("SET a 3", OK),
            ("BLESS GET a", []),
        ],
        "RENAME, COPY and MOVE give the target the protection of the source": [
            *PROTECTED,
            ("RENAME a b", OK),
            ("COPY b c", 1),
            ("MOVE b 1", 1),
            ("BLESS SCAN 0 NO-EVICT", [b"0", [b"c"]]),
            ("SET plain 1", OK),
            ("RENAME plain c", OK),
            ("BLESS GET c", []),
            ("SWAPDB 0 1", OK),
            ("BLESS SCAN 0 NO-EVICT", [b"0", [b"b"]]),
            ("FLUSHDB", OK),
            ("SET b 1", OK),
            ("BLESS GET b", []),
        ],
    }
)


def protected_keys(count):
    client, keys = MachineClient(), [b"%d" % number for number in range(count)]
    for key in keys:
        client.call(b"SET", key, b"1", b"PX", b"10")
        client.call(b"BLESS", b"SET", key, b"NO-EVICT")
    return client, keys


@pytest.mark.parametrize("swept", [0, 1000])
@pytest.mark.parametrize("line", ["SET 0 2", "MSET 0 2", "APPEND 0 2", "SADD 0 x", "SETEX 0 9 2"])
def test_the_protection_expires_with_the_key(monkeypatch, swept, line):
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", swept)
    client, _ = protected_keys(2)
    client.advance(10)
    client.call(*words(line))
    assert client.call(*words("BLESS SCAN 0 NO-EVICT")) == [b"0", []]


def test_a_snapshot_and_the_hash_have_the_protection():
    client, keys = protected_keys(300)
    restored = RedisMachine()
    restored.restore(iter(list(client.machine.snapshot())))
    assert restored.state_hash() == client.machine.state_hash()
    client.call(*words("BLESS CLEAR 7 NO-EVICT"))
    assert restored.state_hash() != client.machine.state_hash()
    client.machine, cursor, found = restored, None, []
    while cursor != b"0":
        cursor, page = client.call(b"BLESS", b"SCAN", cursor or b"0", b"NO-EVICT", b"COUNT", b"50")
        assert len(page) < 100
        found += page
    assert sorted(found) == sorted(keys)
    assert restored.info()["Stats"]["blessed_keys"] == "300"


def test_no_key_is_protected_before_all_shards_can_take_it():
    client = MachineClient()
    client.call(*words("SET a 1"))
    client.machine.keyspace.cluster_version = 19
    assert isinstance(client.call(*words("BLESS SET a NO-EVICT")), Error)
    assert client.call(*words("BLESS GET a")) == []
