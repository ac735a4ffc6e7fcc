"""The 80-bit floats of x86 (C's long double), in integer arithmetic. INCRBYFLOAT calculates with them.

Redis stores the number as text. It reads the text with strtold, adds two long doubles, and prints 17 digits after the
point. Python's float has 53 bits and a long double has 64. With floats, 0.1 + 0.2 would give 0.30000000000000004.

Here a finite number is a pair (mantissa, exponent) and means mantissa * 2**exponent. After reading and after adding it
is rounded to 64 bits, half to even, as the hardware does. The result is exact on every platform, also where C's long
double has another size. So all members agree.
"""

import re
from decimal import MAX_EMAX, MAX_PREC, MIN_EMIN, Context, Decimal
from functools import lru_cache
from math import inf
from typing import Final

Finite = tuple[int, int]
LongDouble = Finite | float
"""(mantissa, exponent), or plus or minus infinity."""

_MANTISSA_BITS: Final = 64
_EXPONENT_MIN: Final = -16445
"""The exponent of the smallest subnormal number."""

_EXPONENT_END: Final = 16384
"""Numbers of 2**this and more are infinite."""
LARGEST: Final[Finite] = (2**_MANTISSA_BITS - 1, _EXPONENT_END - _MANTISSA_BITS)
_TEXT_BYTES_MAX: Final = 5 * 1024 - 1
_DECIMAL_MAGNITUDE_MAX: Final = 5000
"""Beyond this power of ten, a number is infinite or zero, whatever its digits are."""
_FRACTION_DIGITS: Final = 17
_DIGITS_ENOUGH: Final = 40
_DIGITS_AT_ONCE: Final = 256
_POWERS_MAX: Final = 64
"""How many powers are kept. The largest take two kilobytes."""

# int() and str() refuse numbers of more than 4300 digits. An environment variable can lower this limit to 640.
_EXACT: Final = Context(prec=MAX_PREC, Emax=MAX_EMAX, Emin=MIN_EMIN)

# `*+` never gives digits back: see double.py.
_DECIMAL: Final = re.compile(rb"([+-]?)((\d*+)\.?(\d*+))(?:[eE]([+-]?\d++))?")
_HEXADECIMAL: Final = re.compile(rb"([+-]?)0[xX](([0-9a-fA-F]*+)\.?([0-9a-fA-F]*+))(?:[pP]([+-]?\d++))?")
_INFINITY: Final = re.compile(rb"([+-]?)inf(?:inity)?", re.IGNORECASE)


def parse_long_double(text: bytes) -> LongDouble | None:
    """Return the number that strtold reads from the whole text. Return None if Redis says that it is not a valid float.
    This includes numbers that are too large, and those that are rounded to zero."""
    if len(text) > _TEXT_BYTES_MAX:
        return None
    if match := _INFINITY.fullmatch(text):
        return -inf if match[1] == b"-" else inf
    if match := _DECIMAL.fullmatch(text):
        return _parsed(match, 10)
    if match := _HEXADECIMAL.fullmatch(text):
        return _parsed(match, 16)
    return None


def add(left: LongDouble, right: LongDouble) -> LongDouble | None:
    """Return the rounded sum, or None if it is not a finite number."""
    if isinstance(left, float) or isinstance(right, float):
        return None
    exponent = min(left[1], right[1])
    total = (left[0] << (left[1] - exponent)) + (right[0] << (right[1] - exponent))
    rounded = _rounded(abs(total), 1, exponent)
    if isinstance(rounded, float):
        return None
    return (-rounded[0] if total < 0 else rounded[0], rounded[1])


def negated(number: Finite) -> Finite:
    return -number[0], number[1]


def exact(number: LongDouble) -> float:
    """Return an integer or an infinity that is in the same order as the numbers."""
    return number if isinstance(number, float) else number[0] << max(0, number[1] - _EXPONENT_MIN)


def format_long_double(number: Finite) -> bytes:
    """Return the number with up to 17 digits after the point, without zeros at the end. It is never "-0"."""
    mantissa, exponent = abs(number[0]), number[1]
    if exponent >= 0:
        whole = f"{_EXACT.multiply(Decimal(mantissa), _power_of_two(exponent)):f}"
        return (f"-{whole}" if number[0] < 0 else whole).encode()
    scaled = _divided_half_even(mantissa * 10**_FRACTION_DIGITS, 1 << -exponent)
    digits = str(_EXACT.create_decimal(scaled)).zfill(_FRACTION_DIGITS + 1)
    text = f"{digits[:-_FRACTION_DIGITS]}.{digits[-_FRACTION_DIGITS:]}".rstrip("0").rstrip(".")
    return (f"-{text}" if number[0] < 0 and text != "0" else text).encode()


