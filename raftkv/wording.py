"""Numbers in messages."""

from __future__ import annotations


def counted(count: int, noun: str, plural: str = "", *, grouped: bool = False) -> str:
    """Return "1 key" or "2 keys". `plural` is for nouns that do not just get an s. grouped: as in "2,000 keys"."""
    return f"{count:{',' if grouped else ''}} {noun if count == 1 else plural or noun + 's'}"
