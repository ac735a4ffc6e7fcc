"""Which terms a query's word or tag stands for: `a`, `a*`, `*a`, `*a*`, `%a%` or `w'a?*'`."""

import fnmatch
import re
from functools import lru_cache
from itertools import pairwise
from typing import Final, Literal

from msgspec import Struct

from raftkv.extensions.search.language.words import decoded

BOUNDARY: Final = b"\0"
"""Surrounds each term in a vocabulary."""

Form = Literal["exact", "prefix", "suffix", "infix", "fuzzy", "wildcard"]


class TermPattern(Struct, frozen=True):
    text: bytes
    form: Form = "exact"
    edits: int = 0
    """The highest Levenshtein distance of a fuzzy term, in characters."""
    stem: bytes | None = None
    """In a stemmed field, an exact word also stands for this stem and all words that have it."""

    def fragments(self) -> list[bytes]:
        """Return strings of which each matching term, with its boundaries, contains at least one."""
        if self.form == "prefix":
            return [BOUNDARY + self.text]
        if self.form == "suffix":
            return [self.text + BOUNDARY]
        if self.form == "infix":
            return [self.text]
        if self.form == "wildcard":
            return [BOUNDARY + re.split(rb"[*?\\]", self.text)[0]]
        # One edit changes one part, so one of edits + 1 parts is unchanged.
        text = decoded(self.text)
        count = self.edits + 1
        if len(text) < count:
            return [BOUNDARY]
        cuts = [len(text) * number // count for number in range(count + 1)]
        parts = [text[start:stop].encode("utf-8", "surrogateescape") for start, stop in pairwise(cuts)]
        return [BOUNDARY + parts[0], *parts[1:-1], parts[-1] + BOUNDARY]

    def matches(self, term: bytes) -> bool:
        if self.form == "prefix":
            return term.startswith(self.text)
        if self.form == "suffix":
            return term.endswith(self.text)
        if self.form == "infix":
            return self.text in term
        if self.form == "wildcard":
            return _compile_wildcard(self.text).match(decoded(term)) is not None
        first, second = decoded(self.text), decoded(term)
        return len(set(first).difference(second)) <= self.edits and _is_within(first, second, self.edits)

    def cost_us(self, term: bytes) -> float:
        """Estimate what it costs to find and test a term."""
        if self.form == "wildcard":
            return 2 + len(self.text) * (1 + len(term) / 200)
        return (1.5 + len(term) / 50) * (1 + self.edits**2)


@lru_cache(64)
def _compile_wildcard(pattern: bytes) -> re.Pattern[str]:
    """The expressions of `fnmatch` do not backtrack exponentially. It escapes with brackets instead of a backslash."""

    def literal(match: re.Match[str]) -> str:
        character = match[0][-1]
        return f"[{character}]" if character in "*?[" else character

    return re.compile(fnmatch.translate(re.sub(r"(?s)\\.|\[", literal, decoded(pattern))))


def _is_within(first: str, second: str, edits: int) -> bool:
    if edits == 0:
        return first == second
    if abs(len(first) - len(second)) > edits:
        return False
    for at, (one, other) in enumerate(zip(first, second, strict=False)):
        if one != other:
            return (
                _is_within(first[at + 1 :], second[at + 1 :], edits - 1)
                or _is_within(first[at + 1 :], second[at:], edits - 1)
                or _is_within(first[at:], second[at + 1 :], edits - 1)
            )
    return True
