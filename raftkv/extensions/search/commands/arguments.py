"""Reads the arguments of a command from left to right, and words the errors."""

import math
import re
from collections.abc import Collection, Sequence
from typing import Final

import raftkv

ARGUMENTS_MAX: Final = 20_000
_SHOWN_BYTES_MAX: Final = 100
_NUMBER_BYTES_MAX: Final = 400

_is_integer: Final = re.compile(rb"-?\d{1,19}").fullmatch


def error(text: str) -> raftkv.Refused:
    """Name the code, because `text` may begin with a keyword that would be taken for one."""
    return raftkv.Refused(f"ERR {text}")


def unsupported(feature: str) -> raftkv.Refused:
    return error(f"{feature} is not supported by raftkv")


def shown(word: bytes) -> str:
    return word[:_SHOWN_BYTES_MAX].decode(errors="replace")


def parse_number(text: bytes) -> float | None:
    if len(text) > _NUMBER_BYTES_MAX or b"_" in text:
        return None
    try:
        number = float(text)
    except ValueError:
        return None
    return None if math.isnan(number) else number


class Arguments:
    """The arguments of a search command, with a read position.

    True while arguments are left. The parameter `option` of a method names what is read, for errors.
    """

    def __init__(self, words: Sequence[bytes]) -> None:
        if len(words) > ARGUMENTS_MAX:
            raise error(f"A search command can have at most {ARGUMENTS_MAX} arguments")
        self._words = words
        self._position = 0

    def __bool__(self) -> bool:
        return self._position < len(self._words)

    def peek(self, skipped: int = 0) -> str:
        """Return a following argument as a keyword without consuming it, or "" at the end."""
        position = self._position + skipped
        return shown(self._words[position][:_SHOWN_BYTES_MAX].upper()) if position < len(self._words) else ""

    def accept(self, keyword: str) -> bool:
        """Consume the next argument if it is this keyword."""
        is_next = self.peek() == keyword
        self._position += is_next
        return is_next

    def word(self, option: str) -> bytes:
        if not self:
            raise error(f"Missing argument for {option}")
        self._position += 1
        return self._words[self._position - 1]

    def keyword(self, option: str = "the command") -> str:
        keyword = self.peek()
        self.word(option)
        return keyword

    def choice[Choice: str](self, option: str, choices: Collection[Choice]) -> Choice:
        keyword = self.keyword(option)
        for choice in choices:
            if choice.upper() == keyword:
                return choice
        raise error(f"`{keyword}` is not supported for {option}. Use one of {', '.join(sorted(choices))}")

    def integer(self, option: str, low: int, high: int) -> int:
        word = self.word(option)
        if not _is_integer(word) or not low <= int(word) <= high:
            raise error(f"Bad argument for {option}: `{shown(word)}` is not an integer from {low} to {high}")
        return int(word)

    def number(self, option: str, low: float, high: float) -> float:
        word = self.word(option)
        number = parse_number(word)
        if number is None or not low <= number <= high:
            raise error(f"Bad argument for {option}: `{shown(word)}` is not a number from {low:g} to {high:g}")
        return number

    def counted(self, option: str, count_max: int = ARGUMENTS_MAX) -> tuple[bytes, ...]:
        """Read a count, and then that many arguments."""
        count = self.integer(option, 0, count_max)
        return tuple(self.word(option) for _ in range(count))

    def alias(self, default: bytes) -> bytes:
        return self.word("AS") if self.accept("AS") else default

    def is_descending(self) -> bool:
        """Read an optional ASC or DESC."""
        return not self.accept("ASC") and self.accept("DESC")

    def unknown(self) -> raftkv.Refused:
        """Return the error for the argument that was read last."""
        return error(f"Unknown argument `{shown(self._words[self._position - 1])}`")

    def end(self) -> None:
        if self:
            self.keyword()
            raise self.unknown()
