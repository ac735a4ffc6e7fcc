"""Exponential, logarithmic, trigonometric and hyperbolic functions with the same results on every machine.

The functions of the C library are not exactly the same in each version and on each processor: about one result in a
hundred differs in its last bit. Scripts and GEO commands store such results, and stored values must be the same on all
members. So this module calculates with integers, in units of 2**-160, and rounds once at the end. `_ONE` is the number
1 in this unit.

Each function splits its argument into a multiple of a small step and a small rest. The results for the multiples are
cached. For the rest, a few terms of a series are enough. The functions accept every double, as those of C do. A call
takes about as long as `STEPS` steps of a script.
"""

from functools import lru_cache
from itertools import count
from math import copysign, frexp, inf, isfinite, isinf, isqrt, nan, sqrt
from typing import Final

STEPS: Final = 16

_BITS: Final = 160
_ONE: Final = 1 << _BITS
_TINY: Final = 2.0**-28
"""A number below this is its own sine, tangent, arc sine and so on."""


# Exponentials and logarithms

_PART_BITS: Final = _BITS - 7
"""Exponentials and logarithms are cached in steps of 1/128."""
_EXPONENT_MAX: Final = 710.0
"""e to this power is too large for a double."""
_EXPONENT_MIN: Final = -746.0
"""e to this power is 0 for a double."""
_TWOS_MAX: Final = 1080
"""2 to this power is too large for a double, and 1 divided by it is 0."""
_EXACT_POWER_MAX: Final = 64
"""Powers with whole exponents up to this are calculated exactly."""


def exponential(number: float) -> float:
    """Return e to the power of the number."""
    if not _EXPONENT_MIN < number < _EXPONENT_MAX:  # also for NaN
        return number if number != number else inf if number > 0 else 0.0
    return _rounded(*_exponential(_from_double(number)))


def logarithm(number: float) -> float:
    """Return the natural logarithm."""
    return _logarithm(number) / _ONE if 0.0 < number < inf else _logarithm_outside(number)


def logarithm_10(number: float) -> float:
    """Return the logarithm to the base of 10."""
    return _logarithm(number) / _logarithm(10.0) if 0.0 < number < inf else _logarithm_outside(number)


def _logarithm_outside(number: float) -> float:
    return -inf if number == 0 else inf if number > 0 else nan


def _from_double(number: float) -> int:
    above, below = number.as_integer_ratio()
    return (above << _BITS) // below


def _rounded(number: int, twos: int) -> float:
    """Return number * 2**twos as a double."""
    try:
        return (number << twos) / _ONE if twos >= 0 else number / (_ONE << -twos)
    except OverflowError:
        return inf if number > 0 else -inf


def _exponential(number: int) -> tuple[int, int]:
    """Return a number between 1 and 2, and the power of 2 to multiply it with."""
    twos, number = divmod(number, _logarithm(2.0))
    part = number >> _PART_BITS
    return _exponential_of_part(part) * _exponential_series(number - (part << _PART_BITS)) >> _BITS, twos


@lru_cache(128)
def _exponential_of_part(part: int) -> int:
    return _exponential_series(part << _PART_BITS)


def _exponential_series(number: int) -> int:
    total = term = _ONE
    for n in count(1):
        term = (term * number >> _BITS) // n
        if not term:
            break
        total += term
    return total


def _logarithm(number: float) -> int:
    part, twos = frexp(number)
    if part < 0.75:  # For numbers near 1, `twos` must be 0. Otherwise most digits would cancel out.
        part, twos = 2 * part, twos - 1
    nearest = int(part * 128)
    above, below = part.as_integer_ratio()
    rest = _logarithm_series(128 * above - nearest * below, 128 * above + nearest * below)
    return rest + _logarithm_of_part(nearest) + (twos * _logarithm_of_part(256) if twos else 0)


