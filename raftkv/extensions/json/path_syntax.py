"""Parses JSONPath, and the legacy syntax without ``$``.

    path      = "$" segment*
    segment   = ("." | "..") (name | "*" | bracket) | bracket
    bracket   = "[" ("*" | slice | key ("," key)* | "?" either) "]"
    either    = both ("||" both)*
    both      = condition ("&&" condition)*
    condition = "(" either ")" | operand [sign operand]
    operand   = ("@" | "$") segment* | string | number | "true" | "false" | "null"

The patterns match bytes, so they do not depend on the Unicode version of Python.
"""

import re
from collections.abc import Callable, Iterable
from functools import lru_cache, partial
from typing import Any, Final

from raftkv import Refused
from raftkv.extensions.json import paths
from raftkv.extensions.json.limits import FILTER_DEPTH_MAX, PATH_BYTES_MAX, Allowance
from raftkv.extensions.json.paths import Condition, KeySelector, Operand, Path, Selector
from raftkv.extensions.json.text import parse

_NAME: Final = re.compile(rb"""[^\x00-\x20.\[\]()*'",<>=!&|]+""")
_INDEX: Final = re.compile(rb"-?[0-9]{1,19}")
_SLICE: Final = re.compile(rb"(-?[0-9]{1,19})? *+: *+(-?[0-9]{1,19})? *+(?:: *+([1-9][0-9]{0,18})?)?")
_STRING: Final = re.compile(rb""""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'""")
_LITERAL: Final = re.compile(rb"true|false|null|-?[0-9][0-9.eE+-]*")
_SIGN: Final = re.compile(rb"[=!<>]=|[<>]|=~")
_SPACES: Final = re.compile(rb"[ \t\r\n]*")
_ESCAPE_OR_QUOTE: Final = re.compile(rb'\\.|"')
_AS_IN_JSON: Final = {b"\\'": b"'", b'"': b'\\"'}


@lru_cache(256)
def compile_path(text: bytes, is_revised: bool = False) -> Path:
    """Parse a path in either syntax. `is_revised`: see `Path`. Raises Refused."""
    if len(text) > PATH_BYTES_MAX:
        raise Refused(f"ERR a JSON path can have at most {PATH_BYTES_MAX} bytes", is_limit=True)
    full = _with_root(text)
    try:
        shown = full.decode()
    except UnicodeDecodeError:
        raise Refused("ERR invalid JSON path: it is not UTF-8") from None
    selectors = _Parser(full, len(full) - len(text), is_revised).path()
    keys = tuple(each.keys[0] for each in selectors if isinstance(each, KeySelector) and len(each.keys) == 1)
    return Path(shown, full != text, selectors, keys if len(keys) == len(selectors) else None, is_revised)


def _with_root(text: bytes) -> bytes:
    if text in (b"$", b"."):
        return b"$"
    if text.startswith((b"$.", b"$[")):
        return text
    return b"$" + text if text.startswith(b".") else b"$." + text


class _Parser:
    def __init__(self, text: bytes, added_bytes: int, is_revised: bool) -> None:
        self._is_revised = is_revised
        self._text = text
        self._added_bytes = added_bytes
        self._at = 1
        self._depth = 0

    def path(self) -> tuple[Selector, ...]:
        selectors = self._segments()
        if self._at < len(self._text):
            raise self._expected("'.' or '['")
        return selectors

    def _segments(self) -> tuple[Selector, ...]:
        selectors: list[Selector] = []
        while True:
            if self._take(b".."):
                selectors += [paths.select_containers, self._after_dot()]
            elif self._take(b"."):
                selectors.append(self._after_dot())
            elif self._take(b"["):
                selectors.append(self._bracket())
            else:
                return tuple(selectors)

    def _after_dot(self) -> Selector:
        if self._take(b"*"):
            return paths.select_children
        if self._take(b"["):
            return self._bracket()
        if name := self._match(_NAME):
            return KeySelector((name[0].decode(),))
        raise self._expected("a name")

    def _bracket(self) -> Selector:
        selector: Selector
        if self._take(b"*"):
            selector = paths.select_children
        elif self._take(b"?"):
            selector = partial(paths.select_if, self._either())
        elif bounds := self._match(_SLICE):
            selector = partial(paths.select_slice, slice(*(int(each) if each else None for each in bounds.groups())))
        else:
            selector = KeySelector(self._separated(self._key, b","))
        self._require(b"]")
        return selector

    def _key(self) -> str | int:
        if index := self._match(_INDEX):
            return int(index[0])
        if string := self._match(_STRING):
            return str(self._decoded(string[0]))
        raise self._expected("an index or a quoted name")

    def _either(self) -> Condition:
        self._depth += 1
        if self._depth > FILTER_DEPTH_MAX:
            raise Refused(
                f"ERR a JSON path can have at most {FILTER_DEPTH_MAX} levels of filters and parentheses", is_limit=True
            )
        conditions = self._separated(self._both, b"||")
        self._depth -= 1
        return _combined(any, conditions)

    def _both(self) -> Condition:
        return _combined(all, self._separated(self._condition, b"&&"))

    def _condition(self) -> Condition:
        if self._take(b"("):
            inner = self._either()
            self._require(b")")
            return inner
        path = self._inner_path()
        first = path or self._constant()
        if not self._is_revised and self._take(b"=~"):
            raise Refused("ERR the operator =~ is not supported in JSON paths")
        if sign := self._match(_SIGN):
            return partial(paths.compare, first, sign[0].decode(), self._inner_path() or self._constant())
        if path is None:
            raise self._expected("a comparison")
        return lambda traversal, current: bool(first(traversal, current))

    def _inner_path(self) -> Operand | None:
        is_relative = self._take(b"@")
        if is_relative or self._take(b"$"):
            return partial(paths.path_operand, self._segments(), is_relative)
        return None

    def _constant(self) -> Operand:
        token = self._match(_STRING) or self._match(_LITERAL)
        if token is None:
            raise self._expected("a path or a value")
        values = [self._decoded(token[0])]
        return lambda _traversal, _current: values

    def _decoded(self, token: bytes) -> Any:
        if token.startswith((b"'", b'"')):
            token = b'"%b"' % _ESCAPE_OR_QUOTE.sub(lambda found: _AS_IN_JSON.get(found[0], found[0]), token[1:-1])
        try:
            return parse(token, Allowance())
        except Refused:
            raise self._expected("a valid string or number") from None

    def _separated(self, read_item: Callable[[], Any], separator: bytes) -> tuple[Any, ...]:
        items = [read_item()]
        while self._take(separator):
            items.append(read_item())
        return tuple(items)

    def _take(self, token: bytes) -> bool:
        is_next = self._text.startswith(token, self._at)
        if is_next:
            self._advance_to(self._at + len(token))
        return is_next

    def _match(self, pattern: re.Pattern[bytes]) -> re.Match[bytes] | None:
        found = pattern.match(self._text, self._at)
        if found:
            self._advance_to(found.end())
        return found

    def _advance_to(self, end: int) -> None:
        spaces = _SPACES.match(self._text, end)
        assert spaces is not None
        self._at = spaces.end()

    def _require(self, token: bytes) -> None:
        if not self._take(token):
            raise self._expected(f"'{token.decode()}'")

    def _expected(self, what: str) -> Refused:
        return Refused(f"ERR invalid JSON path: expected {what} at offset {self._at - self._added_bytes}")


def _combined(combine: Callable[[Iterable[bool]], bool], conditions: tuple[Condition, ...]) -> Condition:
    if len(conditions) == 1:
        return conditions[0]
    return lambda traversal, current: combine(each(traversal, current) for each in conditions)
