"""Small collections are packed, and nobody can tell (`raftkv/redis/engine/packed.py`)."""

from __future__ import annotations

import os
import subprocess
import sys
from itertools import product
from pathlib import Path

import pytest

from raftkv.commands.replies import Error
from raftkv.redis.engine import database, packed
from raftkv.redis.engine.packed import packed_from, unpacked
from raftkv.redis.engine.values import Packed
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import MachineClient, context, words


def test_both_forms_give_the_same_replies_digests_and_snapshots() -> None:
    packing, plain = (
        subprocess.run(
            [sys.executable, "-m", "tests.redis_machine.both_forms", "1"],
            cwd=Path(__file__).parents[1],
            env=os.environ | {"RAFTKV_PURE": pure},
            stdout=subprocess.PIPE,
            check=True,
        ).stdout.splitlines()
        for pure in ("0", "1")
    )
    assert len(plain) > 10_000
    for one, other in zip(packing, plain, strict=True):
        assert one == other


def unpacked_in(machine: RedisMachine) -> int:
    return sum(type(value) is not Packed for value in machine.keyspace.databases[0].values.values())


@pytest.mark.parametrize(
    ("write", "read"),
    [
        ("hset k a 1", "hrandfield k 1"),
        ("sadd k a", "sscan k 0"),
        ("zadd k 1 a 2 b", "zcount k 1 2"),
        ("rpush k a", "lpos k a"),
    ],
)
def test_only_the_collections_used_last_are_unpacked(write: str, read: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "UNPACKED_KEYS_MAX", 10)
    client = MachineClient()
    for lines in ([write], [read, read]):
        for number, line in product(range(100), lines):
            client.call(*words(line.replace(" k", f" k{number}")))
    assert unpacked_in(client.machine) == 10
    assert client.call(b"memory", b"usage", b"k98") == client.call(b"memory", b"usage", b"k10")
    client.machine.restore(iter(list(client.machine.snapshot())))
    assert unpacked_in(client.machine) == 0


def test_a_collection_stays_packed_until_it_is_read_again() -> None:
    client = MachineClient()
    client.call(b"rpush", b"k", b"a")
    assert [(client.call(b"lpos", b"k", b"a"), unpacked_in(client.machine)) for _ in range(2)] == [(0, 0), (0, 1)]


@pytest.mark.parametrize("is_overdue", [False, True])
@pytest.mark.parametrize(
    "lines",
    [
        "exists h; type h; expire h 9; ttl h; persist h; mget h; scan 0; memory usage h; randomkey",
        "get h; incr h; setnx h 1; set h 1 nx; msetnx h 1; llen h; sadd h a; xlen h",
        "hget h a; hkeys h; hvals h; hstrlen h a; hscan h 0; hscan h 0 count 5; httl h fields 1 a; lrange l 0 0",
        "hrandfield h; lindex l -1; zrank z a; zrevrank z a; zrange z 0 0 rev withscores; zrevrange z 0 -1",
    ],
    ids=["about keys", "of other types", "usual reads", "more usual reads"],
)
def test_commands_that_unpack_nothing(lines: str, is_overdue: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 0)
    client = MachineClient()
    for line in ("hset h a 1", "rpush l a", "zadd z 1 a", "rpush ended a", "pexpire ended 1"):
        client.call(*words(line))
    client.advance(int(is_overdue))
    for line in lines.split("; "):
        client.call(*words(line))
        client.call(b"eval", b"return redis.pcall(unpack(ARGV))", b"0", *words(line))
    assert unpacked_in(client.machine) == 0


def with_sorted_sets(keys: int) -> MachineClient:
    """Return a client whose keys "1", "2" and so on have 32 members each."""
    client, pairs = MachineClient(), [b"%d" % (number // 2) for number in range(64)]
    client.call(b"zadd", b"1", *pairs)
    client.call(b"eval", b"for i = 2, ARGV[1] do redis.call('copy', 1, i) end", b"0", b"%d" % keys)
    return client


def steps_of(client: MachineClient, version: int, *argv: bytes) -> int:
    client.index += 1
    entry = context(client.index)
    entry.version = version
    [reply] = client.machine.handle_write(entry, [list(argv)])
    assert not isinstance(reply, Error)
    return client.machine.keyspace.budget.units


def test_a_script_pays_for_small_collections_only_if_it_goes_through_many() -> None:
    client, script = with_sorted_sets(1100), b"for i = 1, 2200 do redis.call(ARGV[1], i % ARGV[2] + 1, 'a') end"
    client.call(b"script", b"load", script)

    def added_steps(command: str, keys: int) -> int:
        first, other = (
            steps_of(client, 11, b"eval", script, b"0", command.encode(), b"%d" % each) for each in (1, keys)
        )
        return other - first

    assert added_steps("zrank", 100) == added_steps("zscore", 1100) == 0
    assert added_steps("zrank", 1000) == 32 * 900
    assert added_steps("zrank", 1100) > 32 * 1800


def test_old_entries_pay_nothing_for_small_collections() -> None:
    client, keys = with_sorted_sets(200), [b"%d" % number for number in range(201)]
    script = b"for i = 1, 200 do redis.call('zrank', i, 'a') end"
    for argv in ([b"eval", script, b"0"], [b"zinterstore", b"target", b"201", *keys]):
        assert steps_of(client, 10, *argv) < 32 * 100 <= steps_of(client, 11, *argv)


def test_a_key_that_a_command_names_again_is_not_unpacked_each_time(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (database, packed):
        monkeypatch.setattr(module, "UNPACKED_KEYS_MAX", 1)
    client, seen = with_sorted_sets(5), []
    monkeypatch.setattr(database, "unpacked", lambda value: seen.append(value) or unpacked(value))
    client.call(b"zdiff", b"100", *[b"1", b"2", b"3", b"4", b"5"] * 20)
    assert 0 < len(seen) <= 5 + 2


def test_collections_that_one_command_has_used_together_are_packed_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "UNPACKED_KEYS_MAX", 10)
    client, keys = MachineClient(), [b"%d" % number for number in range(100)]
    for key in keys:
        client.call(b"sadd", key, b"a")
    client.call(b"sunion", *keys[:40] * 2)
    assert unpacked_in(client.machine) == 40
    for key in keys[40:] * 2:
        client.call(b"srandmember", key)
    assert unpacked_in(client.machine) == 10


@pytest.mark.parametrize(
    ("type_name", "pieces"),
    [
        ("string", [b"a"]),
        ("list", []),
        ("list", [b"a"] * 65),
        ("list", [b"a" * 256]),
        ("list", [b"a" * 255] * 8 + [b""]),
        ("set", [b"intset"]),
        ("set", [b"unknown", b"a"]),
        ("hash", [b"listpack", b"field without value"]),
    ],
)
def test_other_pieces_are_not_packed(type_name: str, pieces: list[bytes]) -> None:
    assert packed_from(type_name, pieces) is None
