"""Small collections are packed, and nobody can tell (`raftkv/redis/engine/packed.py`)."""

from __future__ import annotations

import gc
import os
import subprocess
import sys
from itertools import product
from math import inf
from pathlib import Path
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.commands.replies import Error
from raftkv.redis.engine import database
from raftkv.redis.engine.packed import packed, packed_from, unpacked
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Packed
from raftkv.redis.machine import RedisMachine
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.list.value import List
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.zset.value import NameRange, ScoreRange, SortedSet
from tests.redis_machine.casework import MachineClient, context, words

pytestmark = pytest.mark.slow


@pytest.mark.long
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
    return sum(not isinstance(value, Packed) for value in machine.keyspace.databases[0].values.values())


@pytest.mark.parametrize(
    "lines",
    [
        "hset k a 1; hincrbyfloat k a 1",
        "sadd k a b; spop k",
        "zadd k 1 a 2 b; zpopmin k",
        "rpush k a; lset k 0 b",
    ],
)
def test_only_the_collections_used_last_are_unpacked(lines: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "UNPACKED_KEYS_MAX", 10)
    client = MachineClient()
    for line, number in product(lines.split("; "), range(100)):
        client.call(*words(line.replace(" k", f" k{number}")))
    client.advance(0)
    assert unpacked_in(client.machine) == 10
    assert client.call(b"memory", b"usage", b"k98") == client.call(b"memory", b"usage", b"k10")
    client.machine.restore(iter(list(client.machine.snapshot())))
    assert unpacked_in(client.machine) == 0


@pytest.mark.parametrize("is_overdue", [False, True])
@pytest.mark.parametrize(
    "lines",
    [
        "exists h; type h; expire h 9; ttl h; persist h; mget h; scan 0; memory usage h; randomkey",
        "get h; incr h; setnx h 1; set h 1 nx; msetnx h 1; llen h; sadd h a; xlen h",
        "hget h a; hkeys h; hvals h; hstrlen h a; hscan h 0; hscan h 0 count 5; httl h fields 1 a; lrange l 0 0",
        "hrandfield h; lindex l -1; zrank z a; zrevrank z a; zrange z 0 0 rev withscores; zrevrange z 0 -1",
        "lpos l a; sscan s 0; zcount z 1 2; zinter 2 z s; hrandfield h -3; object encoding h; dump z; sort s",
        "hset h b 1; hincrby h b 1; hdel h b; sadd s b; srem s b; zadd z nx 1 b; zincrby z 1 b; lpush l b; rpop l",
    ],
    ids=["about keys", "of other types", "usual reads", "more usual reads", "other reads", "usual writes"],
)
def test_commands_that_unpack_nothing(lines: str, is_overdue: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "SWEEP_KEYS_MAX", 0)
    client = MachineClient()
    for line in ("hset h a 1", "rpush l a", "zadd z 1 a", "sadd s a", "rpush due a", "pexpire due 1"):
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


def test_moving_elements_unpacks_only_a_list_that_is_full() -> None:
    client, elements = MachineClient(), [b"%d" % number for number in range(300)]
    for element in elements:
        client.call(b"rpush", b"source", element)
        client.call(*words("lmove source target left right"))
        assert int(element) > 5 or unpacked_in(client.machine) == 0
    assert unpacked_in(client.machine) == 1
    assert list(client.call(*words("lrange target 0 -1"))) == elements


def test_nothing_is_packed_while_a_command_runs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "UNPACKED_KEYS_MAX", 0)
    client = MachineClient()
    for line in ("rpush a 1 2", "rpush b 3", "lmovem a b left left count 1 obo"):
        client.call(*words(line))
    assert unpacked_in(client.machine) == 2
    client.advance(0)
    assert unpacked_in(client.machine) == 0
    assert [client.call(b"lrange", key, b"0", b"-1") for key in (b"a", b"b")] == [[b"2"], [b"1", b"3"]]


