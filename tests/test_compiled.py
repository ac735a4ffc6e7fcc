"""Each compiled function gives the same result as its Python function, whatever it is given (`raftkv/compiled/`)."""

import contextlib
import copy
import os
import re
import socket
import subprocess
import sys
from collections.abc import Callable
from math import inf, nan
from types import MethodType, SimpleNamespace
from typing import Any

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

import raftkv.frontend.fast_path  # noqa: F401 - has a compiled function
from raftkv import compiled
from raftkv.commands.replies import OK, Encoded, Error, Excerpt, KeyedReplies, NullArray, Pairs, SetReply, Simple
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.net.event_loop import NO_END
from raftkv.redis.engine import database as database_module
from raftkv.redis.engine import lazy_free
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.machine import RedisMachine
from raftkv.redis.math import geohash, hll
from raftkv.redis.rdb import listpack
from raftkv.redis.scripting.host import sha_of
from raftkv.redis.types.string import rope
from raftkv.redis.used_keys import COUNTED
from raftkv.wire.resp_encode import encode
from tests.integration.site import Section
from tests.redis_machine.casework import START_MS, context
from tests.simulator.simulation import run as simulate
from tests.support.handler_tables import READ_HANDLERS, SILENT_HANDLERS, WRITE_HANDLERS

pytestmark = pytest.mark.slow

DECISION = Section("decisions/performance.md#Native functions").text
NAMES = set(re.findall(r"`(\w+)`", "".join(re.findall(r"(?m)^\| (.*?) \|", DECISION))))
"""The first column of the table that says who needs each native version. A new one needs a line there."""


def test_the_compiled_functions_are_in_use() -> None:
    """If this fails, install raftkv again (`pip install -e .`), with a C compiler."""
    assert (compiled.STATUS, set(compiled.NATIVE_VERSIONS)) == ("yes", NAMES)


def test_free_threaded_python_is_named_as_the_reason(monkeypatch) -> None:
    monkeypatch.setattr(compiled, "NAMES", ("not_built",))
    monkeypatch.setattr("sysconfig.get_config_var", {"Py_GIL_DISABLED": 1}.get)
    assert "free-threaded" in compiled._load()[1]


def test_the_machine_calls_get_and_set_directly() -> None:
    """`_run` knows them by their identity. A function around them would make each GET or SET twice as slow."""
    for table in (WRITE_HANDLERS, SILENT_HANDLERS):
        assert table[b"SET"][0] is compiled.NATIVE_VERSIONS["set_"][1]
    assert READ_HANDLERS[b"GET"][0] is compiled.NATIVE_VERSIONS["get"][1]


def outcome(function: Callable[..., Any], *arguments: Any) -> Any:
    """What the function returns or raises, and what it has made of its arguments."""
    arguments = copy.deepcopy(arguments)
    try:
        result = function(*arguments)
    except Exception as error:
        result = type(error)
    return result, [type(each) for each in result] if isinstance(result, list) else type(result), arguments


def check(name: str, *arguments: Any) -> None:
    python, native = compiled.NATIVE_VERSIONS[name]
    assert outcome(native, *arguments) == outcome(python, *arguments)


# Requests

WORDS = st.one_of(
    st.binary(max_size=12),
    st.sampled_from([b"GET", b"SET", b"", b"\r\n", b"\r", b"a\r\nb", b"$1\r\n1\r\n", b"x" * 33, b"y" * 1000]),
)
NUMBERS = st.one_of(
    st.integers(-2, 12).map(lambda number: b"%d" % number),
    st.sampled_from([b"", b"00", b"01", b"+1", b" 1", b"1 ", b"1023", b"1024", b"4096", b"4097", b"9" * 19, b"9" * 40]),
)


def encoded(argv: list[bytes]) -> bytes:
    return b"*%d\r\n" % len(argv) + b"".join(b"$%d\r\n%b\r\n" % (len(arg), arg) for arg in argv)


COMMANDS = st.lists(WORDS, max_size=5).map(encoded)
PIECES = st.one_of(
    COMMANDS,
    COMMANDS,
    st.builds(lambda sign, number, end: sign + number + end, st.sampled_from([b"*", b"$"]), NUMBERS, st.just(b"\r\n")),
    st.sampled_from([b"\r\n", b"\r", b"\n", b"*", b"$", b"\0", b"PING\r\n"]),
)


