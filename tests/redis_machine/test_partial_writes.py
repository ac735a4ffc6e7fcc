"""Each script or transaction that a limit cuts short after a write is reported once, and nothing else is."""

from __future__ import annotations

import pytest

from raftkv.machine.internal_commands import configure_command, exec_command
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.machine import with_extensions
from raftkv.redis.scripting.host import sha_of
from tests.redis_machine.casework import MachineClient

WRITE = [b"SET", b"written", b"1"]
ENDLESS = [b"EVAL", b"while true do end", b"0"]
TOO_LONG = [b"SETRANGE", b"string", b"600000000", b"x"]


def reported(command: list[bytes]) -> list[str]:
    client, writes = MachineClient(with_extensions(default_extensions())), []
    client.machine.keyspace.meter.on_partial_write = writes.append
    client.call(*configure_command({"script_steps_max": 10_000}))
    client.call(b"SADD", b"set", b"a")
    client.call(*command)
    return [each.subject for each in writes]


@pytest.mark.parametrize(
    "text",
    [
        b"while true do end",
        b"local function f() f() end f()",
        b"local t = {} t[1] = t return t",
        b"local t = {} t[1] = t cjson.encode(t)",
        b"cjson.decode(('['):rep(1001))",
        b"unpack({}, 1, 9000)",
        b"string.find('', ('()'):rep(40))",
        b"redis.call('SRANDMEMBER', 'set', -1e9)",
        b"redis.call('SETRANGE', 'string', 6e8, 'x')",
        b"redis.call('JSON.SET', 'document', '$', ('['):rep(200) .. (']'):rep(200))",
    ],
)
def test_a_script_that_reaches_a_limit(text: bytes) -> None:
    assert reported([b"EVAL", text, b"0"]) == []
    text = b"redis.call('SET', 'written', 1) " + text
    assert reported([b"EVAL", text, b"0"]) == [f"script {sha_of(text).decode()}"]


def test_an_error_of_the_script_is_no_limit() -> None:
    assert reported([b"EVAL", b"redis.call('SET', 'a', 'x') redis.call('INCR', 'a')", b"0"]) == []


@pytest.mark.parametrize(
    ("commands", "subjects"),
    [
        ([ENDLESS, ENDLESS, WRITE], [f"script {sha_of(ENDLESS[1]).decode()} in a transaction"]),
        ([WRITE, TOO_LONG, TOO_LONG], ["SETRANGE in a transaction"]),
        ([ENDLESS, TOO_LONG, [b"GET", b"a"]], []),
        ([WRITE, [b"EVAL_RO", *ENDLESS[1:]], [b"INCR", b"set"]], []),
    ],
)
def test_transactions(commands: list[list[bytes]], subjects: list[str]) -> None:
    assert reported(exec_command(commands, {}, [])) == subjects
