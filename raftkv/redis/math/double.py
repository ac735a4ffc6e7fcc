"""Parse doubles like C's strtod, in the different ways in which Redis uses it.

Python's `float` does not fit: it accepts underscores and surrounding space, and does not know hexadecimal numbers.
"""

import re
from collections.abc import Sequence
from math import inf, isinf
from typing import Final

# `++` and `*+` never give digits back. Otherwise both parts of a number would try all ways to share its digits, and one
# ZADD with a million digits and a letter would stop all members for hours, and again after each restart.
_DECIMAL: Final = re.compile(rb"[+-]?(?:\d++\.?\d*+|\.\d++)(?:[eE][+-]?\d++)?")
_HEXADECIMAL: Final = re.compile(rb"[+-]?0[xX](?:[0-9a-fA-F]++\.?[0-9a-fA-F]*+|\.[0-9a-fA-F]++)(?:[pP][+-]?\d++)?")
_INFINITY: Final = re.compile(rb"([+-]?)inf(?:inity)?", re.IGNORECASE)
_NAN_OR_INFINITY: Final = re.compile(rb"[+-]?(?:nan|inf(?:inity)?)", re.IGNORECASE)
SHORT: Final = 300
"""A number with fewer digits than this is never too large or too small for a double."""

_C_SPACES: Final = b" \t\n\v\f\r"


def parse_double(text: bytes) -> float | None:
    """Return the number if it is the whole text. Otherwise return None. NaN also gives None, and so does a number that
    is too large, or too small to differ from 0."""
    if len(text) < SHORT and (text.isdigit() or _is_plain(text)):  # most scores need no regular expression
        return float(text)
    if match := _INFINITY.fullmatch(text):
        return -inf if match[1] == b"-" else inf
    number = _finite(text)
    if number is None or isinf(number):
        return None
    if number == 0 and re.search(rb"[1-9a-fA-F]", re.split(rb"[pP]" if b"x" in text.lower() else rb"[eE]", text)[0]):
        return None
    return number


def _is_plain(text: bytes) -> bool:
    """Whether the text is a number such as -1.5. Python and C agree about short ones."""
    return text.removeprefix(b"-").replace(b".", b"", 1).isdigit()


def plain_doubles(texts: Sequence[bytes]) -> list[float] | None:
    """Like `parse_double` for each text, without a loop in Python. None: not all are short numbers such as -1.5."""
    if max(map(len, texts), default=0) >= SHORT or b"".join(texts).translate(None, b"-.0123456789"):
        return None
    try:
        return [*map(float, texts)]
    except ValueError:
        return None


def parse_limit(text: bytes) -> float | None:
    """Return a limit of a range. Redis is more tolerant here: space before the number is ignored, an empty text is 0, a
    number that is too large is infinite, and a NUL ends the text."""
    if len(text) < SHORT and (text.isdigit() or _is_plain(text)):  # as in `parse_double`
        return float(text)
    text = c_text(text)
    if not text:
        return 0.0
    if match := _INFINITY.fullmatch(text):
        return -inf if match[1] == b"-" else inf
    return _finite(text)


def leading_double(text: bytes) -> float | None:
    """Return the number at the start of the text, whatever follows, or None if there is none. It may be NaN."""
    text = c_text(text)
    if match := _NAN_OR_INFINITY.match(text):
        return float(match[0])
    match = _HEXADECIMAL.match(text) or _DECIMAL.match(text)
    return None if match is None else _finite(match[0])


def c_text(text: bytes) -> bytes:
    """Return the part of the text that strtod sees: without spaces at the start, and up to the first NUL."""
    return text.split(b"\0", 1)[0].lstrip(_C_SPACES)


def _finite(text: bytes) -> float | None:
    """Return a number that is not written as "inf". It is infinite only if it is too large."""
    if _DECIMAL.fullmatch(text):
        return float(text)
    if not _HEXADECIMAL.fullmatch(text):
        return None
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return -inf if text.startswith(b"-") else inf
