"""Read the arguments of commands, as strictly as Redis does.

All functions raise Refused with the error text of Redis. What counts as a number is in raftkv/commands/numbers.py.
"""

from collections.abc import Callable, Iterator
from functools import lru_cache
from typing import Final

from raftkv.commands import refusals
from raftkv.commands.numbers import INT64_MAX, INT64_MIN, parse_integer
from raftkv.commands.refusals import NOT_A_FLOAT, NOT_AN_INTEGER, NOT_POSITIVE, SYNTAX, Refused, invalid_expire_time
from raftkv.commands.replies import Error, wrong_arity
from raftkv.compiled import has_compiled
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.deadlines import RELATIVE_MS_MIN
from raftkv.redis.engine.versions import VALKEY_9_2_OPTIONS_SINCE
from raftkv.redis.math.double import parse_double
from raftkv.redis.math.long_double import LongDouble, parse_long_double

EXPIRY_UNITS: Final = {b"EX": (1000, True), b"PX": (1, True), b"EXAT": (1000, False), b"PXAT": (1, False)}
"""Option -> (milliseconds in one unit, whether the time counts from now). EXAT and PXAT count from 1970."""

COMPARISONS: Final = frozenset({b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE"})
"""The conditions of SET and DELEX that look at the present string (comparing.py)."""

SET_OPTIONS: Final = frozenset({b"NX", b"XX", b"GET", b"KEEPTTL", *EXPIRY_UNITS, *COMPARISONS})

NAMES_ONLY: Final = {b"NOVALUES": b"HSCAN", b"NOSCORES": b"ZSCAN"}
"""Option that leaves all but the names out of a page -> the command that has it."""

_CONDITIONS: Final = COMPARISONS | {b"NX", b"XX"}
_WITH_VALUE: Final = COMPARISONS.union(EXPIRY_UNITS)
NO_COUNT: Final = Error("ERR count should be greater than 0")
_NO_NEW_EXPIRY: Final = frozenset({b"KEEPTTL", b"PERSIST"})
_EXCLUDED_BY: Final[dict[bytes, frozenset[bytes]]] = {
    **{arg: _CONDITIONS - {arg} for arg in _CONDITIONS},
    b"GET": frozenset(),
    **{arg: frozenset(EXPIRY_UNITS) for arg in _NO_NEW_EXPIRY},
    **{unit: (frozenset(EXPIRY_UNITS) | _NO_NEW_EXPIRY) - {unit} for unit in EXPIRY_UNITS},
}
"""Option of SET or GETEX -> the options that cannot be used together with it."""


@has_compiled
def integer(text: bytes, refusal: Error = NOT_AN_INTEGER) -> int:
    """Return a 64-bit integer. Raises Refused(refusal) for anything else."""
    number = parse_integer(text)
    if number is None:
        raise Refused(refusal)
    return number


def at_least(lowest: int, text: bytes, refusal: Error = NOT_POSITIVE) -> int:
    """Return a 64-bit integer from `lowest` on. Raises Refused(refusal) for anything else."""
    number = parse_integer(text)
    if number is None or number < lowest:
        raise Refused(refusal)
    return number


def double(text: bytes, refusal: Error = NOT_A_FLOAT) -> float:
    number = parse_double(text)
    if number is None:
        raise Refused(refusal)
    return number


def long_double(text: bytes, refusal: Error = NOT_A_FLOAT) -> LongDouble:
    number = parse_long_double(text)
    if number is None:
        raise Refused(refusal)
    return number


def signed_count(text: bytes) -> int:
    """Return a 64-bit integer other than -2**63: its positive value must fit into 64 bits, too."""
    number = integer(text)
    if number == INT64_MIN:
        raise Refused(Error(f"ERR value is out of range, value must between {-INT64_MAX} and {INT64_MAX}"))
    return number


def integer32(text: bytes, refusal: Error | None = None) -> int:
    """Return a 32-bit integer. Without `refusal`, the error tells whether the text is no integer or out of range."""
    number = integer(text, refusal or NOT_AN_INTEGER)
    if not -(2**31) <= number < 2**31:
        raise Refused(refusal or Error(f"ERR value is out of range, value must between {-(2**31)} and {2**31 - 1}"))
    return number


def database_number(text: bytes, databases: int) -> int:
    """Return the number of an existing database."""
    number = integer32(text)
    if not 0 <= number < databases:
        raise Refused(refusals.DATABASE_OUT_OF_RANGE)
    return number


def index_range(start: int, stop: int, length: int) -> tuple[int, int]:
    """Convert ``start stop`` of a command to (first, end). `stop` is part of the range, and `end` is not. Negative
    numbers count from the last element. An empty range is (0, 0)."""
    first = start if start >= 0 else max(0, start + length)
    end = stop + length + 1 if stop < 0 else stop + 1 if stop < length else length
    return (first, end) if first < end else (0, 0)


def option_pairs(args: list[bytes], *allowed: bytes) -> Iterator[tuple[bytes, bytes]]:
    """Yield (option in upper case, its value), one at a time, so that the client hears of its first mistake."""
    for at in range(0, len(args), 2):
        option = args[at].upper()
        if option not in allowed or at + 1 == len(args):
            raise Refused(SYNTAX)
        yield option, args[at + 1]


def asks_for_names(args: list[bytes]) -> bool:
    """Whether the options of a scan have one of `NAMES_ONLY`. All options before it have one value."""
    return any(arg.upper() in NAMES_ONLY for arg in args[::2])


def random_options(argv: list[bytes], option: bytes) -> tuple[int, bool]:
    """Read ``count [option]`` of HRANDFIELD and ZRANDMEMBER. Return the count, and whether the option is there."""
    count, has_option = signed_count(argv[2]), len(argv) > 3
    if len(argv) > 4 or (has_option and argv[3].upper() != option):
        raise Refused(SYNTAX)
    if has_option and abs(count) > INT64_MAX // 2:
        raise Refused(refusals.OUT_OF_RANGE)
    return count, has_option


def has_last_option(keyspace: Keyspace, argv: list[bytes], option: bytes) -> bool:
    """Check the only option of MOVE or SISMEMBER, which follows two arguments. `argv` has more than these."""
    if keyspace.is_before(VALKEY_9_2_OPTIONS_SINCE):
        raise Refused(wrong_arity(argv[0].lower().decode()))
    if len(argv) > 4 or argv[3].upper() != option:
        raise Refused(SYNTAX)
    return True


def multi_pop_options(args: list[bytes], low_end: bytes, high_end: bytes) -> tuple[list[bytes], bool, int]:
    """Read ``numkeys key [key ...] low_end|high_end [COUNT count]`` of LMPOP and ZMPOP. Return the keys, whether the
    low end is meant, and how many elements to remove."""
    count = at_least(1, args[0], refusals.NO_KEYS)
    names, rest = args[1 : 1 + count], args[1 + count :]
    if not rest or (end := rest[0].upper()) not in (low_end, high_end):
        raise Refused(SYNTAX)
    if len(rest) == 1:
        return names, end == low_end, 1
    if len(rest) != 3 or rest[1].upper() != b"COUNT":
        raise Refused(SYNTAX)
    return names, end == low_end, at_least(1, rest[2], NO_COUNT)


_REMEMBERED: Final = 1024
_REMEMBERED_BYTES_MAX: Final = 512
"""So many results are remembered, each for arguments of at most so many bytes together."""


def remembering[T](read: Callable[[list[bytes]], T]) -> Callable[[list[bytes]], T]:
    """Let a function remember its last results, because many clients send the same options again and again. The caller
    must not change a result."""
    known = lru_cache(_REMEMBERED)(lambda args: read(list(args)))
    return lambda args: known(tuple(args)) if sum(map(len, args)) <= _REMEMBERED_BYTES_MAX else read(args)


def extended_options(argv: list[bytes], start: int, allowed: frozenset[bytes]) -> dict[bytes, bytes]:
    """Read the options of SET, MSETEX and GETEX from argv[start:].

    Return option -> value; the value is b"" for an option that has none. If an option is repeated, its last value
    counts. Options that exclude each other are a syntax error.
    """
    options: dict[bytes, bytes] = {}
    rest = iter(argv[start:])
    for argument in rest:
        arg = argument.upper()
        if arg not in allowed or not _EXCLUDED_BY[arg].isdisjoint(options):
            raise Refused(SYNTAX)
        value = next(rest, None) if arg in _WITH_VALUE else b""
        if value is None:
            raise Refused(SYNTAX)
        options[arg] = value
    return options


def deadline_from_options(options: dict[bytes, bytes], keyspace: Keyspace, name: str) -> int | None:
    """Return the deadline that EX, PX, EXAT or PXAT gives; None without any of them. `name`: the command, for the error
    text."""
    for unit in EXPIRY_UNITS:
        if unit in options:
            return deadline(options[unit], unit, keyspace, name)
    return None


def deadline(text: bytes, unit: bytes, keyspace: Keyspace, name: str, lowest_ms: int = 1) -> int:
    """Convert a number in `unit` to a deadline (raftkv/redis/engine/deadlines.py). Refuses a number below
    `lowest_ms`, and a time that does not fit into 64 bits. `name`: the command, for the error text."""
    unit_ms, counts_from_now = EXPIRY_UNITS[unit]
    amount_ms = integer(text) * unit_ms
    deadline_ms = amount_ms + (keyspace.log_time_ms if counts_from_now else -keyspace.date_ahead_ms)
    if amount_ms < lowest_ms or deadline_ms + keyspace.date_ahead_ms > INT64_MAX:
        raise Refused(invalid_expire_time(name))
    if amount_ms < 0:
        return max(deadline_ms, RELATIVE_MS_MIN)  # it must not look like an absolute one
    return deadline_ms if counts_from_now else keyspace.deadline_at(amount_ms)
