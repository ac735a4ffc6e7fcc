"""The library `math`, compared with redis-server."""

import math
import random
from collections.abc import Callable
from typing import Any

import pytest

from raftkv.lua import elementary
from tests.lua.comparing import Case, check, run

CASES: list[Case] = [
    ("math.floor(1.5), math.floor(-1.5), math.floor(1/0)", "1, -2, inf"),
    ("math.floor('0x10'), math.ceil(1.2), math.ceil(-0.5), math.ceil(1e300)", "16, 2, -0, 1e+300"),
    ("pcall(math.floor)", "false, \"bad argument #1 to '?' (number expected, got no value)\""),
    ("pcall(math.floor, 'x')", "false, \"bad argument #1 to '?' (number expected, got string)\""),
    (
        "math.abs(-5), math.abs(-0.5), math.sqrt(2), math.sqrt(-1), math.pi, math.huge",
        "5, 0.5, 1.4142135623731, nan, 3.1415926535898, inf",
    ),
    ("math.max(1, 5, '7'), math.min(3, -2), math.max(1, 0/0), math.min(0/0, 1)", "7, -2, 1, nan"),
    ("pcall(math.max)", "false, \"bad argument #1 to '?' (number expected, got no value)\""),
    ("pcall(math.min, 1, {})", "false, \"bad argument #2 to '?' (number expected, got table)\""),
    ("math.fmod(5, 0), math.fmod(-5, 3), math.mod(5, 3), math.fmod(1/0, 3), math.fmod(3, 1/0)", "nan, -2, 2, nan, 3"),
    ("math.modf(-1.5), math.modf(1/0), (math.modf(0.5))", "-1, inf, 0"),
    ("select(2, math.modf(-1.5)), select(2, math.modf(1/0)), select(2, math.modf(1e300))", "-0.5, 0, 0"),
    ("math.frexp(-1.5), (math.frexp(1/0)), select(2, math.frexp(0.1))", "-0.75, inf, -3"),
    ("math.ldexp(1, 2000), math.ldexp(1, -2000)", "inf, 0"),
    ("math.ldexp(1, 2.9), math.ldexp(1, 2^40), math.ldexp(3, -1075)", "4, 1, 9.8813129168249e-324"),
    ("math.deg(1), math.rad(1)", "57.295779513082, 0.017453292519943"),
    ("math.deg(123) == 7047.3808801091254, math.rad(123) == 2.1467549799530254", "true, true"),
    ("math.exp(1000), math.exp(-1000), math.log(0)", "inf, 0, -inf"),
    ("math.log(-1), math.log10(1000), math.log(8, 2), math.exp(0/0)", "nan, 3, 2.0794415416798, nan"),
    ("math.pow(0, 0), math.pow(-8, 1/3), math.pow(0, -1)", "1, nan, inf"),
    ("math.pow(2, 0.5), math.pow(-2, 3), math.pow(2, 1024), math.pow(10, -5)", "1.4142135623731, -8, inf, 1e-05"),
    ("math.acos(2), math.asin(2), math.sin(1/0)", "nan, nan, nan"),
    (
        "math.atan2(0, -1), math.atan2(1/0, 1/0), math.tanh(1000), math.sinh(-1000)",
        "3.1415926535898, 0.78539816339745, 1, -inf",
    ),
    # Random numbers
    (
        ("do math.randomseed(5) end return math.random(100), math.random(100), math.random(), math.random(-5, 7)"),
        "53, 28, 0.7885994686692, -3",
    ),
    (
        "do math.randomseed(-5.5) end return math.random(), math.random(2.9), math.random(2^31 - 1)",
        "0.8168164928522, 1, 867892295",
    ),
    ("do math.randomseed(1e15) end return math.random(100), math.random(-2^31, 2^31)", "67, -2147483648"),
    ("pcall(math.random, 0)", "false, \"bad argument #1 to '?' (interval is empty)\""),
    ("pcall(math.random, 5, 3)", "false, \"bad argument #2 to '?' (interval is empty)\""),
    ("pcall(math.random, 1, 2, 3)", 'false, "wrong number of arguments"'),
    ("pcall(math.random, nil)", "false, \"bad argument #1 to '?' (number expected, got nil)\""),
    ("pcall(math.random, 2^31)", "false, \"bad argument #1 to '?' (interval is empty)\""),
    ("pcall(math.randomseed)", "false, \"bad argument #1 to '?' (number expected, got no value)\""),
    ("math.sinh(0/0), math.cosh(0/0), math.atan2(0/0, 1), math.cos(1/0)", "nan, nan, nan, nan"),
    ("math.pow(1/0, -1), math.pow(-1/0, 3)", "0, -inf"),
]


@pytest.mark.slow
@pytest.mark.redis
def test_cases(redis_eval: Callable[..., Any]) -> None:
    check(CASES, redis_eval)


FUNCTIONS: tuple[tuple[Callable[[float], float], Callable[[float], float]], ...] = (
    (elementary.exponential, math.exp),
    (elementary.logarithm, math.log),
    (elementary.logarithm_10, math.log10),
    (elementary.sine, math.sin),
    (elementary.cosine, math.cos),
    (elementary.tangent, math.tan),
    (elementary.arc_sine, math.asin),
    (elementary.arc_cosine, math.acos),
    (elementary.arc_tangent, math.atan),
    (elementary.hyperbolic_sine, math.sinh),
    (elementary.hyperbolic_cosine, math.cosh),
    (elementary.hyperbolic_tangent, math.tanh),
)


@pytest.mark.parametrize(("ours", "of_c"), FUNCTIONS)
def test_functions_are_as_exact_as_those_of_c(ours: Callable[[float], float], of_c: Callable[[float], float]) -> None:
    chance = random.Random(1)
    numbers = [chance.uniform(-1, 1) for _ in range(100)] + [chance.uniform(-700, 700) for _ in range(100)]
    numbers += [math.ldexp(chance.uniform(-1, 1), chance.randrange(-1070, 1020)) for _ in range(100)]
    for number in numbers:
        try:
            expected = of_c(number)
        except ValueError, OverflowError:
            continue
        assert abs(ours(number) - expected) <= 2 * math.ulp(expected), number


def test_exact_results() -> None:
    """Digits that do not depend on the C library. They were calculated with 60 digits and rounded once."""
    assert elementary.sine(1e22) == -0.8522008497671888
    assert elementary.tangent(1.5707963267948966) == 1.633123935319537e16
    assert elementary.exponential(1.0) == math.e
    assert elementary.logarithm(1 + 2.0**-52) == 2.2204460492503128e-16
    assert 4 * elementary.arc_tangent(1.0) == math.pi


def test_powers() -> None:
    chance = random.Random(2)
    for _ in range(500):
        base = math.ldexp(chance.uniform(-1, 1), chance.randrange(-30, 30))
        exponent = chance.choice([float(chance.randrange(-70, 70)), chance.uniform(-20, 20)])
        if base < 0 and exponent % 1:
            assert math.isnan(elementary.power(base, exponent))
            continue
        try:
            expected = math.pow(base, exponent)
        except OverflowError:
            expected = math.copysign(math.inf, base) if exponent % 2 == 1 else math.inf
            assert elementary.power(base, exponent) == expected
            continue
        assert abs(elementary.power(base, exponent) - expected) <= 2 * math.ulp(expected), (base, exponent)


def test_random_numbers_begin_with_the_seed() -> None:
    text = b"return math.random(1, 1000000)"
    assert run(text, seed=7) == run(text, seed=7)
    assert run(text, seed=7) != run(text, seed=8)
