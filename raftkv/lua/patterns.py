r"""Patterns of Lua (manual 5.4.1), with counted steps.

A pattern is a list of items, and each item is one character class, perhaps repeated. There are no alternatives and no
repeated groups. So a search needs at most about n^k attempts for a text of n bytes and k repeated items. In C this can
take hours. Here the attempts take steps.

There are two ways to search:

- `re` of Python, for nearly all patterns in real scripts. Many patterns have no bad case: in ``^(%d+)-(%d+)$`` no digit
  is a minus, so `%d+` never has to give back a digit that it took. For them, the text may have any length. Other
  patterns use `re` only for texts that are so short that even the worst case takes microseconds.
- `_search`, our own loop. It is slower, but it knows all items, and it takes a step for each attempt.

A wrong pattern is an error only if the search gets to the wrong item, as in Lua.
"""

import re
import sys
from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from math import comb
from typing import Any, Final, NamedTuple

from raftkv.lua.values import BYTES_PER_STEP, LuaError, Runtime, Value

CAPTURES_MAX: Final = 32

Match = tuple[int, int, list[Value]]
"""The beginning of the match, its end, and the captures: texts, and numbers for the positions of `()`."""


def pattern_of(runtime: Runtime, text: bytes, anchors: bool = True, closes: bool = False) -> Pattern:
    """Return the compiled pattern. The first use in a script takes steps.

    anchors: `^` at the beginning has its special meaning. In `string.gmatch` it has none.
    closes: unfinished captures end with the pattern, and are no mistake.
    """
    known: dict[tuple[bytes, bool, bool], Pattern] = runtime.kept.setdefault("patterns", {})
    pattern = known.get((text, anchors, closes))
    if pattern is None:
        runtime.spend(_STEPS_FOR_PATTERN + _STEPS_FOR_ITEM * len(text))
        pattern = (_compile_once if len(text) <= _KEPT_MAX else compile_pattern)(text, anchors, closes)
        known[text, anchors, closes] = pattern
    return pattern


_STEPS_FOR_PATTERN: Final = 50
_STEPS_FOR_ITEM: Final = 10
_KEPT_MAX: Final = 200
"""Shorter patterns are kept for later scripts, too."""


# ---- items


class Item(NamedTuple):
    """One item of a pattern. value: what the kind needs, see below."""

    kind: int
    value: Any = None


# Kinds, and their values:
ONE: Final = 0  # one byte of a class: Members
ALL: Final = 1  # all bytes of a class that come next: Repeat. It never has to give one back
MOST: Final = 2  # as many bytes of a class as possible: Repeat
FEWEST: Final = 3  # as few bytes of a class as possible: Members
OPEN: Final = 4  # a capture begins: its number
CLOSE: Final = 5  # a capture ends: its number
HERE: Final = 6  # a capture that is a position: its number
AGAIN: Final = 7  # the text of an earlier capture: its number
BALANCED: Final = 8  # `%bxy`: the codes of x and y, and an expression that finds both
BORDER: Final = 9  # `%f[set]`: Members
END: Final = 10  # the end of the text
WRONG: Final = 11  # a mistake in the pattern: the error text
DONE: Final = 12  # the pattern has matched

_REPEATED: Final = (ALL, MOST)

Members = frozenset[int]
"""The bytes that belong to a character class."""


class Repetition(NamedTuple):
    """A class that is repeated. sign: `*`, `+` or `?`. find_run: finds where the bytes of the class end."""

    members: Members
    sign: bytes
    find_run: Callable[[bytes, int], re.Match[bytes] | None] | None = None


