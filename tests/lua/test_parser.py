"""The parser, compared with redis-server: both accept the same programs, and refuse others with the same text."""

import random
import re
from bisect import bisect_left
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.replies import Error
from raftkv.lua import tree
from raftkv.lua.engine import Engine
from raftkv.lua.parser import LEVELS_MAX, TOKENS_MAX, parse
from raftkv.lua.tree import Binary, Call, Constant, Index, Name, Parentheses, Return, Unary
from raftkv.lua.values import LuaError, Runtime

pytestmark = pytest.mark.redis

PREFIX = b"ERR Error compiling script (new function): "


def our_answer(text: bytes) -> bytes:
    """Return b"ok", or the error text as a reply shows it."""
    try:
        parse(text, b"user_script")
    except LuaError as error:
        message: bytes = error.value
        return message.replace(b"\r", b" ").replace(b"\n", b" ")
    return b"ok"


@pytest.fixture
def answer(redis_eval: Callable[..., Any]) -> Callable[[bytes], bytes]:
    """Let redis-server compile a program, but not run it."""

    def ask(text: bytes) -> bytes:
        reply = redis_eval(b"do return 'ok' end; " + text)
        if isinstance(reply, Error):
            return reply.text.encode(errors="surrogateescape").removeprefix(PREFIX)
        assert reply == b"ok"
        return b"ok"

    return ask


PROGRAMS = rb"""x
x =
x = 1 +
x y
(x) = 1
f() = 1
f(), x = 1
x, f() = 1
x.y, z = 1
f
"s"
("s"):rep(1)
"s":rep(1)
f{1, 2; 3,}
f{1 2}
f{a = 1, ["b"] = 2, [3] = 4; 5}
f{[1] 2}
f"s" 's' [[l]] {} ()
a:b
a:b.c()
a.1
a.b:c "x"
if x then
if x then else
if x then elseif y then else elseif z then end
if x end
while x do break end
while x do end break
break
repeat local x until x
repeat
for i = 1 do end
for i = 1, 2 do end
for i = 1, 2, 3, 4 do end
for i, j = 1, 2 do end
for i in x do end
for i, j, k in x, y, z do end
for i x
for 1
function f(a, b, ...) return ... end
function f(..., a) end
function f(a,) end
function f(a b) end
function a.b.c:d() end
function a.b:c.d() end
function a:b:c() end
function () end
local function f() end
local function f.g() end
local f = function() return ... end
local a, b = 1
local a.b = 1
local 1
local x; return x; x = 1
return 1, 2 x = 1
return return
do return end
do return end; x = 1
do
end
else
until
x = 1..2
x = 1 .. 2
x = 0x
x = 0x1G
x = 1e
x = 3e+
x = 3e+5x
x = 08
x = .5
x = 5.
x = "a\65\065\0650\"\'\\\n\q"
x = "a\256"
x = "\999
x = "abc
x = 'abc"
x = [==[ ]=] ]===] ]==]
x = [==[ ]=]
x = [=
x = [=x
x = [[ [[ ]]
--[[ [[ ]] x = 1
--[==[ ]] x
--[= x
--
x = 1 -- comment
x = ~1
x = 1 ~= 2 == 3
x = a ! b
x = a ; y = b ;
;
x = not not - # - 1
x = 2^-3^2
x = -
goto x
x = and
return (1)
return (1
return ((((1)
x = function(a) return a end (1)
x = {function() end, end}
x = #
x = a.
x = a[1
x = a[]
x = @
return ...""".split(b"\n")
PROGRAMS += [
    b"f\n(x)",
    b"f(\n)(x)",
    b"f:g\n(x)",
    b"if x\nthen\n\nx",
    b"\n\nwhile x do",
    b"function f()\n return 1\n",
    b"(\n1",
    b"f(\n1",
    b"{\n1",
    b"x = 'a\\\nb' y",
    b"x = 'a\\\r\nb' 'c\\\n\rd' y",
    b"x = 'a\nb'",
    b"x = 'a\\",
    b"x = [[\r\na\rb\n\rc\n\n]] y",
    b"x\x01",
    b"x\x7f",
    b"x\0",
    b"\x1bLua",
    b"x = 'a\0b' y 'c\0d'",
    b"x\t\v\f\r=1",
    b"x = 'tab\there",
    b"--\r--\n\r--\r\n--\n x",
]


@pytest.mark.parametrize("text", PROGRAMS)
def test_programs(text: bytes, answer: Callable[[bytes], bytes]) -> None:
    assert our_answer(text) == answer(text)