@pytest.mark.long
@given(st.lists(PIECES, max_size=8).map(b"".join), st.data())
@example(b"*1023\r\n" + b"$0\r\n\r\n" * 1023, None)
@example(b"*1\r\n$4096\r\n", None)
def test_requests(data: bytes, draw: st.DataObject | None) -> None:
    """Pipelines that are cut anywhere, with one wrong byte."""
    if draw is not None and data:
        cut = draw.draw(st.integers(0, len(data)))
        check("_parse_window", data[:cut], [])
        check("whole_commands", data[:cut])
        data = data[:cut] + draw.draw(st.binary(min_size=1, max_size=1)) + data[cut + 1 :]
    check("_parse_window", data, [])
    check("whole_commands", data)
    for position in range(len(data) + 1 if len(data) < 300 else 0):
        check("_short_arguments", data, position, 3, [])


def test_a_command_name_is_not_taken_for_a_longer_one_in_the_cache() -> None:
    """One of these names has the same slot as GET."""
    for suffix in range(256):
        check("_parse_window", encoded([b"GET%c" % suffix]) + encoded([b"GET"]), [])


# Replies

REPLIES = st.recursive(
    st.one_of(
        st.sampled_from([OK, Simple("OK"), Simple("PONG"), Error("ERR no"), None, NullArray(), True, False, {1}, 1.5]),
        st.binary(max_size=20),
        st.sampled_from([-(10**9), -10, -1, 0, 9, 10, 99, 1023, 1024, 10**9, 10**9 + 1, 2**63, 2**70]),
        st.integers(),
        st.floats(),
        st.sampled_from(
            [-0.0, 0.0, 1.0, -1.0, 10.0, 1e15, 1e15 + 1, 1e16, 1e17, 2.0**63, -nan, -1.2345678901234567e-308]
        ),
        st.integers(0, 10**15).map(float),
        st.sampled_from([8, 9, 10, 99, 100, 999, 1023, 1024, 49_140, 60_000, 3_000_000]).map(bytes),
    ),
    lambda children: st.one_of(
        st.lists(children, max_size=4),
        st.lists(children, max_size=4).map(SetReply),
        st.lists(st.tuples(children, children), max_size=5).map(Pairs),
        st.lists(st.tuples(WORDS, children), max_size=5).map(KeyedReplies),
        st.tuples(st.integers(-1, 2**128), st.lists(WORDS | children, max_size=4)),
        st.dictionaries(st.binary(max_size=3) | st.integers(), children, max_size=5),
    ),
    max_leaves=8,
)


@pytest.mark.long
@given(st.lists(REPLIES, max_size=20), st.booleans())
@example([None] * 12_000, True)
@example([b""] * 20_000, False)
@example([[None] * 16_380], True)
@example([[None] * 20_000], True)
@example([KeyedReplies([(b"s", [(2**128 - 1, [b"f", b"v"]), (0, [])])]), NullArray()], False)
@example([KeyedReplies([(b"s", [(2**128 - 1, [])] * 9)]), (2**128, []), (-1, []), NullArray()], True)
@example([Pairs([(None, None)] * 8200)], True)
@example([Pairs([(b"name", 12.0)] * 5), Pairs([])], False)
@example([[[[[[[[[[[[b"deep"]]]]]]]]]]]], False)
def test_replies(replies: list[Any], resp3: bool) -> None:
    check("encode_together", replies, resp3)
    check("encode_together", tuple(replies), resp3)


@pytest.mark.long
@given(st.lists(REPLIES, max_size=20), st.lists(st.integers(0, 5), max_size=8), st.booleans())
@example([b"a", [None] * 16_380, b"b"], [1, 1, 1], True)
@example([b"a", 1j], [1, 1], True)
@example([-1.2345678901234567e23, 0.1, float("nan")], [1, 2], False)
def test_replies_of_several_clients(replies: list[Any], counts: list[int], resp3: bool) -> None:
    check("encode_shares", replies, counts, resp3)
    check("encode_separately", replies, resp3)


# Sockets


class WithTls:
    """Stands for a socket with TLS."""

    def recv(self, count: int) -> bytes:
        return b"secret"[:count]

    def send(self, data: bytes) -> int:
        return len(data) // 2


