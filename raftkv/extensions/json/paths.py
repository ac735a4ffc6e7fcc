"""Finds the matches of a path in a decoded document, within a limit of steps."""

import operator
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final

import msgspec

from raftkv import Refused
from raftkv.extensions.json.limits import PATH_STEPS_MAX, Allowance
from raftkv.extensions.json.regex import Regex

NUMBERS: Final = (int, float)
CONTAINERS: Final = (dict, list)
_ORDERINGS: Final = {"<": operator.lt, "<=": operator.le, ">": operator.gt, ">=": operator.ge}
_CHARACTERS_PER_STEP: Final = 512


class PathMatch(msgspec.Struct, gc=False):
    """A value and its place, which is ``parent.value[key]``. The root has no parent."""

    value: Any
    parent: PathMatch | None = None
    key: Any = None

    @property
    def place(self) -> tuple[int, Any]:
        """Equal for two matches of the same place."""
        return (0, None) if self.parent is None else (id(self.parent.value), self.key)


class Traversal:
    """One evaluation of a path, including the paths in its filters."""

    def __init__(self, root: Any, is_revised: bool = False) -> None:
        self.root = root
        self.is_revised = is_revised
        self.steps = 0
        self.regexes: dict[str, Regex] = {}

    def step(self, count: int) -> None:
        self.steps += count
        if self.steps > PATH_STEPS_MAX:
            raise Refused(
                f"ERR a JSON path can take at most {PATH_STEPS_MAX} steps: use a more specific path", is_limit=True
            )

    def follow(self, selectors: Sequence[Selector], start: Any) -> list[PathMatch]:
        matches = [PathMatch(start)]
        for select in selectors:
            self.step(1 + len(matches))
            matches = [found for match in matches for found in select(self, match)]
        return matches

    def matches_regex(self, string: Any, pattern: Any) -> bool:
        self.step(_steps_to_compare(pattern, pattern))  # to look it up
        if type(string) is not str or type(pattern) is not str:
            return False
        if pattern not in self.regexes:
            self.regexes[pattern] = Regex(pattern, self.step)
        return self.regexes[pattern].is_found_in(string)

    def are_equal(self, left: Any, right: Any) -> bool:
        """Unlike in Python, true is not 1."""
        pairs = [(left, right)]
        while pairs:
            left, right = pairs.pop()
            self.step(_steps_to_compare(left, right))
            if type(left) is not type(right) and not (type(left) in NUMBERS and type(right) in NUMBERS):
                return False
            if type(left) not in CONTAINERS:
                if left != right:
                    return False
            elif len(left) != len(right):
                return False
            elif type(left) is list:
                self.step(len(left))
                pairs += zip(left, right, strict=True)
            else:
                self.step(len(left) + sum(map(len, left)) // _CHARACTERS_PER_STEP)
                pairs += [(item, right.get(name, ...)) for name, item in left.items()]
        return True


def _steps_to_compare(left: Any, right: Any) -> int:
    if type(left) is str and type(right) is str:
        return 1 + min(len(left), len(right)) // _CHARACTERS_PER_STEP
    return 1


Selector = Callable[[Traversal, PathMatch], Iterable[PathMatch]]
Condition = Callable[[Traversal, Any], bool]
Operand = Callable[[Traversal, Any], list[Any]]
"""The last two get the value that ``@`` stands for."""


class Path(msgspec.Struct, frozen=True):
    """A parsed JSON path.

    text: as errors show it.
    is_legacy: whether it was written without ``$``.
    keys: its names and indexes, if it has no other selectors. Such a path is *static*.
    is_revised: as in Redis, an index before an array's start means 0, =~ exists, and a comparison holds if it does for
        any values of its operands. Log entries and search indexes of 0.5.0 need paths without these rules.
    """

    text: str
    is_legacy: bool
    selectors: tuple[Selector, ...]
    keys: tuple[str | int, ...] | None
    is_revised: bool = False

    @property
    def is_root(self) -> bool:
        return not self.selectors

    def matches(self, root: Any, allowance: Allowance | None = None) -> list[PathMatch]:
        """Return the path's matches in a decoded document. Raises Refused after too many steps."""
        traversal = Traversal(root, self.is_revised)
        try:
            return traversal.follow(self.selectors, root)
        finally:
            traversal.regexes.clear()  # breaks a reference cycle
            if allowance is not None:
                allowance.spend(traversal.steps)

    def values(self, root: Any, allowance: Allowance | None = None) -> list[Any]:
        if self.keys is None:
            return [match.value for match in self.matches(root, allowance)]
        return values_at(root, self.keys, self.is_revised)


def values_at(value: Any, keys: Iterable[str | int], is_revised: bool) -> list[Any]:
    for key in keys:
        if (found := _existing_key(value, key, is_revised)) is None:
            return []
        value = value[found]
    return [value]


def _existing_key(value: Any, key: str | int, is_revised: bool) -> str | int | None:
    if type(value) is dict:
        return key if key in value else None
    if type(value) is not list or type(key) is not int or not value or key >= len(value):
        return None
    if key < -len(value):
        return 0 if is_revised else None
    return key % len(value)


# Selectors


class KeySelector(msgspec.Struct, frozen=True):
    keys: tuple[str | int, ...]

    def __call__(self, traversal: Traversal, match: PathMatch) -> Iterable[PathMatch]:
        traversal.step(len(self.keys) - 1)
        value = match.value
        for key in self.keys:
            if (found := _existing_key(value, key, traversal.is_revised)) is not None:
                yield PathMatch(value[found], match, found)


def select_slice(part: slice, traversal: Traversal, match: PathMatch) -> list[PathMatch]:
    if type(match.value) is not list:
        return []
    indexes = range(len(match.value))[part]
    traversal.step(len(indexes))
    return [PathMatch(match.value[index], match, index) for index in indexes]


def select_children(traversal: Traversal, match: PathMatch) -> list[PathMatch]:
    value = match.value
    if type(value) not in CONTAINERS:
        return []
    traversal.step(len(value))
    return [PathMatch(item, match, key) for key, item in (value.items() if type(value) is dict else enumerate(value))]


def select_containers(traversal: Traversal, match: PathMatch) -> Iterable[PathMatch]:
    """Yield a value and all containers in it, in document order. The selector after ``..`` is applied to each."""
    pending = [match]
    while pending:
        match = pending.pop()
        yield match
        pending += [child for child in reversed(select_children(traversal, match)) if type(child.value) in CONTAINERS]


def select_if(condition: Condition, traversal: Traversal, match: PathMatch) -> list[PathMatch]:
    return [child for child in select_children(traversal, match) if condition(traversal, child.value)]


# Filters


def path_operand(selectors: Sequence[Selector], is_relative: bool, traversal: Traversal, current: Any) -> list[Any]:
    traversal.step(1)
    return [match.value for match in traversal.follow(selectors, current if is_relative else traversal.root)]


def compare(first: Operand, sign: str, second: Operand, traversal: Traversal, current: Any) -> bool:
    """`!=` is the opposite of `==`, also for operands with no or several values."""
    lefts, rights = first(traversal, current), second(traversal, current)
    if len(lefts) == len(rights) == 1:
        holds = _holds(lefts[0], sign, rights[0], traversal)
    else:
        holds = traversal.is_revised and any(_holds(left, sign, right, traversal) for left in lefts for right in rights)
    return not holds if sign == "!=" else holds


def _holds(left: Any, sign: str, right: Any, traversal: Traversal) -> bool:
    """Both `==` and `!=` test for equality."""
    if sign == "=~":
        return traversal.matches_regex(left, right)
    if sign not in _ORDERINGS:
        return traversal.are_equal(left, right)
    traversal.step(_steps_to_compare(left, right))
    are_numbers = type(left) in NUMBERS and type(right) in NUMBERS
    are_ordered = are_numbers or (type(left) is type(right) and type(left) in (str, bool))
    return are_ordered and bool(_ORDERINGS[sign](left, right))
