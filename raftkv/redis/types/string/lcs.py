"""LCS: the longest common subsequence of two strings.

The usual algorithm fills a table of lengths. That takes one Python step for each pair of bytes: minutes for two strings
that Redis accepts. The method of Hyyro, which is used here, stores a row of the table as one large integer, and
computes a whole row with four operations. Bit j of a row is 0 if the length grows from column j to column j + 1.

To find the subsequence, the algorithm then walks back through the table. It only needs to know where the length grows,
so it needs nothing but these rows.

Two strings may have several longest common subsequences. Which one is found depends on the choices during the walk
back. They are the same as in Redis.
"""

from collections.abc import Iterator
from functools import cache
from typing import Final, NamedTuple

from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.commands.specs import Specs
from raftkv.compiled import has_compiled
from raftkv.redis.engine.database import Database
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import integer
from raftkv.redis.types.string.rope import STRING_BYTES_MAX
from raftkv.redis.types.string.value import string_at

command: Final = Specs("string", acl="string")

_TABLE_CELL_BYTES: Final = 4
"""The memory for one cell of the table in Redis. Redis limits the memory of the whole table."""

_FIRST_BYTES_MAX: Final = 256 * 1024
_SECOND_BYTES_MAX: Final = 4 * 1024 * 1024
"""raftkv has these two limits beside that of Redis, so that a read does not stop the member for long. Each byte of the
first string takes a Python step. Each byte of the second string takes one, too, unless the client wants only the
length.
"""

_NOT_STRINGS: Final = Error("ERR The specified keys must contain string values")
_LENGTH_AND_INDEXES: Final = Error("ERR If you want both the length and indexes, please just use IDX.")
_TOO_LARGE: Final = Error("ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")


class _Match(NamedTuple):
    """A run of equal bytes. `first` and `second`: (first position, last position) in the first and the second
    string."""

    first: tuple[int, int]
    second: tuple[int, int]
    length: int


@command("lcs", -3, "readonly", keys="RO access at 1 to 2", cost=costs.lcs, script_steps=10)
def lcs(db: Database, argv: list[bytes]) -> Reply:
    try:
        first, second = string_at(db, argv[1]) or b"", string_at(db, argv[2]) or b""
    except Refused:
        return _NOT_STRINGS
    options = _options(argv)
    table_bytes = (len(first) + 1) * (len(second) + 1) * _TABLE_CELL_BYTES
    if table_bytes > STRING_BYTES_MAX:
        return _TOO_LARGE
    if len(first) > _FIRST_BYTES_MAX or (len(second) > _SECOND_BYTES_MAX and b"LEN" not in options):
        raise Refused(_TOO_LARGE.text, is_limit=True)
    first, second = first[:], second[:]
    if b"LEN" in options:
        return _length_in(second, _table_rows(first, second))
    places = common_places(first, second)
    if b"IDX" not in options:
        return bytes([first[i] for i, _ in reversed(places)])
    length_min = options.get(b"MINMATCHLEN", 0)
    matches = [match for match in _matches(places) if match.length >= length_min]
    return {b"matches": [_reply(match, b"WITHMATCHLEN" in options) for match in matches], b"len": len(places)}


def _options(argv: list[bytes]) -> dict[bytes, int]:
    """Return option -> value; the value is 1 for an option that has none. Raises Refused."""
    options: dict[bytes, int] = {}
    rest = iter(argv[3:])
    for argument_ in rest:
        arg = argument_.upper()
        if arg in {b"IDX", b"LEN", b"WITHMATCHLEN"}:
            options[arg] = 1
        elif arg == b"MINMATCHLEN" and (number := next(rest, None)) is not None:
            options[arg] = integer(number)
        else:
            raise Refused(SYNTAX)
    if b"IDX" in options and b"LEN" in options:
        raise Refused(_LENGTH_AND_INDEXES)
    return options


def _table_rows(first: bytes, second: bytes) -> list[int]:
    """Return one row for each byte of `first`, after a row for the empty string."""
    full = (1 << len(second)) - 1
    backwards = second[::-1]
    where = {byte: int(backwards.translate(_ones_for(byte)), 2) for byte in set(first) if byte in second}
    table_row, rows = full, [full]
    for byte in first:
        if byte in where:
            common = table_row & where[byte]
            table_row = ((table_row + common) | (table_row - common)) & full
        rows.append(table_row)
    return rows


@cache
def _ones_for(byte: int) -> bytes:
    """Return the table that translates `byte` to the digit 1, and all other bytes to the digit 0."""
    return b"0" * byte + b"1" + b"0" * (255 - byte)


def _length_in(second: bytes, rows: list[int]) -> int:
    """Return how many bytes are common, according to the rows of the table."""
    return len(second) - rows[-1].bit_count()


@has_compiled
def common_places(first: bytes, second: bytes) -> list[tuple[int, int]]:
    """Return (position in `first`, position in `second`) for each common byte, the last one first."""
    rows = _table_rows(first, second)
    length, places = _length_in(second, rows), list[tuple[int, int]]()
    i, j, row_bytes = len(first) - 1, len(second) - 1, (len(second) + 7) // 8
    level = None
    while len(places) < length:
        if first[i] == second[j]:
            places.append((i, j))
            i, j, level = i - 1, j - 1, None
            continue
        if level is None:
            # To test a bit of a long integer, Python copies the integer. So each row is converted to bytes only once.
            level = rows[i + 1].to_bytes(row_bytes, "little")
        if level[j >> 3] >> (j & 7) & 1:
            j -= 1
        else:
            i, level = i - 1, None
    return places


def _matches(places: list[tuple[int, int]]) -> Iterator[_Match]:
    """Join neighbouring common bytes to matches."""
    start = 0
    for end in range(1, len(places) + 1):
        if end < len(places):
            (i, j), (before_i, before_j) = places[end], places[end - 1]
            if (i, j) == (before_i - 1, before_j - 1):
                continue
        (i_last, j_last), (i, j) = places[start], places[end - 1]
        yield _Match((i, i_last), (j, j_last), end - start)
        start = end


def _reply(match: _Match, with_length: bool) -> Reply:
    ranges: list[Reply] = [list(match.first), list(match.second)]
    return [*ranges, match.length] if with_length else ranges
