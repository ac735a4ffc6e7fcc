"""Scripts give the same replies and state with and without compiled code, wherever they reach a limit."""

import os
import subprocess
import sys
from itertools import chain, product, repeat
from pathlib import Path
from unittest.mock import Mock

import msgspec
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from raftkv import compiled
from raftkv.lua.values import FIRST_SLICE_STEPS, RULES, RULES_OF_VERSION_10, LuaError, OutOfSteps, Runtime, Table
from raftkv.machine.interface import Context
from raftkv.redis.engine.versions import NEWEST, SECOND_RELEASE
from raftkv.redis.machine import RedisMachine
from tests.redis_machine.backlogs import use_small_base
from tests.redis_machine.casework import write_without_undo
from tests.redis_machine.test_allowance import LINEAR, holding, script

pytestmark = pytest.mark.slow

SCRIPT = b"""
local call, job = redis.call, cmsgpack.unpack(ARGV[1])
for _, number in ipairs({0, -0, -17, 0.25, 2^53, 2^53 + 2, -2^63, 1e300, 1/0, 0/0}) do
    call('RPUSH', KEYS[1], number, job[1] .. ':' .. number)
end
redis.call('hSet', KEYS[2] .. ':' .. job[1], 'data', string.rep('x', 1100) .. 'y', 'tries', job[3].tries)
call('ZADD', 'due', 1.5, 'a', 1700000000000, 'b')
local errors = {redis.pcall('HGET', 1), redis.pcall('GET', 1, {}), redis.pcall('NONE', 2), redis.pcall()}
local seen = {call('LRANGE', KEYS[1], 0, -1), call('HGETALL', 'job:mail'), call('ZRANGE', 'due', 0, 1, 'WITHSCORES')}
call('SET', 'missing', #call('MGET', 'x', 'y'))
redis.setresp(3)
return {errors, seen, job, 2.5, -3, true, call('MGET', 'missing', 'x'), call('INCR', 'done'), call('GET', 'x'), 1}
"""


def transcript() -> str:
    """Run the script in each version, with every limit up to the one that lets it finish."""
    job = msgspec.msgpack.encode(["mail", None, {"tries": 3}])
    machine, lines = RedisMachine(), []
    runtime = machine.keyspace.host.runner.runtime
    for version in range(SECOND_RELEASE, NEWEST + 1):
        for steps_max in range(1, 1000):
            machine.keyspace.scripts.steps_max = steps_max
            entry = Context(index=len(lines) + 1, term=1, time_ms=1, seed=1, version=version)
            _, reply = write_without_undo(
                machine, entry, [[b"FLUSHALL"], [b"EVAL", SCRIPT, b"2", b"list", b"job", job]]
            )
            lines.append(repr((reply, machine.state_hash(), machine.keyspace.budget.units, runtime.bytes_left)))
            if isinstance(reply, list):
                break
        assert isinstance(reply, list)
    return "\n".join(lines + long_transcript())


def long_transcript() -> list[str]:
    """Run scripts that need more than the base of their allowance."""
    lines = []
    with pytest.MonkeyPatch.context() as monkeypatch:
        use_small_base(monkeypatch)
        for data, text in LINEAR.values():
            client = holding(data)
            client.call(*script(text))
            runtime = client.machine.keyspace.host.runner.runtime
            lines.append(repr((text, runtime.steps_used(), runtime.steps_max, runtime.bytes_left)))
    return lines


@pytest.mark.long
def test_a_member_without_compiled_code_reaches_the_same_state() -> None:
    assert compiled.STATUS == "yes"
    pure = subprocess.check_output(
        [sys.executable, "-c", "from tests.test_compiled_scripts import transcript; print(transcript())"],
        env=os.environ | {"RAFTKV_PURE": "1"},
        cwd=Path(__file__).parents[1],
        text=True,
    )
    assert pure.splitlines() == transcript().splitlines()


