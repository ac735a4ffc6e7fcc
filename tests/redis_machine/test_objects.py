"""OBJECT and MEMORY USAGE, and the thresholds of encodings."""

import subprocess
import sys

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.machine.internal_commands import configure_command
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.versions import UNKNOWN_IDLE_TIME_SINCE
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.casework import (
    NOT_INTEGER,
    SYNTAX,
    Case,
    MachineClient,
    arity,
    cases,
    context,
    error,
    run_on_machine,
)

NOT_TRACKED = error(
    "An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when switching between "
    "policies at runtime LRU and LFU data will take some time to adjust."
)

CASES = cases(
    {
        "encodings of strings": [
            ("SET a 1", OK),
            ("OBJECT ENCODING a", b"int"),
            ("SET a 9223372036854775807", OK),
            ("OBJECT ENCODING a", b"int"),
            ("SET a 9223372036854775808", OK),
            ("OBJECT ENCODING a", b"embstr"),
            ("SET a 01", OK),
            ("object encoding a", b"embstr"),
            ("SET a " + 44 * "x", OK),
            ("OBJECT ENCODING a", b"embstr"),
            ("SET a " + 45 * "x", OK),
            ("OBJECT ENCODING a", b"raw"),
            ("SET a 1", OK),
            ("INCRBYFLOAT a 0.5", b"1.5"),
            ("OBJECT ENCODING a", b"embstr"),
            ("OBJECT ENCODING missing", None),
        ],
        "encodings of collections": [
            ("RPUSH l 1", 1),
            ("OBJECT ENCODING l", b"quicklist"),
            ("HSET h a 1", 1),
            ("OBJECT ENCODING h", b"listpack"),
            ("HSET h a " + 65 * "x", 0),
            ("OBJECT ENCODING h", b"hashtable"),
            ("SADD s 1 2", 2),
            ("OBJECT ENCODING s", b"intset"),
            ("SADD s a", 1),
            ("OBJECT ENCODING s", b"hashtable"),
            ("ZADD z 1 a", 1),
            ("OBJECT ENCODING z", b"listpack"),
            ("ZADD z 1 " + 65 * "x", 1),
            ("OBJECT ENCODING z", b"skiplist"),
        ],
        "references": [
            ("MSET a 0 b 9999 c 10000 d -1 e x", OK),
            ("OBJECT REFCOUNT a", 2**31 - 1),
            ("OBJECT REFCOUNT b", 2**31 - 1),
            ("OBJECT REFCOUNT c", 1),
            ("OBJECT REFCOUNT d", 1),
            ("OBJECT REFCOUNT e", 1),
            ("INCR b", 10000),
            ("OBJECT REFCOUNT b", 1),
            ("DECR b", 9999),
            ("OBJECT REFCOUNT b", 2**31 - 1),
            ("OBJECT REFCOUNT missing", None),
        ],
        "access": [
            ("SET a x", OK),
            ("OBJECT IDLETIME missing", None),
            ("OBJECT FREQ a", NOT_TRACKED),
            ("OBJECT FREQ missing", None),
        ],
        "wrong subcommands": [
            ("OBJECT", arity("object")),
            ("OBJECT foo", error("unknown subcommand 'foo'. Try OBJECT HELP.")),
            ("OBJECT ENCODING", arity("object|encoding")),
            ("object EnCoDiNg a b", arity("object|encoding")),
            ("OBJECT HELP x", arity("object|help")),
            ("MEMORY", arity("memory")),
            ("MEMORY foo a b", error("unknown subcommand 'foo'. Try MEMORY HELP.")),
            ("MEMORY USAGE", arity("memory|usage")),
        ],
        "options of MEMORY USAGE": [
            ("MEMORY USAGE missing", None),
            ("MEMORY USAGE missing SAMPLES 5", None),
            ("MEMORY USAGE missing SAMPLES 0 samples 1", None),
            ("MEMORY USAGE missing SAMPLES", SYNTAX),
            ("MEMORY USAGE missing SAMPLES x", NOT_INTEGER),
            ("MEMORY USAGE missing SAMPLES -1", SYNTAX),
            ("MEMORY USAGE missing foo", SYNTAX),
            ("MEMORY USAGE missing foo 1", SYNTAX),
        ],
    }
)


@pytest.mark.parametrize("case", CASES, ids=lambda case: case.name)
def test_case(case: Case) -> None:
    run_on_machine(case)


IDLE_TIME_IN_SCRIPT = [b"EVAL", b"return redis.pcall('OBJECT', 'IDLETIME', 'a')", b"0"]


@pytest.mark.parametrize("argv", [[b"OBJECT", b"IDLETIME", b"a"], IDLE_TIME_IN_SCRIPT])
def test_an_unknown_idle_time_is_an_error(argv) -> None:
    client = MachineClient()
    client.call(b"SET", b"a", b"x")
    client.advance(10_000)
    assert client.call(*argv).text.startswith("ERR idle time not tracked")


def test_older_entries_take_an_unknown_idle_time_for_0() -> None:
    entry = context(1)
    entry.version = UNKNOWN_IDLE_TIME_SINCE - 1
    assert RedisMachine().handle_write(entry, [[b"SET", b"a", b"x"], IDLE_TIME_IN_SCRIPT]) == [OK, 0]


def test_help_names_each_subcommand() -> None:
    client = MachineClient()
    for container, words in (("OBJECT", "ENCODING FREQ IDLETIME REFCOUNT HELP"), ("MEMORY", "USAGE HELP")):
        lines = [line.text for line in client.call(container.encode(), b"HELP")]
        assert [line.split()[0] for line in lines if not line.startswith(" ")] == [container, *words.split()]


