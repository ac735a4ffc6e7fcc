"""Parse integers as strictly as Redis does (`string2ll`): an optional minus, no plus, no leading zero, no space, and 64
bits at most.

Python's `int` accepts much more. So its result is converted back to text and compared.

`shortest_text` writes a double.
"""

from collections.abc import Iterable
from decimal import Context, Decimal
from math import isfinite
from typing import Final

from msgspec.json import encode as _json_text

INT64_MIN: Final = -(2**63)
INT64_MAX: Final = 2**63 - 1
_INT64_DIGITS_MAX: Final = 20
_DIGITS: Final = Context(prec=17)
_MINUS, _POINT = b"-."
_SMALL: Final = {b"%d" % number: number for number in range(-1, 1001)}
"""Most integers in commands are small, and looking them up takes a quarter of the time."""


def parse_integer(text: bytes) -> int | None:
    """Return a 64-bit integer, or None if `text` is not the one canonical spelling of it."""
    if len(text) > _INT64_DIGITS_MAX:  # int() must not see very long texts
        return None
    small = _SMALL.get(text)
    if small is not None:
        return small
    try:
        number = int(text)
    except ValueError:
        return None
    return number if INT64_MIN <= number <= INT64_MAX and b"%d" % number == text else None


def signed_size(number: int, sizes: Iterable[int]) -> int | None:
    """Return the first of these `sizes` in bytes that can hold the signed integer, or None if none can."""
    bits = (number if number >= 0 else ~number).bit_length() + 1
    for size in sizes:  # hot in DUMP, and a generator takes twice as long
        if bits <= 8 * size:
            return size
    return None


def shortest_text(number: float) -> bytes:
    """Return the shortest representation that round-trips to this double, formatted as in Redis 7.2 and later."""
    size = abs(number)
    if number.is_integer():
        if size <= 2**62:
            return b"%.0f" % number
    elif 0.001 <= size < 1e15:
        plain = _json_text(float(number))  # in this range the same as `repr`, in a fifth of the time
        return plain if size < 10_000 or _POINT in plain[-7:] else _with_exponent(plain)
    text = repr(number)
    if not isfinite(number) or ("e" not in text and "." in text[-7:]):
        return text.encode()
    exact = Decimal(text).normalize(_DIGITS)
    last_place = exact.as_tuple().exponent
    assert isinstance(last_place, int)
    return format(exact, "f" if -7 < last_place < 8 else "e").encode()


def _with_exponent(plain: bytes) -> bytes:
    """Convert -123.45 to -1.2345e+2."""
    whole, _, fraction = plain.partition(b".")
    first = 2 if whole[0] == _MINUS else 1
    return b"%b.%b%be+%d" % (whole[:first], whole[first:], fraction, len(whole) - first)
