"""Small collections are packed, and nobody can tell (`raftkv/redis/engine/packed.py`)."""

import gc
import os
import subprocess
import sys
from itertools import product
from math import inf
from pathlib import Path
from random import Random
from typing import Any
from zlib import crc32

import pytest
from hypothesis import given
from hypothesis import strategies as st

from raftkv.commands.replies import Error
from raftkv.redis.engine import database
from raftkv.redis.engine.packed import packed, packed_from, unpacked
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Packed
from raftkv.redis.machine import RedisMachine
from raftkv.redis.types.codec import ChunkSize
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


def filled(members: int) -> MachineClient:
    """Return a client with the hash h, the set s, the sorted set z and the list l."""
    client, names = MachineClient(), [b"%d" % number for number in range(members)]
    for start, times in (("hset h", 2), ("sadd s", 1), ("zadd z", 2), ("rpush l", 1)):
        client.call(*words(start), *sorted(names * times))
    return client


@pytest.mark.parametrize(
    "lines",
    [
        "hincrbyfloat h 1 1; hsetex h fields 1 a b; hsetex new fields 1 a b; hgetdel h fields 1 a",
        "hgetex h fields 1 1; hpersist h fields 1 1; hsetnx h a b; copy h new; rename s other",
        "smove s new 1; spop s; spop s 5; sunionstore a s new; sinterstore b s; sdiffstore c s new; sort s store d",
        "zpopmin z; zpopmax z 2; zmpop 1 z min; bzpopmin z 0; zremrangebyscore z 5 9; zremrangebyrank z 0 3",
        "zrangestore a z 0 -1; zunionstore b 2 z s; zinterstore c 1 z; zdiffstore d 1 z; zremrangebylex z [1 [2",
        "geoadd z 1 1 a; geosearchstore a z frommember a byradius 20000 km; georadius z 0 0 20000 km store b",
        "ltrim l 1 -2; lset l 0 a; linsert l before a b; lrem l 0 a; lmpop 1 l left; blpop l 0; rpoplpush l l",
        "lmovem l new left left count 5 obo; lmovem l l left right count 5 bulk; blmove l new left left 0",
    ],
)
def test_writes_leave_collections_packed(lines: str) -> None:
    client = filled(100)
    for line in lines.split("; "):
        assert not isinstance(client.call(*words(line)), Error), line
        assert unpacked_in(client.machine) == 0, line


def test_restored_and_moved_collections_are_packed() -> None:
    client = filled(100)
    keyspace = client.machine.keyspace
    for key in words("h s z l"):
        client.call(b"restore", b"new " + key, b"0", client.call(b"dump", key))
        value, joined = keyspace.databases[0].values[b"new " + key], None
        codec = keyspace.registry.type_of(value).codec
        for chunk in codec.split(value, ChunkSize(30, 1000), keyspace.frozen_copy):
            joined = codec.join(joined, chunk, 0)
        assert isinstance(joined, Packed)
        assert joined.pieces() == value.pieces()
    assert unpacked_in(client.machine) == 0
    client.machine.restore(iter(list(client.machine.snapshot())))
    assert unpacked_in(client.machine) == 0


@pytest.mark.parametrize(
    ("members", "update", "add", "remove"),
    [
        (512, "hset h 1 longer", "hset h a b", "hdel h a"),
        (512, "sadd s 1", "sadd s a", "srem s a"),
        (128, "zincrby z 1 1", "zadd z 1 a", "zrem z a"),
        (512, "rpoplpush l l", "lpush l a", "ltrim l 0 511"),
    ],
)
def test_a_collection_at_the_limit_is_converted_only_once(members: int, update: str, add: str, remove: str) -> None:
    client = filled(members)
    for line, is_packed in ((update, True), (add, False), (remove, False)):
        client.call(*words(line))
        assert isinstance(client.machine.keyspace.databases[0].values[words(line)[1]], Packed) == is_packed


def test_a_long_list_is_packed_when_most_of_it_is_trimmed() -> None:
    client = MachineClient()
    client.call(b"rpush", b"l", *[b"a"] * 1000)
    client.call(*words("ltrim l 0 99"))
    assert unpacked_in(client.machine) == 0