GROWN = """
import gc, sys
from raftkv.redis.machine import RedisMachine
from raftkv.runtime.memory import resident_bytes
from tests.redis_machine.casework import MachineClient, context

machine = RedisMachine()
gc.collect()
gc.freeze()
before = resident_bytes()
for first in range(0, {keys}, 1000):
    machine.handle_write(context(first), [[{line}] for i in range(first, first + 1000)])
gc.collect()
grown = resident_bytes() - before
client = MachineClient(machine)
keys = list(machine.keyspace.databases[0].values)
told = sum(client.call(b"MEMORY", b"USAGE", key) for key in keys[::10]) * 10
print(told / grown)
"""


@pytest.mark.long
@pytest.mark.parametrize(
    "line",
    [
        "b'SET', b'key:%d' % i, b'value:%d' % i, b'PX', b'%d' % (100_000 + i)",
        "b'SET', b'key:%d' % i, b'%d' % i * 20",
        "b'HSET', b'key:%d' % i, b'a%d' % i, b'b%d' % i, b'c%d' % i, b'd%d' % i",
        "b'RPUSH', b'key:%d' % i, b'a%d' % i, b'b%d' % i",
        "b'SADD', b'key:%d' % i, b'a%d' % i, b'b%d' % i",
        "b'ZADD', b'key:%d' % i, b'%d' % i, b'a%d' % i, b'1.5', b'b%d' % i",
        "b'PFADD', b'key:%d' % i, b'a%d' % i",
    ],
    ids=lambda line: line.split("'")[1],
)
def test_memory_usage_agrees_with_the_growth_of_the_process(line: str) -> None:
    """Runs in a process of its own, where nothing else takes memory. The documentation promises an error of at most 25
    % for a million keys; this test has fewer."""
    program = GROWN.format(keys=200_000, line=line)  # about 2 MB of the growth do not depend on the keys
    done = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, check=True)
    assert 0.8 < float(done.stdout) < 1.25


@pytest.mark.long
def test_memory_usage_of_a_large_value_is_estimated_from_a_sample() -> None:
    client = MachineClient()
    for first in range(0, 100_000, 1000):
        client.call(b"RPUSH", b"list", *(b"element:%06d" % i for i in range(first, first + 1000)))
        client.call(b"HSET", b"hash", *(b"field:%06d" % i for i in range(first, first + 1000)))
        client.call(b"SADD", b"set", *(b"member:%06d" % i for i in range(first, first + 1000)))
        client.call(b"ZADD", b"zset", *(b"%07d" % (i // 2 * 2) for i in range(first, first + 1000)))
    for key in (b"list", b"hash", b"set", b"zset"):
        sampled = client.call(b"MEMORY", b"USAGE", key)
        assert sampled == pytest.approx(client.call(b"MEMORY", b"USAGE", key, b"SAMPLES", b"0"), rel=0.1)
        assert sampled > 1_000_000


def test_memory_usage_includes_the_index_that_scans_create() -> None:
    client = MachineClient()
    client.call(b"SADD", b"set", *(b"member:%06d" % i for i in range(1000)))
    before = client.call(b"MEMORY", b"USAGE", b"set")
    client.call(b"SSCAN", b"set", b"0")
    assert client.call(b"MEMORY", b"USAGE", b"set") > before


def configured(client: MachineClient, **changes: int) -> None:
    assert client.call(*configure_command(changes)) == OK


def test_thresholds_are_a_part_of_the_state() -> None:
    client, other = MachineClient(), MachineClient()
    configured(client, hash_max_listpack_entries=2, set_max_intset_entries=1)
    other.call(b"PING")
    assert client.machine.settings()["hash_max_listpack_entries"] == 2
    assert client.machine.state_hash() != other.machine.state_hash()
    other.machine.restore(iter(list(client.machine.snapshot())))
    assert other.machine.settings() == client.machine.settings()
    assert other.machine.state_hash() == client.machine.state_hash()


def test_a_new_threshold_applies_at_the_next_write_of_a_key() -> None:
    client = MachineClient()
    client.call(b"HSET", b"h", b"a", b"1", b"b", b"2", b"c", b"3")
    configured(client, hash_max_listpack_entries=2)
    assert client.call(b"OBJECT", b"ENCODING", b"h") == b"listpack"
    client.call(b"HSET", b"h", b"a", b"2")
    assert client.call(b"OBJECT", b"ENCODING", b"h") == b"hashtable"
    configured(client, hash_max_listpack_entries=100)
    client.call(b"HDEL", b"h", b"a")
    assert client.call(b"OBJECT", b"ENCODING", b"h") == b"hashtable"


@pytest.mark.parametrize(
    "words",
    [
        [],
        [b"foo", b"1"],
        [b"hash_max_listpack_value"],
        [b"hash_max_listpack_value", b"x"],
        [b"hash_max_listpack_value", b"-1"],
        [b"\xff", b"1"],
    ],
)
def test_malformed_thresholds_change_nothing(words: list[bytes]) -> None:
    client = MachineClient()
    reply = client.call(b"CONFIGURE", *words)
    assert isinstance(reply, Error)
    assert client.machine.keyspace.thresholds == Thresholds()


def test_clients_cannot_send_configure() -> None:
    assert b"CONFIGURE" not in MachineClient().machine.commands
