"""How many steps operations take. `benchmarks/script_steps.py` measures how long these steps are.

All members must end a script at the same place, also with different versions and different Pythons. So the figures are
exact, and older rules keep theirs.
"""

import pytest

from raftkv.lua.engine import Engine
from raftkv.lua.values import LOADING_RULES, RULES, RULES_OF_VERSION_10, RULES_OF_VERSION_11, Runtime
from tests.lua.comparing import STEPS, run

ORDINARY = {
    "local s='' for i=1,3000 do s=s..'0123456789' end return #s": 30000,
    "local s,n,p=('word '):rep(4000),0,1 for i=1,2500 do p=s:find('word',p,true)+1 n=n+1 end return n": 2500,
    "local t={} for i=1,2500 do t[i]=i end while #t>0 do table.remove(t,1) end return #t": 0,
    "local function sum(...) local n=0 for i=1,select('#',...) do n=n+select(i,...) end return n end"
    " local t={} for i=1,3000 do t[i]=1 end return sum(unpack(t))": 3000,
    "local t,s={},('a,b;'):rep(5000) for i=1,2000 do t[i]=s:sub(i,i+10):upper() end return #table.concat(t)": 22000,
    "local s=('x'):rep(30000) local n=0 for i=1,3000 do if s:find('x',i,true) then n=n+1 end end return n": 3000,
}
"""Loops over some kilobytes -> what they return."""

OPERATIONS = [
    # what a script does before, the operation, its steps in version 11, and in older ones
    ("", "pcall(error, 'x')", 12, 2),
    ("local function f(n) if n == 0 then error('x') end return 1 + f(n - 1) end", "pcall(f, 99)", 312, 202),
    ("local x = ('a'):rep(6400) local function f() error(x) end", "pcall(f)", 114, 3),
    ("local t = {} for i = 1, 100 do t = {t} end", "cjson.encode(t)", 708, 102),
    ("local x = '[1,2,3]'", "cjson.decode(x)", 15, 12),
    ("local x = ('1'):rep(512)", "tonumber(x)", 17, 1),
    ("local x = 5", "local y = x .. 'a'", 2, 1),
    ("", "string.format('%99.99f', 1e300)", 10, 8),
    ("", "local t = {[1] = 1, [2] = 2, [3] = 3, [4] = 4}", 4, 2),
    ("local x = 'abc'", "x:sub(2)", 2, 1),
    ("local x = 'abc'", "x:match('b')", 62, 61),
    ("", "struct.pack('i4i4', 1, 2)", 6, 3),
    ("local x = ('a'):rep(30000)", "local y = x .. 'b'", 59, 469),
    ("local x = ('word '):rep(4000)", "x:find('word', 1, true)", 3, 352),
    ("local x = ('word '):rep(4000)", "x:find('nowhere', 1, true)", 107, 381),
    ("local x = ('a'):rep(2000)", "x:find(('a'):rep(500) .. 'b' .. ('a'):rep(500), 1, true)", 350, 174),
    ("local t = {} for i = 1, 801 do t[i] = i end", "table.insert(t, 1, 1) t[#t] = nil", 103, 201),
    ("local t = {} for i = 1, 3000 do t[i] = i end", "select(1000, unpack(t))", 378, 781),
]
FOR_LONG_SCRIPTS = {"string.format('%99.99f', 1e300)": 22, "table.insert(t, 1, 1) t[#t] = nil": 406}
"""Operations that take other steps under the newest rules. The first long move in a table includes making its list."""


@pytest.mark.slow
@pytest.mark.parametrize("text", ORDINARY)
def test_ordinary_loops_are_not_ended(text: str) -> None:
    assert run(text.encode()) == ORDINARY[text]


@pytest.mark.parametrize(("before", "operation", "steps", "older"), OPERATIONS)
def test_the_steps_of_operations(before: str, operation: str, steps: int, older: int) -> None:
    engine = Engine({}, Runtime())
    taken = []
    for rules in (RULES, RULES_OF_VERSION_11, RULES_OF_VERSION_10, LOADING_RULES):
        left = []
        for times in (0, 1):
            program = engine.load(f"{before} for _ = 1, {times} do {operation} end".encode(), b"user_script")
            engine.run(program, [], [], STEPS, 1, rules)
            left.append(engine.runtime.steps_left())
        taken.append(left[0] - left[1])
    assert taken == [FOR_LONG_SCRIPTS.get(operation, steps), steps, older, older]