_ANY: Final = frozenset(range(256))
_LOWER: Final = frozenset(b"abcdefghijklmnopqrstuvwxyz")
_UPPER: Final = frozenset(b"ABCDEFGHIJKLMNOPQRSTUVWXYZ")
_DIGITS: Final = frozenset(b"0123456789")
_NAMED: Final = {
    "a": _LOWER | _UPPER,
    "c": frozenset((*range(32), 127)),
    "d": _DIGITS,
    "l": _LOWER,
    "p": frozenset(range(33, 127)) - _LOWER - _UPPER - _DIGITS,
    "s": frozenset(b" \t\n\v\f\r"),
    "u": _UPPER,
    "w": _LOWER | _UPPER | _DIGITS,
    "x": frozenset(b"0123456789abcdefABCDEF"),
    "z": frozenset(b"\0"),
}
_ESCAPES: Final = {byte: frozenset((byte,)) for byte in range(256)}
_ESCAPES.update({ord(name): members for name, members in _NAMED.items()})
_ESCAPES.update({ord(name.upper()): _ANY - members for name, members in _NAMED.items()})
"""For every x, the bytes that `%x` stands for."""

_REPEATS: Final = frozenset(b"*+-?")


# ---- from text to items


class _Reader:
    """Reads the items of a pattern."""

    def __init__(self, text: bytes) -> None:
        self.text = text + b"\0\0"  # With zeros after the end, reading on needs no checks.
        self.place = 0
        self.items: list[Item] = []
        self.captures = 0
        self.open: list[int] = []

    def read(self, closes: bool) -> list[Item]:
        try:
            while self.text[self.place]:
                self.items.append(self._item())
            if self.open and not closes:
                raise LuaError(b"unfinished capture")
            self.items += [Item(CLOSE, number) for number in reversed(self.open)]
            self.items.append(Item(DONE))
        except LuaError as error:
            self.items.append(Item(WRONG, error.value))
        return self.items

    def _item(self) -> Item:
        text, place = self.text, self.place
        byte, following = text[place], text[place + 1]
        if byte == ord("("):
            self.place += 1
            return self._capture()
        if byte == ord(")"):
            self.place += 1
            if not self.open:
                raise LuaError(b"invalid pattern capture")
            return Item(CLOSE, self.open.pop())
        if byte == ord("$") and not following:
            self.place += 1
            return Item(END)
        if byte == ord("%") and following == ord("b"):
            self.place += 4
            if not text[place + 2] or not text[place + 3]:
                raise LuaError(b"unbalanced pattern")
            signs = text[place + 2 : place + 4]
            return Item(BALANCED, (*signs, re.compile(b"[%b]" % re.escape(signs))))
        if byte == ord("%") and following == ord("f"):
            self.place += 2
            if text[self.place] != ord("["):
                raise LuaError(b"missing '[' after '%f' in pattern")
            return Item(BORDER, self._members())
        if byte == ord("%") and following in _DIGITS:
            self.place += 2
            number = following - ord("1")
            if not 0 <= number < self.captures or number in self.open:
                raise LuaError(b"invalid capture index")
            return Item(AGAIN, number)
        members = self._members()
        sign = text[self.place]
        if sign not in _REPEATS:
            return Item(ONE, members)
        self.place += 1
        return Item(FEWEST, members) if sign == ord("-") else Item(MOST, Repetition(members, b"%c" % sign))

    def _capture(self) -> Item:
        number = self.captures
        if number == CAPTURES_MAX:
            raise LuaError(b"too many captures")
        self.captures += 1
        if self.text[self.place] == ord(")"):
            self.place += 1
            return Item(HERE, number)
        self.open.append(number)
        return Item(OPEN, number)

    def _members(self) -> Members:
        """Read a character class."""
        byte, following = self.text[self.place : self.place + 2]
        self.place += 1
        if byte == ord("."):
            return _ANY
        if byte == ord("%"):
            if not following:
                raise LuaError(b"malformed pattern (ends with '%')")
            self.place += 1
            return _ESCAPES[following]
        return self._set() if byte == ord("[") else frozenset((byte,))

    def _set(self) -> Members:
        """Read a set, after its `[`. A `]` at the beginning belongs to the set."""
        text = self.text
        inverted = text[self.place] == ord("^")
        place = begin = self.place + inverted
        while text[place] != ord("]") or place == begin:
            if not text[place]:
                raise LuaError(b"malformed pattern (missing ']')")
            place += 2 if text[place] == ord("%") and text[place + 1] else 1
        end = place
        self.place = end + 1
        members: set[int] = set()
        place = begin
        while place < end:
            if text[place] == ord("%"):
                members |= _ESCAPES[text[place + 1]]
                place += 2
            elif text[place + 1] == ord("-") and place + 2 < end:
                members.update(range(text[place], text[place + 2] + 1))
                place += 3
            else:
                members.add(text[place])
                place += 1
        return _ANY - members if inverted else frozenset(members)


