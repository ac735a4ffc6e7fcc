"""Splits texts into words and values into tags. Both are called terms.

A word ends at ASCII whitespace, control characters and punctuation other than `_`, unless a backslash precedes the
character. Long values are split piece by piece, so that the caller can pause. Invalid UTF-8 is kept as it is.
"""

import re
from collections.abc import Iterator
from operator import itemgetter
from typing import Final

from raftkv.extensions.search.model import Field

TERM_BYTES_MAX: Final = 4096
"""The longest term of a query."""

PIECE_BYTES = 2 * TERM_BYTES_MAX
"""A longer word of a document is split, and a longer tag is truncated."""

STOP_WORDS: Final = frozenset(
    b"a an and are as at be but by for if in into is it no not of on or such that the their then there these they this"
    b" to was will with".split()
)

WORD_CHARACTER: Final = r"[0-9A-Za-z_\x80-\xff]"

_ESCAPE: Final = re.compile(rb"\\(.)", re.DOTALL)
_WORD: Final = re.compile(rf"(?:{WORD_CHARACTER}++|\\.)+".encode(), re.DOTALL)
_SEPARATORS: Final = bytes(code for code in range(128) if not re.match(rf"{WORD_CHARACTER}|\\", chr(code)))
_TO_SPACES: Final = bytes.maketrans(_SEPARATORS, b" " * len(_SEPARATORS))


def decoded(text: bytes) -> str:
    return text.decode("utf-8", "surrogateescape")


def lowered(text: bytes) -> bytes:
    if text.isascii():
        return text.lower()
    # The lower case of a sigma depends on the next letter, which a prefix lacks.
    lower = decoded(text).lower().replace("\N{GREEK SMALL LETTER FINAL SIGMA}", "\N{GREEK SMALL LETTER SIGMA}")
    return lower.encode("utf-8", "surrogateescape")


def unescaped(text: bytes) -> bytes:
    return _ESCAPE.sub(itemgetter(1), text)


def words_of(text: bytes, stop_words: frozenset[bytes]) -> Iterator[list[bytes]]:
    """Yield the words of each piece, in lower case."""
    start = 0
    while start < len(text):
        piece = text[start : start + PIECE_BYTES]
        if start + PIECE_BYTES < len(text):
            last_separator = _ESCAPE.sub(b"__", piece).translate(_TO_SPACES).rfind(b" ")
            piece = piece[: last_separator + 1] or piece
        start += len(piece)
        if b"\\" in piece:
            words = [unescaped(word) for word in _WORD.findall(lowered(piece))]
        else:
            words = lowered(piece).translate(_TO_SPACES).split()
        yield [word for word in words if word not in stop_words]


def tags_of(value: bytes, separator: bytes) -> Iterator[list[bytes]]:
    """Yield the tags of each piece, not yet trimmed."""
    if not separator:
        yield [value[:PIECE_BYTES]]
        return
    unfinished = b""
    start = 0
    while start + PIECE_BYTES < len(value):
        *tags, unfinished = (unfinished + value[start : start + PIECE_BYTES]).split(separator)
        unfinished = unfinished[:PIECE_BYTES]
        start += PIECE_BYTES
        yield tags
    yield (unfinished + value[start:]).split(separator)


def indexed_tags(value: bytes, field: Field) -> Iterator[list[bytes]]:
    for piece in tags_of(value, field.separator):
        trimmed = map(bytes.strip, piece if field.case_sensitive else map(lowered, piece))
        yield list(trimmed if field.index_empty else filter(None, trimmed))
