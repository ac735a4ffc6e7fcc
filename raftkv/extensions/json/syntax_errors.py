"""Finds the first error in a text that the parser has rejected.

A script can store an error message, so it must be the same on all members. The messages and positions of msgspec and of
Python's `json` differ between their versions.
"""

import re
from math import isfinite
from typing import Final

BYTES_MAX: Final = 64 * 1024
"""Longer texts are not searched, because that can take over a microsecond per byte."""

_space: Final = re.compile(rb"[ \t\r\n]+").match
_literal: Final = re.compile(rb"true|false|null").match
_number: Final = re.compile(rb"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]+)?").match
_string_part: Final = re.compile(
    rb"""[^"\\\x00-\x1f]+
    | \\["\\/bfnrt]
    | \\u[dD][89abAB][0-9a-fA-F]{2} \\u[dD][c-fC-F][0-9a-fA-F]{2}
    | \\u(?![dD][89a-fA-F])[0-9a-fA-F]{4}""",
    re.VERBOSE,
).match


class _Expected(Exception):
    pass


def first_error(text: bytes) -> str | None:
    """Return a message such as "expected a value at offset 3". None: the text is valid."""
    scanner = _Scanner(text)
    try:
        text.decode()
        scanner.document()
    except UnicodeDecodeError as error:
        return f"expected UTF-8 at offset {error.start}"
    except _Expected as expected:
        return f"expected {expected} at offset {scanner.at}"
    return None


class _Scanner:
    def __init__(self, text: bytes) -> None:
        self.at = 0
        self._text = text
        self._closers: list[bytes] = []
        """Those of the open containers. Recursion would depend on the depth of the caller's stack."""

    def document(self) -> None:
        while self._begin_value() or self._end_value():
            if self._closers[-1] == b"}":
                self._expect(b'"', "a key in double quotes")
                self._rest_of_string()
                self._expect(b":", "':'")
        self._skip_space()
        if self.at < len(self._text):
            raise _Expected("the end of the text")

    def _begin_value(self) -> bool:
        """Return whether it is a container whose first item follows."""
        for opener, closer in ((b"[", b"]"), (b"{", b"}")):
            if self._take(opener):
                if self._take(closer):
                    return False
                self._closers.append(closer)
                return True
        self._scalar()
        return False

    def _end_value(self) -> bool:
        """Close the containers that end here. Return whether another item follows."""
        while self._closers:
            if self._take(b","):
                return True
            closer = self._closers.pop()
            self._expect(closer, f"',' or '{closer.decode()}'")
        return False

    def _scalar(self) -> None:
        if self._take(b'"'):
            self._rest_of_string()
        elif literal := _literal(self._text, self.at):
            self.at = literal.end()
        elif number := _number(self._text, self.at):
            if not isfinite(float(number[0])):
                raise _Expected("a number that fits a double")
            self.at = number.end()
        else:
            raise _Expected("a value")

    def _rest_of_string(self) -> None:
        while part := _string_part(self._text, self.at):
            self.at = part.end()
        if self._text.startswith(b"\\", self.at):
            raise _Expected("a valid escape or surrogate pair")
        if not self._text.startswith(b'"', self.at):
            raise _Expected("a closing quote")
        self.at += 1

    def _expect(self, token: bytes, what: str) -> None:
        if not self._take(token):
            raise _Expected(what)

    def _take(self, token: bytes) -> bool:
        self._skip_space()
        is_there = self._text.startswith(token, self.at)
        self.at += is_there
        return is_there

    def _skip_space(self) -> None:
        if space := _space(self._text, self.at):
            self.at = space.end()
