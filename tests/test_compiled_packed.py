"""Small collections are packed, and nobody can tell (`raftkv/redis/engine/packed.py`)."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from raftkv.redis.engine import database
from raftkv.redis.engine.packed import packed_from
from raftkv.redis.engine.values import Packed
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import MachineClient, words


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
        ("hset k a 1", "hkeys k"),
        ("sadd k a", "sscan k 0"),
        ("zadd k 1 a 2 b", "zrank k a"),
        ("rpush k a", "lindex k 0"),
    ],
)
def test_only_the_collections_used_last_are_unpacked(write: str, read: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "UNPACKED_KEYS_MAX", 10)
    client = MachineClient()
    for line in (write, read):
        for number in range(100):
            client.call(*words(line.replace(" k", f" k{number}")))
    assert unpacked_in(client.machine) == 10
    assert client.call(b"memory", b"usage", b"k98") == client.call(b"memory", b"usage", b"k10")
    client.machine.restore(iter(list(client.machine.snapshot())))
    assert unpacked_in(client.machine) == 0


def test_commands_about_keys_unpack_nothing() -> None:
    client = MachineClient()
    client.call(*words("hset h a 1"))
    for line in ("exists h", "type h", "expire h 9", "ttl h", "persist h", "mget h", "scan 0", "memory usage h"):
        client.call(*words(line))
    assert unpacked_in(client.machine) == 0


def test_collections_that_one_command_has_used_together_are_packed_again(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "UNPACKED_KEYS_MAX", 10)
    client, keys = MachineClient(), [b"%d" % number for number in range(100)]
    for key in keys:
        client.call(b"sadd", key, b"a")
    client.call(b"sunion", *keys[:40])
    assert unpacked_in(client.machine) == 40
    for key in keys[40:]:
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
