"""Dialect 1 groups the same clauses differently. Inserted parentheses give a query its meaning in dialect 2.

From the tightest to the loosest:

    adjacent words       a b|c         (a b)|c
    union                a* b|c        a* (b|c)
    text field           @f:a b|c d*   @f:(a b|c) d*
    negation             -a b* -c      -(a b*) -c      It ends before -, ~ or a phrase.
    optional clause      ~a -b ~c      ~(a -b) ~c      It ends before ~.
"""

from collections.abc import Iterator
from itertools import pairwise
from typing import Final

from lark import Token

_OPEN: Final = Token("LPAR", "(")
_CLOSE: Final = Token("RPAR", ")")
_ONLY_IN_DIALECT_2: Final = frozenset({"_KNN", "MISSING", "COMPARISON", "WILDCARD", "QUOTED_AFFIX", "STAR"})
_BRACKETS: Final = frozenset({"LBRACE", "LSQB", "_ATTRIBUTES"})
_BEFORE_OPERAND: Final = frozenset({"LPAR", "VBAR", "MINUS", "TILDE", "FIELDS"})
_ENDED_BY: Final = {"LPAR": (), "MINUS": ("MINUS", "TILDE", "QUOTED"), "TILDE": ("TILDE",)}
"""The other groups end before any adjacent clause."""


def units_of(tokens: list[Token]) -> list[list[Token]]:
    """A unit is one token, or brackets or braces with their contents."""
    units: list[list[Token]] = []
    is_inside = False
    for token in tokens:
        if is_inside:
            units[-1].append(token)
            is_inside = token.type not in ("RBRACE", "RSQB")
        else:
            units.append([token])
            is_inside = token.type in _BRACKETS
    return units


def needs_dialect_2(unit: list[Token]) -> bool:
    first = unit[0]
    if first.type == "_ATTRIBUTES":
        return False
    if first.type == "LBRACE" and any(token.startswith('"') for token in unit):
        return True
    return any(
        token.type in _ONLY_IN_DIALECT_2 or token.value in ('""', "''") or token.lstrip("*%(+-").startswith("$")
        for token in unit
    )


def without_single_quotes(query: bytes, units: list[list[Token]]) -> bytes:
    """They separate words, and make no phrase."""
    changed = bytearray(query)
    for first, *_ in units:
        if first.type == "QUOTED" and first.startswith("'"):
            start = first.start_pos or 0
            changed[start] = changed[start + len(first) - 1] = ord(" ")
    return bytes(changed)


def may_differ(units: list[list[Token]]) -> bool:
    kinds = [unit[0].type for unit in units]
    return not {"VBAR", "MINUS", "TILDE"}.isdisjoint(kinds) or ("WORD", "WORD") in pairwise(kinds)


def parenthesized(units: list[list[Token]]) -> Iterator[Token]:
    """The query must be valid."""
    groups = _Groups()
    yield from groups.open("LPAR", "union")
    previous = "LPAR"
    for unit in units:
        kind = _kind_of(unit[0])
        if previous == "words" and kind != "words":
            yield groups.close()
        if previous == "FIELDS" and kind not in _BRACKETS:
            yield from groups.open("union")
        continues_clause = kind in ("VBAR", "RPAR", "_ATTRIBUTES") or kind == previous == "words"
        if previous not in _BEFORE_OPERAND and not continues_clause:
            yield from groups.close_before(kind)
            yield from groups.open("union")
        if kind == "words" and previous != "words":
            yield from groups.open("words")
        if kind == "RPAR":
            yield from groups.close_parenthesis()
        yield from unit
        if kind in _ENDED_BY:
            yield from groups.open(kind, "union")
        previous = kind
    yield from groups.close_parenthesis()


def _kind_of(token: Token) -> str:
    has_asterisk = "*" in token.replace("\\\\", "").replace("\\*", "")
    return "words" if token.type == "WORD" and not has_asterisk else token.type


class _Groups:
    """The inserted parentheses that are still open."""

    def __init__(self) -> None:
        self._kinds: list[str] = []

    def open(self, *kinds: str) -> list[Token]:
        self._kinds += kinds
        return [_OPEN] * len(kinds)

    def close(self) -> Token:
        self._kinds.pop()
        return _CLOSE

    def close_before(self, clause: str) -> Iterator[Token]:
        while self._kinds[-1] not in _ENDED_BY or clause in _ENDED_BY[self._kinds[-1]]:
            yield self.close()

    def close_parenthesis(self) -> Iterator[Token]:
        while self._kinds[-1] != "LPAR":
            yield self.close()
        yield self.close()
