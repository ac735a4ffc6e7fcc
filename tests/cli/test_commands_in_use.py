"""What ``raftkv spread`` learns from MONITOR. The lines come from a real front end."""

from contextlib import closing

import pytest

from raftkv.cli import commands_in_use
from raftkv.cli.commands_in_use import (
    NOT_IN_TRANSACTION,
    NUMBERED,
    PATTERNS,
    SCRIPT,
    SCRIPTS_MAX,
    TWO_DATABASES,
    MonitorReader,
    Resharding,
)
from raftkv.commands.replies import OK, Error
from raftkv.commands.slots import SHARDED, DatabaseOwner
from tests.support.cluster import Cluster

WHOLE = DatabaseOwner(1, 0)
HALVES = DatabaseOwner(SHARDED, 1, ((8192, 1), (8192, 2)))
ONCE = [b"RAFT.ONCE", b"1", b"1"]


@pytest.fixture
def cluster():
    with closing(Cluster()) as made:
        yield made


def reader_of(cluster, *commands, owner=HALVES, before=WHOLE):
    """Each command is a line or a list of arguments. A line with "B " in front is that of a second client."""
    monitor, reader = cluster.connect(), MonitorReader(Resharding(0, before, owner))
    first, second = cluster.connect(), cluster.connect()
    monitor.ask("MONITOR")
    for command in commands:
        argv = command.encode().split() if isinstance(command, str) else command
        second.call(*argv[1:]) if argv[0] == b"B" else first.call(*argv)
        cluster.run()
        while not monitor.is_silent:
            reader.read(monitor.receive().text.encode())
    return reader


def counts(cluster, *commands):
    return {what: finding.count for what, finding in reader_of(cluster, *commands).findings.found.items()}


CASES = {
    "SET a 1|MGET {a}1 {a}2 a|MSET {a}1 x {a}2 y|DEL a a|KEYS *|DBSIZE|PING|SPUBLISH a b|OBJECT ENCODING a": None,
    "COPY {a}1 {a}2 DB 0|SORT l BY nosort GET # STORE {l}2|SORT l GET {l}*": None,
    "SELECT 1|SUNION a b|EVAL return 0|MOVE a 2|MULTI|SET a 1|KEYS *|SET b 1|EXEC": None,
    "WATCH {a}1|GET b|MULTI|SET {a}2 1|PING|EXEC|MULTI|SET b 1|EXEC": None,
    "mget a b|MSET a 1 b 2|EXISTS a b|Touch a b|DEL a b|UNLINK a b": None,
    "WATCH a b|MULTI|SET a 1|MSET b 1 c 1|EXEC": None,
    "WATCH a|UNWATCH|SELECT 1|MULTI|SET b 1|EXEC": None,
    "WATCH a|MULTI|DISCARD|SELECT 1|MULTI|SET b 1|EXEC": None,
    "WATCH a|B SELECT 1|B MULTI|B SET b 1|B EXEC": None,
    "msetnx a 1 b 2|DEL a b|BLPOP a b 0.001|SORT a STORE b|MULTI|SET a 1|RENAME a b|EXEC": None,
    "WATCH a b|SELECT 1|MULTI|MSET a 1 b 1|EXEC": ("MULTI", TWO_DATABASES),
    "MULTI|SET a 1|SELECT 1|SET a 1|EXEC": ("MULTI", TWO_DATABASES),
    "SELECT 1|MULTI|SET a 1|SELECT 0|SET a 1|EXEC": ("MULTI", TWO_DATABASES),
    "MOVE a 1": ("MOVE", TWO_DATABASES),
    "SELECT 1|COPY a a DB 0": ("COPY", TWO_DATABASES),
    "SELECT 2|SWAPDB 1 0": ("SWAPDB", TWO_DATABASES),
    "SORT a BY w_*": ("SORT", PATTERNS),
    "MULTI|DBSIZE|EXEC": ("DBSIZE", NOT_IN_TRANSACTION),
    "SELECT 1|MULTI|FLUSHALL|EXEC": ("FLUSHALL", NOT_IN_TRANSACTION),
    "FCALL f 1 a": ("function f", SCRIPT),
}


@pytest.mark.parametrize(("commands", "found"), CASES.items())
def test_what_is_named(cluster, commands, found):
    assert counts(cluster, *commands.split("|")) == ({found: 1} if found else {})


@pytest.mark.slow
def test_a_spread_database_refuses_what_is_named_and_nothing_else():
    with closing(Cluster(voters=3)) as cluster:
        cluster.add_group(2, [4])
        assert cluster.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
        for commands, found in CASES.items():
            first, second = cluster.connect(), cluster.connect()
            assert first.ask("FLUSHALL") == OK
            replies = [second.ask(line[2:]) if line[:2] == "B " else first.ask(line) for line in commands.split("|")]
            errors = [each.text for each in replies if isinstance(each, Error)]
            is_refused = any(word in text for text in errors for word in ("CROSSSLOT", "spread", "group"))
            assert is_refused == (found is not None and found[1] != SCRIPT), (commands, errors)


