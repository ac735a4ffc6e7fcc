"""Statements, scopes, closures, values in lists, errors with their positions, and limits."""

import time
import warnings
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua.engine import Engine
from raftkv.lua.scopes import SIZE_MAX
from raftkv.lua.values import CALL_DEPTH_MAX, LuaError, OutOfSteps, Runtime, array
from tests.lua.comparing import Case, check, run

SCOPES: list[Case] = [
    ("local x = 1 do local x = 2 end return x", "1"),
    ("local x = 1 local x = x + 1 return x", "2"),
    ("local x = 1 local function f() return x end x = 2 return f()", "2"),
    ("local function f(n) if n == 0 then return 0 end return n + f(n - 1) end return f(5)", "15"),
    (
        "local f = function() return type(f) end return pcall(f)",
        "false, \"user_script:1: Script attempted to access nonexistent global variable 'f'\"",
    ),
    ("local function f(n) if n == 0 then return 0 end return n + f(n - 1) end return f(390)", "76245"),
    ("local x = 1 for x = 5, 6 do end return x", "1"),
    ("local n = -math.huge for i = 1, n do return i end for i = 1, 0 / 0 do return i end return 'none'", '"none"'),
    ("local n = 0 repeat local done = n == 3 n = n + 1 until done return n", "4"),
    ("local None, True, class, type_1 = 1, 2, 3, 4 return None, True, class, type_1", "1, 2, 3, 4"),
    (
        (
            "local steps, runtime, value, t1, varargs, error_1 = 1, 2, 3, 4, 5, 6 for i = 1, 2 do value = "
            "value + i end "
            "return steps, runtime, value, t1, varargs"
        ),
        "1, 2, 6, 4, 5",
    ),
    ("local function f(a, a) return a end return f(1, 2)", "2"),
]

CLOSURES: list[Case] = [
    ("local t = {} local function f() t = {} return 1 end t.x = f() return t.x", "1"),
    ("local t, i = {}, 1 local function f() i = 2 return 1 end t[i] = f() return t[1], t[2]", "nil, 1"),
    (
        (
            "local t = {} for i = 1, 3 do t[i] = function() i = i + 1 return i end end return t[1](), "
            "t[1](), t[2](), t[3]()"
        ),
        "2, 3, 3, 4",
    ),
    (
        (
            "local t, n = {}, 0 while n < 2 do n = n + 1 local x = n t[n] = function() x = x * 2 return x end end "
            "return t[1](), t[1](), t[2]()"
        ),
        "2, 4, 4",
    ),
    (
        (
            "local t, n = {}, 0 repeat n = n + 1 local x = n t[n] = function() return x end until x == 2 "
            "return t[1](), t[2]()"
        ),
        "1, 2",
    ),
    ("local t = {} for k, v in pairs({5, 6}) do t[k] = function() return v end end return t[1](), t[2]()", "5, 6"),
    ("local f for i = 1, 5 do local x = i f = function() return x end if i == 3 then break end end return f()", "3"),
    ("local f for i = 1, 5 do local x = i f = function() return x end if i == 3 then return x, f() end end", "3, 3"),
    (
        (
            "local f for i = 1, 2 do for j = 1, 2 do local x = i * j f = function() return x end "
            "if x == 4 then return f() end end end"
        ),
        "4",
    ),
    ("local n = 0 local function up() n = n + 1 return n end up() up() return n", "2"),
    (
        (
            "local function counter() local n = 0 return function() n = n + 1 return n end end "
            "local a, b = counter(), counter() a() return a(), b()"
        ),
        "2, 1",
    ),
]