@lru_cache(256)
def _logarithm_of_part(part: int) -> int:
    """Return the logarithm of part / 128."""
    return _logarithm_series(part - 128, part + 128)


def _logarithm_series(above: int, below: int) -> int:
    """Return the logarithm of (below + above) / (below - above)."""
    power = (above << _BITS) // below
    square = power * power >> _BITS
    total, n = 0, 1
    while power not in (0, -1):
        total += power // n
        power = power * square >> _BITS
        n += 2
    return 2 * total


def power(base: float, exponent: float) -> float:
    """Return base ^ exponent."""
    if exponent == 2.0:
        return base * base
    if exponent == 0.0 or base == 1.0:
        return 1.0
    if not isfinite(base) or not isfinite(exponent) or base == 0:
        return _power_outside(base, exponent)
    if exponent % 1:
        if base < 0:
            return nan
        if exponent == 0.5:
            return sqrt(base)
    elif abs(exponent) <= _EXACT_POWER_MAX:
        return _whole_power(base, int(exponent))
    above, below = exponent.as_integer_ratio()
    product = _logarithm(abs(base)) * above // below
    if not _EXPONENT_MIN < product >> _BITS < _EXPONENT_MAX:
        magnitude = inf if product > 0 else 0.0
    else:
        magnitude = _rounded(*_exponential(product))
    return -magnitude if base < 0 and exponent % 2 == 1 else magnitude


def _power_outside(base: float, exponent: float) -> float:
    """Return a power that is 0, 1, infinite or NaN. There is nothing to round, so all machines agree."""
    try:
        result: float = base**exponent
    except ZeroDivisionError:
        return copysign(inf, base) if exponent % 2 == 1 else inf
    return result


def _whole_power(base: float, exponent: int) -> float:
    part, twos = frexp(base)
    mantissa = int(part * 2.0**53) ** abs(exponent)
    twos = (twos - 53) * exponent
    above, below = (mantissa, 1) if exponent > 0 else (1 if mantissa > 0 else -1, abs(mantissa))
    size = above.bit_length() - below.bit_length() + twos
    if size < -_TWOS_MAX:
        return 0.0 if above > 0 else -0.0
    if size <= _TWOS_MAX:
        try:
            return (above << twos) / below if twos > 0 else above / (below << -twos)
        except OverflowError:
            pass
    return inf if above > 0 else -inf


# Hyperbolic functions


def hyperbolic_sine(number: float) -> float:
    if abs(number) < _TINY or not isfinite(number):
        return number
    grown, shrunk = _exponentials(number)
    return copysign(_rounded(grown - shrunk, -1), number)


def hyperbolic_cosine(number: float) -> float:
    if not isfinite(number):
        return abs(number)
    grown, shrunk = _exponentials(number)
    return _rounded(grown + shrunk, -1)


def hyperbolic_tangent(number: float) -> float:
    if abs(number) < _TINY or number != number:
        return number
    grown, shrunk = _exponentials(min(abs(number), 40.0))
    return copysign((grown - shrunk) / (grown + shrunk), number)


def _exponentials(number: float) -> tuple[int, int]:
    """Return e to the power of the number's magnitude, and 1 divided by it."""
    grown, twos = _exponential(_from_double(min(abs(number), _EXPONENT_MAX + 1)))
    return grown << twos, (_ONE << _BITS) // (grown << twos)


# Trigonometric functions


def sine(angle: float) -> float:
    """Return the sine of an angle in radians."""
    if abs(angle) < _TINY:
        return angle
    return nan if not isfinite(angle) else _sine_and_cosine(angle)[0] / _ONE


def cosine(angle: float) -> float:
    """Return the cosine of an angle in radians."""
    return nan if not isfinite(angle) else _sine_and_cosine(angle)[1] / _ONE


def tangent(angle: float) -> float:
    """Return the tangent of an angle in radians."""
    if abs(angle) < _TINY:
        return angle
    if not isfinite(angle):
        return nan
    across, along = _sine_and_cosine(angle)
    return across / along


