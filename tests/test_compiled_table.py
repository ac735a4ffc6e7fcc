"""A `HashTable` does what a dict, a `KeyIndex` and a copy do (`raftkv/redis/engine/tables.py`)."""

import os
import subprocess
import sys
from pathlib import Path
from random import Random
from zlib import crc32

import pytest

from raftkv.machine.interface import ReadContext, Waiter
from raftkv.machine.internal_commands import exec_command, watch_command
from raftkv.redis.copies.copying import Copier, KeyNeed
from raftkv.redis.copies.scratch import Scratch
from raftkv.redis.engine import lazy_free, tables
from raftkv.redis.engine.key_index import KeyIndex
from raftkv.redis.engine.tables import HashTable
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.both_forms import STORING
from tests.redis_machine.casework import START_MS, MachineClient, context
from tests.support.allocations import traced_memory

pytestmark = pytest.mark.slow


class Text(bytes):
    pass


class Number(int):
    pass


STRINGS = [text for n in range(300) for text in (bytes(n), b"\xff" * n, Random(n).randbytes(n))]
INTEGERS = [sign * 2**bits + step for bits in range(130) for sign in (1, -1) for step in (-1, 0, 1)]
OTHERS = [None, True, False, 0.0, 1.0, "a", Text(b"a"), Text(bytes(9)), Number(1), bytearray(b"a"), bytearray(9)]


def any_value(random):
    """The first strings are more frequent, so that one often replaces another of its length."""
    return random.choice(random.choice([STRINGS, STRINGS[18:30], INTEGERS, OTHERS]))


def with_crc(prefix, crc):
    """Return a key with this CRC-32: its last four bytes are computed backwards."""
    state = crc ^ 0xFFFFFFFF
    for _ in range(32):
        state = ((state ^ 0xEDB88320) << 1 | 1 if state & 0x80000000 else state << 1) & 0xFFFFFFFF
    return prefix + (state ^ crc32(prefix) ^ 0xFFFFFFFF).to_bytes(4, "little")


def check(table, model, random):
    assert (len(table), list(table.items())) == (len(model), list(model.items()))
    assert (list(table), list(table.values())) == (list(model), list(model.values()))
    assert list(map(type, table.values())) == list(map(type, model.values()))
    keys = list(model)
    assert list(reversed(table)) == keys[::-1]
    for rank in random.choices(range(len(keys)), k=20 if keys else 0):
        assert table.key_at(rank) == keys[rank]
        assert table.choose(random) in model
    if table.is_crowded or not keys:
        return
    index = KeyIndex(model)
    for cursor in (0, 2**32 - 1, 2**32, 2**64 - 1, *map(crc32, random.choices(keys, k=10)), random.getrandbits(32)):
        count = random.choice([1, 2, 10, 300, 2**63 - 1])
        assert table.page(cursor, count) == index.page(cursor, count)
        assert table.draw(Random(cursor), len(keys)) == index.draw(Random(cursor), len(keys))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(8))
def test_random_steps(seed):
    random, table, model, views = Random(seed), HashTable(copies_strings=seed < 6), {}, []
    names = [b"%d" % number * (number % 5) for number in range(20_000)]
    names += [with_crc(b"%d" % number, (0, 2**32 - 1, 2**31)[number % 3]) for number in range(600 if seed % 2 else 60)]
    for _ in range(40):
        keys = random.choice(
            [random.choices(names, k=random.choice([1, 100, 6000])), list(model)[: random.randrange(9000)]]
        )
        adds = random.choice([0, 0.1, 0.6, 1, 1])
        for key in keys:
            if random.random() < adds:
                table[key] = model[key] = any_value(random)
            else:
                assert (key in table, table.get(key), table.pop(key, 0)) == (
                    key in model,
                    model.get(key),
                    model.pop(key, 0),
                )
        check(table, model, random)
        views.append((table.frozen_view(), dict(model)))
        del views[random.randrange(len(views)) : random.randrange(len(views) + 1)]
        for view, content in random.sample(views, min(2, len(views))):
            assert (len(view), list(view), list(view.items())) == (len(content), list(content), list(content.items()))
            assert all(view.get(key) == content.get(key) and (key in view) == (key in content) for key in keys[:300])


