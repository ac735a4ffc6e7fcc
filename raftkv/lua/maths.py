"""The library `math` of Lua 5.1 (manual section 5.6), with the functions that redis-server has.

Functions of two numbers check the second one first. So the error texts are the same if both are wrong.
"""

import math
from collections.abc import Callable
from math import copysign, inf, isfinite, nan, pi
from operator import gt, lt
from typing import Final

from raftkv.lua import elementary
from raftkv.lua.arguments import NOTHING, bad_argument, integer_argument, number_argument, to_int
from raftkv.lua.values import Function, LuaError, Runtime, Value

_RADIANS_PER_DEGREE: Final = pi / 180.0

_RANDOM_MAX: Final = 2**31 - 1
_RANDOM_FACTOR: Final = 0x5DEECE66D
_RANDOM_MASK: Final = 2**48 - 1


def library(runtime: Runtime) -> dict[bytes, Value]:
    """Return the functions and numbers of `math`."""
    fmod = _fmod(runtime)
    return {
        b"abs": _of_one("abs", abs),
        b"acos": _slow(runtime, "acos", elementary.arc_cosine),
        b"asin": _slow(runtime, "asin", elementary.arc_sine),
        b"atan": _slow(runtime, "atan", elementary.arc_tangent),
        b"atan2": _slow_of_two(runtime, "atan2", elementary.arc_tangent_2),
        b"ceil": _ceil,
        b"cos": _slow(runtime, "cos", elementary.cosine),
        b"cosh": _slow(runtime, "cosh", elementary.hyperbolic_cosine),
        b"deg": _of_one("deg", lambda number: number / _RADIANS_PER_DEGREE),
        b"exp": _slow(runtime, "exp", elementary.exponential),
        b"floor": _floor,
        b"fmod": fmod,
        b"frexp": _frexp,
        b"huge": inf,
        b"ldexp": _ldexp,
        b"log": _slow(runtime, "log", elementary.logarithm),
        b"log10": _slow(runtime, "log10", elementary.logarithm_10),
        b"max": _extreme(runtime, "max", gt),
        b"min": _extreme(runtime, "min", lt),
        b"mod": fmod,
        b"modf": _modf,
        b"pi": pi,
        b"pow": _slow_of_two(runtime, "pow", elementary.power),
        b"rad": _of_one("rad", lambda number: number * _RADIANS_PER_DEGREE),
        b"sin": _slow(runtime, "sin", elementary.sine),
        b"sinh": _slow(runtime, "sinh", elementary.hyperbolic_sine),
        b"sqrt": _of_one("sqrt", lambda number: math.sqrt(number) if number >= 0 else nan),
        b"tan": _slow(runtime, "tan", elementary.tangent),
        b"tanh": _slow(runtime, "tanh", elementary.hyperbolic_tangent),
        **_random_numbers(runtime),
    }


def _of_one(name: str, calculate: Callable[[float], float]) -> Function:
    return lambda number=NOTHING, *_: calculate(number_argument(number, 1, name))


def _slow(runtime: Runtime, name: str, calculate: Callable[[float], float]) -> Function:

    def function(number: Value = NOTHING, *_: Value) -> float:
        argument = number_argument(number, 1, name)
        runtime.spend(elementary.STEPS)
        return calculate(argument)

    return function


def _slow_of_two(runtime: Runtime, name: str, calculate: Callable[[float, float], float]) -> Function:

    def function(left: Value = NOTHING, right: Value = NOTHING, *_: Value) -> float:
        below, above = number_argument(right, 2, name), number_argument(left, 1, name)
        runtime.spend(elementary.STEPS)
        return calculate(above, below)

    return function


def _floor(number: Value = NOTHING, *_: Value) -> float:
    value = number_argument(number, 1, "floor")
    return value // 1.0 if isfinite(value) else value


def _ceil(number: Value = NOTHING, *_: Value) -> float:
    value = number_argument(number, 1, "ceil")
    return -(-value // 1.0) if isfinite(value) else value


def _fmod(runtime: Runtime) -> Function:
    def fmod(left: Value = NOTHING, right: Value = NOTHING, *_: Value) -> float:
        below, above = number_argument(right, 2, "fmod"), number_argument(left, 1, "fmod")
        if not isfinite(above) or not below:
            return nan
        runtime.spend_slow(1 + (math.frexp(above)[1] - math.frexp(below)[1]) // 512)  # C divides bit by bit
        return math.fmod(above, below)

    return fmod


def _modf(number: Value = NOTHING, *_: Value) -> list[Value]:
    """Return the whole part and the fraction."""
    fraction, whole = math.modf(number_argument(number, 1, "modf"))
    return [whole, fraction]


def _frexp(number: Value = NOTHING, *_: Value) -> list[Value]:
    part, exponent = math.frexp(number_argument(number, 1, "frexp"))
    return [part, float(exponent)]


def _ldexp(number: Value = NOTHING, exponent: Value = NOTHING, *_: Value) -> float:
    twos = to_int(integer_argument(exponent, 2, "ldexp"))
    part = number_argument(number, 1, "ldexp")
    try:
        return math.ldexp(part, twos)
    except OverflowError:
        return copysign(inf, part)


def _extreme(runtime: Runtime, name: str, is_better: Callable[[float, float], bool]) -> Function:
    def find(number: Value = NOTHING, *others: Value) -> float:
        """Return the greatest or smallest number. A NaN counts only if it is the first one, as in C."""
        found = number_argument(number, 1, name)
        runtime.spend(len(others) // 4)
        for place, other in enumerate(others, 2):
            candidate = other
            if other.__class__ is not float:
                runtime.spend_newly(1)
                candidate = number_argument(other, place, name)
            if is_better(candidate, found):
                found = candidate
        return found

    return find


def _random_numbers(runtime: Runtime) -> dict[bytes, Function]:
    """Return `random` and `randomseed`. After `randomseed` they give the same numbers as redis-server, which has the
    generator `lrand48` of C's standard library. Without it, redis-server 7 goes on with the numbers of the script
    before, and raftkv begins with the seed of the log entry."""

    def random(low: Value = NOTHING, high: Value = NOTHING, *more: Value) -> float:
        runtime.random = (runtime.random * _RANDOM_FACTOR + 11) & _RANDOM_MASK
        part = (runtime.random >> 17) % _RANDOM_MAX / _RANDOM_MAX
        if low is NOTHING:
            return part
        if more:
            raise LuaError(b"wrong number of arguments")
        start, end = 1, to_int(integer_argument(low, 1, "random"))
        if high is not NOTHING:
            start, end = end, to_int(integer_argument(high, 2, "random"))
        if start > end:
            raise bad_argument(1 if high is NOTHING else 2, "random", "interval is empty")
        size = end if high is NOTHING else to_int(end - start + 1)
        return part * size // 1.0 + start

    def randomseed(seed: Value = NOTHING, *_: Value) -> list[Value]:
        runtime.seed_random(integer_argument(seed, 1, "randomseed"))
        return []

    return {b"random": random, b"randomseed": randomseed}