def _simplify(items: list[Item]) -> list[Item]:
    """Find the repeated classes that never have to give back a byte, and make them ALL.

    This is so if the rest of the pattern cannot fail, or if it must begin with a byte that is not in the class.
    """
    simple: list[Item] = []
    # About the rest of the pattern, after the item:
    next_bytes: Members = frozenset()  # with which it can begin
    can_fail = False
    needs_bytes = False  # It does not match at the end of the text.
    for item in reversed(items):
        kind, value = item
        if kind in (FEWEST, MOST):
            members, sign = (value, b"*") if kind == FEWEST else value[:2]
            if kind == FEWEST and not can_fail:
                continue  # The rest always matches, so this item never takes anything.
            if not can_fail or not members & next_bytes:
                item = Item(ALL, Repetition(members, sign))
            next_bytes |= members
            if sign == b"+":
                next_bytes, can_fail, needs_bytes = members, True, True
            elif sign == b"*" and members == _ANY and not needs_bytes:
                can_fail = False  # At the latest, the rest matches at the end of the text.
        elif kind == END:
            next_bytes, can_fail, needs_bytes = frozenset(), True, False
        elif kind == ONE:
            next_bytes, can_fail, needs_bytes = value, True, True
        elif kind in (AGAIN, BALANCED, BORDER, WRONG):
            next_bytes, can_fail, needs_bytes = _ANY, True, True
        simple.append(item)
    simple.reverse()
    return simple


# ---- the search with `re`


@lru_cache(maxsize=500)
def _as_expression(members: Members) -> bytes:
    """Return a character class in the syntax of `re`."""
    if len(members) == 1:
        return re.escape(bytes(members))
    if len(members) in (0, 256):
        return b"." if members else b"[^\\x00-\\xff]"
    inverted = len(members) > 128
    ranges = b""
    first = None
    for byte in range(257):
        if byte < 256 and (byte in members) != inverted:
            first = byte if first is None else first
        elif first is not None:
            ranges += b"\\x%02x-\\x%02x" % (first, byte - 1)
            first = None
    return b"[%b%b]" % (b"^" if inverted else b"", ranges)


def _translate(items: list[Item]) -> re.Pattern[bytes] | None:
    """Translate a pattern for `re`. None: it has an item that `re` does not know."""
    parts = []
    for kind, value in items:
        if kind == ONE:
            parts.append(_as_expression(value))
        elif kind == ALL:
            parts.append(_as_expression(value.members) + value.sign + b"+")
        elif kind == MOST:
            parts.append(_as_expression(value.members) + value.sign)
        elif kind == FEWEST:
            parts.append(_as_expression(value) + b"*?")
        elif kind in _FIXED_PARTS:
            parts.append(_FIXED_PARTS[kind])
        else:
            return None
    return re.compile(b"".join(parts), re.DOTALL)


_FIXED_PARTS: Final = {OPEN: b"(", CLOSE: b")", HERE: b"()", END: rb"\Z", DONE: b""}


def _choices(items: list[Item], anchored: bool) -> int:
    """Return how many places in the text a search may have to choose, in the worst case. One means: the search takes
    time in proportion to the text."""
    choices = sum(kind in (MOST, FEWEST) for kind, _ in items) + (not anchored)
    runs = [item.kind == ALL and item.value.sign != b"?" for item in items]
    can_fail = [kind in (ONE, END) or (kind in _REPEATED and value.sign == b"+") for kind, value in items]
    last = max((place for place, each in enumerate(can_fail) if each), default=0)
    # If the search fails after a run of bytes, it reads the run again from the next place.
    return max(1, choices + (choices > 0 and any(runs[:last])))


