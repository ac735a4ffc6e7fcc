"""Patterns, compared with redis-server. Both ways to search must give the same results."""

import contextlib
import dataclasses
import random
import time
from collections.abc import Callable
from functools import lru_cache
from typing import Any

import pytest

from raftkv.lua import patterns
from raftkv.lua.engine import Engine
from raftkv.lua.patterns import Pattern, compile_pattern
from raftkv.lua.strings import library
from raftkv.lua.values import OutOfSteps, Runtime

pytestmark = [pytest.mark.redis, pytest.mark.slow]

SCRIPT = b"""
local results = {}
local function add(ok, ...)
    local all = {tostring(ok)}
    for place = 1, select('#', ...) do all[place + 1] = tostring((select(place, ...))) end
    results[#results + 1] = table.concat(all, '|')
end
local text, pattern = ARGV[1], ARGV[2]
add(pcall(string.find, text, pattern, tonumber(ARGV[3])))
add(pcall(string.match, text, pattern))
add(pcall(string.gsub, text, pattern, '<%0>'))
add(pcall(string.gsub, text, pattern, '-', 2))
add(pcall(string.gsub, text, pattern, '='))
add(pcall(function()
    local all = {}
    for a, b in string.gmatch(text, pattern) do all[#all + 1] = tostring(a) .. ',' .. tostring(b) end
    return table.concat(all, ';')
end))
return results
"""

CASES = [
    case.split(b" ~ ")
    for case in rb"""
abc ~ (a ~ abc ~ b% ~ abc ~ x% ~ abc ~ [a ~ abc ~ [] ~ abc ~ [^] ~ abc ~ [% ~ abc ~ [%a ~ abc ~ %f ~ abc ~ %b
abc ~ %bx ~ abc ~ %0 ~ abc ~ %1 ~ abc ~ ()%1 ~ abab ~ (ab)%1 ~ abab ~ ((a)b)%2 ~ abab ~ (a%1) ~ abab ~ (a)%3
abc ~ ) ~ abc ~ b$ ~ ab$c ~ b$c ~ abc ~ ^ ~ abc ~ $ ~ abc ~ ^$ ~ a[b ~ %[b ~ a]b ~ []] ~ a-b ~ [a%-]+ ~ a-b ~ [+--]+
a-z ~ [a-]+ ~ a-b ~ [%a-z]+ ~ x^ ~ [x^]+ ~ ] ~ [^]] ~ a] ~ [^]] ~ a ~ a** ~ a* ~ a** ~ + ~ + ~ aaa ~ a+- ~ a% ~ a%%
((a)(b)) ~ %b() ~ xx ~ %bxx ~ a(b ~ %b() ~ THE (quick) fox ~ %f[%a]%a+ ~ THE (quick) fox ~ %f[%A]. ~ x ~ %f[%z]
abc ~ .-b ~ abc ~ a.-$ ~ aXb ~ %u ~ a1_ ~ %W ~ tab	x ~ %c ~ key = value ~ ^(%w+)%s*=%s*(%w+)$ ~ 3.14 ~ ^-?%d+%.?%d*$
""".strip().split(b"\n")
]
PIECES = [
    *("a", "b", "c", ".", "%a", "%d", "[ab]", "[^a]", "[a-c]", "%w", "1", " ", "%s", "%S", "[%d ]", "x", "%%", "-"),
]
ODD_PIECES = [
    *("%0", "%1", "%2", "%bab", "%b()", "%baa", "%f[a]", "%f[^b]", "%f[%w]", "%f[%z]", "$", "^", "[", "]", "%", ")"),
    *("*", "[]a]", "[^]a]", "[a-]", "[%a-z]"),
]


def random_pattern(chance: random.Random) -> bytes:
    parts = ["^"] if chance.random() < 0.2 else []
    open_captures = 0
    for _ in range(chance.randrange(1, 7)):
        kind = chance.random()
        if kind < 0.12:
            parts.append("(")
            open_captures += 1
        elif kind < 0.2 and open_captures:
            parts.append(")")
            open_captures -= 1
        elif kind < 0.23:
            parts.append("()")
        elif kind < 0.3:
            parts.append(chance.choice(ODD_PIECES))
        else:
            parts.append(chance.choice(PIECES) + chance.choice(["", "", "", "*", "+", "-", "?"]))
    parts.append(")" * open_captures + chance.choice(["", "", "", "$"]))
    return "".join(parts).encode()