LISTS: list[Case] = [
    ("local function f() return 1, 2, 3 end return f()", "1, 2, 3"),
    ("local function f() return 1, 2, 3 end return f(), f()", "1, 1, 2, 3"),
    ("local function f() return 1, 2, 3 end return (f())", "1"),
    ("local function f() return 1, 2, 3 end local a, b, c, d = 0, f() return a, b, c, d", "0, 1, 2, 3"),
    ("local function f() return 1, 2, 3 end local a, b = f(), 10 return a, b", "1, 10"),
    ("local function f() return 1, 2, 3 end return {f(), f()}", "{1=1, 2=1, 3=2, 4=3}"),
    ("local function f() return 1, 2, 3 end return {f(), (f())}", "{1=1, 2=1}"),
    ("local function f() end return select('#', f()), select('#', (f())), (f())", "0, 1, nil"),
    ("local function f(...) return select('#', ...), ... end return f(nil, 2, nil)", "3, nil, 2, nil"),
    ("local function f(...) local a, b = ... return a, b, {...} end return f(1, 2, 3)", "1, 2, {1=1, 2=2, 3=3}"),
    ("local function f(...) return arg.n, arg[1] end return f(5, 6)", "2, 5"),
    ("local a, b, c = 1 return a, b, c", "1, nil, nil"),
    ("local a, b = 1, 2 a, b = b, a return a, b", "2, 1"),
    ("local i, t = 1, {} i, t[i] = i + 1, 20 return i, t", "2, {1=20}"),
    ("local t = {[1] = 'a', 'b', [2] = 'c', [2] = 'd', n = 1, n = 2} return t", '{1="b", 2="d", n=2}'),
    (
        (
            "local log = {} local function f(x) log[#log + 1] = x return x end local t = {f(1), a = f(2), "
            "f(3), [f(4)] = f(5)} "
            "return table.concat(log)"
        ),
        '"12345"',
    ),
]

OPERATORS: list[Case] = [
    ("2 + 3 * 4 ^ 2 / 2, (2 + 3) * 4, -2 ^ 2, 2 ^ 3 ^ 2", "26, 20, -4, 512"),
    ("5 % 3, -5 % 3, 5 % -3, -5 % -3, 5.5 % 2, 5 % 0, 1 / 0, -1 / 0", "2, 1, -1, -2, 1.5, nan, inf, -inf"),
    ("'10' + 5, '0x10' * 2, -'2', 10 .. 20, 1.5 .. ''", '15, 32, -2, "1020", "1.5"'),
    (
        "1 == 1, 1 == '1', true == 1, false == 0, nil == false, 'a' == 'a', {} == {}",
        "true, false, false, false, false, true, false",
    ),
    (
        "1 < 2, 2 <= 2, 'a' < 'b', 'a' >= 'b', 'Z' < 'a', 0/0 == 0/0, 0/0 ~= 0/0",
        "true, true, true, false, true, false, true",
    ),
    (
        "0 and 1, '' and 2, nil and 1, false and 1, nil or 3, false or nil, 0 or 4, not 0, not nil",
        "1, 2, nil, false, 3, nil, 0, false, true",
    ),
    ("#'abc', #{1, 2}, #{n = 1}, #''", "3, 2, 0, 0"),
    (
        "local t = {} t[1] = 'one' t[true] = 'yes' t[0] = 'zero' t[false] = 'no' return t[1], t[true], t[0], t[false]",
        '"one", "yes", "zero", "no"',
    ),
    ("local s = 0 for i = 10, 1, -3 do s = s * 100 + i end return s", "10070401"),
    ("local n = 0 for i = 0, 1, 0.1 do n = n + 1 end return n", "11"),
    (
        (
            "local n = 0 for i = 1, 0 do n = n + 1 end for i = 1, 3, 0 do n = n + 1 end for i = '1', '2' "
            "do n = n + 1 end return n"
        ),
        "2",
    ),
    ("local s = 'x' return s:upper(), ('%d'):format(3), s:rep(3):len()", '"X", "3", 3'),
]