@pytest.mark.parametrize("way", [0, 1])
def test_sockets(way: int) -> None:
    receive, send = (compiled.NATIVE_VERSIONS[name][way] for name in ("receive_each", "send_each"))
    ours, theirs = socket.socketpair()
    silent, _silent = socket.socketpair()
    full, _reader = socket.socketpair()
    with ours, theirs, silent, _silent, full, _reader:
        for each in (ours, silent, full):
            each.setblocking(False)
        with contextlib.suppress(BlockingIOError):
            while True:
                full.send(bytes(100_000))
        ends = [ours.fileno(), WithTls(), NO_END, full.fileno(), None]
        assert send(ends, [b"hello", b"1234", b"lost", b"late", None]) == (7, [(1, 2), (2, 0), (3, 0)])
        assert theirs.recv(100) == b"hello"
        pieces = (b"12", b"34")
        assert send(ends[:4], [pieces] * 4) == (6, [(1, 2), (2, 0), (3, 0)])
        assert theirs.recv(100) == b"1234"
        theirs.send(b"to you")
        ends = [ours.fileno(), silent.fileno(), WithTls(), NO_END]
        assert receive(ends, 4) == [b"to y", None, b"secr", None]
        assert receive(ends[:1], 100_000) == [b"ou"]
        theirs.close()
        assert receive(ends[:1], 4) == [b""]
        assert send(ends[:1], [b"nobody"]) == (0, [(0, 0)])
        with pytest.raises(ValueError):
            send(ends, [b"one"])


# Commands

SPECS = {b"GET": (2, 1), b"SET": (-3, 0), b"DEL": (-2, 0), b"KEYS": (2, -9)}


@given(st.lists(st.lists(st.sampled_from([b"GET", b"GET", b"SET", b"DEL", b"KEYS", b"PING"]), min_size=1, max_size=4)))
def test_the_kind_of_a_pipeline(commands: list[list[bytes]]) -> None:
    check("lowest_kind", commands, SPECS)


@given(st.lists(st.lists(st.sampled_from([b"GET", b"PING", b"ping", b"Ping", b"ECHO", b""]), min_size=1, max_size=3)))
def test_the_pings_of_a_pipeline(commands) -> None:
    check("split_pings", commands)


@given(st.lists(st.booleans(), max_size=6), st.lists(st.binary(), min_size=6), st.lists(st.integers(), min_size=6))
def test_the_replies_around_pings(is_other, to_pings, to_others) -> None:
    check("merge_replies", is_other, to_pings, tuple(to_others))


@given(
    st.lists(st.lists(st.sampled_from([b"GET", b"GET", b"SET"]), max_size=2), max_size=4),
    st.lists(st.sampled_from([OK, None, b"1", Error("ERR x")]), max_size=4),
)
def test_the_common_name(commands: list[list[bytes]], replies: list[Any]) -> None:
    check("common_name", commands, replies)
    check("common_name", tuple(commands), tuple(replies))


LINES = """GET a; GET a; GET b; SET a 1; SET b 2; SET a x; get a; SET a 1 NX; SET a 1 EX 1; SET a 5 PX 100000; GET;
    SET a; INCR a; APPEND a y; DEL a; LPUSH b 1; LRANGE b 0 -1; PERSIST a; MSET a 1 b 2; SETEX a 1 v; RANDOMKEY; SCAN 0;
    GETRANGE a 0 1; STRLEN b; EXPIRE a 1; TTL a; FLUSHDB; BOOM; HSET b f v; TYPE b; WATCH 1 100000 a; NOSUCH;
    SETBIT a 99 1; SETBIT a 3 1; SETBIT a 3 1; SETBIT a 4 0; SETBIT a 03 1; SETBIT a -1 1; SETBIT a 3 2; SETBIT a 3;
    SETBIT a 4294967296 1"""
SCRIPTS = """redis.call('GET',KEYS[1]) redis.call('SET',KEYS[1],ARGV[1]) redis.call('set',KEYS[1],ARGV[1],'NX')
    redis.call('GET') redis.call() redis.call('Get',KEYS[1]) redis.call('INCR',KEYS[1]) redis.call('NOSUCH',1)
    redis.call('SET',KEYS[1],12) redis.call('SET',KEYS[1],('x'):rep(99)) redis.call('SELECT',1) redis.call('GET',nil)
    redis.call('LPUSH',KEYS[1],1) redis.call('LRANGE',KEYS[1],0,-1) redis.call(unpack(ARGV))"""
MACHINE_COMMANDS = [line.encode().split() for line in LINES.split(";")] + [[]]


