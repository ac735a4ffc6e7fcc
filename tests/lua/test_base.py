"""The basic functions of Lua, compared with redis-server."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua.values import OutOfSteps
from tests.lua.comparing import Case, check, run

CASES: list[Case] = [
    # Errors and protected calls
    ("pcall(error, 'x')", 'false, "x"'),
    ("pcall(error)", "false, nil"),
    ("pcall(error, {err = 'x'})", 'false, "x"'),
    ("pcall(error, {err = 5})", "false, 5"),
    ("pcall(error, {code = 5})", "false, {code=5}, nil"),
    (
        "pcall(error, setmetatable({}, {__index = function() return 'from the metatable' end}))",
        'false, "from the metatable"',
    ),
    ("pcall(function() error('x') end)", 'false, "user_script:1: x"'),
    ("pcall(function() error('x', 0) end)", 'false, "x"'),
    ("pcall(function() (function() error('x', 2) end)() end)", 'false, "user_script:1: x"'),
    ("pcall(function() error(5) end)", 'false, "user_script:1: 5"'),
    ("pcall(function() error(true) end)", "false, true"),
    ("pcall(function() error(nil, 2) end)", "false, nil"),
    (
        "pcall(function() error('x', {}) end)",
        "false, \"user_script:1: bad argument #2 to 'error' (number expected, got table)\"",
    ),
    ("pcall(function() return 1, nil, 3 end)", "true, 1, nil, 3"),
    ("pcall(5)", 'false, "attempt to call a number value"'),
    ("pcall(nil)", 'false, "attempt to call a nil value"'),
    ("pcall(setmetatable({}, {__call = function(self, x) return x end}), 7)", "true, 7"),
    ("xpcall(function() return 1, 2 end, nil)", "true, 1, 2"),
    ("xpcall(function() error('a') end, function(e) return e .. '!', 2 end)", 'false, "user_script:1: a!"'),
    ("xpcall(function() error('a') end, function(e) error('b') end)", 'false, "error in error handling"'),
    ("xpcall(function() error({err = 'x'}) end, function(e) return type(e), e.err end)", 'false, "table"'),
    ("xpcall(error, nil)", 'false, "error in error handling"'),
    ("pcall(xpcall)", "false, \"bad argument #2 to '?' (value expected)\""),
    ("pcall(assert)", "false, \"bad argument #1 to '?' (value expected)\""),
    ("pcall(assert, nil)", 'false, "assertion failed!"'),
    ("pcall(assert, false, 'm')", 'false, "m"'),
    ("pcall(assert, nil, 5)", 'false, "5"'),
    ("pcall(assert, nil, {})", "false, \"bad argument #2 to '?' (string expected, got table)\""),
    ("pcall(function() assert(false, nil) end)", 'false, "user_script:1: assertion failed!"'),
    ("assert(1, 2, nil)", "1, 2, nil"),
    # Names of functions in error texts
    ("pcall(math.floor, 'x')", "false, \"bad argument #1 to '?' (number expected, got string)\""),
    (
        "pcall(function() math.floor('x') end)",
        "false, \"user_script:1: bad argument #1 to 'floor' (number expected, got string)\"",
    ),
    (
        "pcall(function() return math.floor() end)",
        "false, \"user_script:1: bad argument #1 to 'floor' (number expected, got no value)\"",
    ),
    # Metatables and raw access
    ("pcall(setmetatable)", "false, \"bad argument #1 to '?' (table expected, got no value)\""),
    ("pcall(setmetatable, {})", "false, \"bad argument #2 to '?' (nil or table expected)\""),
    ("pcall(setmetatable, {}, 1)", "false, \"bad argument #2 to '?' (nil or table expected)\""),
    ("pcall(setmetatable, setmetatable({}, {__metatable = 1}), {})", 'false, "cannot change a protected metatable"'),
    ("getmetatable(setmetatable({}, {__metatable = false}))", "false"),
    ("getmetatable(1), getmetatable('').__index == string", "nil, true"),
    ("pcall(function() getmetatable('').x = 1 end)", 'false, "user_script:1: Attempt to modify a readonly table"'),
    ("pcall(getmetatable)", "false, \"bad argument #1 to '?' (value expected)\""),
    ("pcall(rawset, _G, 'a', 1)", 'false, "Attempt to modify a readonly table"'),
    ("pcall(rawset, string, 'a', 1)", 'false, "Attempt to modify a readonly table"'),
    ("pcall(rawset, {})", "false, \"bad argument #2 to '?' (value expected)\""),
    ("pcall(rawset, {}, 1)", "false, \"bad argument #3 to '?' (value expected)\""),
    ("pcall(rawset, {}, nil, 1)", 'false, "table index is nil"'),
    ("pcall(function() rawset({}, 0/0, 1) end)", 'false, "table index is NaN"'),
    ("rawget(setmetatable({}, {__index = {a = 1}}), 'a'), rawset({}, 'a', 1)", "nil, {a=1}"),
    ("pcall(rawget, {})", "false, \"bad argument #2 to '?' (value expected)\""),
    ("rawequal('a', 'a'), rawequal({}, {})", "true, false"),
    ("rawequal(1, true), rawequal(1, '1'), rawequal(nil, false)", "false, false, false"),
    ("pcall(rawequal, 1)", "false, \"bad argument #2 to '?' (value expected)\""),
    # Walking
    ("next({}), next({5}), next({5}, 1)", "nil, 1, nil"),
    ("pcall(next, {}, 1)", "false, \"invalid key to 'next'\""),
    ("pcall(next)", "false, \"bad argument #1 to '?' (table expected, got no value)\""),
    ("local t = {a = 1} local k = next(t) t[k] = nil return k, next(t, k), next(t)", '"a", nil, nil'),
    ("local t, n = {1, 2, 3, x = 4}, 0 for k in pairs(t) do t[k] = nil n = n + 1 end return n, next(t)", "4, nil"),
    ("local t = {[true] = 1} return next(t)", "true, 1"),
    ("local r = {} for i, v in ipairs({1, 2, nil, 4}) do r[i] = v end return r", "{1=1, 2=2}"),
    ("pcall(pairs)", "false, \"bad argument #1 to '?' (table expected, got no value)\""),
    ("pcall(ipairs, 'x')", "false, \"bad argument #1 to '?' (table expected, got string)\""),
    ("pcall(ipairs({}), {}, 'x')", "false, \"bad argument #2 to '?' (number expected, got string)\""),
    # Many values
    ("select('#', 1, nil), select(-1, 1, 2), select('2', 1, 2), select(2.7, 1, 2)", "2, 2, 2, 2"),
    ("pcall(select, 0)", "false, \"bad argument #1 to '?' (index out of range)\""),
    ("pcall(select, -3, 1, 2)", "false, \"bad argument #1 to '?' (index out of range)\""),
    ("pcall(select, 'x', 1, 2)", "false, \"bad argument #1 to '?' (number expected, got string)\""),
    ("select(99, 1, 2)", ""),
    ("unpack({1, 2, 3}), unpack({1, 2, 3}, 2), unpack({1, 2, 3}, 2, 3)", "1, 2, 2, 3"),
    ("unpack({1, 2, 3}, 3, 2)", ""),
    ("pcall(unpack, {}, 1, 7998)", 'false, "too many results to unpack"'),
    ("pcall(unpack, {}, -1e9, 1e9)", 'false, "too many results to unpack"'),
    ("pcall(unpack, {1, 2, 3}, 'x')", "false, \"bad argument #2 to '?' (number expected, got string)\""),
    # Texts and numbers
    ("tostring(1e15), tostring(-0.1), tostring(1e100)", '"1e+15", "-0.1", "1e+100"'),
    ("tostring(nil), tostring(true), tostring(cjson.null)", '"nil", "true", "userdata: (nil)"'),
    ("tostring(setmetatable({}, {__tostring = function() return 5, 6 end}))", "5"),
    ("pcall(tostring)", "false, \"bad argument #1 to '?' (value expected)\""),
    ("tonumber('1e2'), tonumber(' 5 '), tonumber('0x10')", "100, 5, 16"),
    ("tonumber(''), tonumber('5x'), tonumber({}), tonumber(nil)", "nil, nil, nil, nil"),
    ("tonumber('ff', 16), tonumber(' zz ', 36), tonumber(15, 8), tonumber('9', 8)", "255, 1295, 13, nil"),
    ("pcall(tonumber, '10', 99)", "false, \"bad argument #2 to '?' (base out of range)\""),
    ("pcall(tonumber, nil, 16)", "false, \"bad argument #1 to '?' (string expected, got nil)\""),
    ("pcall(tonumber)", "false, \"bad argument #1 to '?' (value expected)\""),
    ("type(nil), type(1), type('x'), type({})", '"nil", "number", "string", "table"'),
    ("type(type), type(true), type(cjson.null), type(string)", '"function", "boolean", "userdata", "table"'),
    ("pcall(type)", "false, \"bad argument #1 to '?' (value expected)\""),
    ("_VERSION", '"Lua 5.1"'),
    ("collectgarbage(), collectgarbage('stop'), collectgarbage('step')", "0, 0, false"),
    ("pcall(collectgarbage, 'x')", "false, \"bad argument #1 to '?' (invalid option 'x')\""),
    ("pcall(setmetatable, string, {})", 'false, "Attempt to modify a readonly table"'),
    ("local step = ipairs({}) return step({5, 6}, 1), step({5}, 1)", "2"),
    ("next({[true] = 1}, true), next({a = 1, b = 2}, 'a')", 'nil, "b", 2'),
]


@pytest.mark.long
def test_cases(redis_eval: Callable[..., Any]) -> None:
    check(CASES, redis_eval)


def test_texts_without_addresses() -> None:
    """All members must have the same texts."""
    assert run(b"return tostring({})") == b"table: 0x000000000000"
    assert run(b"return tostring(type)") == b"function: 0x000000000000"


def test_pcall_does_not_catch_the_end_of_steps() -> None:
    with pytest.raises(OutOfSteps):
        run(b"while true do pcall(function() while true do end end) end", steps=1000)


def test_nested_protected_calls_end() -> None:
    """Without a limit, Python itself would give up, at a depth that differs."""
    assert run(b"local t = {} for i = 1, 5000 do t[i] = pcall end return (select('#', pcall(unpack(t))))") > 100
    text = b"local t = setmetatable({}, {}) getmetatable(t).__tostring = tostring return (pcall(tostring, t))"
    assert run(text) is False


def test_emptying_a_table_with_next_is_fast() -> None:
    """Removed fields stay in the table for a while. They must not make `next` slow."""
    text = (
        b"local t, n = {}, 0 for i = 1, 5000 do t[i] = i end while next(t) do t[next(t)] = nil n = n + 1 end return n"
    )
    assert run(text) == 5000
