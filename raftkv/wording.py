"""Numbers in messages."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import groupby


def counted(count: int, noun: str, plural: str = "", *, grouped: bool = False) -> str:
    """Return "1 key" or "2 keys". `plural` is for nouns that do not just get an s. grouped: as in "2,000 keys"."""
    return f"{count:{',' if grouped else ''}} {noun if count == 1 else plural or noun + 's'}"


def as_ranges(numbers: Iterable[int]) -> str:
    """Such as "0, 2-15"."""
    runs = [[number for _, number in run] for _, run in groupby(enumerate(numbers), lambda each: each[1] - each[0])]
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)