METATABLES: list[Case] = [
    (
        "local t = setmetatable({}, {__index = function(_, k) return k .. '!' end}) return t.a, t[1], rawget(t, 'a')",
        '"a!", "1!", nil',
    ),
    (
        "local t = setmetatable({}, {__index = setmetatable({a = 1}, {__index = {b = 2}})}) return t.a, t.b, t.c",
        "1, 2, nil",
    ),
    ("local u = {} local t = setmetatable({a = 1}, {__newindex = u}) t.a, t.b = 5, 6 return t, u", "{a=5}, {b=6}"),
    ("local t = setmetatable({}, {__call = function(self, ...) return ... end}) return t(1, 2)", "1, 2"),
    (
        (
            "local t = setmetatable({}, {__add = function(a, b) return 'sum' end, __unm = function() "
            "return 'minus' end}) "
            "return t + 1, 1 + t, -t"
        ),
        '"sum", "sum", "minus"',
    ),
    (
        (
            "local m = {__eq = function() return 1 end, __lt = function() return true end} "
            "local a, b = setmetatable({}, m), setmetatable({}, m) return a == b, a ~= b, a < b, a <= b, a > b"
        ),
        "true, false, true, false, true",
    ),
    (
        "local t = setmetatable({}, {__concat = function(a, b) return 'c' end}) return 'a' .. t .. 'b' .. 'd', t .. 1",
        '"ac", "c"',
    ),
    ("local t = setmetatable({}, {__len = function() return 7 end}) return #t", "0"),
]

ERRORS: list[tuple[str, str]] = [
    ("local x\nx.y = 1", "2: attempt to index local 'x' (a nil value)"),
    ("local x = {}\n\nreturn x.y.z", "3: attempt to index field 'y' (a nil value)"),
    ("local x = {} x:foo()", "1: attempt to call method 'foo' (a nil value)"),
    ("return\n('x'):rep()", "2: bad argument #1 to 'rep' (number expected, got no value)"),
    ("return ('x'):upper():find({})", "1: bad argument #1 to 'find' (string expected, got table)"),
    (
        "local t = {f = function() error(\"bad argument #2 to 'f'\", 2) end} t:f()",
        "1: bad argument #2 to 'f'",
    ),
    ("return string.rep('x')", "1: bad argument #2 to 'rep' (number expected, got no value)"),
    (
        "local t = setmetatable({}, {__index = string}) return t:len()",
        "1: calling 'len' on bad self (string expected, got table)",
    ),
    ("local x = {} x[1]()", "1: attempt to call field '?' (a nil value)"),
    (
        "local x local function f() return x + 1 end f()",
        "1: attempt to perform arithmetic on upvalue 'x' (a nil value)",
    ),
    ("return KEYS + 1", "1: attempt to perform arithmetic on global 'KEYS' (a table value)"),
    ("local a, b return -(a and a or b)", "1: attempt to perform arithmetic on local 'b' (a nil value)"),
    ("local a, b return -(true and a or b)", "1: attempt to perform arithmetic on a nil value"),
    ("local a, b return -(true and a)", "1: attempt to perform arithmetic on local 'a' (a nil value)"),
    ("local a, b return -(not true or b)", "1: attempt to perform arithmetic on local 'b' (a nil value)"),
    ("return 'a' .. {}", "1: attempt to concatenate a table value"),
    ("local a, b = 1 return a .. b", "1: attempt to concatenate local 'b' (a nil value)"),
    ("return 1 < 'a'", "1: attempt to compare number with string"),
    ("return nil > 1", "1: attempt to compare number with nil"),
    ("return {} <= {}", "1: attempt to compare two table values"),
    ("return #nil", "1: attempt to get length of a nil value"),
    ("for i = 1,\n{} do end", "2: 'for' limit must be a number"),
    ("for i = 'a', 1 do end", "1: 'for' initial value must be a number"),
    ("for i = 1, 1, {} do end", "1: 'for' step must be a number"),
    ("for x in 5 do end", "1: attempt to call a number value"),
    ("local t = {} t[nil] = 1", "1: table index is nil"),
    ("local t = {} t[0/0] = 1", "1: table index is NaN"),
    ("local t = setmetatable({}, {}) getmetatable(t).__index = t return t.x", "1: loop in gettable"),
    ("return foo", "1: Script attempted to access nonexistent global variable 'foo'"),
    ("return _G.foo", "1: Script attempted to access nonexistent global variable 'foo'"),
    ("foo = 1", "1: Attempt to modify a readonly table"),
    ("function foo() end", "1: Attempt to modify a readonly table"),
    ("string.x = 1", "1: Attempt to modify a readonly table"),
    ("local s = string s.x = 1", "1: Attempt to modify a readonly table"),
    ("getmetatable('').__index = 1", "1: Attempt to modify a readonly table"),
    ("error('own')", "1: own"),
    ("local function f()\nerror('caller', 2) end\nf()", "3: caller"),
    ("string.rep()", "1: bad argument #1 to 'rep' (string expected, got no value)"),
    ("local function f() return 1 + f() end f()", "1: stack overflow"),
    (
        "for i = 1, 2 do\nlocal f = function() return i end\nlocal x = i + {}\nend",
        "3: attempt to perform arithmetic on a table value",
    ),
]


