"""``raftkv call`` against a fake member."""

import threading

import pytest

from raftkv.cli.commands import app
from raftkv.client import sync_connection
from raftkv.errors import CommandError, OutcomeUnknown
from tests.cli.fake_member import GONE, HELLO, in_turn, member
from tests.support.command_line import CliRunner
from tests.support.waiting import TIMEOUT_S


def call(address, *words):
    return CliRunner().invoke(app, ["call", "--at", address, *words])


@pytest.mark.parametrize(
    ("reply", "printed"),
    [(b"[red]\xff", b"[red]\xff\n"), (None, b"(nil)\n"), ([], b""), ({"a": [1, "b"]}, b"a\n1\nb\n")],
)
def test_the_reply_is_printed(reply, printed):
    with member({"HELLO": HELLO, "GET": reply}) as address:
        result = call(address, "GET", "k")
    assert (result.exit_code, result.stdout_bytes) == (0, printed)


def test_arguments_that_look_like_options_are_sent():
    words = ["RPUSH", "k", "-1", "--at", "--", "-h", "é"]
    with member({"HELLO": HELLO, "RPUSH": lambda command: command}) as address:
        assert call(address, *words).stdout.split() == words


@pytest.mark.parametrize(("reply", "family"), [(Exception("ERR no"), CommandError), (GONE, OutcomeUnknown)])
def test_a_failed_command_is_not_retried(reply, family):
    with member({"HELLO": HELLO, "INCR": in_turn(reply, 1)}) as address:
        assert isinstance(call(address, "INCR", "k").exception, family)


@pytest.fixture
def is_over(monkeypatch):
    monkeypatch.setattr(sync_connection, "LOOK_S", 0.001)
    return threading.Event()


def after(event, reply):
    return lambda _command: event.wait(TIMEOUT_S) and reply


def by_connection(*handlers):
    next_handler = in_turn(*handlers)
    return lambda command: next_handler(command)(command)


@pytest.mark.parametrize("refusal", [GONE, Exception("ERR max number of clients reached"), Exception("WRONGPASS no")])
def test_a_call_outlives_its_second_connection(is_over, refusal):
    hello = by_connection(in_turn(HELLO), in_turn(refusal), lambda _command: is_over.set() or refusal)
    with member({"HELLO": hello, "RAFT.CLUSTER": after(is_over, "OK")}) as address:
        result = call(address, "RAFT.CLUSTER", "INIT")
        is_over.set()
    assert (result.exit_code, result.stdout) == (0, "OK\n")


def test_the_outcome_is_unknown_if_the_member_freezes_while_the_command_waits(is_over, monkeypatch):
    monkeypatch.setattr("raftkv.cli.call.TIMEOUT_S", 1.0)
    hang = after(is_over, GONE)
    with member({"HELLO": by_connection(in_turn(HELLO), hang), "BLPOP": hang}) as address:
        error = call(address, "BLPOP", "k", "0").exception
        is_over.set()
    assert isinstance(error, OutcomeUnknown)
    assert "timed out. The command may have been executed" in str(error)


def test_a_reply_counts_that_arrives_while_the_second_connection_is_silent(is_over, monkeypatch):
    monkeypatch.setattr("raftkv.cli.call.TIMEOUT_S", 1.0)
    is_checked = threading.Event()
    hello = by_connection(in_turn(HELLO), lambda command: is_checked.set() or after(is_over, GONE)(command))
    with member({"HELLO": hello, "BLPOP": after(is_checked, "job")}) as address:
        result = call(address, "BLPOP", "k", "0")
        is_over.set()
    assert result.stdout == "job\n"
