"""Case conversion by Unicode 17, as in Python 3.15. Members with older Pythons must find the same words."""

from __future__ import annotations

import re
from typing import Final

_TO_LOWER: Final = {
    0xA7CB: 0x0264,
    0xA7DC: 0x019B,
    **{code: code + 1 for code in (0x1C89, 0xA7CC, 0xA7CE, 0xA7D2, 0xA7D4, 0xA7DA)},
    **{code: code + 32 for code in range(0x10D50, 0x10D66)},  # Garay
    **{code: code + 27 for code in range(0x16EA0, 0x16EB9)},  # Beria Erfe
}
"""The pairs that Python 3.11 lacks."""
_TO_UPPER: Final = {small: capital for capital, small in _TO_LOWER.items()}
_MAY_BE_MISSING: Final = re.compile(r"[\u019b\u0264\u1c89\u1c8a\ua7cb-\ua7dc\U00010d50-\U00016ed3]")
"""Searching is much faster than `translate`."""


def lower(text: str) -> str:
    return _translated(text, _TO_LOWER).lower()


def upper(text: str) -> str:
    return _translated(text, _TO_UPPER).upper()


def _translated(text: str, table: dict[int, int]) -> str:
    return text.translate(table) if not text.isascii() and _MAY_BE_MISSING.search(text) else text
