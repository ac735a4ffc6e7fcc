"""``raftkv call`` against a fake member."""

import threading

import pytest

from raftkv.cli.commands import app
from raftkv.client import blocking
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


def test_the_outcome_is_unknown_if_the_member_fails_while_the_command_waits(monkeypatch):
    monkeypatch.setattr(blocking, "LOOK_S", 0.001)
    is_over = threading.Event()

    def hang(_command):
        is_over.wait(TIMEOUT_S)
        return GONE

    with member({"HELLO": in_turn(HELLO, HELLO, Exception("LOADING")), "BLPOP": hang}) as address:
        error = call(address, "BLPOP", "k", "0").exception
        is_over.set()
    assert isinstance(error, OutcomeUnknown)
    assert "LOADING" in str(error)
