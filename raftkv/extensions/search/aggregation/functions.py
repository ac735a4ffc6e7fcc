"""The operators and functions of expressions. None of their arguments is null or a list."""

import calendar
import math
import operator
import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, Final, NamedTuple

from raftkv.extensions.search.aggregation.values import Value, as_number, as_text, number_or_none
from raftkv.extensions.search.commands.arguments import error

type Operand = float | bytes

SPLIT_ITEMS_MAX: Final = 1000
_FORMAT_ARGUMENTS_MAX: Final = 32
_FORMAT_BYTES_MAX: Final = 1024
_FORMATTED_BYTES_MAX: Final = 64 * 1024
_EPOCH: Final = datetime.fromtimestamp(0, UTC)
_is_time_format: Final = re.compile(rb"(?:[^%\0]|%[-_]?[A-Za-z%]){0,128}").fullmatch
"""It excludes field widths, which could make a result huge."""
_EARTH_RADIUS_M: Final = 6372797.560856
_EPOCH_YEAR: Final = 1970
_EPOCH_WEEKDAY: Final = 4
_DAY_S: Final = 86_400
_MEAN_MONTH_S: Final = 2_629_746


class Function(NamedTuple):
    compute: Callable[..., Value]
    arities: tuple[int, ...] = (1,)


def _numeric(compute: Callable[..., float]) -> Callable[..., float]:
    """An undefined result is nan, so that one row cannot fail the whole aggregation."""

    def call(*operands: Operand) -> float:
        try:
            return float(compute(*map(as_number, operands)))
        except ArithmeticError, ValueError:
            return math.nan

    return call


def _comparison(holds: Callable[[Any, Any], bool]) -> Callable[..., float]:
    def compare(left: Operand, right: Operand) -> float:
        if isinstance(left, bytes) and isinstance(right, bytes):
            return float(holds(left, right))
        numbers = number_or_none(left), number_or_none(right)
        return float(holds(as_text(left), as_text(right)) if None in numbers else holds(*numbers))

    return compare


def _start_of(month: int) -> int:
    """Months are counted from January 1970."""
    years, month_of_year = divmod(month, 12)
    return calendar.timegm((_EPOCH_YEAR + years, month_of_year + 1, 1, 0, 0, 0))