WORDS = rb"""and break do else elseif end false for function if in local nil not or repeat return then true until
    while a b c a b c x 1 2.5 0x10 "s" 's' [[l]] [=[l]=] ( ) ( ) { } [ ] ; , , . .. ... = = = = == ~= < > <= >= + - * /
    % ^ # : : -- ~ ! 1..2 1e 'unf 'a\n' 'b\999' --[[ [[ ]] [= "\65" @ \ f( x= end
    end return""".split()
WORDS += [
    b"\n",
    b"\r\n",
    b"'a\\\nb'",
    b"'\\",
    b"if x then",
    b"for i=1,2 do",
    b"for k, v in x do",
    b"function f(a, ...)",
    b"local x =",
    b"local function f()",
    b"until x",
    b"--c\n",
    b"--[=c\n",
    b"--[[c\n]]",
    b"[[a\r\n\nb]]",
]
PROGRAM = b"""
local a, b = 1, {x = 1, [2] = 'y'; 3, f(...)}
local function f(x, ...)
    if x > 1 and not x.y then return x[1].z, (...)
    elseif x == nil then b:m(1, 'x') 'y' {}
    else a, b.c = b.c, a end
end
for i = 1, #b, 2 do while true do if i then break end end end
for k, v in pairs(b) do repeat local z = k .. v until z ~= "a" or -z ^ 2 <= 3 end
function b.c.d:e() return function(...) return ... end end
return f(a)(b).c
"""


@pytest.mark.slow
def test_random_words(answer: Callable[[bytes], bytes]) -> None:
    chance = random.Random(4)
    for _ in range(2000):
        text = b" ".join(chance.choices(WORDS, k=chance.randrange(1, 14)))
        assert our_answer(text) == answer(text), text


@pytest.mark.long
def test_damaged_programs(answer: Callable[[bytes], bytes]) -> None:
    chance = random.Random(5)
    words = PROGRAM.replace(b"(", b" ( ").replace(b")", b" ) ").replace(b"\n", b" \n ").split(b" ")
    accepted = 0
    for _ in range(1000):
        damaged = list(words)
        for _ in range(chance.randrange(1, 3)):
            place = chance.randrange(len(damaged))
            damaged[place : place + chance.randrange(2)] = chance.choices(words, k=chance.randrange(2))
        text = b" ".join(damaged)
        accepted += answer(text) == b"ok"
        assert our_answer(text) == answer(text), text
    assert accepted > 50


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "repeated", "middle", "after"),
    [
        (b"return ", b"(", b"1", b")"),
        (b"return ", b"- ", b"1", b""),
        (b"return ", b"1 .. ", b"1", b""),
        (b"return ", b"f(", b"1", b")"),
        (b"return ", b"{", b"1", b"}"),
        (b"return ", b"function() return ", b"1", b" end "),
        (b"", b"do ", b"", b" end "),
        (b"", b"if x then ", b"", b" end "),
        (b"", b"a, ", b"a = 1", b""),
        (b"do ", b"a, ", b"a = 1 end", b""),
        (b"local a", b", a", b"", b""),
        (b"\nx = function(...) local a", b", a", b" end", b""),
        (b"\nx = function(a", b", a", b") end", b""),
        (b"for a", b", a", b" in x do end", b""),
        (b"local a = 1; ", b"for a = 1, 2 do ", b"", b" end "),
    ],
)
def test_limits(before: bytes, repeated: bytes, middle: bytes, after: bytes, answer: Callable[[bytes], bytes]) -> None:
    """Both refuse a program at the same size."""

    def refused(times: int) -> bool:
        return our_answer(before + repeated * times + middle + after * times) != b"ok"

    times = bisect_left(range(250), True, key=refused)
    for size in (times - 1, times):
        text = before + repeated * size + middle + after * size
        assert our_answer(text) == answer(text)


