"""Parses the regular expressions of the filter operator ``=~``.

Classes and case folding know only the characters of Unicode 3.2, whose database is the same in every Python.
"""

import re
from collections.abc import Callable
from typing import Final, NamedTuple
from unicodedata import ucd_3_2_0

from raftkv import Refused
from raftkv.extensions.json.limits import REGEX_DEPTH_MAX

CharacterTest = Callable[[str], bool]


class CharacterClass(NamedTuple):
    tests: list[CharacterTest]
    is_negated: bool = False
    ignores_case: bool = False

    def contains(self, character: str) -> bool:
        variants = _case_variants(character) if self.ignores_case else character
        return any(test(each) for test in self.tests for each in variants) != self.is_negated


class Anchor(NamedTuple):
    """A condition on a position, such as `^`.

    holds: takes the characters before and after a position, which are empty at the ends of the string.
    """

    holds: Callable[[str, str], bool]


class Alternation(NamedTuple):
    branches: list[list[RegexNode]]


class Quantified(NamedTuple):
    node: RegexNode
    least: int
    most: int | None


RegexNode = CharacterClass | Anchor | Alternation | Quantified


def is_word(character: str) -> bool:
    return bool(character) and ucd_3_2_0.category(character).startswith(("L", "M", "Nd", "Nl", "Pc"))


def _recased(character: str, change: Callable[[str], str]) -> str:
    changed = change(character)
    is_stable = len(changed) == 1 and "Cn" not in (ucd_3_2_0.category(character), ucd_3_2_0.category(changed))
    return changed if is_stable else character


def _case_variants(character: str) -> str:
    folded = _recased(character, str.casefold)
    upper = _recased(folded, str.upper)
    return character + folded + (upper if upper.casefold() == folded else folded)


_CLASSES: Final[dict[str, CharacterTest]] = {
    "d": lambda character: ucd_3_2_0.category(character) == "Nd",
    "s": lambda character: character in "\t\n\v\f\r\x85" or ucd_3_2_0.category(character).startswith("Z"),
    "w": is_word,
}
_ANCHORS: Final = {
    r"\A": Anchor(lambda before, _: not before),
    r"\z": Anchor(lambda _, after: not after),
    r"\b": Anchor(lambda before, after: is_word(before) != is_word(after)),
    r"\B": Anchor(lambda before, after: is_word(before) == is_word(after)),
    "^": Anchor(lambda before, _: before in ("", "\n")),
    "$": Anchor(lambda _, after: after in ("", "\n")),
}
_WITHOUT_MULTILINE: Final = {"^": r"\A", "$": r"\z"}
_CONTROLS: Final = dict(zip("afnrtv", "\a\f\n\r\t\v", strict=True))
_COUNTS: Final = {"*": (0, None), "+": (1, None), "?": (0, 1)}

_FLAGS: Final = re.compile(r"\(\?([ims]*)(?:-([ims]+))?([:)])")
_GROUP: Final = re.compile(r"\((?:\?P?<\w+>)?", re.ASCII)
_ANCHOR: Final = re.compile(r"[$^]|\\[AzbB]")
_QUANTIFIER: Final = re.compile(r"(?:([*+?])|\{([0-9]{1,6})(,?)([0-9]{0,6})\})\??")
_NAMED_CLASS: Final = re.compile(r"\\([dswDSW])")
_CODE_POINT: Final = re.compile(r"\\(?:x[0-9a-fA-F]{2}|u[0-9a-fA-F]{4}|[xu]\{[0-9a-fA-F]{1,5}\})")
_ESCAPE: Final = re.compile(r"\\([afnrtv]|[^0-9A-Za-z<>])")
_LITERAL: Final = re.compile(r"[^\\*+?{]")
_LITERAL_IN_BRACKETS: Final = re.compile(r"(?!&&|--|~~)[^\\\[]")
"""Redis has nested classes and set operations, which must not pass for literals."""
_RANGE: Final = re.compile(r"-(?![\]-])")


def parse_regex(pattern: str) -> Alternation:
    """Return the syntax tree of a regular expression. Raises Refused."""
    return _Parser(pattern).regex()