def boom(*_: Any) -> None:
    raise ValueError("on purpose")


def a_machine(which: int) -> Callable[..., Any]:
    """A machine that uses only Python functions (0) or compiled functions (1). Returns a function that executes
    commands, and returns the replies and the state."""
    machine, run = RedisMachine(), compiled.NATIVE_VERSIONS["_run"][which]
    ours = {native_versions[1]: native_versions[which] for native_versions in compiled.NATIVE_VERSIONS.values()}
    caller = machine.keyspace.host.runner.caller
    caller.execute = MethodType(compiled.NATIVE_VERSIONS["execute"][which], caller)
    tables = [
        {name: (ours.get(handler, handler), arity) for name, (handler, arity) in table.items()} | {b"BOOM": (boom, 1)}
        for table in (READ_HANDLERS, WRITE_HANDLERS)
    ]

    def execute(index: int, writes: bool, commands: list[list[bytes]], databases: dict[int, int]) -> Any:
        entry = context(index, START_MS + 600 * index)
        machine.handle_write(entry, [])
        if not writes:
            machine.keyspace.entry = None
        try:
            replies = run(tables[writes], machine.keyspace, commands, databases or IN_DATABASE_0)
        except ValueError as error:
            replies = str(error)
        if isinstance(replies, list):
            replies = [reply[:] if isinstance(reply, Excerpt) else reply for reply in replies]
        exceptions = [(name, str(error)) for name, error in entry.exceptions]
        return replies, machine.state_hash(), machine.keyspace.budget.units, exceptions

    return execute


@pytest.mark.long
def test_a_large_keyspace_is_the_same() -> None:
    """There, the native version loads the keys of many commands before it looks them up."""
    keys = [b"%d" % number for number in range(100_000)]
    fill = [[b"SET", key, key] for key in keys] + [[b"DEL", *keys[::3]]]
    mixed = [[name, key, b"new"][: 2 + (name == b"SET")] for key in keys[:900] for name in (b"GET", b"SET", b"DEL")]
    read = [[b"GET", key] for key in [*keys[::-7], b"missing"]] + [[b"PING"], [b"GET"]]
    python, native = a_machine(0), a_machine(1)
    for index, commands in enumerate((fill, mixed, read), 1):
        assert native(index, True, commands, {5: 1, 6: -1}) == python(index, True, commands, {5: 1, 6: -1})


DATABASES = st.dictionaries(st.integers(0, 8), st.integers(-1, 16), max_size=3)


@pytest.mark.long
@given(
    st.lists(st.tuples(st.booleans(), st.lists(st.sampled_from(MACHINE_COMMANDS), max_size=8), DATABASES), max_size=8)
)
def test_commands(entries: list[tuple[bool, list[list[bytes]], dict[int, int]]]) -> None:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(database_module, "SWEEP_KEYS_MAX", 0)  # so that some keys are overdue
        patch.setattr(rope, "ROPE_BYTES_MIN", 8)
        python, native = a_machine(0), a_machine(1)
        for index, entry in enumerate(entries, 1):
            assert native(index, *entry) == python(index, *entry)


ADDED = st.sampled_from([b"", b"f", b"1", b"2", b"-3", b"01", b"ab", b"abc", bytes(255), bytes(256)])


@pytest.mark.long
@given(
    st.sampled_from([("hset", b"HSET"), ("sadd", b"SADD"), ("rpush", b"RPUSH")]),
    st.lists(ADDED, min_size=2, max_size=12)
    | st.integers(62, 66).map(lambda count: [*map(b"%d".__mod__, range(count))]),
    st.builds(
        Thresholds,
        hash_max_listpack_entries=st.integers(0, 4),
        hash_max_listpack_value=st.integers(0, 3),
        set_max_intset_entries=st.integers(0, 4),
    ),
)
def test_new_collections(names: tuple[str, bytes], added: list[bytes], thresholds: Thresholds) -> None:
    outcomes = []
    for handler in compiled.NATIVE_VERSIONS[names[0]]:
        machine = RedisMachine()
        machine.keyspace.thresholds, db = thresholds, machine.keyspace.databases[0]
        replies = [handler(db, [names[1], key, *added]) for key in (b"once", b"twice", b"twice")]
        outcomes.append((replies, [(type(value), list(value.pieces())) for value in db.values.values()]))
    assert outcomes[0] == outcomes[1]


