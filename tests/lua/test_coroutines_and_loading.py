"""Coroutines, `loadstring`, `load` and tail calls: their results, their limits, and what older log entries get."""

import gc
import inspect
import sys
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua.engine import Engine
from raftkv.lua.values import RULES, RULES_OF_VERSION_10, LuaError, OutOfSteps, Runtime
from tests.lua.comparing import STEPS, run, script
from tests.redis_machine.casework import MachineClient

SHORT = "local C = coroutine local Y, R, W, new = C.yield, C.resume, C.wrap, C.create "
COUNT_DOWN = "local function f(n) if n == 0 then return 'end', 1 end return f(n - 1) end "

CASES = [
    "local f = W(function() for i = 1, 3 do coroutine.yield(i) end end) return f(), f(), f(), pcall(f), pcall(f)",
    "local c = new(function(...) return Y(Y(...)) end) return {R(c, 1, 2)}, {R(c)}, {R(c, 3, 4)}, R(c)",
    (
        "local function w(n) if n > 0 then w(n - 1) Y(n) w(n - 1) end end"
        " local s = '' for n in W(function() w(4) end) do s = s .. n end return s"
    ),
    (
        "local a a = new(function() return C.status(a), C.running() == a, R(new(function() return C.status(a), R(a)"
        " end)) end) return C.status(a), {R(a)}, C.status(a), C.running(), type(a), tostring(a):sub(1, 10)"
    ),
    "local a a = new(function() return R(a) end) return R(a)",
    (
        "local t = {} local f = W(function() for i = 1, 3 do t[i] = function() i = i + 1 return i end"
        " if Y(t[i]()) then return 'out' end end end) return f(), f(), t[1](), f(1)"
    ),
    (
        "local o = setmetatable({m = function(_, x) return Y(x) end}, {__call = function(o, x) return o:m(x) + 1 end})"
        " local f = W(function() return o(5) end) return f(), f(7)"
    ),
    "return R(new(function() return pcall(Y, 1) end))",
    "return R(new(function() return setmetatable({}, {__index = function() Y() end}).x end))",
    "return R(new(function() for _ in function() Y() end do end end))",
    "return pcall(Y)",
    "return W(function() do return 1 end local function never() end end)()",
    "local c = new(function() Y() error({1}) end) R(c) return {R(c)}, C.status(c)",
    "return R(new(function() local function g() error('x', 2) end g() end))",
    "return R(new(function() local s = 'x' return s:rep({}) end))",
    "return R(new(function() local x x() end))",
    "return pcall(function() W(function() error('x') end)() end)",
    "return pcall(function() coroutine.create(type) end)",
    "return pcall(function() coroutine.resume(1) end)",
    "local c = new(function() end) return ({[c] = 1})[c], cmsgpack.pack(c), pcall(cjson.encode, c)",
    "local c = new(function() end) return pcall(function() return c.x end)",
    "return loadstring('return 1 + 1')(), loadstring('return ...')(1, nil, 3)",
    "return loadstring('return #KEYS, ARGV == _G.ARGV')()",
    "local f = W(loadstring('return coroutine.yield(...) * 2')) return f(1), f(4)",
    "return loadstring('return') == loadstring('return')",
    "return loadstring(('x '):rep(100))",
    "return loadstring('\\nx x')",
    "return loadstring('x x', '@' .. ('n'):rep(90))",
    "return pcall(loadstring('error(1)' .. (' '):rep(100)))",
    "return pcall(loadstring('x = 1', '=' .. ('n'):rep(90)))",
    "return loadstring('\\27Lua')",
    "local t, i = {'return ', 4, '2', '', 'x'}, 0 return load(function() i = i + 1 return t[i] end)()",
    "local t = {'x x'} return load(function() return table.remove(t) end)",
    "return pcall(load, 'return 1')",
    COUNT_DOWN + "return f(5000)",
    COUNT_DOWN + "return W(f)(5000)",
    COUNT_DOWN + "local function g(n) if n == 0 then return 0 end f(50) pcall(f, 50) return g(n - 1) end return g(500)",
    (
        "local o = {} function o:m(n) for i = 1, 1 do local g = function() return i end"
        " if n > 0 then return self:m(n - g()) end end return n end return o:m(2000)"
    ),
    (
        "local o = setmetatable({}, {__call = function(o, n) if n == 0 then return 0 end return o(n - 1) end})"
        " return o(2000)"
    ),
    "local function f(n) if n == 0 then return error('x') end return f(n - 1) end return pcall(f, 2000)",
    "local function g(h, n) return h(n) end local function f(n) if n > 0 then return g(f, n - 1) end end f(2000)",
    "return string.gsub('abc', '(b', 'x')",
    "return string.gsub('abc', '(a)(b(c$', '%0%1%%2')",
    "return string.gsub('abc', '(a)(b', {a = 1})",
    "return pcall(string.gsub, 'abc', '(b', '%1')",
    "return pcall(string.gsub, 'abc', '(a)(b', type)",
    "return pcall(string.find, 'abc', '(b')",
]


