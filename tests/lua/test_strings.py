"""The library `string`, compared with redis-server."""

import contextlib
import random
import time
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.replies import Error
from raftkv.lua.engine import Engine
from raftkv.lua.values import LuaError, OutOfSteps, Runtime, first
from tests.lua import comparing

pytestmark = pytest.mark.redis

CASES = r"""
string.len() | string.len({}) | string.len(12) | string.len("a\0b") | #string.rep("ab", 3) | string.len("")
string.sub("hello", 2, -2) | string.sub("hello", 2) | string.sub("hello", -3, -2) | string.sub("hello", 0)
string.sub()
string.sub("hello", "2") | string.sub("hello", 2.7) | string.sub("hello", -1.5) | string.sub("hello", 4, 2)
string.sub("a")
string.sub("hello", 2^31, -1) | string.sub("hello", 2^32 + 2, -1) | string.sub("hello", -2^70, 2^70)
string.sub("abc", 0/0)
string.byte("abc") | string.byte("abc", 1, -1) | string.byte("abc", 10) | string.byte("abc", 0)
string.byte("abc", -10, 2)
string.byte("") | string.byte() | string.byte("abc", 2, 2^40) | #{string.byte(("x"):rep(7000), 1, -1)}
string.byte(("x"):rep(9000), 1, -1) | string.char(72, 105) | string.char() | string.char(256) | string.char(-1)
string.char(65.5, "66") | string.char("a") | string.char(1, {}) | string.upper("aZ1\228") | string.lower("Az1\196")
string.upper()
string.reverse("abc") | string.reverse("") | string.rep("ab", 2.9) | string.rep("ab", -1) | string.rep("ab", 2^32 + 1)
string.rep("ab", 2^31) | string.rep("x") | string.rep("x", {}) | string.rep("", 1000) | string.dump()
string.dump("x")
string.dump(tostring) | ("x"):rep(3) | ("%d"):format(7) | string.upper(nil)
string.find("hello", "l") | string.find("hello", "xyz") | string.find("hello", "") | string.find("hello", "", 10)
string.find("a.b", ".", 2)
string.find("a.b", ".", 1, true) | string.find("a+b", "+", 1, true) | string.find("abc", "b", -1)
string.find("abc", "b", -2)
string.find("abc", "[b]", 1, true) | string.find("abc", "[b]", 1, false) | string.find("a", "a", "x") | string.find()
string.find("a")
string.find("a\0b", "\0b") | string.find("axb", "a\0b") | string.find("abc", "(b)(c)") | string.find("abc", "()b()")
string.find(nil, "a")
string.match("key=value", "(%w+)=(%w+)") | string.match("  trim  ", "^%s*(.-)%s*$")
string.match("2024-01-02", "(%d+)-(%d+)-(%d+)")
string.match("a", "b") | string.match("abc", "") | string.match("abc", "b", 3) | string.match("abc", ".", -1)
string.match("a", "a", {})
string.match("abc", "^b", 2) | string.match("axb", "a.\0b") | string.match("THE (quick) fox", "%((%a+)%)")
string.gsub("hello world", "o", "0") | string.gsub("hello world", "o", "0", 1) | string.gsub("hello", "", "-")
string.gsub("abc", "%w", "%0%0")
string.gsub("abc", "%w*", "x") | string.gsub("abc", "b*", "x") | string.gsub("abc", "", "-", 2)
string.gsub("abc", "b", "%%%1%")
string.gsub("hello world", "(%w+) (%w+)", "%2 %1") | string.gsub("abc", "(b)()", "%2%1%0")
string.gsub("abc", "b", "%1") | string.gsub("abc", "b", "%2")
string.gsub("$name is $age", "%$(%w+)", {name = "Bob", age = 42}) | string.gsub("abc", "b", {b = false})
string.gsub("abc", "b", {b = true})
string.gsub("abc", "%w", function(c) if c ~= "b" then return c .. c end end)
string.gsub("abc", "b", function() return {} end)
string.gsub("abc", "(a)(b)", function(...) return select("#", ...) end) | string.gsub("abc", "()b", {[2] = "z"})
string.gsub("abc", "b", 5)
string.gsub("abc", "b", true) | string.gsub("abc", "b") | string.gsub("abc", "b", "x", {})
string.gsub("abc", "b", nil, {}) | string.gsub(123, 2, "x")
string.gsub("aaa", "a", "b", 2^32 + 1) | string.gsub("aaa", "a", "b", -1) | string.gsub("aaa", "^a", "b")
string.gsub("a^a", "a^", "b")
string.gsub("a b", " ", "\\") | string.gsub("a b", "%s", "\\1")
string.gsub("abc", "b", setmetatable({}, {__index = function(t, k) return k .. "!" end}))
string.gmatch("abc", "^a")() | string.gmatch("^a", "^a")() | string.gmatch("abc") | string.gmatch()
string.gmatch("a", {}) | string.gfind("ab", "b")()
local t = {} for k, v in string.gmatch("a=1, b=2", "(%w+)=(%w+)") do t[k] = v end return t
local t = {} for w in ("one two"):gmatch("%a*") do t[#t + 1] = w end return t
local f = string.gmatch("ab", "%w") return f(), f(), f(), f()
string.format() | string.format("%d") | string.format("%d", "x") | string.format("%d", 3.7)
string.format("%d", "3.7") | string.format("%s %s", 1)
string.format("%5.2s|", "abc") | string.format("%q", 'a\n\0\r"\\b') | string.format("%s", nil)
string.format("%s", {}) | string.format("%s", true)
string.format("%y", 1) | string.format("%") | string.format("%", 1) | string.format("%5", 1) | string.format("%\0", 1)
string.format("%*d", 1, 2)
string.format("%123d", 1) | string.format("%.123f", 1) | string.format("%-----d", 1) | string.format("%------d", 1)
string.format("%5.5.5d|", 1)
string.format("%x %X %o %u %c %i", 255, 255, 8, -1, 65, 3) | string.format("%x", -1) | string.format("%x", 2^63)
string.format("%x", 2^64)
string.format("%d", 2^63) | string.format("%x", 1e30) | string.format("%x", -1e30) | string.format("%d %x", 0/0, 0/0)
string.format("%x", 2^63 + 2^62)
string.format("%5c|%-5c|", 65, 66) | string.format("%c|", 0) | string.format("%5c|", 0)
string.format("%c", 2^32 + 65) | string.format("%c", -191)
string.format("%5%|") | string.format("%%") | string.format("%s|%5s", "a\0b", "a\0b") | string.format("a\0b%d", 1)
string.format(1.5)
#string.format("%s", ("x"):rep(100) .. "\0b") | #string.format("%5s", ("x"):rep(100) .. "\0b")
#string.format("%.5s", ("x"):rep(100) .. "\0b")
string.format("%f %d", 1/0, 1/0) | string.format("%05f|%-5f|%+f|% f|%+05f", 1/0, 1/0, 1/0, 1/0, -1/0)
string.format("%G|%E|%G", 1/0, -1/0, 0/0)
string.format("%q", 1.5) | string.format("%q") | string.format("%q", nil) | string.format("%s", 0.1)
string.format("%.3s", 0.12345) | string.format("%hd", 1)
"""


