"""The terms, numbers and parameters of one query. A parameter's value is data: it is never parsed."""

import math
import re
from collections.abc import Mapping
from typing import Final

from raftkv import Refused
from raftkv.extensions.search.language.grammar import QUERY_BYTES_MAX, TOKENS_MAX, check_limit, shown
from raftkv.extensions.search.language.patterns import Form, TermPattern
from raftkv.extensions.search.language.words import TERM_BYTES_MAX, lowered, unescaped

_NUMBER_BYTES_MAX: Final = 512
_NUMBER: Final = re.compile(rb"[-+]?(?:(?:\d++\.?\d*+|\.\d++)(?:e[-+]?\d++)?|inf|infinity)", re.IGNORECASE)
_PARAMETER: Final = re.compile(rb"\$\w++")
_ESCAPED_PUNCTUATION: Final = re.compile(rb"\\([^0-9A-Za-z\x80-\xff])")
_WILDCARD_BYTES_MAX: Final = 128
_FORMS: Final[dict[tuple[bool, bool], Form]] = {
    (False, False): "exact",
    (False, True): "prefix",
    (True, False): "suffix",
    (True, True): "infix",
}


def number_in(text: bytes) -> float | None:
    return float(text) if len(text) <= _NUMBER_BYTES_MAX and _NUMBER.fullmatch(text) else None


def is_on_earth(longitude: float, latitude: float) -> bool:
    return abs(longitude) <= 180 and abs(latitude) <= 90


def expected(what: str, text: bytes) -> Refused:
    return Refused(f"Syntax error: expected {what} near {shown(text)}")


def _ends_with_escape(text: bytes) -> bool:
    backslashes = len(text) - len(text.rstrip(b"\\"))
    return backslashes % 2 == 1


class Literals:
    def __init__(self, parameters: Mapping[bytes, bytes]) -> None:
        self._parameters = parameters
        self._terms = 0
        self._term_bytes = 0

    def value(self, text: bytes) -> bytes:
        if not _PARAMETER.fullmatch(text):
            return self.unescaped(text)
        if text[1:] not in self._parameters:
            raise Refused(f"No such parameter `{shown(text[1:])}`")
        return self._parameters[text[1:]]

    def unescaped(self, text: bytes) -> bytes:
        if len(text) > 2 * TERM_BYTES_MAX:
            self.counted(text)  # refuses it
        return unescaped(text)

    def counted(self, term: bytes) -> bytes:
        """Count a term toward the limits, which phrases and parameters would otherwise evade."""
        self._terms += 1
        self._term_bytes += len(term)
        check_limit(len(term), TERM_BYTES_MAX, "bytes in a term")
        check_limit(self._terms, TOKENS_MAX, "tokens")
        check_limit(self._term_bytes, QUERY_BYTES_MAX, "bytes")
        return term

    def pattern(self, text: bytes, *, case_sensitive: bool = False, unescapes_parameter: bool = False) -> TermPattern:
        """Read a word or an unquoted tag, with its asterisks."""
        trimmed = text.rstrip()
        text = text[: len(trimmed) + _ends_with_escape(trimmed)]
        is_open_right = text.endswith(b"*") and not _ends_with_escape(text[:-1])
        if is_open_right:
            text = text[:-1]
        term = self.counted(self.value(text.removeprefix(b"*")))
        if unescapes_parameter and _PARAMETER.fullmatch(text.removeprefix(b"*")):
            term = b"".join(_ESCAPED_PUNCTUATION.split(term))
        return TermPattern(term if case_sensitive else lowered(term), _FORMS[text.startswith(b"*"), is_open_right])

    def quoted_tag(self, text: bytes, *, case_sensitive: bool) -> TermPattern:
        tag = self.counted(self.unescaped(text.strip(b"*")[1:-1]))
        return TermPattern(tag if case_sensitive else lowered(tag), _FORMS[text.startswith(b"*"), text.endswith(b"*")])

    def wildcard(self, text: bytes, *, case_sensitive: bool = False) -> TermPattern:
        """Read `w'pattern'`."""
        inner = text[2:-1]
        pattern = self.counted(self.value(inner) if _PARAMETER.fullmatch(inner) else inner)
        check_limit(len(pattern), _WILDCARD_BYTES_MAX, "bytes in a wildcard pattern")
        return TermPattern(pattern if case_sensitive else lowered(pattern), "wildcard")

    def number(self, text: bytes) -> float:
        if text.startswith(b"-$"):
            return -self.number(text[1:])
        number = number_in(self.value(text[1:] if text.startswith(b"+$") else text))
        if number is None:
            raise expected("a number", text)
        return number

    def bound(self, text: bytes) -> tuple[float, bool]:
        """Return one end of a range, and whether it is exclusive."""
        return self.number(text.removeprefix(b"(").lstrip()), text.startswith(b"(")

    def amount(self, text: bytes) -> float:
        number = self.number(text)
        if not 0 <= number < math.inf:
            raise expected("a finite number that is not negative", text)
        return number

    def integer(self, text: bytes, lowest: int = 0) -> int:
        number = self.number(text)
        if number < lowest or not number.is_integer():
            raise expected(f"an integer of at least {lowest}", text)
        return int(number)

    def boolean(self, text: bytes) -> bool:
        value = self.counted(self.value(text)).lower()
        if value not in (b"true", b"false"):
            raise expected("true or false", text)
        return value == b"true"