@pytest.mark.parametrize("copies_strings", [False, True])
def test_each_value_comes_back_with_its_type(copies_strings):
    table, before = HashTable([(b"k", None)], copies_strings=copies_strings), None
    for value in STRINGS + INTEGERS + OTHERS + STRINGS[::-1]:
        view = table.frozen_view()
        table[b"k"] = table[b"new"] = value
        reads = [table[b"k"], table.get(b"k"), *table.values(), *dict(table.items()).values(), table.pop(b"new")]
        reads += [table.frozen_view()[b"k"], *dict(table.frozen_view().items()).values()]
        assert {(type(each), repr(each)) for each in reads} == {(type(value), repr(value))}
        assert (view[b"k"], list(view.items())) == (before, [(b"k", before)])
        is_copied = copies_strings and type(value) is bytes and len(value) <= tables.COPIED_BYTES_MAX
        has_object = not is_copied and not (type(value) is int and -(2**61) <= value < 2**61)
        assert (table.bare_bytes(b"k") is None) == has_object
        assert table[b"k"] is value or not has_object
        before = value


def test_a_read_after_in_sees_the_changes_between_them():
    keys = [b"%d" % number for number in range(5000)]
    table, other = HashTable(zip(keys, keys, strict=True), copies_strings=True), HashTable()
    for key in keys:
        assert key in table
        assert key not in other
        assert table[keys[-1]] == keys[-1]
        assert key in table
        table[key] = key * 3
        assert table[key] == key * 3
        del table[key]
        for each in (table, other):
            with pytest.raises(KeyError):
                each[key]


def traced_bytes(work):
    with traced_memory() as traced:
        work()
        return traced()[0]


@pytest.mark.long
def test_all_copies_of_strings_are_freed():
    def work():
        random, table, views = Random(1), HashTable(copies_strings=True), []
        for number in range(20_000):
            table[b"%d" % random.randrange(8000)] = any_value(random)
            table.pop(b"%d" % random.randrange(16_000), None)
            if number % 5000 == 0:
                views.append(table.frozen_view())
        del table, views
        while lazy_free.free_some():
            pass

    assert 0 <= traced_bytes(work) < 150_000  # Python keeps up to 2000 tuples


FAILING_ALLOCATIONS = """
import itertools, _testcapi
from raftkv.redis.engine.tables import HashTable
from tests.test_compiled_table import with_crc

def fails(table, key, value, allocations):
    _testcapi.set_nomemory(allocations, allocations + 1)
    try:
        table[key] = value
    except MemoryError:
        return True
    finally:
        _testcapi.remove_mem_hooks()
    return False

keys = [with_crc(b"%d" % number, 7) for number in range(70)] + [b"%d" % number for number in range(20)]
for has_view in (False, True):
    table, model = HashTable(copies_strings=True), {}
    for key, length in itertools.product(keys, (8, 255)):
        value, before, view = bytes(length), dict(model), table.frozen_view() if has_view else None
        assert fails(table, key, value, 0)
        for allocations in itertools.count():
            assert (len(table), list(table.items())) == (len(model), list(model.items()))
            assert (key in table, table.get(key)) == (key in model, model.get(key))
            if not fails(table, key, value, allocations):
                break
        model[key] = value
        assert not has_view or (dict(view.items()), view.get(key)) == (before, before.get(key))
    assert table.is_crowded and list(table.items()) == list(model.items())
"""


@pytest.mark.long
def test_a_write_without_memory_changes_nothing():
    """In a process of its own, because allocations fail in all threads."""
    subprocess.run([sys.executable, "-c", FAILING_ALLOCATIONS], check=True, timeout=60, cwd=Path(__file__).parents[1])


@pytest.mark.long
def test_a_table_that_has_split_its_buckets_for_the_last_time():
    model = dict.fromkeys(b"%d" % number for number in range(1_100_000))
    table = HashTable(model.items())
    cursor, keys = table.page(0, 2**62)
    assert (cursor, len(keys), list(map(crc32, keys))) == (0, len(model), sorted(map(crc32, model)))
    assert table.draw(Random(1), len(keys)) == keys[Random(1).randrange(len(keys))]