def our_result(text: bytes, steps: int = 500_000) -> bytes:
    engine = Engine({}, Runtime())
    try:
        result: bytes = first(engine.run(engine.load(text, b"user_script"), [], [], steps, 1))
    except LuaError as error:
        result = error.value
    return result


def redis_result(reply: Any) -> bytes:
    if isinstance(reply, Error):
        return reply.text.encode(errors="surrogateescape").removeprefix(b"ERR ").partition(b" script: ")[0]
    result: bytes = reply
    return result


@pytest.mark.slow
@pytest.mark.parametrize("line", CASES.strip().split("\n"))
def test_functions(line: str, redis_eval: Callable[..., Any]) -> None:
    for case in [line] if line.startswith("local") else line.split(" | "):
        text = comparing.script(case)
        assert our_result(text) == redis_result(redis_eval(text)), case


@pytest.mark.slow
def test_random_formats(redis_eval: Callable[..., Any]) -> None:
    """All numbers with all flags, widths and precisions."""
    chance = random.Random(6)
    numbers = [
        "0",
        "1",
        "-1",
        "255",
        "3.5",
        "-2.25",
        "1e15",
        "1e100",
        "-1e-7",
        "1/0",
        "-1/0",
        "123456.789",
        "2^53",
    ]
    for _ in range(60):
        directives = []
        values = []
        for _ in range(20):
            flags = "".join(chance.sample("-+ #0", chance.randrange(4)))
            width = chance.choice(["", "", "1", "8", "12"])
            precision = chance.choice(["", "", ".", ".0", ".1", ".5", ".17"])
            directives.append(f"%{flags}{width}{precision}{chance.choice('diuoxXeEfgGcs')}")
            values.append(chance.choice(numbers))
        text = f"return string.format('{'|'.join(directives)}', {', '.join(values)})".encode()
        assert our_result(text) == redis_result(redis_eval(text)), text


@pytest.mark.long
@pytest.mark.parametrize(
    "loop",
    [
        "s = s .. s:rep(100)",
        "s = s:gsub('.', s)",
        "s = s:gsub('.', '%0%0')",
        "s = s:gsub('.*', ('%0'):rep(1000))",
        "s = ('%s'):rep(100):format(" + ", ".join("s" * 100) + ")",
        "s = s:upper() .. s:reverse()",
        "s = s .. s:format()",
    ],
)
def test_growing_texts_end_the_script(loop: str) -> None:
    """Whatever makes a text larger takes its steps first, so a script cannot fill the memory."""
    with pytest.raises(OutOfSteps):
        our_result(f"local s = 'xxxx' while true do {loop} end".encode())


READING_CALLS = [
    "('a'):find(s)",
    "('a'):gsub('b', s)",
    "('a'):gsub('a', s:gsub('x', '%%0'))",
    "('a'):match(s)",
    "s:match('y')",
    "s:find('y', 1, true)",
    "s:upper()",
]


@pytest.mark.long
@pytest.mark.parametrize("call", READING_CALLS)
def test_long_arguments_take_steps(call: str) -> None:
    """Nothing reads a long text again and again without steps."""
    with pytest.raises(OutOfSteps):
        our_result(f"local s = ('x'):rep(5000000) for i = 1, 100 do local _ = {call} end".encode())


@pytest.mark.long
@pytest.mark.parametrize("call", [*READING_CALLS, "('%.5s'):format(s)"])
def test_steps_with_long_arguments_take_little_time(call: str) -> None:
    began = time.process_time()
    with contextlib.suppress(OutOfSteps):
        our_result(f"local s = ('x'):rep(5000000) for i = 1, 100000 do local _ = {call} end return 'done'".encode())
    assert time.process_time() - began < 3


@pytest.mark.slow
def test_quick_replacement_is_the_same() -> None:
    """For short texts, `gsub` leaves the work to `re`."""
    for replacement in ("x", "\\\\", "\\\\1", "\\\\g<0>"):
        quick = our_result(f"return (('a1 b22 '):rep(10):gsub('%d+', '{replacement}'))".encode())
        slow = our_result(f"return (('a1 b22 '):rep(10):gsub('%d+', '{replacement}', 50))".encode())
        assert quick == slow
        assert b"a" in quick
