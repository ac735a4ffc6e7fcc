"""Numbers and texts in Lua: the same digits as C's printf, and the same texts that C's strtod accepts.

There are two differences to redis-server, because all members must come to the same result quickly:

- A NaN is always written `-nan`. In C, its sign depends on the processor.
- A text with more than `TEXT_MAX` bytes is not a number.
"""

import re
from math import inf, nan
from typing import Final

from raftkv.lua.values import Value

TEXT_MAX: Final = 512
"""Reading a number takes no steps, so its text must be short. The longest text of `string.format` has 409 bytes."""

_SPACE: Final = b" \t\n\v\f\r"
_HEXADECIMAL: Final = re.compile(rb"[+-]?0[xX](?:[0-9a-fA-F]++\.?[0-9a-fA-F]*+|\.[0-9a-fA-F]++)(?:[pP][+-]?[0-9]++)?")
_UNUSUAL: Final = re.compile(rb"[xX\0(]")
"""Only texts with one of these can be numbers for C but not for Python."""

_NAN: Final = re.compile(rb"[+-]?[nN][aA][nN]\([0-9A-Za-z_]*\)")
_WHOLE: Final = re.compile(rb"([+-]?)([0-9A-Za-z]+)")
_UNSIGNED_MAX: Final = 2**64 - 1


def to_text(number: float) -> bytes:
    """Return the text of a number, as `tostring` and `..` make it: 14 digits."""
    if number != number:
        return b"-nan"
    return b"%.14g" % number


def to_argument(number: float) -> bytes:
    """Return the text of a number as Redis 7.0 passes it to a command: 17 digits, so nothing is lost."""
    if number != number:
        return b"-nan"
    return b"%.17g" % number


def to_number(value: Value) -> float | None:
    """Return the number that a value stands for where Lua wants a number (Lua 5.1 manual, 2.2.1).

    None: the value is neither a number nor the text of one. Texts may have spaces around the number, may be hexadecimal
    (`0x1F`), and end at the first zero byte.
    """
    if value.__class__ is float:
        return value
    if value.__class__ is not bytes or len(value) > TEXT_MAX:
        return None
    if b"_" not in value:  # Python reads 1_000 as a number, C does not.
        try:
            return float(value)
        except ValueError:
            pass
    if _UNUSUAL.search(value) is None:
        return None
    text = value.partition(b"\0")[0].strip(_SPACE)
    if _HEXADECIMAL.fullmatch(text):
        try:
            return float.fromhex(text.decode())
        except OverflowError:
            return -inf if text.startswith(b"-") else inf
    if _NAN.fullmatch(text):
        return nan
    if len(text) == len(value) or b"_" in text:
        return None
    try:
        return float(text)
    except ValueError:
        return None


def parse_number(text: bytes, base: int) -> float | None:
    """Return the value of `tonumber(text, base)` for a base from 2 to 36. None: the text is not a number.

    Every base except 10 knows only whole numbers of 64 bits without a sign, so `-1` is 2^64 - 1, as in C.
    """
    if base == 10:
        return to_number(text)
    if len(text) > TEXT_MAX:
        return None
    match = _WHOLE.fullmatch(text.partition(b"\0")[0].strip(_SPACE))
    if match is None:
        return None
    sign, digits = match.groups()
    if base == 16 and digits[:2] in (b"0x", b"0X") and len(digits) > 2:
        digits = digits[2:]
    try:
        number = int(b"00" + digits, base)  # The zeros in front keep Python from reading 0b1 as a binary number.
    except ValueError:
        return None
    if number > _UNSIGNED_MAX:
        return float(_UNSIGNED_MAX)
    return float(-number & _UNSIGNED_MAX if sign == b"-" else number)