@pytest.mark.parametrize("crc_of", [lambda _: 7, lambda number: number])
def test_keys_that_were_chosen_to_collide(crc_of):
    model = {with_crc(b"%d" % number, crc_of(number)): number for number in range(12_000)}
    table = HashTable(model.items())
    assert table.is_crowded
    for key in list(model)[::3] + list(model)[1::3]:
        assert table.pop(key) == model.pop(key)
    assert all(table[key] == value for key, value in model.items())
    check(table, model, Random(1))


@pytest.mark.parametrize("stays_each", [10**9, 500])
@pytest.mark.parametrize("has_view", [False, True])
def test_keys_that_come_and_go_leave_no_room_behind(stays_each, has_view):
    table = HashTable()
    for number in range(100_000):
        if has_view and number % 5000 == 0:
            view = table.frozen_view()
        table[b"%d" % number] = None
        if number >= 100 and (number - 100) % stays_each:
            del table[b"%d" % (number - 100)]
    assert sys.getsizeof(view if has_view else table) < 100_000


@pytest.mark.long
def test_all_references_are_given_back_little_by_little():
    value, key = object(), bytes(3)
    before = sys.getrefcount(value), sys.getrefcount(key)
    table = HashTable([(key, value), *((b"%d" % number, value) for number in range(50_000))])
    views = []
    for number in range(40_000):
        views.append(table.frozen_view())  # they end one after the other, without recursion
        del table[b"%d" % number]
    del views[1:], table, views
    assert sys.getrefcount(value) > before[0] + 5000
    while lazy_free.free_some():
        pass
    assert (sys.getrefcount(value), sys.getrefcount(key)) == before


SCRIPTED = """scan 0 count 5; scan 3000000000; randomkey; spop s; spop s 3; srandmember s; srandmember s -3
sscan s 99999; hscan h 2000000000; hrandfield h 2; zscan z 0; zrandmember z; zpopmin z; sadd s N; srem s N; hset h N N
hdel h N; hpexpire h 30 fields 1 N; zadd z 1 N; zrem z N; set N N px 30; set N N; del N; zremrangebyrank z 5 40
copy s t replace; append N 12345; getset N N; mget N N s; pttl N"""


def lived(keys_max, monkeypatch):
    """Return all that can be seen of a machine whose keys and collections grow beyond `keys_max`."""
    monkeypatch.setattr(tables, "DICT_KEYS_MAX", keys_max)
    random, machine, seen, walk, lazy = Random(1), RedisMachine(), [], iter(()), []
    digest = 0
    lines = [line.encode().split() for line in SCRIPTED.replace("\n", ";").split(";")]
    for index in range(1, 400):
        names = [b"%d" % random.randrange(9000) for _ in range(12)]
        commands = [[b"sadd", b"s", *names], [b"hset", b"h", *names], [b"zadd", b"z", *names], [b"mset", *names]]
        commands += (
            [b"eval", STORING, b"0", *(random.choice(names) if word == b"N" else word for word in line)]
            for line in random.choices(lines, k=10)
        )
        entry = context(index, START_MS + 10 * index)
        seen.append(machine.handle_write(entry, commands))
        assert not entry.exceptions
        if index % 20 == 0:  # long replies, and a snapshot, are read while the next entries are applied
            seen.append([list(getattr(reply, "items", reply)) for reply in lazy])
            reads = [[b"smembers", b"s"], [b"hkeys", b"h"], [b"hvals", b"h"]]
            lazy = machine.handle_read(ReadContext(entry.time_ms, {}, 0), reads)
            seen.append(digest + sum(walk))
            walk, digest = machine.digests(), 0
        digest += next(walk, 0)
    sum(walk)
    machine.restore(iter(list(machine.snapshot())))
    values = machine.keyspace.databases[0].values
    return seen, machine.state_hash(), {type(values), type(values[b"s"].members), type(values[b"h"].members)}