def test_a_script_does_not_unpack_a_whole_database(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(database, "UNPACKED_KEYS_MAX", 10)
    client = with_sorted_sets(100)
    client.call(b"eval", b"for i = 1, 100 do redis.call('zpopmin', i) end", b"0")
    assert 10 <= unpacked_in(client.machine) <= 11


STRINGS = st.sampled_from([b"", b"\0", b"a", b"ab", b"b\xff", b"1", b"-5", b"x" * 65, b"y" * 255, b"z" * 256])
NAMES = STRINGS | st.integers(0, 99).map(lambda number: b"%d" % number)
SCORES = st.sampled_from([0.0, -0.0, 1.0, -1.5, inf, -inf])
SIZES = st.sampled_from([0, 3, 64, 512])


def seen_of(value: Any, name: bytes, seed: int) -> str:
    """Return the results of all methods that read. The text tells 0.0 from -0.0."""
    first, end = sorted(Random(seed).sample(range(len(value) + 1), 2))
    seen = [len(value), value.encoding, [*value.pieces()], [*value.digest_parts()], [*value.copy().pieces()]]
    if value.type_name == "list":
        elements = value.elements
        places = [[*elements.places_of(name, end, from_right=each)] for each in (False, True)]
        return repr([seen, [*elements], elements.get(first), elements.range(first, end), places])
    members = value.members
    seen += [[*members], [*members.items()], name in members, members.get(name), members.get(name, 1), value.as_dict()]
    seen += [value.listed(), value.page(0, end), value.draw(Random(seed)), value.choose(Random(seed), first - 3)]
    if value.type_name == "hash":
        seen += [[*members.values()], members[value.listed()[first]], value.deadlines]
    if value.type_name == "zset":
        seen += [value.pairs(first, end), value.names(first, end), value.place((0.0, name))]
        seen += [value.places_by_score(ScoreRange(-0.0, 1.0)), value.places_by_name(NameRange(name, None))]
    return repr(seen)


def change(value: Any, names: list[bytes], score: float, thresholds: Thresholds, how: int) -> Any:
    """0 and 1 add, 2 and 3 remove."""
    if value.type_name == "list":
        if how < 2:
            return (value.elements.extend_left, value.elements.extend_right)[how](names)
        return len(value) and (value.elements.pop_left, value.elements.pop_right)[how - 2]()
    if how >= 2:
        return [value.discard(name) for name in names]
    if value.type_name == "zset":
        return [value.set_score(name, score, thresholds) for name in names]
    return value.set_all(names, thresholds) if value.type_name == "hash" else value.add_all(names, thresholds)


@pytest.mark.long
@pytest.mark.parametrize("kind", [Hash, Set, SortedSet, List])
@given(
    st.lists(st.tuples(st.lists(NAMES, min_size=2, max_size=12), SCORES, st.integers(0, 3)), max_size=20),
    st.builds(Thresholds, SIZES, SIZES, SIZES, SIZES, SIZES),
)
def test_a_packed_collection_does_what_its_type_does(
    kind: Any, changes: list[tuple[list[bytes], float, int]], thresholds: Thresholds
) -> None:
    small, plain = kind.packed_form(), kind()
    for seed, (names, score, how) in enumerate(changes):
        del names[len(names) // 2 * 2 :]
        if how >= 2 or small.has_room(names):
            assert change(small, names, score, thresholds, how) == change(plain, names, score, thresholds, how)
        assert len(small) == len(plain)
        if plain:
            assert len({seen_of(each, names[0], seed) for each in (plain, small, packed(plain), unpacked(small))}) == 1


@pytest.mark.parametrize("kind", [Hash, Set, SortedSet, List])
@pytest.mark.parametrize("length", [1, 200, 256])
def test_a_packed_collection_is_small_and_refuses_to_overflow(kind: Any, length: int) -> None:
    small = kind.packed_form()
    assert sys.getsizeof(small) <= 32
    assert not gc.is_tracked(small)
    with pytest.raises(OverflowError):
        change(small, [bytes([number]) * length for number in range(66)], 1.0, Thresholds(), 0)
    assert len(unpacked(small)) == len(small)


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
        ("zset", [b"listpack", b"name", b"short"]),
    ],
)
def test_other_pieces_are_not_packed(type_name: str, pieces: list[bytes]) -> None:
    assert packed_from(type_name, pieces) is None
