"""INCREX: a counter with limits and a time to live, as rate limits need it.

The reply has the new number, and what was really added. If the sum is outside the limits, nothing changes. With
SATURATE, the counter stops at the limit instead.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from raftkv.commands.numbers import INT64_MAX, INT64_MIN
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, Reply, SpelledDouble
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import EXPIRY_UNITS, deadline_from_options, integer, long_double
from raftkv.redis.math.long_double import LARGEST, Finite, LongDouble, add, exact, format_long_double, negated
from raftkv.redis.types.string.value import NUMBER_BYTES_MAX, string_for_write

command: Final = Specs("string", acl="string", version=11, in_redis=False)

_Options = dict[bytes, bytes]

_EXCLUSIVE: Final = ({b"BYINT", b"BYFLOAT"}, {b"PERSIST", *EXPIRY_UNITS}, {b"PERSIST", b"ENX"})
"""A line may have one option of each of these groups."""

_WITH_VALUE: Final = frozenset({b"BYINT", b"BYFLOAT", b"LBOUND", b"UBOUND", *EXPIRY_UNITS})
_WITHOUT_VALUE: Final = frozenset({b"SATURATE", b"PERSIST", b"ENX"})

_CROSSED_BOUNDS: Final = Error("ERR LBOUND can't be greater than UBOUND")


def _integer(options: _Options, option: bytes, default: int) -> int:
    return integer(options[option], _not(option, "an integer or out of range")) if option in options else default


def _float(options: _Options, option: bytes, default: Finite) -> LongDouble:
    return long_double(options[option], _not(option, "a valid float")) if option in options else default


def _not(option: bytes, what: str) -> Error:
    return Error(f"ERR {'Increment' if option.startswith(b'BY') else option.decode()} is not {what}")


def _read_options(argv: list[bytes]) -> _Options:
    """Return option -> value, as `extended_options` does. Here no option may be repeated. Raises Refused."""
    options: _Options = {}
    rest = iter(argv[2:])
    for arg in map(bytes.upper, rest):
        value = next(rest, None) if arg in _WITH_VALUE else b"" if arg in _WITHOUT_VALUE else None
        if value is None or arg in options or any(arg in group and group & options.keys() for group in _EXCLUSIVE):
            raise Refused(SYNTAX)
        options[arg] = value
        if arg == b"BYINT":  # Redis checks the increment before the arguments that follow it
            _integer(options, arg, 1)
        elif arg == b"BYFLOAT" and isinstance(_float(options, arg, LARGEST), float):
            raise Refused(Error("ERR BYFLOAT increment cannot be Infinity"))
    return options


@command("increx", -2, "write denyoom fast", keys="RW access update", script_steps=16)
def increx(db: Database, argv: list[bytes]) -> Reply:
    name, options = argv[1], _read_options(argv)
    add_to = (_adding_floats if b"BYFLOAT" in options else _adding_integers)(options)
    if b"ENX" in options and options.keys().isdisjoint(EXPIRY_UNITS):
        return Error("ERR ENX flag requires an expiration")
    deadline_ms = deadline_from_options(options, db.keyspace, "increx")
    before = string_for_write(db, name)
    text, reply = add_to(db, b"0" if before is None else before[:NUMBER_BYTES_MAX])
    if text is None:
        return reply
    if b"ENX" in options and name in db.expires:
        deadline_ms = None
    if deadline_ms is None or not db.keyspace.has_reached(deadline_ms):  # else a missing key does not change at all
        db.put(name, text)
    if deadline_ms is not None:
        db.expire_at(name, deadline_ms)
    elif b"PERSIST" in options:
        db.persist(name)
    return reply


_Adding = Callable[[Database, bytes], tuple[bytes | None, Reply]]
"""(database, the present string) -> (the new string, or None if nothing changes; the reply). Raises Refused."""


def _adding_integers(options: _Options) -> _Adding:
    low, high = _integer(options, b"LBOUND", INT64_MIN), _integer(options, b"UBOUND", INT64_MAX)
    if low > high:
        raise Refused(_CROSSED_BOUNDS)

    def add_to(_db: Database, text: bytes) -> tuple[bytes | None, Reply]:
        before = integer(text)
        total = before + _integer(options, b"BYINT", 1)
        after = min(max(total, low), high)
        if after != total and b"SATURATE" not in options:
            return None, [before, 0]
        if not INT64_MIN <= after - before <= INT64_MAX:
            raise Refused(Error("ERR applied increment would overflow"))
        return b"%d" % after, [after, after - before]

    return add_to


def _adding_floats(options: _Options) -> _Adding:
    low, high = _float(options, b"LBOUND", negated(LARGEST)), _float(options, b"UBOUND", LARGEST)
    if exact(low) > exact(high):
        raise Refused(_CROSSED_BOUNDS)

    def add_to(db: Database, text: bytes) -> tuple[bytes | None, Reply]:
        before, increment = long_double(text), long_double(options[b"BYFLOAT"])
        if isinstance(before, float):
            raise Refused(Error("ERR value cannot be Infinity"))
        total = add(before, increment) or (inf if exact(increment) > 0 else -inf)
        after = min(max(total, low, key=exact), high, key=exact)
        if (after is not total or isinstance(total, float)) and b"SATURATE" not in options:
            return None, [_spelled(db, before), SpelledDouble(b"0")]
        added = add(after, negated(before))
        if isinstance(after, float) or not isinstance(added, tuple):
            raise Refused(Error("ERR applied increment would be Infinity"))
        number = _spelled(db, after)
        return number.text, [number, _spelled(db, added)]

    return add_to


def _spelled(db: Database, number: Finite) -> SpelledDouble:
    text = format_long_double(number)
    costs.add_digits(db, text)
    return SpelledDouble(text)