@pytest.mark.parametrize("steps_before", range(8))
@pytest.mark.parametrize("statement", [b"redis.pcall('INCR', 'n')", b"local key = 'job:' .. i"])
def test_a_memory_error_between_two_slices_stops_the_member(statement: bytes, steps_before: int) -> None:
    """As an error reply, it would end the script on this member alone."""
    machine = RedisMachine()
    machine.keyspace.host.runner.runtime.on_long_run = Mock(side_effect=chain([MemoryError], repeat(None)))
    text = b"for _ = 1, %d do end for i = 1, 100 do %b end" % (FIRST_SLICE_STEPS - 100 + steps_before, statement)
    with pytest.raises(MemoryError):
        machine.handle_write(Context(index=1, term=1, time_ms=1, seed=1, version=NEWEST), [[b"EVAL", text, b"0"]])


def described(value):
    if isinstance(value, Table):
        return value.length, [(described(key), described(each)) for key, each in value.hash.items()]
    return repr(value)


def unpacked(unpack, text: bytes):
    runtime = Runtime()
    runtime.begin(60, 0)
    try:
        values = list(map(described, unpack(runtime, text, 0, 0)))
    except (LuaError, OutOfSteps) as error:
        values = repr(error)
    return values, runtime.steps_left()


SCALARS = st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats() | st.text(max_size=300)
VALUES = st.recursive(SCALARS, lambda inner: st.lists(inner) | st.dictionaries(st.text(max_size=2), inner))


@pytest.mark.long
@given(VALUES.map(msgspec.msgpack.encode) | st.binary())
@example(b"\x82\xa1a\x01\xa1a\xc0")
@example(b"\x83\xa1a\xc0\xa1b\x01\xa1a\x02")
@example(b"\x94\x01\xc0\xff\xda\x00\x80" + b"\xff" * 128)
@example(b"\xde\x00\x01\xd9\x40" + b"k" * 64 + b"\xdc\x00\x01\xce\xff\xff\xff\xff")
@example(b"\x91" * 18 + b"\x01")
def test_unpack(text: bytes) -> None:
    python, native = compiled.NATIVE_VERSIONS["_unpack"]
    for each in (text, text[:-1], text + b"\x01"):
        assert unpacked(native, each) == unpacked(python, each)


def test_slots_are_read_only_from_their_own_class() -> None:
    """Another object has something else at that address, and a slot may be empty."""
    _, construct = compiled.NATIVE_VERSIONS["construct"]
    with pytest.raises(TypeError, match="bytes_left"):
        construct(object(), [1.0])
    with pytest.raises(AttributeError, match="bytes_left"):
        construct(Runtime.__new__(Runtime), [1.0])


OPERANDS = [b"", b"job:", b"x" * 63, b"x" * 128, b"x" * 129, None, True]
OPERANDS += [0.0, -0.0, -3.0, 17.0, 0.5, 1e14 - 1, 1e14, float("inf"), float("nan")]


def evaluated(operator, arguments, steps_max, rules, bytes_left):
    runtime = Runtime()
    runtime.begin(steps_max, 0, rules)
    runtime.bytes_left = bytes_left
    try:
        result = described(operator(runtime, *arguments))
    except (LuaError, OutOfSteps) as error:
        result = repr(error)
    return result, runtime.steps_left(), runtime.bytes_left


@pytest.mark.parametrize("name", ["concatenate", "construct"])
@pytest.mark.parametrize("count", [2, *(pytest.param(count, marks=pytest.mark.long) for count in (7, 8, 16, 17))])
def test_operators_take_the_same_steps_and_memory(name: str, count: int) -> None:
    python, native = compiled.NATIVE_VERSIONS[name]
    for first, other in product(OPERANDS, repeat=2):
        values = [first] + [other] * (count - 1)
        arguments = [values] if name == "construct" else [("",) * count, *values]
        for limits in product((0, 1, 100), (RULES, RULES_OF_VERSION_10), (50, 10_000)):
            assert evaluated(native, arguments, *limits) == evaluated(python, arguments, *limits)