@pytest.mark.long
def test_own_limits() -> None:
    """These limits keep the compiler fast, and redis-server does not have them."""
    many = b"user_script:1: chunk has more than %d words and signs" % TOKENS_MAX
    assert our_answer(b"a = 1 " * (TOKENS_MAX // 3)) == b"ok"
    assert our_answer(b"a = 1 " * (TOKENS_MAX // 3 + 1)) == many
    deep = b"user_script:1: chunk has too many syntax levels"
    for chain in (b".a", b"()", b"[1]", b" + 1", b" or 1"):
        assert our_answer(b"return a" + chain * (LEVELS_MAX - 10)) == b"ok"
        assert our_answer(b"return a" + chain * LEVELS_MAX) == deep
        assert our_answer(b"x = {a" + chain * 150 + b", a" + chain * 150 + b"} " * 2) != deep
        assert our_answer(b"x = ((a" + chain * 120 + b")" + chain * 120 + b")") == deep
    assert our_answer(b"f() a.b.c = 1 function a.b.c() end " * 500) == b"ok"


def test_deepest_programs_need_few_frames() -> None:
    """The parser calls itself at most three times for each level, so it stays below Python's limit of 1,000."""

    def called_from(depth: int, text: bytes) -> bytes:
        return called_from(depth - 1, text) if depth else our_answer(text)

    for opening in (b"x = f(", b"x = {", b"x = function() return ", b"do "):
        text = opening + opening.removeprefix(b"x = ") * 200
        assert called_from(200, text) == b"user_script:1: chunk has too many syntax levels"


def returned(text: bytes) -> tree.Expression:
    (statement,) = parse(b"return " + text, b"user_script").block
    assert isinstance(statement, Return)
    (expression,) = statement.values
    return expression


def test_trees() -> None:
    one, two, three = (Constant(1, float(number)) for number in (1, 2, 3))
    assert returned(b"1 + 2 * 3") == Binary(1, "+", one, Binary(1, "*", two, three))
    assert returned(b"1 - 2 - 3") == Binary(1, "-", Binary(1, "-", one, two), three)
    assert returned(b"1 .. 2 .. 3") == Binary(1, "..", one, Binary(1, "..", two, three))
    assert returned(b"-1 ^ 2") == Unary(1, "-", Binary(1, "^", one, two))
    assert returned(b"(1)") == Parentheses(1, one)
    assert returned(b"a.b:c 'd'") == Call(
        1, Index(1, Name(1, "a"), Constant(1, b"b")), [Constant(1, b"d")], method=b"c"
    )
    assert returned(rb"'\65\10\n\'\z'") == Constant(1, b"A\n\n'z")
    assert returned(b"[[\r\na\rb\n\rc\n\n]]") == Constant(6, b"a\nb\nc\n\n")


def test_lines() -> None:
    """Each node has the line where redis-server reports its error (see the docstring of parser.py)."""
    assert returned(b"a\n+\nb\n") == Binary(3, "+", Name(2, "a"), Name(3, "b"))
    assert returned(b"f(\na\n,\nb\n)") == Call(1, Name(1, "f"), [Name(3, "a"), Name(5, "b")])
    assert returned(b"(\na\n)") == Parentheses(3, Name(3, "a"))


FAILING_PROGRAMS = """
local t = {} return t . a . b
local t = {} t . a . b = 1
local t = {} return t : m ( 1 , 2 )
local t = {} return t . a + 1
local t = {} t . x , t [ nil ] = 1 , 2
local t = { [ nil ] = 1 }
local x = { 1 , foo , 2 }
local x = { a = foo }
local a , b = foo , 1
local x = 1 + foo
local x = foo + 1
local x = 'a' .. {} .. 'b'
local x = ( foo )
return 1 + {} * 2
return tostring ( 1 , foo , 2 )
return tostring ( 1 , foo )
return ( {} ) ( )
return string . rep ( 'a' , {} ) .. 'b'
foo = 1
if 1 == foo then end
while foo do end
repeat local x = nil until x . y
for i = 1 , {} do end
for i in 1 do end
for i , j in pairs ( nil ) do end
local function f ( a ) return a . b . c end return ( f ( {} ) )
local function f ( ) end return f ( 1 , 2 ) [ 1 ]
""".strip().split("\n")


@pytest.mark.slow
def test_error_lines(redis_eval: Callable[..., Any]) -> None:
    """Wherever the line breaks are, an error has the same line as in redis-server."""
    chance = random.Random(9)
    engine = Engine({}, Runtime())
    for program in FAILING_PROGRAMS * 20:
        # No line may begin with a parenthesis: Lua calls this ambiguous.
        text = re.sub(r" (?!\()", lambda _: chance.choice("  \n"), program).encode()
        loaded = engine.load(text, b"user_script")
        with pytest.raises(LuaError) as caught:
            engine.run(loaded, [], [], 10_000, 1)
        ours = f"ERR {caught.value.value.decode()} script: "
        assert redis_eval(text).text.startswith(ours), text