def use_own_search(monkeypatch: pytest.MonkeyPatch) -> None:
    """Compile patterns so that `re` is never used."""

    def compile_for_own_search(text: bytes, anchors: bool, closes: bool) -> Pattern:
        pattern = compile_pattern(text, anchors, closes)
        return dataclasses.replace(pattern, items=patterns._prepare(pattern.items), expression=None)

    monkeypatch.setattr(patterns, "_compile_once", lru_cache(compile_for_own_search))


@pytest.mark.long
@pytest.mark.parametrize("own_search", [False, True])
def test_patterns(own_search: bool, redis_eval: Callable[..., Any], monkeypatch: pytest.MonkeyPatch) -> None:
    if own_search:
        use_own_search(monkeypatch)
    cases = [(text, pattern, b"1") for line in CASES for text, pattern in zip(line[::2], line[1::2], strict=True)]
    chance = random.Random(7)
    for _ in range(1000):
        text = bytes(chance.choices(b"aaabbbcc11 x()%-\0", k=chance.randrange(14)))
        cases.append((text, random_pattern(chance), b"%d" % chance.randrange(-3, 6)))
    engine = Engine({}, Runtime())
    program = engine.load(SCRIPT, b"user_script")
    for case in cases:
        results = engine.run(program, [], list(case), 500_000, 1)
        ours = [results.get(float(place)) for place in range(1, 7)]
        theirs = redis_eval(SCRIPT, args=case)
        if b"unfinished capture" in b"".join(ours):
            # Redis does not mind an unfinished capture if a replacement does not use it.
            theirs[2:5] = ours[2:5]
        assert ours == theirs, case


@pytest.mark.long
@pytest.mark.parametrize(
    ("text", "pattern"),
    [
        (b"a" * 80, b"a-a-a-a-a-b"),
        (b"a" * 200, b"a*a*a*b"),
        (b"a" * 30, b"a?" * 30 + b"a" * 30),
        (b" " * 2000 + b"x", b"^%s*(.-)%s*y$"),
        (b"1" * 10_000, b"%d+x"),
        (b"(" * 10_000, b"%b()"),
        (b"a" * 10_000, b"(a*)%1b"),
    ],
)
def test_slow_searches_end(text: bytes, pattern: bytes) -> None:
    """In redis-server, some of these would take hours."""
    runtime = Runtime()
    runtime.begin(200_000, 1)
    with pytest.raises(OutOfSteps):
        library(runtime)[b"find"](text, pattern)


@pytest.mark.long
def test_random_patterns_are_bounded() -> None:
    """No search takes long, whatever the pattern is. Most of them fail only at the end of the text."""
    chance = random.Random(8)
    runtime = Runtime()
    find = library(runtime)[b"find"]
    slowest = 0.0
    for _ in range(300):
        pieces = [
            chance.choice(["a", "%a", ".", "[ab]", "%s", "b"]) + chance.choice(["", "*", "+", "-", "?"])
            for _ in range(chance.randrange(1, 5))
        ]
        pattern = "".join([chance.choice(["", "^"]), *pieces, chance.choice(["", "x", "$"])]).encode()
        text = chance.choice([b"a", b" ", b"ab", b"aaaa "]) * chance.choice([10, 30, 30_000]) + b"!"
        runtime.begin(50_000, 1)
        began = time.process_time()
        with contextlib.suppress(OutOfSteps):
            find(text, pattern)
        slowest = max(slowest, time.process_time() - began)
    assert slowest < 0.5


def test_steps_do_not_depend_on_earlier_scripts() -> None:
    """The first use of a pattern in a script takes steps, also if the member knows the pattern already."""
    runtime = Runtime()
    match = library(runtime)[b"match"]
    used = []
    for _ in range(3):
        runtime.begin(10_000, 1)
        match(b"unusual 123", b"^unusual (%d+)$")
        match(b"unusual 456", b"^unusual (%d+)$")
        used.append(10_000 - runtime.steps_left())
    assert used == [used[0]] * 3
    assert used[0] > 100