@pytest.mark.long
def test_a_machine_with_tables_does_what_one_with_dicts_does(monkeypatch):
    *with_tables, forms = lived(1100, monkeypatch)
    assert forms == {HashTable}
    assert with_tables == [*lived(sys.maxsize, monkeypatch)[:2]]


@pytest.fixture
def client(monkeypatch):
    """Its database has tables, and a string of which each read makes a copy."""
    monkeypatch.setattr(tables, "DICT_KEYS_MAX", 0)
    client = MachineClient()
    client.call(b"SET", b"k", b"a short string")
    client.advance(1)
    assert client.call(b"GET", b"k") is not client.call(b"GET", b"k")
    return client


def test_a_watched_string_is_unchanged(client):
    [stamp] = client.machine.handle_write(context(10), [watch_command([b"k"])])
    assert client.machine.handle_write(context(11), [exec_command([[b"STRLEN", b"k"]], {}, [(0, b"k", stamp)])]) == [
        [14]
    ]


def test_all_readers_of_a_stream_hear_that_a_string_has_replaced_it(client):
    client.call(b"XGROUP", b"CREATE", b"s", b"g", b"0", b"MKSTREAM")
    entry = context(10)
    entry.waiters = [Waiter(ticket, 0, b"XREADGROUP GROUP g ann BLOCK 0 STREAMS s >".split()) for ticket in (1, 2)]
    client.machine.handle_write(entry, [[b"SET", b"s", b"a short string"]])
    assert [(ticket, reply.text.split()[0]) for ticket, reply in entry.served] == [(1, "WRONGTYPE"), (2, "WRONGTYPE")]


def test_a_command_on_copies_does_not_write_back_an_unchanged_string(client):
    keyspace = client.machine.keyspace
    copies = Copier(keyspace.databases[0], 1000).copies({b"k": KeyNeed(is_whole=True)})
    scratch = Scratch(keyspace.registry, 1)
    scratch.begin(keyspace, (keyspace.scripts.libraries, keyspace.scripts.functions), 0, copies, context(10))
    reply, effects = scratch.write([b"SETNX", b"k", b"other"], {b"k": 1}, {1: scratch.copier(1000)})
    assert (reply, effects[1].writes) == (0, [])


@pytest.mark.parametrize(("length", "options"), [(3, b""), (3, b"EX 99"), (111, b""), (415, b"")])
def test_memory_usage_is_about_what_a_key_takes_also_after_a_restart(client, length, options):
    """These lengths fill their blocks, because tracemalloc does not round up."""

    def fill():
        for first in range(0, 5000, 500):
            sets = [[b"SET", b"key:%011d" % (first + n), bytes(length), *options.split()] for n in range(500)]
            client.machine.handle_write(context(10 + first), sets)

    real_bytes = traced_bytes(fill) / 5000
    usage = client.call(b"MEMORY", b"USAGE", b"key:%011d" % 1)
    assert abs(usage - real_bytes) < 15
    client.machine.restore(iter(list(client.machine.snapshot())))
    assert client.call(b"MEMORY", b"USAGE", b"key:%011d" % 1) == usage


def test_wrong_use_is_refused():
    table = HashTable([(b"a", 1), (b"b", 2)])
    for wrong, error in (
        (lambda: table[b"c"], KeyError),
        (lambda: table.pop(b"c"), KeyError),
        (lambda: table.frozen_view()[b"c"], KeyError),
        (lambda: table.get("a"), TypeError),
        (lambda: table.key_at(2), IndexError),
        (lambda: table.key_at(-1), IndexError),
        (lambda: table.draw(Random(0), 10**6), IndexError),
        (lambda: [table.pop(key) for key in table], RuntimeError),
    ):
        with pytest.raises(error):
            wrong()


@pytest.mark.parametrize("is_pure", ["0", "1"])
def test_annotations_can_give_the_type_of_the_values(is_pure: str) -> None:
    code = "from raftkv.redis.engine.tables import HashTable; assert HashTable[int].__args__ == (int,)"
    subprocess.run([sys.executable, "-c", code], env=os.environ | {"RAFTKV_PURE": is_pure}, check=True)