STREAM_LINES = """XADD s * f v; XADD s * f v; XADD s * f v; XADD s * f 1 g 2; XADD s * f; XADD s *; XADD s 5-5 f v;
    XADD a * f v; xadd s * f v; XADD s MAXLEN 3 * f v; XADD s NOMKSTREAM * f v; XTRIM s MAXLEN 0;
    XSETID s 1700000000600-7;
    XSETID s 1700000000600-18446744073709551615; XSETID s 18446744073709551615-18446744073709551614; DEL s; SET a 1;
    XRANGE s - +; XINFO STREAM s; EXPIRE s 1; XADD s MAXLEN ~ 150 * f v;
    XADD s MAXLEN 150 * f v; XADD s MINID 1700000000900 * f v; RANDOMKEY; WATCH 1 100000 s; XREAD STREAMS s 0"""
STREAM_COMMANDS = [line.encode().split() for line in STREAM_LINES.split(";")]


@pytest.mark.long
@given(
    st.lists(
        st.tuples(
            st.lists(st.sampled_from(STREAM_COMMANDS), max_size=8),
            st.sampled_from([1, 1, 40]),
            st.sampled_from([{}, {}, {2: 1}]),
        )
    )
)
@example([([line], 120, {}) for line in STREAM_COMMANDS[:1] + STREAM_COMMANDS if line[0] == b"XADD"])
def test_commands_on_streams(entries: list[tuple[list[list[bytes]], int, dict[int, int]]]) -> None:
    python, native = a_machine(0), a_machine(1)
    for index, (commands, times, databases) in enumerate(entries, 1):
        assert native(index, True, commands * times, databases) == python(index, True, commands * times, databases)


@given(
    st.lists(st.sampled_from(STREAM_COMMANDS), min_size=1, max_size=6), st.integers(0, 4), st.integers(0, 2**128 - 9)
)
def test_entries_of_streams(commands: list[list[bytes]], shared: int, first: int) -> None:
    check("entries_alike", commands[:1] * 2 + commands, 1, shared, range(first, first + 4))
    check("id_texts", [(first, []), (0, []), (2**128 - 1, [])])


# Data types

SIGNS, BITS = st.sampled_from([1, -1]), st.sampled_from([31, 32, 63, 64])
INTEGERS = st.one_of(
    NUMBERS,
    st.binary(max_size=3),
    st.sampled_from([b"-", b"-0", b"-01", b"1_0"]),
    st.builds(lambda sign, bits, more: b"%d" % (sign * 2**bits + more), SIGNS, BITS, st.integers(-1, 1)),
)


@given(st.lists(INTEGERS, max_size=3))
def test_integers_and_lengths(strings: list[bytes]) -> None:
    check("are_integers", strings)
    check("longest", strings)
    for string in strings:
        check("integer", string)
        check("integer", string, Error("ERR no"))


BLOCKS = st.one_of(st.binary(max_size=40), st.sampled_from([bytes(1024), b"\xff" * 1024, b"\x5a" * 1023]))


@given(st.sampled_from([b"AND", b"OR", b"XOR", b"NOT"]), st.lists(BLOCKS, min_size=1, max_size=4))
def test_bits(operation: bytes, blocks: list[bytes]) -> None:
    check("combined", operation, blocks[:1] if operation == b"NOT" else blocks)


TEXTS = st.text("abc", max_size=66).map(str.encode)


@given(TEXTS, TEXTS)
@example(b"a" * 64, b"a" * 64)
def test_common_subsequences(first: bytes, second: bytes) -> None:
    check("common_places", first, second)


@pytest.mark.long
@given(
    st.dictionaries(st.integers(0, hll.REGISTERS - 1), st.integers(1, 32), max_size=60),
    st.integers(0, hll.REGISTERS - 1),
    st.integers(0, 200),
    st.binary(max_size=3),
)
@example({}, hll.REGISTERS - 1, 1, b"")
@example({}, 0, 1, b"\xff\x80")  # one run too many
def test_hyperloglogs(registers: dict[int, int], index: int, place: int, wrong: bytes) -> None:
    """Values in the sparse form, and the same with some wrong bytes."""
    data = hll.EMPTY
    for each, value in registers.items():
        data = hll.raised(data, each, value, 3000)
    at = hll.HEADER_BYTES + place % (len(data) - hll.HEADER_BYTES)
    for each_data in (data, data[:at] + wrong + data[at + len(wrong) :], data[:at] + wrong, hll.dense(data)):
        check("_find_run", each_data, index, None)
        check("place_of", each_data[: index % 50])
        check("registers_of", each_data)


