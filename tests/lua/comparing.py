"""Cases that run on raftkv's Lua engine and on redis-server.

A case is an expression, or statements that begin with `local`, `do` or `return`, and a text that shows the results:

    ("math.max(1, 5)", "5"),
    ("local t = {3, 1} table.sort(t) return t, #t", "{1=1, 2=3}, 2"),
"""

from collections.abc import Callable
from typing import Any

from raftkv.lua.engine import Engine
from raftkv.lua.values import LuaError, Runtime, all_of, first

Case = tuple[str, str]

_SHOW = (
    "local show "
    "local function item(v) "
    "if type(v) == 'string' then return '\"' .. v .. '\"' end "
    "if v ~= v then return 'nan' end "
    "if type(v) == 'function' then return 'function' end "
    "if type(v) ~= 'table' then return tostring(v) end "
    "local fields = {} "
    "for key, value in pairs(v) do fields[#fields + 1] = tostring(key) .. '=' .. item(value) end "
    "table.sort(fields) return '{' .. table.concat(fields, ', ') .. '}' end "
    "show = function(...) local items = {} "
    "for place = 1, select('#', ...) do items[place] = item((select(place, ...))) end "
    "return table.concat(items, ', ') end "
).replace("local function item(v)", "local item item = function(v)")

STEPS = 500_000


def script(case: str) -> bytes:
    """Return a script of one line that shows the results of the case as a text."""
    if case.startswith(("local ", "do ", "return ")):
        return f"{_SHOW}local function case() {case} end return show(case())".encode("latin-1")
    return f"{_SHOW}return show({case})".encode("latin-1")


def run(text: bytes, steps: int = STEPS, seed: int = 1) -> Any:
    """Run a script and return its first value. Raises LuaError or OutOfSteps."""
    engine = Engine({}, Runtime())
    return first(engine.run(engine.load(text, b"user_script"), [], [], steps, seed))


def check(cases: list[Case], redis_eval: Callable[..., Any]) -> None:
    """Compare the results of both with what the cases expect."""
    engine = Engine({}, Runtime())
    wrong = []
    for case, expected in cases:
        text = script(case)
        try:
            ours = all_of(engine.run(engine.load(text, b"user_script"), [], [], STEPS, 1))[0]
        except LuaError as error:
            ours = error.value
        for who, found in (("raftkv", ours), ("redis-server", redis_eval(text))):
            if found != expected.encode("latin-1"):
                wrong.append(f"{case}\n  {who}: {found!r}\n  expected: {expected!r}")
    assert not wrong, "\n".join(wrong)
