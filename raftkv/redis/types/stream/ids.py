"""How commands name entries of streams."""

import re
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import (
    Error,
)
from raftkv.redis.handlers.arguments import integer
from raftkv.redis.types.stream.node import ID_MAX, SEQUENCE_BITS, SEQUENCE_MAX

_INVALID_ID: Final = Error("ERR Invalid stream ID specified as stream command argument")
_SHORT_ID_LENGTH: Final = 19
"""Both parts of such an ID fit into 64 bits."""

_ID_LENGTH_MAX: Final = 127
_is_digits: Final = re.compile(rb"[+-]?[0-9]+").fullmatch


def parse_id(text: bytes, sequence: int = 0, *, takes_ends: bool = False) -> int:
    """Return an ID. `sequence`: its second part if the text has only the first. `takes_ends`: whether "-" and "+" mean
    the lowest and the highest ID. Raises Refused."""
    if takes_ends and text in (b"-", b"+"):
        return 0 if text == b"-" else ID_MAX
    time, dash, rest = text.partition(b"-")
    if len(text) > _ID_LENGTH_MAX:
        raise Refused(_INVALID_ID)
    if len(text) <= _SHORT_ID_LENGTH and time.isdigit() and (rest.isdigit() or not dash):  # hot: XACK has many IDs
        return int(time) << SEQUENCE_BITS | (int(rest) if dash else sequence)
    return _unsigned(time) << SEQUENCE_BITS | (_unsigned(rest) if dash else sequence)


def _unsigned(text: bytes) -> int:
    """Return an integer of 64 bits without a sign. Like Redis, this takes leading zeros, and negative numbers that have
    them, because Redis then uses a function of C."""
    number = parse_integer(text)
    if number is None and _is_digits(text):
        number = int(text)
        if -SEQUENCE_MAX <= number < 0:
            number += 1 << SEQUENCE_BITS
    if number is None or not 0 <= number <= SEQUENCE_MAX:
        raise Refused(_INVALID_ID)
    return number


def parse_interval(start: bytes, end: bytes) -> tuple[int, int]:
    """Return the lowest and the highest ID of a range. A limit that begins with "(" does not belong to it."""
    low = parse_id(start.removeprefix(b"("), takes_ends=not start.startswith(b"("))
    if start.startswith(b"("):
        if low == ID_MAX:
            raise Refused(Error("ERR invalid start ID for the interval"))
        low += 1
    high = parse_id(end.removeprefix(b"("), SEQUENCE_MAX, takes_ends=not end.startswith(b"("))
    if end.startswith(b"("):
        if high == 0:
            raise Refused(Error("ERR invalid end ID for the interval"))
        high -= 1
    return low, high


def counted_ids(argv: list[bytes], at: int, bad_count: Error, too_few: Error) -> list[bytes]:
    """Return the IDs of ``IDS count id ...``, which begins at `at`. Raises Refused."""
    count = integer(argv[at + 1], bad_count)
    if count < 1:
        raise Refused(bad_count)
    if count > len(argv) - at - 2:
        raise Refused(too_few)
    return argv[at + 2 : at + 2 + count]