def element_with_hash(hashed):
    """Invert `hll.murmur64a` for eight bytes."""
    inverse = pow(hll._MULTIPLIER, -1, 2**64)

    def unmix(value):
        return (value ^ value >> hll._SHIFT) * inverse % 2**64

    word = unmix(unmix(hashed)) ^ hll._SEED ^ 8 * hll._MULTIPLIER % 2**64
    return unmix(word * inverse % 2**64).to_bytes(8, "little")


def test_every_value_of_a_hyperloglog_register():
    """Random elements never reach the high values."""
    for value in range(1, 52):
        element = element_with_hash((hll.REGISTERS << value - 1) % 2**64 + 77)
        assert hll.place_of(element) == (77, value)
        check("place_of", element)


ELEMENTS = st.one_of(
    st.integers(-2, 200).map(lambda number: b"%d" % number),
    st.integers().map(lambda number: b"%d" % number),
    st.binary(max_size=5),
    st.sampled_from([62, 63, 64, 70, 125, 126, 4093, 4094, 4095, 4096, 5000]).map(lambda size: b"x" * size),
    st.sampled_from([b"007", b"+1", b"1x", b"\xff", b":"]),
)


@given(st.lists(ELEMENTS))
@example([b"x"] * 70_000)
def test_listpacks(elements: list[bytes]) -> None:
    check("pack", elements)


@pytest.mark.long
@given(st.lists(ELEMENTS), st.integers(0), st.binary(max_size=3), st.sampled_from([inf, 0, 1, 5]))
@example([b"x"] * 70_000, 4, b"", inf)
def test_reading_listpacks(elements: list[bytes], place: int, wrong: bytes, elements_max: float) -> None:
    packed = listpack.pack(elements)
    assert listpack.unpack(packed) == elements
    at = place % len(packed)
    for data in (packed, packed[:at] + wrong + packed[at + len(wrong) :], packed[:at], wrong):
        check("unpack", data, elements_max)


TIMES_MS = st.one_of(st.integers(0, 300), st.sampled_from([4095, 4096, 2**15, 2**23, 2**31, 2**32, 2**63, 2**64 - 1]))
IDS = st.builds(lambda time_ms, sequence: time_ms << 64 | sequence, TIMES_MS, TIMES_MS)
TEXTS_OF_ENTRIES = st.one_of(
    ELEMENTS,
    st.sampled_from([125, 126, 3999, 4000, 4096, 17_000]).map(lambda size: b"x" * size),
    st.sampled_from(
        [b"-", b"-1", b"1.5", b"2026-01-02", b"1" * 13, b"9" * 18, b"9" * 19, b"9" * 30, b"32768", b"4096"]
    ),
)
NAMES_OF_ENTRIES = st.sampled_from([[], [b"f"], [b"f", b"g"], [b"g", b"f"], [b"name" * 10] * 20])


@st.composite
def stream_entries(draw: st.DrawFn, names: list[bytes]) -> tuple[int, list[bytes]]:
    """An entry, nearly always with these names."""
    if draw(st.integers(0, 9)) == 0:
        names = draw(NAMES_OF_ENTRIES)
    return draw(IDS), [arg for name in names for arg in (name, draw(TEXTS_OF_ENTRIES))]


@pytest.mark.long
@given(st.data(), IDS, NAMES_OF_ENTRIES, st.integers(0, 200), st.integers(-9, 5000))
def test_nodes_of_streams(data: st.DataObject, first: int, names: list[bytes], before: int, bytes_left: int) -> None:
    entries = data.draw(st.lists(stream_entries(names), max_size=20))
    check("_sizes_that_fit", first, names, entries, before, bytes_left)
    check("_sizes_that_fit", first, names, entries, before, 1 << 62)


@given(st.binary(max_size=1200), st.integers(0, 2**64 - 1))
def test_checksums(data: bytes, before: int) -> None:
    check("crc64", data, before)


NEAR_LIMITS = st.builds(
    lambda bits, more: b"%d" % (2**bits + more), st.sampled_from([0, 7, 15, 31, 63]), st.integers(-2, 1)
)


