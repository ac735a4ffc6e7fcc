"""The library `table`, compared with redis-server."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua.engine import Engine
from raftkv.lua.values import RULES_OF_VERSION_11, OutOfSteps, Runtime
from tests.lua.comparing import STEPS, Case, check, run

CASES: list[Case] = [
    ("pcall(table.concat)", "false, \"bad argument #1 to '?' (table expected, got no value)\""),
    ("table.concat({1, 2, 'x'}, ', '), table.concat({1, 2, 'x'}, ', ', 2)", '"1, 2, x", "2, x"'),
    ("table.concat({}, 'x'), table.concat({1, 2}, 0, 2, 1)", '"", ""'),
    ("table.concat({1.5, 2^53, 1e100}, ' ')", '"1.5 9.007199254741e+15 1e+100"'),
    ("pcall(table.concat, {1, 2, 'x'}, ', ', 2, 5)", "false, \"invalid value (nil) at index 4 in table for 'concat'\""),
    (
        "pcall(table.concat, {1, 2, 'x'}, ', ', 2, 1e9)",
        "false, \"invalid value (nil) at index 4 in table for 'concat'\"",
    ),
    (
        "pcall(function() table.concat({1, true}) end)",
        "false, \"user_script:1: invalid value (boolean) at index 2 in table for 'concat'\"",
    ),
    ("pcall(table.concat, {1, 2}, {})", "false, \"bad argument #2 to '?' (string expected, got table)\""),
    (
        ("local t = {1, 2, 3} table.insert(t, 'x') table.insert(t, 1, 'y') table.insert(t, 6, 'z') return t, #t"),
        '{1="y", 2=1, 3=2, 4=3, 5="x", 6="z"}, 6',
    ),
    ("local t = {1, 2, 3} table.insert(t, 6, 'x') return t, #t", '{1=1, 2=2, 3=3, 6="x"}, 3'),
    ("local t = {1, 2, 3} table.insert(t, -2, 'x') return t", '{-2="x", 2=1, 3=2, 4=3}'),
    ("local t = {1, 2, 3} table.insert(t, nil) table.insert(t, 2, nil) return t, #t", "{1=1, 3=2, 4=3}, 4"),
    ("select('#', table.insert({}, 1))", "0"),
    ("pcall(table.insert, {})", "false, \"wrong number of arguments to 'insert'\""),
    ("pcall(table.insert, {}, 1, 2, 3)", "false, \"wrong number of arguments to 'insert'\""),
    ("pcall(table.insert, {}, 'x', 2)", "false, \"bad argument #2 to '?' (number expected, got string)\""),
    ("pcall(table.insert, string, 1)", 'false, "Attempt to modify a readonly table"'),
    ("local t = {1, 2, 3} return table.remove(t, 1), table.remove(t), t, #t", "1, 3, {1=2}, 1"),
    ("select('#', table.remove({}))", "0"),
    ("select('#', table.remove({1}, 5)), select('#', table.remove({1}, 0))", "0, 0"),
    ("pcall(table.remove, {}, 'x')", "false, \"bad argument #2 to '?' (number expected, got string)\""),
    ("pcall(table.remove, string)", "true"),
    ("table.maxn({1, 2, [7.5] = 1, x = 5}), table.maxn({}), table.maxn({[-5] = 1})", "7.5, 0, 0"),
    ("table.getn({1, 2}), table.getn({n = 5})", "2, 0"),
    ("pcall(table.setn, {}, 1)", "false, \"'setn' is obsolete\""),
    ("pcall(table.setn)", "false, \"bad argument #1 to '?' (table expected, got no value)\""),
    ("table.foreach({1, 2}, function(k, v) if v == 2 then return 'found', 1 end end)", '"found"'),
    ("table.foreachi({1, 2}, function(k, v) if v == 2 then return k, 1 end end)", "2"),
    ("select('#', table.foreach({1}, function() return nil, 1 end))", "0"),
    ("select('#', table.foreachi({}, type))", "0"),
    ("table.foreach({[true] = 1}, function(k) return k end)", "true"),
    ("pcall(table.foreach, {1}, 5)", "false, \"bad argument #2 to '?' (function expected, got number)\""),
    ("pcall(table.foreachi, {1})", "false, \"bad argument #2 to '?' (function expected, got no value)\""),
    # Sorting
    ("local t = {3, 1, 2.5, -1} table.sort(t) return t", "{1=-1, 2=1, 3=2.5, 4=3}"),
    (
        ("local t = {'b', 'B', 'a', '_', '\\200', 'aa', 'a\\0b', 'a\\0a'} table.sort(t) return table.concat(t, ' ')"),
        '"B _ a a\x00a a\x00b aa b È"',
    ),
    ("local t = {1, 3, 2} table.sort(t, function(a, b) return a > b end) return t", "{1=3, 2=2, 3=1}"),
    (
        (
            "local t = {} for i = 1, 30 do t[i] = {i, i * 7 % 5} end table.sort(t, function(a, b) "
            "return a[2] < b[2] end) for i = 1, 30 do t[i] = t[i][1] end return table.concat(t, ' ')"
        ),
        '"30 10 20 25 5 15 18 3 13 23 28 8 26 6 21 16 1 11 4 9 29 24 14 19 27 22 12 17 2 7"',
    ),
    (
        (
            "local calls = {} pcall(table.sort, {1, 2, 3, 4, 5}, function(a, b) calls[#calls + 1] = "
            "tostring(a) .. '<' .. b return true end) return table.concat(calls, ' ')"
        ),
        '"5<1 3<5 2<5 4<5 5<5 1<5 nil<5"',
    ),
    (
        "pcall(function() table.sort({1, 2, 3, 4, 5}, function() return true end) end)",
        'false, "user_script:1: invalid order function for sorting"',
    ),
    ("pcall(table.sort, {1, 2, 3}, function() return true end)", "true"),
    (
        (
            "local t, n = {5, 4, 3, 2, 1, 0}, 0 pcall(table.sort, t, function(a, b) n = n + 1 if n > "
            "4 then error('x') end return a < b end) return t"
        ),
        "{1=0, 2=4, 3=1, 4=2, 5=3, 6=5}",
    ),
    ("pcall(table.sort, {3, 'x'})", 'false, "attempt to compare string with number"'),
    ("pcall(function() table.sort({{}, {}}) end)", 'false, "attempt to compare two table values"'),
    ("pcall(table.sort, {1, 2}, 5)", "false, \"bad argument #2 to '?' (function expected, got number)\""),
    (
        (
            "local m = {__lt = function(a, b) return #a > #b end} local a, b = {}, {1} setmetatable(a, m) "
            "setmetatable(b, m) local t = {a, b} table.sort(t) return #t[1], #t[2]"
        ),
        "1, 0",
    ),
    ("pcall(table.sort, string)", "true"),
    ("pcall(table.insert, string, 1, 2)", 'false, "Attempt to modify a readonly table"'),
]


@pytest.mark.slow
@pytest.mark.redis
def test_cases(redis_eval: Callable[..., Any]) -> None:
    check(CASES, redis_eval)


def test_a_lying_comparison_function_ends() -> None:
    text = (
        b"local t, n = {}, 0 for i = 1, 50 do t[i] = i end "
        b"while true do pcall(table.sort, t, function() n = n + 1 return n % 3 == 0 end) end"
    )
    with pytest.raises(OutOfSteps):
        run(text, steps=50_000)


@pytest.mark.slow
def test_shifting_many_elements_takes_steps() -> None:
    with pytest.raises(OutOfSteps):
        run(b"local t = {} for i = 1, 5000 do table.insert(t, 1, i) end", steps=30_000)


@pytest.mark.parametrize("seed", range(1, 6))
def test_a_list_moves_elements_as_a_dict_does(seed: int) -> None:
    text = b"""
        local t, seen = {name = 1, [0] = 2, [1.5] = 3, [true] = 4}, {}
        for i = 1, 200 do t[i] = i end
        t[203] = 203
        for i = 1, 300 do
            local choice, place = math.random(8), math.random(#t + 1)
            if choice <= 3 then table.insert(t, place, -i)
            elseif choice <= 5 then seen[#seen + 1] = table.remove(t, place)
            elseif choice == 6 then t[#t + math.random(3)] = i
            elseif choice == 7 then t[#t] = nil
            elseif i > 250 then t[place] = nil end
            seen[#seen + 1] = #t
        end
        local fields = {}
        for key, value in pairs(t) do fields[#fields + 1] = tostring(key) .. '=' .. value end
        for key, value in next, t, next(t) do fields[#fields + 1] = 'next' end
        table.sort(fields)
        return table.concat(seen, ' ') .. table.concat(fields, ' ')
    """
    engine = Engine({}, Runtime())
    program = engine.load(text, b"user_script")
    assert engine.run(program, [], [], STEPS, seed) == engine.run(program, [], [], STEPS, seed, RULES_OF_VERSION_11)