@pytest.mark.slow
@pytest.mark.redis
@pytest.mark.parametrize("case", CASES)
def test_the_result_is_that_of_redis(case: str, redis_eval: Callable[..., Any]) -> None:
    text = script(SHORT + case)
    assert run(text) == redis_eval(text)


def test_commands_in_coroutines_and_loaded_texts() -> None:
    client = MachineClient()
    text = b"coroutine.wrap(loadstring('redis.call(\"SET\", KEYS[1], ARGV[1])'))() return loadstring(ARGV[2])()[1]"
    assert client.call(b"EVAL", text, b"1", b"k", b"v", b"return redis.call('MGET', KEYS[1])") == b"v"
    library = (
        b"#!lua name=l\nlocal function get(k) coroutine.yield(redis.call('GET', k)) end"
        b" redis.register_function('f', function(keys) return coroutine.wrap(get)(keys[1]) end)"
    )
    client.call(b"FUNCTION", b"LOAD", library)
    assert [client.call(b"FCALL", b"f", b"1", b"k") for _ in range(2)] == [b"v", b"v"]


@pytest.mark.long
def test_a_million_tail_calls() -> None:
    assert run(f"{COUNT_DOWN} return f(1e6)".encode(), steps=1_000_100) == b"end"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("loadstring('')", "raftkv does not support loadstring in scripts"),
        ("load()", "raftkv does not support load in scripts"),
        *[
            (f"coroutine.{name}()", "raftkv does not support coroutines in scripts")
            for name in ("create", "resume", "running", "status", "wrap", "yield")
        ],
        (COUNT_DOWN + "return f(400)", "stack overflow"),
        ("string.gsub('abc', '(b', 'x')", "unfinished capture"),
    ],
)
def test_older_entries_keep_their_errors(text: str, error: str) -> None:
    engine = Engine({}, Runtime())
    with pytest.raises(LuaError) as caught:
        engine.run(engine.load(text.encode(), b"user_script"), [], [], STEPS, 1, RULES_OF_VERSION_10)
    assert caught.value.value == f"user_script:1: {error}".encode()


@pytest.mark.long
@pytest.mark.parametrize(
    "text",
    [
        "local function f() return f() end f()",
        "W(function() local function f() return f() end f() end)()",
        "while true do R(new(function() while true do end end)) end",
        "local c while true do local d = c c = new(function() Y() return d end) R(c) end",
        "for i = 1, 1e9 do loadstring('return ' .. i) end",
        "for i = 1, 1e9 do loadstring('x x') end",
        "load(function() return ' ' end)",
    ],
)
def test_endless_scripts_end(text: str) -> None:
    with pytest.raises(OutOfSteps):
        run((SHORT + text).encode(), steps=50_000)


def test_each_run_takes_the_same_steps() -> None:
    """The second run finds the form for coroutines ready. A member that has restarted does not."""
    engine = Engine({}, Runtime())
    text = SHORT + COUNT_DOWN + "f(100) local g = W(function() Y(loadstring('return 1')()) end) g()"
    program = engine.load(text.encode(), b"user_script")
    taken = []
    for _ in range(2):
        engine.run(program, [], [], STEPS, 1, RULES)
        taken.append(STEPS - engine.runtime.steps_left())
    assert taken == [4725, 4725]


@pytest.mark.long
def test_a_forgotten_coroutine_does_not_change_the_next_script() -> None:
    engine = Engine({}, Runtime())
    text = SHORT + "local c c = new(function() Y() return c end) R(c)"
    engine.run(engine.load(text.encode(), b"user_script"), [], [], STEPS, 1)
    engine.runtime.begin(STEPS, 1)
    gc.collect()
    assert (engine.runtime.depth, engine.runtime.steps_left()) == (0, STEPS)


@pytest.mark.long
@pytest.mark.parametrize(
    "body",
    [
        "W(f)()",
        "W(function() pcall(f) end)()",
        "W(function() for i = 1, 1 do for j = 1, 1 do W(function() return f(i, j) end)() end end end)()",
        "W(function() local function g() n = n + 1 g() end g() end)()",
        "load(f)",
        "local function g() f() end return g()",
        "if n == 49 then n = n + #{loadstring('return ' .. ('{'):rep(190) .. ('}'):rep(190))} end ('x'):gsub('x', f)",
        "if n == 49 then n = n + #{loadstring(('for i=1,2 do '):rep(45) .. ('end '):rep(45))} end ('x'):gsub('x', f)",
    ],
)
def test_the_depth_does_not_depend_on_python(body: str) -> None:
    """The result is the same if Python has 500 calls less to give."""
    text = f"{SHORT} local n = 0 local function f() n = n + 1 {body} end pcall(f) return n".encode()
    limit = sys.getrecursionlimit()
    results = []
    try:
        for frames in (2000, 2500):
            sys.setrecursionlimit(len(inspect.stack(0)) + frames)
            results.append(run(text))
    finally:
        sys.setrecursionlimit(limit)
    assert results[0] == results[1] > 20