@given(st.binary(max_size=70) | NEAR_LIMITS | st.text("0123456789-+ a", max_size=12).map(str.encode))
@example(b"a" * 63)
@example(b"a" * 64)
@example(b"a" * 16383)
@example(b"a" * 16384)
def test_strings_of_payloads(text: bytes) -> None:
    check("encoded_string", text)


def test_integers_at_the_limits_of_their_rdb_encodings() -> None:
    limits = [sign * 2**bits for sign in (1, -1) for bits in (0, 7, 12, 15, 23, 31, 63)]
    for text in (b"", b"-", b"-0", *(b"%d" % (limit + step) for limit in limits for step in (-1, 0, 1))):
        check("encoded_string", text)
        check("pack", [text])
        check("unpack", listpack.pack([text]))


@pytest.mark.parametrize("size", [64, 125, 126, 4093, 4094, 4095, 4096])
def test_each_length_of_a_medium_element_is_checked(size: int) -> None:
    packed = listpack.pack([b"x" * size])
    check("pack", [b"x" * size])
    for at in (6, 7, *range(len(packed) - 3, len(packed))):
        for data in (packed[:at], *(packed[:at] + bytes([packed[at] ^ bit]) + packed[at + 1 :] for bit in (0, 1, 128))):
            check("unpack", data)


RUNS = st.one_of(
    st.binary(min_size=1, max_size=32).map(lambda text: (bytes([len(text) - 1]) + text, len(text))),
    st.builds(lambda kind, back: (bytes([kind << 5, back]), kind + 2), st.integers(1, 6), st.integers(0, 40)),
    st.builds(lambda more, back: (bytes([7 << 5, more, back]), more + 9), st.integers(0, 255), st.integers(0, 40)),
)


@given(st.lists(RUNS, max_size=8), st.sampled_from([0, 0, 0, 1, -1, 2**40]), st.binary(max_size=2))
@example([(b"\0a", 1)], 0, b"")
def test_compressed_strings(runs: list[tuple[bytes, int]], surplus: int, wrong: bytes) -> None:
    """Strings whose repeats mostly begin inside the string, and the same with a wrong length or wrong bytes."""
    packed, length = b"".join(run for run, _ in runs), sum(count for _, count in runs)
    check("decompress", packed, length + surplus)
    check("decompress", packed + wrong, length + surplus)


@given(st.permutations(range(1, 7)), st.integers(1, 7), st.integers(1, 7), st.sampled_from([1, -1]), st.integers(1, 40))
@example([1, 2, 3, 4, 5, 6], 2, 6, -1, 9)
@example([1, 2, 3, 4, 5, 6], 1, 5, 1, 9)
def test_elements_of_tables(places: list[int], start: int, end: int, way: int, missing: int) -> None:
    for order in (places, sorted(places)):
        fields = {float(place): None if place == missing else b"%d" % place for place in order}
        check("move_elements", fields | {b"name": b"x"}, max(start, 1 - min(way, 0)), min(end, 6 - max(way, 0)), way)


SCORES = st.one_of(st.integers(0, 2**52 - 1).map(float), st.floats(allow_nan=False))
UNSURE = st.sampled_from([geohash.NEVER, geohash.ALWAYS, 1e-3, 1e6])
PLACES = st.tuples(st.floats(-180, 180), st.floats(-85, 85))
SIZES = st.floats(0, 2e7)
CIRCLES = st.builds(lambda place, *rest: geohash.Circle(*place, *rest), PLACES, SIZES, UNSURE)
BOXES = st.builds(lambda place, *rest: geohash.Box(*place, *rest), PLACES, SIZES, SIZES, st.just(0.3048), UNSURE)


@given(st.one_of(CIRCLES, BOXES), st.lists(st.tuples(SCORES, st.just(b"name")), max_size=5))
def test_places(shape: geohash.Shape, pairs: list[tuple[float, bytes]]) -> None:
    near = float(geohash.encode(shape.longitude, shape.latitude))
    far_longitude = shape.longitude + (180 if shape.longitude < 0 else -180)
    far = float(geohash.encode(far_longitude, -shape.latitude))
    others = [(score + step, b"other") for score in (near, far) for step in (-1e9, -1.0, 0.0, 1e6)]
    check("places_within", shape, [*pairs, *others])
    for score, _ in pairs:
        check("decode", score)


