"""The library `string` of Lua 5.1 (manual section 5.4). Patterns are in `patterns.py`."""

import re
from collections.abc import Callable
from functools import lru_cache
from math import isfinite
from typing import Any, Final

from raftkv.lua.arguments import (
    NOTHING,
    bad_argument,
    function_argument,
    integer_argument,
    number_argument,
    optional_integer,
    text_argument,
    to_int,
    to_integer,
)
from raftkv.lua.numbers import to_text
from raftkv.lua.operations import index
from raftkv.lua.patterns import Match, Pattern, pattern_of
from raftkv.lua.values import BYTES_PER_STEP, Function, LuaError, Runtime, Table, Value, all_of, first, type_name

RESULTS_MAX: Final = 7997
"""How many bytes `string.byte` returns at most. Lua has no place for more."""


def library(runtime: Runtime) -> dict[bytes, Function]:
    """Return the functions of `string`."""
    functions = _Strings(runtime)
    return {name.encode(): getattr(functions, name) for name in sorted(vars(_Strings)) if not name.startswith("_")}


class _Strings:
    """Each public method is a function that scripts call. Their names are those of the manual."""

    def __init__(self, runtime: Runtime) -> None:
        self.runtime = runtime

    # ---- parts and copies

    def byte(self, text: Value = NOTHING, start: Value = None, end: Value = None, *_: Value) -> Any:
        self.runtime.spend_newly(1)
        text = text_argument(text, 1, "byte")
        size = len(text)
        begin = _place(optional_integer(start, 2, "byte", 1), size)
        last = min(_place(optional_integer(end, 3, "byte", begin), size), size)
        begin = max(begin, 1)
        if begin == last:
            return float(text[begin - 1])
        if last - begin >= RESULTS_MAX:
            raise LuaError(b"stack overflow (string slice too long)")
        self.runtime.spend((last - begin) // 8)
        return [float(code) for code in text[begin - 1 : last]] if begin < last else []

    def char(self, *codes: Value) -> bytes:
        self.runtime.spend(len(codes) // 4)
        self.runtime.spend_newly(2)
        numbers = [to_int(integer_argument(code, place, "char")) for place, code in enumerate(codes, 1)]
        for place, number in enumerate(numbers, 1):
            if not 0 <= number <= 255:
                raise bad_argument(place, "char", "invalid value")
        return bytes(numbers)

    def dump(self, function: Value = NOTHING, *_: Value) -> Value:
        """Refuse every function. Nobody could load the result."""
        function_argument(function, 1, "dump")
        raise LuaError(b"unable to dump given function")

    def len(self, text: Value = NOTHING, *_: Value) -> float:
        return float(len(text_argument(text, 1, "len")))

    def lower(self, text: Value = NOTHING, *_: Value) -> bytes:
        return self._read(text, "lower").lower()

    def upper(self, text: Value = NOTHING, *_: Value) -> bytes:
        return self._read(text, "upper").upper()

    def reverse(self, text: Value = NOTHING, *_: Value) -> bytes:
        return self._read(text, "reverse")[::-1]

    def _read(self, value: Value, function: str) -> bytes:
        """Return the first argument of a function, and take the steps for copying it."""
        text = text_argument(value, 1, function)
        self.runtime.spend_newly(1)
        if len(text) >= BYTES_PER_STEP:
            self.runtime.spend_bytes(len(text))
        return text

    def rep(self, text: Value = NOTHING, times: Value = NOTHING, *_: Value) -> bytes:
        copied = text_argument(text, 1, "rep")
        count = max(to_int(integer_argument(times, 2, "rep")), 0)
        self.runtime.spend_newly(1)
        self.runtime.spend_bytes(len(copied) * count)
        return copied * count

    def sub(self, text: Value = NOTHING, start: Value = NOTHING, end: Value = None, *_: Value) -> bytes:
        source = text_argument(text, 1, "sub")
        size = len(source)
        begin = max(_place(integer_argument(start, 2, "sub"), size), 1)
        last = max(_place(optional_integer(end, 3, "sub", -1), size), 0)
        part = source[begin - 1 : last]
        self.runtime.spend_newly(1)
        if len(part) >= BYTES_PER_STEP:
            self.runtime.spend_bytes(len(part))
        return part

    # ---- patterns

    def find(
        self, text: Value = NOTHING, pattern: Value = NOTHING, start: Value = None, plain: Value = None, *_: Value
    ) -> Any:
        text = text_argument(text, 1, "find")
        pattern = text_argument(pattern, 2, "find")
        self.runtime.spend_reading(len(pattern))
        begin = _start(start, "find", len(text))
        if (plain is not None and plain is not False) or _is_plain(pattern):
            place = self._find_plain(text, pattern, begin)
            return None if place < 0 else [place + 1.0, float(place + len(pattern))]
        match = pattern_of(self.runtime, pattern).find(self.runtime, text, begin)
        return None if match is None else [match[0] + 1.0, float(match[1]), *match[2]]

    def _find_plain(self, text: bytes, pattern: bytes, begin: int) -> int:
        """Return where a plain text is, or -1. The parts that are searched become longer, so this takes steps only for
        what is read. In the worst case, Python compares up to 100 bytes at each place, and more in short texts."""
        self.runtime.spend_newly(2)
        rules = self.runtime.rules
        size = max(rules.searched_bytes, len(pattern))
        while True:
            size = min(size, len(text) - begin)
            self.runtime.spend(size // rules.copied_bytes + size * min(len(pattern), 100) // 2048)
            if size < _SHORT_TEXT and len(pattern) > 100:
                self.runtime.spend_newly(size * len(pattern) // 8192)
            place = text.find(pattern, begin, begin + size + len(pattern))
            begin += size
            if place >= 0 or begin == len(text):
                return place
            size *= 2

    def match(self, text: Value = NOTHING, pattern: Value = NOTHING, start: Value = None, *_: Value) -> Any:
        text = text_argument(text, 1, "match")
        pattern = text_argument(pattern, 2, "match")
        begin = _start(start, "match", len(text))
        match = pattern_of(self.runtime, pattern).find(self.runtime, text, begin)
        return None if match is None else _captures(text, match)

    def gmatch(self, text: Value = NOTHING, pattern: Value = NOTHING, *_: Value) -> Function:
        text = text_argument(text, 1, "gmatch")
        compiled = pattern_of(self.runtime, text_argument(pattern, 2, "gmatch"), anchors=False)
        self.runtime.spend_slow(2)
        begin = 0

        def next_match(*_: Value) -> Any:
            nonlocal begin
            match = compiled.find(self.runtime, text, begin) if begin <= len(text) else None
            if match is None:
                begin = len(text) + 1
                return []
            begin = match[1] + (match[0] == match[1])
            return _captures(text, match)

        return next_match

    gfind = gmatch  # its name in Lua 5.0

    def gsub(
        self,
        text: Value = NOTHING,
        pattern: Value = NOTHING,
        replacement: Value = NOTHING,
        count: Value = None,
        *_: Value,
    ) -> list[Value]:
        text = text_argument(text, 1, "gsub")
        pattern = text_argument(pattern, 2, "gsub")
        compiled = pattern_of(self.runtime, pattern)
        if compiled.unfinished and self.runtime.rules.is_complete and not self._reads(replacement, compiled.unfinished):
            compiled = pattern_of(self.runtime, pattern, closes=True)
        count_max = to_int(optional_integer(count, 4, "gsub", len(text) + 1))
        if replacement.__class__ is float:
            replacement = to_text(replacement)
        if replacement.__class__ is bytes:
            self.runtime.spend_reading(len(replacement))
            is_short = len(text) < count_max and len(text) * (len(replacement) + 1) <= _QUICK_MAX
            if is_short and compiled.quick is not None and b"%" not in replacement:
                result, found = compiled.quick.subn(replacement.replace(b"\\", b"\\\\"), text)
                self.runtime.spend(found + len(result) // BYTES_PER_STEP)
                return [result, float(found)]
        return self._replace_all(text, compiled, self._replacer(text, replacement), count_max)

    def _reads(self, replacement: Value, captures: list[int]) -> bool:
        """Return whether a replacement of `gsub` reads one of these captures."""
        if replacement.__class__ is not bytes:
            return 0 in captures if isinstance(replacement, Table) else callable(replacement)
        self.runtime.spend(len(captures) * (1 + len(replacement) // BYTES_PER_STEP))
        template = replacement.replace(b"%%", b"")
        return any(b"%%%d" % (number + 1) in template for number in captures if number < 9)

    def _replacer(self, text: bytes, replacement: Value) -> Callable[[Match], Value]:
        """Return a function that returns the replacement of a match. nil and false mean: the match stays."""
        if replacement.__class__ is bytes:
            return _template(self.runtime, text, replacement)
        if isinstance(replacement, Table):
            return lambda match: index(self.runtime, replacement, first(_captures(text, match)))
        if callable(replacement):
            return lambda match: first(self.runtime.call(replacement, *all_of(_captures(text, match))))
        raise bad_argument(3, "gsub", "string/function/table expected")

    def _replace_all(
        self, text: bytes, pattern: Pattern, replace: Callable[[Match], Value], count_max: int
    ) -> list[Value]:
        """Replace up to `count_max` matches. Return the new text and how many there were."""
        spend = self.runtime.spend
        self.runtime.spend_bytes(len(text))
        parts: list[bytes] = []
        place = count = 0
        while count < count_max:
            match = pattern.find(self.runtime, text, place)
            if match is None:
                break
            count += 1
            begin, end, _ = match
            value = replace(match)
            if value is None or value is False:
                value = text[begin:end]
            elif value.__class__ is not bytes:
                if value.__class__ is not float:
                    raise LuaError(b"invalid replacement value (a " + type_name(value) + b")")
                value = to_text(value)
            spend(3 + len(value) // BYTES_PER_STEP)
            parts += (text[place:begin], value)
            place = end
            if begin == end:  # The next match must begin later.
                parts.append(text[end : end + 1])
                place += 1
            if pattern.anchored or place > len(text):
                break
        parts.append(text[place:])
        return [b"".join(parts), float(count)]

    # ---- format

    def format(self, template: Value = NOTHING, *values: Value) -> bytes:
        template = text_argument(template, 1, "format")
        directives = template.count(b"%")
        self.runtime.spend(directives + len(template) // BYTES_PER_STEP)
        self.runtime.spend_newly(1 + directives)
        parts: list[bytes] = []
        size = used = 0
        for piece in (_pieces if len(template) <= _KEPT_MAX else _read_pieces)(template):
            if piece.__class__ is not bytes:
                used += 1
                if used > len(values):
                    raise bad_argument(used + 1, "format", "no value")
                is_copied = piece[3] == b"s"
                piece = _formatted(values[used - 1], used + 1, *piece)
                if not is_copied and len(piece) >= BYTES_PER_STEP:
                    self.runtime.spend_newly(len(piece) // BYTES_PER_STEP)
                    self.runtime.spend_slow(2 * len(piece) // BYTES_PER_STEP)
                size += len(piece)
                if size >= BYTES_PER_STEP:
                    self.runtime.spend_bytes(size)
                    size = 0
            parts.append(piece)
        return b"".join(parts)


# ---- places and matches


def _place(number: int, size: int) -> int:
    """Return the place in a text. Negative numbers count from the end. 0: in front of the text."""
    return max(number + size + 1, 0) if number < 0 else number


def _is_plain(pattern: bytes) -> bool:
    """Tell whether a pattern has no special character. A search by `re` would take far longer than its steps."""
    read = pattern.partition(b"\0")[0]  # as in C
    return len(read.translate(None, _SPECIAL)) == len(read)


def _start(value: Value, function: str, size: int) -> int:
    """Return where a search begins, from 0."""
    if value is None:
        return 0
    return min(max(_place(integer_argument(value, 3, function), size) - 1, 0), size)


_SPECIAL: Final = b"^$*+?.([%-"
"""The characters that make a text a pattern."""

_SHORT_TEXT: Final = 2500
"""In longer texts, Python's search for a long text is linear."""

_QUICK_MAX: Final = 100_000
"""`gsub` leaves all work to `re` if the result cannot be larger than this."""


def _captures(text: bytes, match: Match) -> Any:
    """Return the result of a match: its captures, or all of it."""
    begin, end, captures = match
    if not captures:
        return text[begin:end]
    return captures if len(captures) > 1 else captures[0]


def _template(runtime: Runtime, text: bytes, template: bytes) -> Callable[[Match], bytes]:
    """Return a function that fills in the captures of a match, for a template such as `%2-%1`."""
    if b"%" not in template:
        return lambda _: template
    runtime.spend(template.count(b"%"))
    parts: list[bytes | int] = []  # Numbers stand for captures. 0 is the whole match.
    for place, part in enumerate(re.split(rb"%(.?)", template, flags=re.DOTALL)):
        if place % 2:
            parts.append(int(part) if part.isdigit() else part or b"\0")
        elif part:
            parts.append(part)

    def fill_in(match: Match) -> bytes:
        begin, end, captures = match
        texts = [text[begin:end], *(each if each.__class__ is bytes else to_text(each) for each in captures)]
        if not captures:
            texts *= 2
        try:
            filled = [part if isinstance(part, bytes) else texts[part] for part in parts]
        except IndexError:
            raise LuaError(b"invalid capture index") from None
        runtime.spend_newly(len(parts))
        runtime.spend_bytes(8 * len(parts) + sum(map(len, filled)))
        return b"".join(filled)

    return fill_in


# ---- format

_DIRECTIVE: Final = re.compile(rb"%(?:%|([-+ #0]*)([0-9]{0,2})(?:\.([0-9]{0,2}))?([^\0]?))", re.DOTALL)
_KEPT_MAX: Final = 200
"""Shorter templates are kept after they have been read."""

Directive = tuple[bytes, bytes, bytes | None, bytes]
"""The parts of a directive such as `%-5.2f`: flags, width, precision and kind. Without a dot, precision is None."""


def _read_pieces(template: bytes) -> list[bytes | Directive]:
    """Split a template into texts and directives."""
    pieces: list[Any] = []
    place = 0
    for match in _DIRECTIVE.finditer(template):
        pieces += (template[place : match.start()], b"%" if match[0] == b"%%" else match.groups())
        place = match.end()
    return [piece for piece in (*pieces, template[place:]) if piece]


_pieces: Final = lru_cache(maxsize=500)(_read_pieces)


_QUOTED: Final = ((b"\\", b"\\\\"), (b'"', b'\\"'), (b"\n", b"\\\n"), (b"\r", b"\\r"), (b"\0", b"\\000"))
"""The texts that `%q` puts in place of some bytes."""


def _formatted(value: Value, place: int, flags: bytes, width: bytes, precision: bytes | None, kind: bytes) -> bytes:
    """Return a value as a directive shows it, as C's printf does it. place: of the argument, for errors."""
    if len(flags) > 5:
        raise LuaError(b"invalid format (repeated flags)")
    if kind.isdigit():
        raise LuaError(b"invalid format (width or precision too long)")
    if kind == b"s":
        text = text_argument(value, place, "format")
        if precision is None and len(text) >= 100:
            return text
        if precision is not None:
            text = text[: int(precision or b"0")]
        text = text.partition(b"\0")[0]
        return _padded(text, flags, width) if width else text
    if kind == b"q":
        text = text_argument(value, place, "format")
        for byte, escape in _QUOTED:
            text = text.replace(byte, escape)
        return b'"%b"' % text
    if not kind or kind not in b"cdiouxXeEfgG":
        raise LuaError(b"invalid option '%%%b' to 'format'" % kind)
    number = number_argument(value, place, "format")
    if kind == b"c":
        code = int(number) & 255 if -(2.0**31) <= number < 2.0**31 else 0
        return _padded(bytes((code,)), flags, width).partition(b"\0")[0]
    if kind in b"eEfgG":
        if isfinite(number):
            dot = b"" if precision is None else b"." + precision
            return b"%%%b%b%b%b" % (flags, width, dot, kind) % number
        digits = b"nan" if number != number else b"inf"
        if kind in b"EG":
            digits = digits.upper()
        return _padded(_sign(number != number or number < 0, flags) + digits, flags, width)
    return _whole(number, flags, width, precision, kind)


def _whole(number: float, flags: bytes, width: bytes, precision: bytes | None, kind: bytes) -> bytes:
    """Return a whole number as C shows it. There are 64 bits."""
    if kind == b"d" and not flags and not width and precision is None:
        return b"%d" % to_integer(number)
    prefix = b""
    if kind in b"di":
        whole = to_integer(number)
        prefix = _sign(whole < 0, flags)
        digits = b"%d" % abs(whole)
    else:
        whole = int(number) if 2.0**63 <= number < 2.0**64 else to_integer(number) & (1 << 64) - 1
        if number >= 2.0**64:
            whole = 0
        digits = b"%%%b" % kind.replace(b"u", b"d") % whole
    if precision is not None:
        digits = b"" if not whole and not int(precision or b"0") else digits.zfill(int(precision or b"0"))
    if b"#" in flags:
        if kind == b"o" and not digits.startswith(b"0"):
            digits = b"0" + digits
        elif kind in b"xX" and whole:
            prefix = b"0" + kind
    if b"0" in flags and b"-" not in flags and precision is None:
        digits = digits.zfill(int(width or b"0") - len(prefix))
    return _padded(prefix + digits, flags, width)


def _sign(is_negative: bool, flags: bytes) -> bytes:
    if is_negative:
        return b"-"
    return b"+" if b"+" in flags else b" " if b" " in flags else b""


def _padded(text: bytes, flags: bytes, width: bytes) -> bytes:
    size = int(width or b"0")
    return text.ljust(size) if b"-" in flags else text.rjust(size)