# ---- patterns


@dataclass(frozen=True, slots=True)
class Pattern:
    """A compiled pattern.

    items: for our own search.
    anchored: a match must begin where the search begins.
    captures: how many there are.
    first: finds the next byte with which a match can begin. None: any place will do.
    expression: the same pattern for `re`, or None.
    choices: see `_choices`.
    size_max: the largest text for `expression`.
    positions: the numbers of the captures that are positions.
    unfinished: the numbers of the captures that have no `)`.
    """

    items: list[Item]
    anchored: bool
    captures: int
    first: re.Pattern[bytes] | None
    expression: re.Pattern[bytes] | None
    choices: int
    size_max: int
    positions: list[int]
    unfinished: list[int]

    @property
    def quick(self) -> re.Pattern[bytes] | None:
        """The expression, if it finds all matches in time in proportion to the text, and if no match is empty."""
        return self.expression if self.choices == 1 and self.first is not None else None

    def find(self, runtime: Runtime, text: bytes, start: int) -> Match | None:
        """Return the first match at `start` or after it. Takes steps."""
        runtime.spend_newly(1 + self.captures // 8)
        size = len(text) - start
        if self.expression is None or size > self.size_max:
            return _search(self, runtime, text, start)
        if self.choices > 1:
            runtime.spend(comb(size + self.choices, self.choices) // _ATTEMPTS_PER_STEP)
        match = self.expression.match(text, start) if self.anchored else self.expression.search(text, start)
        if match is None:
            runtime.spend(size * (1 + len(self.items) // 8) // BYTES_PER_STEP)
            runtime.spend_newly(size * (len(self.items) // 8) // BYTES_PER_STEP)
            runtime.spend_slow(size * (len(self.items) // 8) // BYTES_PER_STEP)
            return None
        begin, end = match.span()
        captures: list[Value] = list(match.groups())
        for number in self.positions:
            captures[number] = match.start(number + 1) + 1.0
        if end - start >= BYTES_PER_STEP:
            runtime.spend((end - start) * (1 + len(self.items) // 8) // BYTES_PER_STEP)
        return begin, end, captures


_ATTEMPTS_MAX: Final = 10_000
"""`re` may search if even the worst case needs no more attempts."""

_ATTEMPTS_PER_STEP: Final = 256


def compile_pattern(text: bytes, anchors: bool, closes: bool = False) -> Pattern:
    """Compile a pattern. See `pattern_of`."""
    text = text.partition(b"\0")[0]  # as in C
    anchored = anchors and text.startswith(b"^")
    reader = _Reader(text[anchored:])
    items = _simplify(reader.read(closes))
    expression = _translate(items)
    choices = _choices(items, anchored)
    size_max = sys.maxsize
    if choices > 1:
        size_max = 0
        while comb(size_max + 1 + choices, choices) <= _ATTEMPTS_MAX:
            size_max += 1
    begin = next(item for item in items if item.kind not in (OPEN, HERE, CLOSE))
    first = begin.value if begin.kind == ONE else None
    if begin.kind in _REPEATED and begin.value.sign == b"+":
        first = begin.value.members
    return Pattern(
        items if expression is not None and choices == 1 else _prepare(items),
        anchored,
        reader.captures,
        None if first is None or anchored else re.compile(_as_expression(first), re.DOTALL),
        expression,
        choices,
        size_max,
        [value for kind, value in items if kind == HERE],
        reader.open,
    )


_compile_once = lru_cache(maxsize=500)(compile_pattern)


# ---- our own search


def _prepare(items: list[Item]) -> list[Item]:
    """Compile the repeated classes."""
    return [
        Item(kind, value._replace(find_run=_run_finder(value.members, value.sign)) if kind in _REPEATED else value)
        for kind, value in items
    ]


@lru_cache(maxsize=500)
def _run_finder(members: Members, sign: bytes) -> Callable[[bytes, int], re.Match[bytes] | None]:
    return re.compile(_as_expression(members) + sign + b"+", re.DOTALL).match


def _search(pattern: Pattern, runtime: Runtime, text: bytes, start: int) -> Match | None:
    """Return the first match at `start` or after it. Takes a step for each item that is tried.

    When an item does not match, the search goes back to the last repeated class that has a choice, and tries the next
    possibility. The list `open_choices` has the item after this class, the place in the text, and either the members of
    the class (if it takes as little as possible), or the first place that it may go back to.
    """
    items, size = pattern.items, len(text)
    begins, ends = [0] * pattern.captures, [0] * pattern.captures
    steps = 0
    begin = start
    while True:
        if pattern.first is not None:
            found = pattern.first.search(text, begin)
            if found is None:
                runtime.spend(steps + (size - begin) // BYTES_PER_STEP)
                return None
            steps += (found.start() - begin) // BYTES_PER_STEP
            begin = found.start()
        item, place = 0, begin
        open_choices: list[tuple[int, int, int | Members]] = []
        while True:
            steps += 1
            if steps > 100:
                runtime.spend(steps)
                steps = 0
            kind, value = items[item]
            item += 1
            if kind == ONE:
                if place < size and text[place] in value:
                    place += 1
                    continue
            elif kind in _REPEATED:
                run = value.find_run(text, place)
                if run is not None:
                    steps += (run.end() - place) // BYTES_PER_STEP
                    shortest = place + (value.sign == b"+")
                    place = run.end()
                    if kind == MOST and place > shortest:
                        open_choices.append((item, place, shortest))
                    continue
            elif kind == FEWEST:
                open_choices.append((item, place, value))
                continue
            elif kind == OPEN:
                begins[value] = place
                continue
            elif kind == CLOSE:
                ends[value] = place
                continue
            elif kind == HERE:
                begins[value] = ends[value] = place
                continue
            elif kind == END:
                if place == size:
                    continue
            elif kind == AGAIN:
                length = ends[value] - begins[value]
                steps += length // BYTES_PER_STEP
                if value not in pattern.positions and text.startswith(text[begins[value] : ends[value]], place):
                    place += length
                    continue
            elif kind == BALANCED:
                end = _end_of_balanced(runtime, text, place, *value)
                if end is not None:
                    place = end
                    continue
            elif kind == BORDER:
                before = text[place - 1] if place else 0
                if before not in value and (text[place] if place < size else 0) in value:
                    continue
            elif kind == WRONG:
                raise LuaError(value)
            else:
                captures: list[Value] = [text[first:last] for first, last in zip(begins, ends, strict=True)]
                for number in pattern.positions:
                    captures[number] = begins[number] + 1.0
                runtime.spend(steps + (sum(ends) - sum(begins)) // BYTES_PER_STEP)
                return begin, place, captures

            while open_choices:
                item, place, limit = open_choices.pop()
                if isinstance(limit, int):
                    place -= 1
                    if place > limit:
                        open_choices.append((item, place, limit))
                    break
                if place < size and text[place] in limit:
                    place += 1
                    open_choices.append((item, place, limit))
                    break
            else:
                break
        if pattern.anchored or begin >= size:
            runtime.spend(steps)
            return None
        begin += 1


def _end_of_balanced(
    runtime: Runtime, text: bytes, start: int, opening: int, closing: int, signs: re.Pattern[bytes]
) -> int | None:
    """Return where a text such as `(a(b)c)` ends. None: it does not begin at `start`, or it does not end."""
    if start >= len(text) or text[start] != opening:
        return None
    depth = 1
    for _, match in zip(runtime.steps, signs.finditer(text, start + 1), strict=False):
        if match[0][0] == closing:
            depth -= 1
            if not depth:
                return match.end()
        else:
            depth += 1
    runtime.spend(1 + (len(text) - start) // BYTES_PER_STEP)  # If the steps have ended the loop, this ends the script.
    return None