class _Parser:
    def __init__(self, pattern: str) -> None:
        self._pattern = pattern
        self._at = 0
        self._flags: set[str] = set()

    def regex(self) -> Alternation:
        node = self._alternation(0)
        if self._at < len(self._pattern):
            raise self._invalid()
        return node

    def _alternation(self, depth: int) -> Alternation:
        if depth > REGEX_DEPTH_MAX:
            raise Refused(
                f"ERR a regular expression can have at most {REGEX_DEPTH_MAX} levels of parentheses", is_limit=True
            )
        branches: list[list[RegexNode]] = [[]]
        while self._at < len(self._pattern) and self._pattern[self._at] != ")":
            if self._take("|"):
                branches.append([])
            elif (atom := self._atom(depth)) is not None:
                branches[-1].append(self._repeated(atom))
        return Alternation(branches)

    def _atom(self, depth: int) -> RegexNode | None:
        """Parse a group, an anchor or a character class. None: it only sets flags."""
        outer_flags = self._flags
        if flags := self._match(_FLAGS):
            self._flags = outer_flags.union(flags[1]).difference(flags[2] or "")
            if flags[3] == ")":
                return None
        if flags or self._match(_GROUP):
            group = self._alternation(depth + 1)
            if not self._take(")"):
                raise self._invalid()
            self._flags = outer_flags
            return group
        if anchor := self._match(_ANCHOR):
            return _ANCHORS[anchor[0] if "m" in self._flags else _WITHOUT_MULTILINE.get(anchor[0], anchor[0])]
        return self._character_class()

    def _repeated(self, node: RegexNode) -> RegexNode:
        """A lazy quantifier accepts the same strings as a greedy one."""
        quantifier = self._match(_QUANTIFIER)
        if quantifier is None:
            return node
        symbol, least, comma, most = quantifier.groups()
        if symbol:
            return Quantified(node, *_COUNTS[symbol])
        if not most:
            return Quantified(node, int(least), None if comma else int(least))
        if not comma or int(least) > int(most):
            raise self._invalid()
        return Quantified(node, int(least), int(most))

    def _character_class(self) -> CharacterClass:
        if self._take("."):
            return CharacterClass([] if "s" in self._flags else [self._equal_to("\n")], is_negated=True)
        if not self._take("["):
            test = self._named_class() or self._equal_to(self._character(_LITERAL))
            return CharacterClass([test], ignores_case="i" in self._flags)
        is_negated = self._take("^")
        tests: list[CharacterTest] = []
        while not (tests and self._take("]")):
            tests.append(self._named_class() or self._range())
        return CharacterClass(tests, is_negated, ignores_case="i" in self._flags)

    def _named_class(self) -> CharacterTest | None:
        name = self._match(_NAMED_CLASS)
        if name is None:
            return None
        test = _CLASSES[name[1].lower()]
        return test if name[1].islower() else lambda character: not test(character)

    def _range(self) -> CharacterTest:
        first = self._character(_LITERAL_IN_BRACKETS)
        if not self._match(_RANGE):
            return self._equal_to(first)
        last = self._character(_LITERAL_IN_BRACKETS)
        if first > last:
            raise self._invalid()
        return lambda character: first <= character <= last

    def _equal_to(self, literal: str) -> CharacterTest:
        wanted = _recased(literal, str.casefold) if "i" in self._flags else literal
        return lambda character: character == wanted

    def _character(self, literal: re.Pattern[str]) -> str:
        if found := self._match(literal):
            return found[0]
        if found := self._match(_ESCAPE):
            return _CONTROLS.get(found[1], found[1])
        if found := self._match(_CODE_POINT):
            return chr(int(found[0][2:].strip("{}"), 16))
        raise self._invalid()

    def _take(self, character: str) -> bool:
        is_next = self._pattern.startswith(character, self._at)
        self._at += is_next
        return is_next

    def _match(self, token: re.Pattern[str]) -> re.Match[str] | None:
        if found := token.match(self._pattern, self._at):
            self._at = found.end()
        return found

    def _invalid(self) -> Refused:
        return Refused(f"ERR invalid or unsupported regular expression at offset {self._at}")