def _sine_and_cosine(angle: float) -> tuple[int, int]:
    above, below = angle.as_integer_ratio()
    # An angle of many turns needs more digits of pi.
    more = max(0, above.bit_length() - below.bit_length()) // 64 * 64 + 64
    quarter = _pi(_BITS + more) >> 1
    quarters, rest = divmod((above << _BITS + more) // below + (quarter >> 1), quarter)
    rest = (rest - (quarter >> 1)) >> more  # between -pi/4 and pi/4
    square = rest * rest >> _BITS
    across = term = rest
    for n in count(2, 2):
        term = -(term * square >> _BITS) // (n * (n + 1))
        if term in (0, -1):
            break
        across += term
    along = isqrt((_ONE << _BITS) - across * across)
    return ((across, along), (along, -across), (-across, -along), (-along, across))[quarters % 4]


def arc_sine(number: float) -> float:
    """Return the angle with this sine."""
    if abs(number) < _TINY:
        return number
    if not -1.0 <= number <= 1.0:
        return nan
    across, along = _sides(abs(number))
    return copysign(_angle(across, along) / _ONE, number)


def arc_cosine(number: float) -> float:
    """Return the angle with this cosine."""
    if not -1.0 <= number <= 1.0:
        return nan
    along, across = _sides(abs(number))
    angle = _angle(across, along)
    return (angle if number >= 0 else _pi(_BITS) - angle) / _ONE


def _sides(number: float) -> tuple[int, int]:
    """Return two sides of a right triangle. The first one divided by the hypotenuse is the number, from 0 to 1."""
    above, below = number.as_integer_ratio()
    if above < below >> 200:
        return 0, 1
    return above << _BITS, isqrt((below - above) * (below + above) << 2 * _BITS)


def arc_tangent(number: float) -> float:
    """Return the angle with this tangent."""
    return arc_tangent_2(number, 1.0)


def arc_tangent_2(y: float, x: float) -> float:
    """Return the angle between the x axis and the line from the origin to a point."""
    if y != y or x != x:
        return nan
    if isinf(y) or isinf(x):
        y, x = (copysign(float(isinf(each)), each) for each in (y, x))
    if y == 0:
        return y if copysign(1.0, x) > 0 else copysign(_pi(_BITS) / _ONE, y)
    if x > 0 and abs(y / x) < _TINY:
        return y / x
    (above, below), (right, under) = abs(y).as_integer_ratio(), abs(x).as_integer_ratio()
    angle = _angle(above * under, right * below)
    return copysign((angle if x >= 0 else _pi(_BITS) - angle) / _ONE, y)


def _angle(across: int, along: int) -> int:
    """Return the angle between two sides of a right triangle, which may have any length."""
    if across > along:
        return (_pi(_BITS) >> 1) - _angle(along, across)
    part = (across << 6) // along
    return _angles_of_parts()[part] + _arc_tangent_series((across << 6) - part * along, (along << 6) + part * across)


@lru_cache(1)
def _angles_of_parts() -> list[int]:
    """Return the angles with the tangents 0, 1/64, 2/64 ... 1."""
    angles = [0]
    for part in range(64):
        angles.append(angles[-1] + _arc_tangent_series(64, 64 * 64 + part * (part + 1)))
    return angles


def _arc_tangent_series(above: int, below: int, bits: int = _BITS) -> int:
    power = (above << bits) // below
    square = power * power >> bits
    total, n = 0, 1
    while power:
        total += power // n if n % 4 == 1 else -(power // n)
        power = power * square >> bits
        n += 2
    return total


@lru_cache(64)
def _pi(bits: int) -> int:
    """Return pi in units of 2**-bits (Machin's formula)."""
    return 4 * (4 * _arc_tangent_series(1, 5, bits + 32) - _arc_tangent_series(1, 239, bits + 32)) >> 32