def _month_of(seconds: float) -> int:
    month = int(seconds // _MEAN_MONTH_S) + 1
    while _start_of(month) > seconds:
        month -= 1
    return month


def _days_since(month: int, seconds: float) -> float:
    return (seconds - _start_of(month)) // _DAY_S


def _rounded_down(step_s: int) -> Function:
    return Function(_numeric(lambda seconds: seconds // step_s * step_s))


def _recased(change: Callable[[str], str]) -> Function:
    return Function(
        lambda text: change(as_text(text).decode(errors="surrogateescape")).encode(errors="surrogateescape")
    )


def _split(text: Operand, separators: Operand = b",", stripped: Operand = b" ") -> Value:
    separators = as_text(separators) or b","
    first = separators[:1]
    unified = as_text(text).translate(bytes.maketrans(separators, first * len(separators)))
    if unified.count(first) >= SPLIT_ITEMS_MAX:
        raise error(f"split() can return at most {SPLIT_ITEMS_MAX} items")
    blanks = bytes(set(as_text(stripped)))
    items = (item.strip(blanks) for item in unified.split(first))
    return [item for item in items if item]


def _substring(value: Operand, offset: Operand, count: Operand) -> Value:
    """A negative offset counts from the end, and a negative count takes the rest."""
    start, length = as_number(offset), as_number(count)
    if not math.isfinite(start + length):
        return None
    rest = as_text(value)[int(start) :]
    return rest if length < 0 else rest[: int(length)]


def _format(template: Operand, *operands: Operand) -> Value:
    text, values = as_text(template), [as_text(operand) for operand in reversed(operands)]
    if len(text) > _FORMAT_BYTES_MAX or sum(map(len, values)) > _FORMATTED_BYTES_MAX:
        raise error(f"format() takes at most {_FORMAT_BYTES_MAX} bytes of format and {_FORMATTED_BYTES_MAX} of values")

    def substitute(specifier: re.Match[bytes]) -> bytes:
        if specifier[0] == b"%%":
            return b"%"
        if specifier[0] != b"%s" or not values:
            raise error("format() takes only %% and %s, and needs a value for each %s")
        return values.pop()

    return re.sub(rb"%.?", substitute, text)


def _format_time(seconds: Operand, template: Operand = b"%FT%TZ") -> Value:
    if not _is_time_format(as_text(template)):
        raise error("timefmt() takes a format of at most 128 characters, without field widths")
    try:
        return (_EPOCH + timedelta(seconds=as_number(seconds))).strftime(as_text(template).decode()).encode()
    except OverflowError, ValueError:
        return None


def _parse_time(text: Operand, template: Operand) -> Value:
    if not _is_time_format(as_text(template)) or len(as_text(text)) > _FORMAT_BYTES_MAX:
        return None
    expanded = as_text(template).replace(b"%F", b"%Y-%m-%d").replace(b"%T", b"%H:%M:%S")
    try:
        return float(calendar.timegm(datetime.strptime(as_text(text).decode(), expanded.decode()).utctimetuple()))
    except OverflowError, ValueError, re.error:
        return None


@_numeric
def _haversine_m(*degrees: float) -> float:
    longitude_1, latitude_1, longitude_2, latitude_2 = map(math.radians, degrees)
    north = math.sin((latitude_2 - latitude_1) / 2) ** 2
    east = math.sin((longitude_2 - longitude_1) / 2) ** 2 * math.cos(latitude_1) * math.cos(latitude_2)
    return round(2 * _EARTH_RADIUS_M * math.asin(math.sqrt(min(north + east, 1))), 2)


def _geodistance(*operands: Operand) -> float:
    coordinates: list[Operand] = []
    for operand in operands:
        coordinates += operand.replace(b",", b" ").split(maxsplit=1) if isinstance(operand, bytes) else [operand]
    if len(coordinates) != 4:
        raise error('geodistance() needs two points, each as "longitude,latitude" or as two numbers')
    return _haversine_m(*coordinates)


OPERATORS: Final[dict[bytes, Callable[..., float]]] = {
    b"==": _comparison(operator.eq),
    b"!=": _comparison(operator.ne),
    b"<": _comparison(operator.lt),
    b"<=": _comparison(operator.le),
    b">": _comparison(operator.gt),
    b">=": _comparison(operator.ge),
    b"+": _numeric(operator.add),
    b"-": _numeric(operator.sub),
    b"*": _numeric(operator.mul),
    b"/": _numeric(operator.truediv),
    b"%": _numeric(math.fmod),
    b"^": _numeric(math.pow),
}

FUNCTIONS: Final = {
    b"abs": Function(_numeric(abs)),
    b"ceil": Function(_numeric(math.ceil)),
    b"floor": Function(_numeric(math.floor)),
    b"sqrt": Function(_numeric(math.sqrt)),
    b"exp": Function(_numeric(math.exp)),
    b"log": Function(_numeric(math.log)),
    b"log2": Function(_numeric(math.log2)),
    b"to_number": Function(as_number),
    b"to_str": Function(as_text),
    b"lower": _recased(str.lower),
    b"upper": _recased(str.upper),
    b"strlen": Function(lambda text: float(len(as_text(text)))),
    b"startswith": Function(lambda text, prefix: float(as_text(text).startswith(as_text(prefix))), (2,)),
    b"contains": Function(lambda text, part: float(as_text(text).count(as_text(part))), (2,)),
    b"split": Function(_split, (1, 2, 3)),
    b"substr": Function(_substring, (3,)),
    b"format": Function(_format, tuple(range(1, _FORMAT_ARGUMENTS_MAX + 1))),
    b"timefmt": Function(_format_time, (1, 2)),
    b"parsetime": Function(_parse_time, (2,)),
    b"year": Function(_numeric(lambda seconds: _EPOCH_YEAR + _month_of(seconds) // 12)),
    b"monthofyear": Function(_numeric(lambda seconds: _month_of(seconds) % 12)),
    b"dayofyear": Function(_numeric(lambda seconds: _days_since(_month_of(seconds) // 12 * 12, seconds))),
    b"dayofmonth": Function(_numeric(lambda seconds: _days_since(_month_of(seconds), seconds) + 1)),
    b"dayofweek": Function(_numeric(lambda seconds: (seconds // _DAY_S + _EPOCH_WEEKDAY) % 7)),
    b"month": Function(_numeric(lambda seconds: _start_of(_month_of(seconds)))),
    b"day": _rounded_down(_DAY_S),
    b"hour": _rounded_down(3600),
    b"minute": _rounded_down(60),
    b"geodistance": Function(_geodistance, (2, 3, 4)),
}