@pytest.mark.slow
@pytest.mark.redis
@pytest.mark.parametrize("cases", [SCOPES, CLOSURES, LISTS, OPERATORS, METATABLES])
def test_results(cases: list[Case], redis_eval: Callable[..., Any]) -> None:
    check(cases, redis_eval)


@pytest.mark.redis
def test_errors_have_the_text_and_the_line_of_redis_server(redis_eval: Callable[..., Any]) -> None:
    for script, message in ERRORS:
        with pytest.raises(LuaError) as caught:
            run(script.encode())
        assert caught.value.value == b"user_script:" + message.encode(), script
        reply = redis_eval(script.encode()).text
        assert reply.startswith(f"ERR user_script:{message} script: "), script
        assert reply.endswith(f", on @user_script:{caught.value.line}."), script


def test_a_script_gets_its_own_keys_and_arguments() -> None:
    engine = Engine({}, Runtime())
    program = engine.load(b"KEYS[2] = 'new' return KEYS[1] .. ARGV[1] .. _G.KEYS[1] .. #KEYS", b"user_script")
    assert engine.run(program, [b"k"], [b"a"], 100, 0) == b"kak2"
    assert engine.run(program, [b"x"], [b"y"], 100, 0) == b"xyx2"


def test_a_library_of_functions_has_no_keys() -> None:
    engine = Engine({}, Runtime())
    program = engine.load(b"return KEYS", b"user_function")
    with pytest.raises(LuaError) as caught:
        engine.run(program, [], [], 100, 0)
    assert caught.value.value == b"user_function:1: Script attempted to access nonexistent global variable 'KEYS'"


def test_a_function_may_be_called_after_its_program() -> None:
    runtime = Runtime()
    engine = Engine({}, runtime)
    program = engine.load(b"local n = 1 return function(x) n = n + x return n end", b"user_function")
    function = engine.run(program, [], [], 100, 0)
    assert function(2.0) == 3.0
    assert function(2.0) == 5.0
    runtime.begin(0, 0)
    with pytest.raises(OutOfSteps):
        function(2.0)


@pytest.mark.long
@pytest.mark.parametrize(
    "script",
    [
        "while true do end",
        "repeat until false",
        "for i = 1, math.huge do end",
        "while true do pcall(error) end",
        "local function f() while true do end end while true do pcall(f) end",
        "local s = 'x' while true do s = s .. s end",
        "local t = {} while true do t[#t + 1] = {{}, {}, {}} end",
        "local s = ('x'):rep(1e6) local t = s .. '' while true do local x = s == t or s < t end",
        "local s = ('x'):rep(1e6) local t = {[s .. ''] = 1} while true do local x = t[s] end",
        "local t = {} for i = 1, 7000 do t[i] = i end local function f(...) while true do f(...) end end f(unpack(t))",
        "while true do local x = 1.5 ^ 0.3 end",
    ],
)
def test_no_script_runs_for_ever(script: str) -> None:
    began = time.process_time()
    try:
        run(script.encode(), 50_000)
    except OutOfSteps:
        pass
    except LuaError as error:
        assert error.value == b"user_script:1: stack overflow"  # noqa: PT017
    assert time.process_time() - began < 1


