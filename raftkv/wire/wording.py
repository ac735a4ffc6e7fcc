"""Numbers in messages."""

from __future__ import annotations


def counted(count: int, noun: str, plural: str = "") -> str:
    """Return "1 key" or "2 keys". `plural` is for nouns that do not just get an s."""
    return f"{count} {noun if count == 1 else plural or noun + 's'}"