def test_a_scan_returns_names_with_the_same_hash_together() -> None:
    assert crc32(b"plumless") == crc32(b"buckeroo")
    plain = Set(dict.fromkeys([b"plumless", b"buckeroo", *words("a b c d e f g h")]), is_compact=False)
    for cursor, count in product((0, crc32(b"plumless"), 2**32, 2**64 - 1), (*range(1, 12), 2**63 - 1)):
        assert packed(plain).page(cursor, count) == plain.page(cursor, count)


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
    client, elements = MachineClient(), [b"%d" % number for number in range(600)]
    for element in elements:
        client.call(b"rpush", b"source", element)
        client.call(*words("lmove source target left right"))
        assert int(element) > 5 or unpacked_in(client.machine) == 0
    assert unpacked_in(client.machine) == 1
    assert list(client.call(*words("lrange target 0 -1"))) == elements


def test_a_script_pays_for_medium_collections_from_version_15() -> None:
    client = filled(100)
    client.call(b"eval", b"for i = 1, 200 do redis.call('copy', 'h', i) end", b"0")
    script = b"for i = 1, 200 do redis.call('hset', i % ARGV[1] + 1, 1, 1) end"
    client.call(b"script", b"load", script)
    for version, steps in ((14, 0), (15, 6 * 100)):
        few, many = (steps_of(client, version, b"eval", script, b"0", keys) for keys in (b"1", b"200"))
        assert many - few == steps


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


def change_middle(value: Any, name: bytes, chance: Random) -> Any:
    first, end = sorted(chance.sample(range(len(value) + 1), 2))
    changes = {
        "list": [
            lambda: value.elements.trim(first, end),
            lambda: value.elements.set(first, name),
            lambda: value.elements.insert(end, name),
            lambda: value.elements.remove(name, chance.choice((1, 2, 2**63)), from_right=chance.random() < 0.5),
        ],
        "zset": [lambda: value.pop_at(first), lambda: value.discard_at(first, end)],
        "set": [lambda: value.pop(chance), lambda: value.pop_many(chance, first)],
        "hash": [lambda: value.discard(value.name_at(first))],
    }
    return chance.choice(changes[value.type_name])()


def change(value: Any, names: list[bytes], score: float, thresholds: Thresholds, how: int) -> Any:
    """0 and 1 add, 2 and 3 remove, and higher numbers do so in the middle."""
    if how > 3:
        return len(value) and change_middle(value, names[0], Random(how))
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
    st.lists(
        st.tuples(st.lists(NAMES, min_size=2, max_size=12), SCORES, st.integers(0, 3) | st.integers(4, 999)),
        max_size=20,
    ),
    st.sampled_from([0, 0, 62, 126, 510, 1022]),
    st.builds(Thresholds, SIZES, SIZES, SIZES, SIZES, SIZES),
)
def test_a_packed_collection_does_what_its_type_does(
    kind: Any, changes: list[tuple[list[bytes], float, int]], filling: int, thresholds: Thresholds
) -> None:
    small, plain = kind.packed_form(), kind()
    if filling:  # just below the sizes at which a container gets tags, or is full
        changes = [([b"%d" % number for number in range(filling)], 1.0, 0), *changes]
    for seed, (names, score, how) in enumerate(changes):
        del names[len(names) // 2 * 2 :]
        if how in (2, 3) or small.has_room(names):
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
        change(small, [b"%*d" % (length, number) for number in range(1026)], 1.0, Thresholds(), 0)
    assert len(unpacked(small)) == len(small)


@pytest.mark.parametrize(
    ("type_name", "pieces"),
    [
        ("string", [b"a"]),
        ("list", []),
        ("list", [b"a"] * 513),
        ("list", [b"a" * 256]),
        ("list", [b"a" * 255] * 129),
        ("set", [b"intset"]),
        ("set", [b"unknown", b"a"]),
        ("hash", [b"listpack", b"field without value"]),
        ("zset", [b"listpack", b"name", b"short"]),
    ],
)
def test_other_pieces_are_not_packed(type_name: str, pieces: list[bytes]) -> None:
    assert packed_from(type_name, pieces) is None