def _parsed(match: re.Match[bytes], base: int) -> LongDouble | None:
    sign, _, whole, fraction, exponent_text = match.groups()
    digits = (whole + fraction).lstrip(b"0")
    if not whole and not fraction:
        return None
    if not digits:
        return (0, 0)
    # There are at most 5 thousand digits. So this comparison of lengths keeps a malicious exponent away from the
    # arithmetic.
    exponent = _clamped(exponent_text or b"0")
    magnitude = _rounded_digits(digits, len(fraction), exponent, base)
    if isinstance(magnitude, float) or magnitude[0] == 0:
        return None
    return (-magnitude[0], magnitude[1]) if sign == b"-" else magnitude


def _rounded_digits(digits: bytes, fraction_digits: int, exponent: int, base: int) -> LongDouble:
    if base == 16:
        if abs(exponent) > 10 * _DECIMAL_MAGNITUDE_MAX:
            return inf if exponent > 0 else (0, 0)
        return _rounded(int(digits, 16), 1, exponent - 4 * fraction_digits)
    power = exponent - fraction_digits
    if len(digits) + power > _DECIMAL_MAGNITUDE_MAX:
        return inf
    if len(digits) + power < -_DECIMAL_MAGNITUDE_MAX:
        return (0, 0)
    # The first digits nearly always decide the result, because it has only 64 bits. Reading thousands of digits takes
    # about a millisecond, and each command of a long pipeline could contain such a number.
    rest = len(digits) - _DIGITS_ENOUGH
    if rest > 0:
        first = int(digits[:_DIGITS_ENOUGH])
        rounded = _scaled(first, power + rest)
        if rounded == _scaled(first + 1, power + rest):
            return rounded
    return _scaled(_integer_of(digits), power)


def _scaled(number: int, power: int) -> LongDouble:
    """Return number * 10**power, rounded."""
    return _rounded(number * _power_of_ten(power), 1, 0) if power >= 0 else _rounded(number, _power_of_ten(-power), 0)


def _integer_of(digits: bytes) -> int:
    """Return the integer with these digits. A part at a time is faster, because int() takes a time that grows with the
    square of the length."""
    number = 0
    for at in range(0, len(digits), _DIGITS_AT_ONCE):
        part = digits[at : at + _DIGITS_AT_ONCE]
        number = number * _power_of_ten(len(part)) + int(part)
    return number


@lru_cache(_POWERS_MAX)
def _power_of_ten(exponent: int) -> int:
    return int(10**exponent)


@lru_cache(_POWERS_MAX)
def _power_of_two(exponent: int) -> Decimal:
    return _EXACT.power(2, exponent)


def _clamped(exponent_text: bytes) -> int:
    digits = exponent_text.lstrip(b"+-").lstrip(b"0")
    magnitude = int(digits or b"0") if len(digits) < 10 else 10**10
    return -magnitude if exponent_text.startswith(b"-") else magnitude


def _rounded(numerator: int, denominator: int, exponent: int) -> LongDouble:
    """Round numerator / denominator * 2**exponent to 64 bits, or fewer for subnormal numbers. The value must not be
    negative."""
    if numerator == 0:
        return (0, 0)
    # The quotient has exactly 64 bits with this shift, or one bit more. In the second case the next shift is tried.
    shift = numerator.bit_length() - denominator.bit_length() - _MANTISSA_BITS
    for quantum in (shift, shift + 1):
        limited = max(quantum, _EXPONENT_MIN - exponent)
        scaled, divisor = (numerator << -limited, denominator) if limited < 0 else (numerator, denominator << limited)
        if scaled // divisor < 1 << _MANTISSA_BITS:
            break
    mantissa = _divided_half_even(scaled, divisor)
    if mantissa.bit_length() + limited + exponent > _EXPONENT_END:
        return inf
    return (mantissa, limited + exponent)


def _divided_half_even(numerator: int, denominator: int) -> int:
    quotient, remainder = divmod(numerator, denominator)
    twice = 2 * remainder
    return quotient + (twice > denominator or (twice == denominator and quotient & 1))