def test_the_same_step_is_the_last_in_each_run() -> None:
    engine = Engine({}, Runtime())
    seen: list[Any] = []
    program = engine.load(b"local t = ARGV[1] while true do t[1] = t[1] + 1 local x = {} end", b"user_script")
    for _ in range(3):
        counter = array([0.0])
        with pytest.raises(OutOfSteps):
            engine.run(program, [], [counter], 1000, 0)
        seen.append(counter.get(1.0))
    assert seen == [seen[0]] * 3
    assert 300 < seen[0] <= 1000


def deep(levels: int, function: Callable[[], Any]) -> Any:
    return deep(levels - 1, function) if levels else function()


@pytest.mark.parametrize(
    "script",
    [
        "local function f() return 1 + f() end f()",
        "local function f() for i = 1, 2 do local g = function() return i end f() end end f()",
        "local function f() "
        + "for i = 1, 2 do local g = function() return i end " * 10
        + "f() "
        + "end " * 10
        + "end f()",
        "local function f() table.sort({1, 2, 3}, function(a, b) f() return a < b end) end f()",
        "local function f() string.gsub('abc', '.', f) end f()",
        "local t = setmetatable({}, {}) getmetatable(t).__index = function(t, k) return t[k .. 'x'] end return t.x",
        "local m = {} m.__index = function(t) return (('a'):gsub('a', t)) end return setmetatable({}, m).x",
        "local t = setmetatable({}, {}) getmetatable(t).__call = function() for x in t do end end for x in t do end",
        "local t = setmetatable({}, {}) getmetatable(t).__lt = function(a, b) return a < b end return t < t",
    ],
)
def test_call_depth_has_its_own_limit(script: str) -> None:
    """Wherever Python itself stands: its own limit would strike at different places on different members."""
    for levels in (0, 150):
        with pytest.raises(LuaError) as caught:
            deep(levels, lambda: run(script.encode()))
        assert caught.value.value == b"user_script:1: stack overflow"
    assert CALL_DEPTH_MAX == 400


@pytest.mark.long
@pytest.mark.parametrize(
    ("script", "result"),
    [
        ("local a = tonumber(1) return " + "a + " * 150 + "a", 151.0),
        ("return #(" + "'x' .. " * 150 + "'y')", 151.0),
        ("local a = 5 if a == 1 then " + "elseif a == 2 then " * 1000 + "else return 9 end", 9.0),
        ("local a = tonumber(1) return " + "a + (" * 30 + "a" + ")" * 30, 31.0),
        ("return #" + "{" * 80 + "}" * 80, 1.0),
        ("local n = 0 " + "for i = 1, 1 do " * 40 + "n = n + i " + "end " * 40 + "return n", 1.0),
        ("local n = 0 " + "while true do " * 60 + "do return 7 end " + "end " * 60, 7.0),
        (
            "local n = 0 " + "while true do n = n + 1 " * 60 + "if n then break end " + "break end " * 60 + "return n",
            60.0,
        ),
        ("return " + "(" * 300 + "1" + ")" * 300, None),
        ("local a = {} return a" + ":b()" * 60, None),
        ("local a = {} return a" + ".b" * 90, None),
        ("return " + "{" * 150 + "}" * 150, None),
        ("local x = 1 " + "x = x + 1 " * (SIZE_MAX // 2), None),
    ],
)
def test_long_and_deep_scripts_work_or_are_refused(script: str, result: float | None) -> None:
    with warnings.catch_warnings():
        warnings.simplefilter("error")
        if result is not None:
            assert deep(100, lambda: run(script.encode())) == result
            return
    with pytest.raises(LuaError) as caught:
        deep(100, lambda: run(script.encode()))
    assert caught.value.value.startswith(b"user_script:1: ")


def test_python_is_out_of_reach() -> None:
    """Names and attributes of Python mean nothing to a script."""
    scripts = (
        "return __builtins__",
        "return runtime",
        "return type.__class__",
        "local t = {} return t.__class__.x",
        "return ('').join",
        "return string.format.__globals__",
        "return KEYS.hash.x",
    )
    for script in scripts:
        try:
            assert run(script.encode()) is None
        except LuaError as error:
            assert b"attempt to index" in error.value or b"nonexistent global" in error.value  # noqa: PT017
