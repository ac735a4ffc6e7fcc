"""JSON as Lua values, like `cjson.decode`.

`msgspec` reads ordinary texts, because it is fast. It refuses some texts that `cjson` accepts, such as `[NaN, 0x10]`.
These texts, and all with errors, are read again by `_Reader`, which knows the error texts of `cjson`. Both give the
same results and take the same steps, because members may have different versions of `msgspec`.
"""

import re
from math import inf, nan
from typing import Any, Final

import msgspec

from raftkv.lua.json_writer import ARRAY_MARK
from raftkv.lua.values import NULL, LuaError, ReadonlyTable, Runtime, Table, Value, array

_QUICK_DEPTH_MAX: Final = 32
"""Deeper data is left to `_Reader`, which needs no nested calls."""

_CALL_STEPS: Final = 8

_NEGATIVE_ZERO: Final = re.compile(rb"-0(?:[eE][+-]?[0-9]+)?(?![^\s,\]}])")
"""For `msgspec`, -0 is the integer 0, which has no sign. It must end like a number, or dates and UUIDs would match."""


def decode(
    runtime: Runtime, text: bytes, depth_max: int, *, allow_invalid_numbers: bool, marks_arrays: bool = False
) -> Value:
    """Return the value of a JSON text. Raises LuaError with the texts of `cjson`. marks_arrays: each array gets a
    metatable, by which `encode` knows it also if it is empty."""
    # A comma, a colon or a bracket makes work, and so does an escaped letter. `_Reader` is slow even for short texts.
    marks = sum(map(text.count, (b",", b":", b"[", b"{", b"\\")))
    runtime.spend(_CALL_STEPS + marks + len(text) // 32)
    runtime.spend_newly(marks)
    if not marks_arrays and depth_max >= _QUICK_DEPTH_MAX and not _NEGATIVE_ZERO.search(text):
        try:
            return _converted(msgspec.json.decode(text), _QUICK_DEPTH_MAX)
        except ValueError, OverflowError, RecursionError:
            pass
    if len(text) >= 2 and 0 in text[:2]:
        raise LuaError(b"JSON parser does not support UTF-16 or UTF-32")
    return _Reader(text.partition(b"\0")[0], depth_max, allow_invalid_numbers, marks_arrays).read()


def _converted(value: Any, depth_left: int) -> Value:
    """Return the Lua value for a value of Python. Raises ValueError if it is nested too deeply."""
    kind = value.__class__
    if kind is str:
        return value.encode()
    if kind is int or kind is float:
        return float(value)
    if value is None:
        return NULL
    if kind is bool:
        return value
    if not depth_left:
        raise ValueError
    if kind is list:
        return array([_converted(each, depth_left - 1) for each in value])
    return Table({key.encode(): _converted(each, depth_left - 1) for key, each in value.items()})


# The whole language of cjson

_SIGNS: Final = {
    b"{": "T_OBJ_BEGIN",
    b"}": "T_OBJ_END",
    b"[": "T_ARR_BEGIN",
    b"]": "T_ARR_END",
    b":": "T_COLON",
    b",": "T_COMMA",
}
_SIGN, _TEXT, _NAME = 1, 2, 3  # groups of _TOKEN
_WORDS: Final[dict[bytes, tuple[str, Value]]] = {
    b"true": ("T_BOOLEAN", True),
    b"false": ("T_BOOLEAN", False),
    b"null": ("T_NULL", NULL),
}
_VALUES: Final = frozenset(("T_STRING", "T_NUMBER", "T_BOOLEAN", "T_NULL"))

_TOKEN: Final = re.compile(
    rb"""[ \t\n\r]*(?:([{}\[\]:,])|"([^"\\]*)"|(true|false|null)"""
    rb"|(-?(?:[1-9][0-9]{0,15}|0)(?:\.[0-9]{1,17})?)(?=[,\]}]))?"
)
"""Spaces, and then a sign, a text without escapes, a word or an ordinary number. Other tokens are read more slowly."""
_NUMBER: Final = re.compile(
    rb"[+-]?(?:0x(?:[0-9a-f]+\.?[0-9a-f]*|\.[0-9a-f]+)(?:p[+-]?\d+)?|(?:\d+\.?\d*|\.\d+)(?:e[+-]?\d+)?"
    rb"|inf(?:inity)?|nan(?:\([0-9a-z_]*\))?)",
    re.IGNORECASE,
)
_INVALID_NUMBER: Final = re.compile(rb"\+|-?(?:0[0-9x]|inf|nan)", re.IGNORECASE)
"""The start of a number that strict JSON does not have."""
_PLAIN: Final = re.compile(rb'[^"\\]*')
_CODE: Final = re.compile(rb"\\u([0-9a-fA-F]{4})")
_ESCAPED: Final = dict(zip((b'"', b"\\", b"/", b"b", b"t", b"n", b"f", b"r"), b'"\\/\b\t\n\f\r', strict=True))
"""The letter after a backslash, and the byte that it stands for."""


class _Reader:
    """Reads a text token by token.

    kind, value: of the token that `_advance` has read. The kind of a wrong token is the text of its error.
    start: where the token begins, or where its error is.
    """

    def __init__(self, text: bytes, depth_max: int, allow_invalid_numbers: bool, marks_arrays: bool = False) -> None:
        self._text = text
        self._at = 0
        self._depth_max = depth_max
        self._allow_invalid_numbers = allow_invalid_numbers
        self._marks_arrays = marks_arrays
        self._kind = ""
        self._value: Value = None
        self._start = 0

    def read(self) -> Value:
        """Return the value of the whole text. `outer` has the arrays and objects that are not complete yet, with the
        key whose value comes next."""
        outer: list[tuple[list[Value] | dict[bytes, Value], bytes]] = []
        self._advance()
        while True:
            # Here the current token begins a value.
            value: Value
            if self._kind in _VALUES:
                value = self._value
            elif self._kind in ("T_ARR_BEGIN", "T_OBJ_BEGIN"):
                if len(outer) == self._depth_max:
                    where = f"({len(outer) + 1}) at character {self._at}"
                    raise LuaError(f"Found too many nested data structures {where}".encode())
                is_array = self._kind == "T_ARR_BEGIN"
                self._advance()
                if self._kind != ("T_ARR_END" if is_array else "T_OBJ_END"):
                    outer.append(([], b"") if is_array else ({}, self._key()))
                    continue
                value = self._array([]) if is_array else Table()
            else:
                raise self._expected("value")
            # Here a value is complete. It may complete the arrays and objects around it.
            while outer:
                around, key = outer.pop()
                self._advance()
                if isinstance(around, list):
                    around.append(value)
                    value, is_complete = around, self._kind == "T_ARR_END"
                else:
                    around[key] = value
                    value, is_complete = around, self._kind == "T_OBJ_END"
                if not is_complete:
                    if self._kind != "T_COMMA":
                        raise self._expected(
                            "comma or array end" if isinstance(around, list) else "comma or object end"
                        )
                    self._advance()
                    outer.append((around, b"" if isinstance(around, list) else self._key()))
                    break
                value = self._array(around) if isinstance(around, list) else Table(around)
            else:
                self._advance()
                if self._kind != "T_END":
                    raise self._expected("the end")
                return value

    def _array(self, values: list[Value]) -> Table:
        table = array(values)
        if self._marks_arrays:
            table.meta = ReadonlyTable({ARRAY_MARK: True})
        return table

    def _key(self) -> bytes:
        """Return the key that the current token is, and go on to its value."""
        if self._kind != "T_STRING":
            raise self._expected("object key string")
        key: bytes = self._value
        self._advance()
        if self._kind != "T_COLON":
            raise self._expected("colon")
        self._advance()
        return key

    def _expected(self, what: str) -> LuaError:
        return LuaError(f"Expected {what} but found {self._kind} at character {self._start + 1}".encode())

    def _advance(self) -> None:
        token = _TOKEN.match(self._text, self._at)
        assert token is not None
        group = token.lastindex
        end = token.end()
        if group is None:
            self._start = end
            self._read_unusual(self._text[end : end + 1])
            return
        self._at = end
        self._start = token.start(group)
        found = token[group]
        if group == _SIGN:
            self._kind = _SIGNS[found]
        elif group == _TEXT:
            self._kind, self._value = "T_STRING", found
            self._start -= 1
        elif group == _NAME:
            self._kind, self._value = _WORDS[found]
        else:
            self._kind, self._value = "T_NUMBER", float(found)

    def _read_unusual(self, letter: bytes) -> None:
        """Read the token that begins with this letter: the end, a text with escapes, or an unusual number."""
        if not letter:
            self._kind = "T_END"
        elif letter == b'"':
            self._at = self._start + 1
            self._read_text()
        else:
            self._read_number(letter)

    def _read_number(self, letter: bytes) -> None:
        is_invalid = _INVALID_NUMBER.match(self._text, self._start) is not None
        if letter in b"-0123456789":
            is_number = self._allow_invalid_numbers or not is_invalid
            self._kind = "invalid number"
        else:
            is_number = self._allow_invalid_numbers and is_invalid
            self._kind = "invalid number" if is_number else "invalid token"
        match = _NUMBER.match(self._text, self._start) if is_number else None
        if match is not None:
            self._kind = "T_NUMBER"
            self._value = _number(match[0].lower())
            self._at = match.end()

    def _read_text(self) -> None:
        """Read the rest of a text in quotes."""
        text = self._text
        parts: list[bytes] = []
        while True:
            plain = _PLAIN.match(text, self._at)
            assert plain is not None
            parts.append(plain[0])
            at = plain.end()
            letter = text[at : at + 1]
            if letter == b'"':
                self._kind, self._value = "T_STRING", b"".join(parts)
                self._at = at + 1
                return
            escaped = text[at + 1 : at + 2]
            if letter and escaped == b"u":
                part, size = _character(text, at)
            else:
                part, size = bytes((_ESCAPED[escaped],)) if escaped in _ESCAPED else b"", 2
            if not part:
                self._start = at
                self._kind = "unexpected end of string"
                if letter:
                    self._kind = "invalid unicode escape code" if escaped == b"u" else "invalid escape code"
                return
            parts.append(part)
            self._at = at + size


def _character(text: bytes, at: int) -> tuple[bytes, int]:
    """Return the character of `\\u20ac` in UTF-8 and the size of this code, or nothing if it is wrong. A character that
    needs more than 16 bits has two codes."""
    high = _CODE.match(text, at)
    if high is None:
        return b"", 0
    number = int(high[1], 16)
    if not 0xD800 <= number < 0xE000:
        return chr(number).encode(), 6
    low = _CODE.match(text, at + 6)
    if number >= 0xDC00 or low is None or not 0xDC00 <= int(low[1], 16) < 0xE000:
        return b"", 0
    return chr(0x10000 + ((number & 0x3FF) << 10 | int(low[1], 16) & 0x3FF)).encode(), 12


def _number(text: bytes) -> float:
    if b"n" in text[:3]:
        return nan if b"nan" in text else -inf if text.startswith(b"-") else inf
    if b"x" not in text:
        return float(text)
    try:
        return float.fromhex(text.decode())
    except OverflowError:
        return -inf if text.startswith(b"-") else inf
