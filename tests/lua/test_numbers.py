"""Numbers and texts, compared with redis-server."""

import random
import struct
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua.numbers import TEXT_MAX, parse_number, to_argument, to_number, to_text

pytestmark = pytest.mark.redis

TEXTS = [
    *rb"""10 0x10 0X1F -0x10 0x 0x1p4 0x.8 0x1.8p1 0x1p 0x1p+ 0x. 0xp1 0x1g 0x-1 0xffffffffffffffffff 0x1p99999
    -0x1p99999 0x1p-99999 0b1 inf -inf INFINITY infinit nan(12) nan(x_ 1_0 1e 1e+ 1e5 1E-5 .5 5. . +5 +-5 1f 1d 1e400
    -1e400 1e-400 -0 nano 1.2.3 0x10.8 _1 1_ 0x_1 e5 - + 123456789012345678901234567890""".split(),
    b"",
    b" ",
    b" 1 ",
    b"\t\n\v\f\r1\t\v\f\r\n",
    b" 0x1 ",
    b"1 2",
    b"- 5",
    b"1\0abc",
    b"0x2\0abc",
    b"1_0\0",
    b"\0",
    b"1 \0 x",
    b"1 x\0",
    b"\xa01",
    b"1\x85",
    b"\x1c1",
    "\u0661".encode(),
]


def numbers() -> list[float]:
    chance = random.Random(1)
    some = [
        0.0,
        -0.0,
        1.0,
        1e14,
        1e15,
        123456789012345.0,
        1e100,
        1e-5,
        0.0001,
        0.1,
        2.0**53,
        float("inf"),
        -float("inf"),
    ]
    some += [struct.unpack("d", chance.randbytes(8))[0] for _ in range(300)]
    some += [round(chance.uniform(-1e6, 1e6), chance.randrange(20)) for _ in range(300)]
    return [number for number in some if number == number]


def test_numbers_as_texts(redis_eval: Callable[..., Any]) -> None:
    some = numbers()
    script = b"""local all = {}
        for place, text in ipairs(ARGV) do all[place] = tostring(tonumber(text)) end return all"""
    assert [to_text(number) for number in some] == redis_eval(script, args=tuple(map(to_argument, some)))


def test_numbers_as_arguments(redis_eval: Callable[..., Any]) -> None:
    some = numbers()
    script = b"""local all = {}
        for place, text in ipairs(ARGV) do all[place] = redis.call('ECHO', tonumber(text)) end return all"""
    assert [to_argument(number) for number in some] == redis_eval(script, args=tuple(b"%.17g" % each for each in some))


def test_texts_as_numbers(redis_eval: Callable[..., Any]) -> None:
    chance = random.Random(2)
    texts = TEXTS + [
        bytes(chance.choice(b"0123789.-+eExXpPaf _\0") for _ in range(chance.randrange(1, 9))) for _ in range(3000)
    ]
    script = b"""local all = {}
        for place, text in ipairs(ARGV) do
            local number = tonumber(text)
            all[place] = number and redis.call('ECHO', number) or 'nil'
        end return all"""
    ours = [b"nil" if number is None else to_argument(number) for number in map(to_number, texts)]
    theirs = redis_eval(script, args=tuple(texts))
    assert list(zip(texts, ours, strict=True)) == [
        (text, b"-nan" if answer == b"nan" else answer) for text, answer in zip(texts, theirs, strict=True)
    ]


def test_texts_with_a_base(redis_eval: Callable[..., Any]) -> None:
    chance = random.Random(3)
    cases = [(text, base) for text in TEXTS for base in (2, 9, 10, 16, 36)]
    cases += [
        (b"-1", 5),
        (b"-99999999999999999999999", 11),
        (b"0x", 16),
        (b"0x0x1", 16),
        (b"0x+1", 16),
        (b" zZ\0!", 36),
    ]
    cases += [
        (bytes(chance.choice(b"0011223789-+xXaz \0") for _ in range(chance.randrange(1, 9))), chance.randrange(2, 37))
        for _ in range(2000)
    ]
    script = b"""local all = {}
        for place = 1, #ARGV, 2 do
            local number = tonumber(ARGV[place], tonumber(ARGV[place + 1]))
            all[#all + 1] = number and redis.call('ECHO', number) or 'nil'
        end return all"""
    ours = [b"nil" if number is None else to_argument(number) for number in (parse_number(*case) for case in cases)]
    theirs = redis_eval(script, args=tuple(each for text, base in cases for each in (text, b"%d" % base)))
    assert list(zip(cases, ours, strict=True)) == [
        (case, b"-nan" if answer == b"nan" else answer) for case, answer in zip(cases, theirs, strict=True)
    ]


def test_values_that_are_not_numbers() -> None:
    assert [to_number(value) for value in (None, True, False, len)] == [None] * 4
    assert to_number(b"0" * TEXT_MAX) == 0
    assert to_number(b"0" * (TEXT_MAX + 1)) is None
    assert parse_number(b"1" * (TEXT_MAX + 1), 2) is None


def test_nan_has_one_text() -> None:
    nan = float("nan")
    assert [to_text(nan), to_text(-nan), to_argument(nan), to_argument(-nan)] == [b"-nan"] * 4