def test_a_numbered_command_needs_one_slot(cluster):
    session = cluster.connect().ask("RAFT.SESSION OPEN")
    lines = ("MSET a 1 b 2", "DEL {a}1 {a}2", "RENAME a b")
    found = counts(cluster, *(f"RAFT.ONCE {session} {number} {line}" for number, line in enumerate(lines, 1)))
    assert found == {("MSET", NUMBERED): 1, ("RENAME", NUMBERED): 1}


def test_a_script_is_one_with_its_hash(cluster):
    digest = cluster.connect().ask("SCRIPT LOAD return")
    found = counts(cluster, "EVAL return 1 a", [b"EVALSHA", digest.upper(), b"0"])
    assert found == {(f"script {digest[:8].decode()}", SCRIPT): 2}


def test_keys_are_read_byte_for_byte(cluster):
    tags = [b'" "', b"\\", b"\xff\x00\n", b"\a\b", b"] ", b"\\x41", b" "]
    assert not counts(cluster, *([*ONCE, b"DEL", tag, b'{%b}"' % tag, b"{%b}\\" % tag] for tag in tags))
    assert counts(cluster, [*ONCE, b"DEL", b'a" "a', b"a"], [*ONCE, b"DEL", b"", b" "]) == {("DEL", NUMBERED): 2}


def test_the_mark_of_a_long_command_is_no_key(cluster):
    assert not counts(cluster, [*ONCE, b"DEL", *[b"{a}"] * 1500])


def test_examples_are_short_and_of_the_first_use(cluster):
    findings = reader_of(
        cluster, [*ONCE, b"DEL", b"a", b"x" * 5000, b"b", b"\n"], "RAFT.ONCE 1 1 DEL c d", "GET a", "PING"
    ).findings
    [finding] = findings.found.values()
    assert (findings.commands, finding.count, finding.example) == (3, 2, f"DEL a {'x' * 40}... b '\\n'")


def test_memory_is_bounded(monkeypatch):
    monkeypatch.setattr(commands_in_use, "TRANSACTIONS_MAX", 10)
    reader = MonitorReader(Resharding(0, WHOLE, HALVES))
    for number in range(100):
        reader.read(b'1.0 [0 [::1]:%d] "WATCH" "a"' % number)
        reader.read(b'1.0 [0 [::1]:%d] "EVAL" "return %d" "0"' % (number, number))
    assert len(reader._transactions) == 10
    assert len(reader.findings.found) == SCRIPTS_MAX + 1
    assert reader.findings.found["other scripts", SCRIPT].count == 100 - SCRIPTS_MAX


@pytest.mark.parametrize(
    ("args", "is_named"),
    [
        ("0 x", False),
        ("2 a b", False),
        ("1 queue:a x", False),
        ("1 cache:a", True),
        ("0 cache:*", True),
        ("1 queue", True),
    ],
)
def test_a_script_is_named_if_it_may_leave_its_whole_prefix(cluster, args, is_named):
    owner = DatabaseOwner(SHARDED, 1, ((16384, 1),), ((b"cache:", HALVES.runs), (b"queue:", ((16384, 2),))))
    assert bool(reader_of(cluster, f"EVAL return {args}", owner=owner).findings.found) == is_named


@pytest.mark.parametrize(
    ("commands", "count", "example"),
    [
        ("GET a|GET b|MGET b c|MGET {a}1 {a}2|MULTI|SET b 1|SET c 1|EXEC", 0, ""),
        ("MULTI|SET a 1|SET b 1|DISCARD|WATCH a|UNWATCH|MULTI|SET b 1|EXEC", 0, ""),
        ("WATCH b|GET a|MULTI|SET b 1|B SET a 1|EXEC|SELECT 1|MGET a b", 0, ""),
        ("GET a|MGET {a} b|BRPOP a b 0.001|EVAL return 2 a b", 3, "MGET {a} b"),
        ("MULTI|SET b 1|SET c 1|PING|DEL a|DEL d|EXEC", 4, "a transaction with SET b 1; DEL a"),
        ("WATCH a|MULTI|SET b 1|EXEC", 2, "a transaction with WATCH a; SET b 1"),
    ],
)
def test_commands_that_would_span_shards_are_counted(cluster, commands, count, example):
    assert [HALVES.group_of(key) for key in (b"a", b"b", b"c")] == [2, 1, 1]
    spanning = reader_of(cluster, *commands.split("|")).findings.spanning
    assert (spanning.count, spanning.example) == (count, example)


def test_commands_that_already_span_shards_are_not_counted(cluster):
    after = DatabaseOwner(SHARDED, 2, HALVES.runs, ((b"queue:", ((16384, 2),)),))
    findings = reader_of(cluster, "MGET a b", "MGET b queue:{b}", before=HALVES, owner=after).findings
    assert (findings.spanning.count, findings.spanning.example) == (1, "MGET b queue:{b}")


def test_prefixes_of_keys_that_belong_together_are_unsuitable(cluster):
    commands = "GET one:a|MGET tag:{a}1 tag:{a}2|MGET far:{a} far:{b}|MULTI|DEL left:{a}|DEL right:{a}|EXEC"
    assert reader_of(cluster, *commands.split("|")).findings.unsuitable_prefixes == {b"far:", b"left:", b"right:"}