def test_commands_of_scripts() -> None:
    python, native = a_machine(0), a_machine(1)
    for index, call in enumerate(2 * SCRIPTS.split(), 1):
        for text in (b"return %b", b"local reply = %b return {reply, redis.call('GET', KEYS[1])}"):
            script = text % call.encode()
            commands = [[b"EVAL", script, b"1", key, b"value"] for key in (b"a", b"b")]
            for sha in (sha_of(script), sha_of(script).upper(), b"x"):
                commands += [
                    [b"EVALSHA", sha, count, b"a", b"value"] for count in (b"1", b"0", b"2", b"3", b"-1", b"01")
                ]
            assert native(index, True, commands, {}) == python(index, True, commands, {}), call


@pytest.mark.long
def test_a_cluster_does_the_same_without_compiled_functions() -> None:
    """The digest covers everything that happens in the simulated cluster, the final states included."""
    program = "from tests.simulator.simulation import run; print(run(5).digest)"
    pure = subprocess.run(
        [sys.executable, "-c", program],
        env={**os.environ, "RAFTKV_PURE": "1"},
        capture_output=True,
        text=True,
        check=True,
    )
    lazy_free.waiting.clear()  # large values of other tests would count as memory of the simulated members
    assert pure.stdout.strip() == simulate(5).digest


# ---- shards

TAGGED_KEYS = st.lists(st.sampled_from([b"{", b"}", b"a", b"b", b"\0", b"\xff"]), max_size=6).map(b"".join)
KEY_STEPS = {b"GET": 0, b"MGET": 1, b"MSET": 2, b"EVAL": COUNTED}
BY_SLOT = bytes(1 + slot % 3 for slot in range(16384))
SLOT_TABLES = ((b"{", BY_SLOT[::-1]), (b"a", [7] * len(BY_SLOT)), (b"", BY_SLOT))
SIMPLE_COMMANDS = st.builds(
    lambda name, keys: [name, *keys * (KEY_STEPS[name] or 1)],
    st.sampled_from([b"GET", b"MGET", b"MSET"]),
    st.lists(TAGGED_KEYS, min_size=1, max_size=3),
) | st.builds(
    lambda count, keys: [b"EVAL", b"script", count, *(b"a" + key for key in keys[1:]), keys[0]],
    st.sampled_from([b"1", b"1", b"2", b"3", b"0", b"01", b"10", b"100", b"x", b""]),
    st.lists(TAGGED_KEYS, min_size=1, max_size=3),
)


@given(TAGGED_KEYS | st.binary())
def test_slots(key) -> None:
    check("hash_slot", key)


@pytest.mark.long
@given(st.lists(st.lists(SIMPLE_COMMANDS, min_size=1, max_size=6), max_size=3))
@example([[[]]])
@example([[[b"GET"]]])
@example([[[b"GET", b"a"], [b"RENAME", b"a", b"b"]]])
@example([[[b"MSET", b"a", b"1", b"b"]]])
def test_dividing_commands_among_shards(clients) -> None:
    commands = [argv for own in clients for argv in own]
    check("names_of", commands)
    check("simple_keys", commands, KEY_STEPS)
    check("groups_of_commands", commands, KEY_STEPS, SLOT_TABLES, -3)
    check("groups_of_clients", commands, KEY_STEPS, SLOT_TABLES, [*map(len, clients)], 3)
    check("partition", commands, KEY_STEPS, SLOT_TABLES)


@given(SIMPLE_COMMANDS | st.just([b"MSET", b"a"]), st.sets(TAGGED_KEYS), st.none() | TAGGED_KEYS)
def test_keys_within_reach(argv, declared, start) -> None:
    python, native = compiled.NATIVE_VERSIONS["is_surely_within"]
    reach, steps = SimpleNamespace(declared=declared, start=start), {b"GET": 0, b"MGET": 1, b"MSET": 2}
    assert native(reach, steps, argv) == python(reach, steps, argv)


@given(st.lists(st.none() | st.binary(max_size=5) | st.just(7), max_size=4), st.booleans(), st.integers(1, 9))
def test_replies_of_other_shards(values, resp3, missing_bytes) -> None:
    reply = Encoded(encode(values, resp3))
    for each in (values, reply, Encoded(reply.data[:-missing_bytes])):
        check("value_of", each)
    check("encode_separately", [reply, [reply, OK]], resp3)
    check("encode_shares", [reply, OK, reply], [2, 1], resp3)
