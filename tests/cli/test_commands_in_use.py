"""What ``raftkv spread`` learns from MONITOR. The lines come from a real front end."""

from __future__ import annotations

from contextlib import closing

import pytest

from raftkv.cli import commands_in_use
from raftkv.cli.commands_in_use import (
    NOT_IN_TRANSACTION,
    PATTERNS,
    SCRIPT,
    SCRIPTS_MAX,
    SEVERAL_SLOTS,
    TWO_DATABASES,
    MonitorReader,
)
from tests.support.cluster import Cluster


@pytest.fixture
def cluster():
    with closing(Cluster()) as made:
        yield made


def reader_of(cluster, *commands):
    """Each command is a line or a list of arguments. A line with "B " in front is that of a second client."""
    monitor, reader = cluster.connect(), MonitorReader(0)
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
    "SELECT 1|MGET a b|EVAL return 0|MOVE a 2|MULTI|SET a 1|KEYS *|SET b 1|EXEC": None,
    "WATCH {a}1|GET b|MULTI|SET {a}2 1|PING|EXEC|MULTI|SET b 1|EXEC": None,
    "WATCH a|UNWATCH|MULTI|SET b 1|EXEC": None,
    "WATCH a|MULTI|DISCARD|MULTI|SET b 1|EXEC": None,
    "WATCH a|B MULTI|B SET b 1|B EXEC": None,
    "mget a b": ("MGET", SEVERAL_SLOTS),
    "BLPOP a b 0.001": ("BLPOP", SEVERAL_SLOTS),
    "SORT a STORE b": ("SORT", SEVERAL_SLOTS),
    "WATCH a b": ("WATCH", SEVERAL_SLOTS),
    "EVAL return 2 a b": ("EVAL", SEVERAL_SLOTS),
    "MULTI|SET a 1|SET b 1|SET c 1|EXEC": ("MULTI", SEVERAL_SLOTS),
    "WATCH a|MULTI|SET b 1|EXEC": ("MULTI", SEVERAL_SLOTS),
    "MULTI|SET a 1|SELECT 1|SET a 1|EXEC": ("MULTI", TWO_DATABASES),
    "SELECT 1|MULTI|SET a 1|SELECT 0|SET a 1|EXEC": ("MULTI", TWO_DATABASES),
    "MOVE a 1": ("MOVE", TWO_DATABASES),
    "SELECT 1|COPY a a DB 0": ("COPY", TWO_DATABASES),
    "SELECT 2|SWAPDB 1 0": ("SWAPDB", TWO_DATABASES),
    "SORT a BY w_*": ("SORT", PATTERNS),
    "MULTI|DBSIZE|EXEC": ("DBSIZE", NOT_IN_TRANSACTION),
    "FCALL f 1 a": ("function f", SCRIPT),
}


@pytest.mark.parametrize(("commands", "found"), CASES.items())
def test_what_is_named(cluster, commands, found):
    assert counts(cluster, *commands.split("|")) == ({found: 1} if found else {})


def test_a_numbered_command_is_judged_like_any_other(cluster):
    session = cluster.connect().ask("RAFT.SESSION OPEN")
    assert counts(cluster, f"RAFT.ONCE {session} 1 MSET a 1 b 2") == {("MSET", SEVERAL_SLOTS): 1}


def test_a_script_is_one_with_its_hash(cluster):
    digest = cluster.connect().ask("SCRIPT LOAD return")
    found = counts(cluster, "EVAL return 1 a", [b"EVALSHA", digest.upper(), b"0"])
    assert found == {(f"script {digest[:8].decode()}", SCRIPT): 2}


def test_keys_are_read_byte_for_byte(cluster):
    tags = [b'" "', b"\\", b"\xff\x00\n", b"\a\b", b"] ", b"\\x41", b" "]
    assert not counts(cluster, *([b"MGET", tag, b'{%b}"' % tag, b"{%b}\\" % tag] for tag in tags))
    assert counts(cluster, [b"MGET", b'a" "a', b"a"], [b"MGET", b"", b" "]) == {("MGET", SEVERAL_SLOTS): 2}


def test_the_mark_of_a_long_command_is_no_key(cluster):
    assert not counts(cluster, [b"DEL", *[b"{a}"] * 1500])


def test_examples_are_short_and_of_the_first_use(cluster):
    findings = reader_of(cluster, [b"MSET", b"a", b"x" * 5000, b"b", b"\n"], "MSET c 1 d 2", "GET a", "PING").findings
    [finding] = findings.found.values()
    assert (findings.commands, finding.count, finding.example) == (3, 2, f"MSET a {'x' * 40}... b '\\n'")


def test_memory_is_bounded(monkeypatch):
    monkeypatch.setattr(commands_in_use, "TRANSACTIONS_MAX", 10)
    reader = MonitorReader(0)
    for number in range(100):
        reader.read(b'1.0 [0 [::1]:%d] "WATCH" "a"' % number)
        reader.read(b'1.0 [0 [::1]:%d] "EVAL" "return %d" "0"' % (number, number))
    assert len(reader._transactions) == 10
    assert len(reader.findings.found) == SCRIPTS_MAX + 1
    assert reader.findings.found["other scripts", SCRIPT].count == 100 - SCRIPTS_MAX
