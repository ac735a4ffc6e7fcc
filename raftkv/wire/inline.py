r"""Inline commands: a line that a person types in telnet or nc, split into arguments as a shell does it.

The rules are those of Redis:

- White space separates arguments.
- Double quotes know the escapes ``\n \r \t \b \a \xHH``. Any other character after a backslash stands for itself.
- Single quotes know only the escape ``\'``.
- A quote may begin in the middle of an argument. After its end there must be white space or the end of the line.

Each regular expression matches a whole piece of an argument, so the loop runs once for each piece, not for each byte.
"""

import re
from collections.abc import Iterator
from typing import Final

# Skipped between arguments. As in Redis, a vertical tab or a form feed does not end an argument without quotes.
_BLANKS: Final = re.compile(rb"[ \t\n\v\f\r]*")
_UNQUOTED: Final = re.compile(rb"[^ \t\n\r\"']+")
_DOUBLE_QUOTED: Final = re.compile(rb'"((?:[^"\\]|\\.)*)"(?=[ \t\n\v\f\r]|\Z)', re.DOTALL)
_SINGLE_QUOTED: Final = re.compile(rb"'((?:[^'\\]|\\'|\\(?!'))*)'(?=[ \t\n\v\f\r]|\Z)", re.DOTALL)
_ESCAPE: Final = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)
_ESCAPED: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


def split_arguments(line: bytes) -> list[bytes] | None:
    """The arguments of `line`, which has no line end. None if a quote is not closed."""
    argv: list[bytes] = []
    try:
        argv.extend(_iterate_arguments(line))
    except _Unbalanced:
        return None
    return argv


class _Unbalanced(Exception):
    """A quote is not closed."""


def _iterate_arguments(line: bytes) -> Iterator[bytes]:
    position = _skip_blanks(line, 0)
    while position < len(line):
        argument, position = _read_argument(line, position)
        yield argument
        position = _skip_blanks(line, position)


def _skip_blanks(line: bytes, position: int) -> int:
    match = _BLANKS.match(line, position)
    return match.end() if match else position


def _read_argument(line: bytes, position: int) -> tuple[bytes, int]:
    """Returns the argument at `position`, and where it ends."""
    pieces: list[bytes] = []
    while position < len(line):
        first = line[position : position + 1]
        if first == b'"':
            match = _DOUBLE_QUOTED.match(line, position)
            if match is None:
                raise _Unbalanced
            pieces.append(_ESCAPE.sub(_unescape, match[1]))
        elif first == b"'":
            match = _SINGLE_QUOTED.match(line, position)
            if match is None:
                raise _Unbalanced
            pieces.append(match[1].replace(b"\\'", b"'"))
        else:
            match = _UNQUOTED.match(line, position)
            if match is None:
                break
            pieces.append(match[0])
        position = match.end()
        if first in b"\"'":
            break
    return b"".join(pieces), position


def _unescape(match: re.Match[bytes]) -> bytes:
    if match[1] is not None:
        return bytes.fromhex(match[1].decode())
    return _ESCAPED.get(match[2], match[2])
