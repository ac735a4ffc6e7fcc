"""Numbers in messages."""

from __future__ import annotations


def counted(count: int, noun: str) -> str:
    """Return "1 key" or "2 keys"."""
    return f"{count} {noun}{'' if count == 1 else 's'}"
