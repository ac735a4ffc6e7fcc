"""The types of Python's standard library that values, arguments and replies can have, in machines and extensions.

msgspec defines their forms, so these depend neither on the locale nor on the version of Python. An enum stands for its
value. The others are text: RFC 3339 for dates and times, and ISO 8601 for durations.
See docs/decisions/state-machines.md#two-apis.
"""

import dataclasses
import functools
from collections.abc import Callable, Iterator, Sequence
from datetime import UTC, date, datetime, time, timedelta
from decimal import Decimal
from typing import Any, Final
from uuid import UUID

import msgspec
from msgspec import inspect

from raftkv.machine.schemas.layouts import types_in

TEXT_TYPES: Final[dict[type[inspect.Type], type]] = {
    inspect.DecimalType: Decimal,
    inspect.DateTimeType: datetime,
    inspect.DateType: date,
    inspect.TimeType: time,
    inspect.TimeDeltaType: timedelta,
    inspect.UUIDType: UUID,
}
STANDARD_TYPES: Final = (*TEXT_TYPES, inspect.EnumType, inspect.NamedTupleType, inspect.DataclassType)
SCALAR_TYPES: Final = frozenset({bytes, str, int, float, bool, type(None), *TEXT_TYPES.values()})

DEPTH_MAX: Final = 64
"""A list that contains itself would otherwise raise RecursionError on every member."""

_MINUTE: Final = timedelta(minutes=1)


def cached_by_class[R](function: Callable[[type], R]) -> Callable[[type], R]:
    """mypy does not know that a class is hashable."""
    return functools.cache(function)


@functools.cache
def contains(annotation: Any, *kinds: type[inspect.Type]) -> bool:
    return any(isinstance(each, kinds) for each in types_in(inspect.type_info(annotation)))


def as_text(value: Any) -> str:
    """Return the text form of an instance of `TEXT_TYPES`. Raises ValueError."""
    if isinstance(value, Decimal):
        return str(value).replace("e", "E")  # the decimal context chooses the letter
    if getattr(value, "tzinfo", None) not in (None, UTC):
        check_offsets(value, is_text=True)
    return str(msgspec.to_builtins(value))


def check_offsets(value: Any, *, is_text: bool = False) -> None:
    """Raise ValueError if encoding would drop or round a time zone. MessagePack holds a datetime as a timestamp."""
    for each in scalars_in(value):
        if (isinstance(each, time) or (is_text and isinstance(each, datetime))) and each.tzinfo is not None:
            offset = each.utcoffset()
            if offset is None or offset % _MINUTE:
                raise ValueError(f"{each!r} needs a UTC offset of whole minutes, or no time zone")


def check_sortable(key: Any, what: str) -> None:
    """Raise ValueError if `key` cannot be compared with all other keys of its type."""
    for each in scalars_in(key):
        if isinstance(each, Decimal) and each.is_nan():
            raise ValueError(f"{what} must not be NaN")
        if isinstance(each, datetime) and each.tzinfo is None:
            raise ValueError(f"{what} needs a time zone, such as datetime.UTC")
        if isinstance(each, time) and each.tzinfo is not None:
            raise ValueError(f"{what} must be a time without a time zone")


@cached_by_class
def field_names(cls: type) -> Sequence[str]:
    """Return the field names of a dataclass or a Struct. Empty for any other class."""
    if dataclasses.is_dataclass(cls):
        return tuple(field.name for field in dataclasses.fields(cls))
    return getattr(cls, "__struct_fields__", ())


@cached_by_class
def cached_properties(cls: type) -> frozenset[str]:
    members = {name: each for base in reversed(cls.__mro__) for name, each in vars(base).items()}
    return frozenset(name for name, each in members.items() if isinstance(each, functools.cached_property))


def check_depth(depth: int) -> None:
    if depth >= DEPTH_MAX:
        raise ValueError(f"it contains itself, or has more than {DEPTH_MAX} levels")


def scalars_in(value: Any) -> Iterator[Any]:
    if isinstance(value, tuple | list | dict):
        for each in value.items() if isinstance(value, dict) else value:
            yield from scalars_in(each)
    elif names := field_names(type(value)):
        for name in names:
            yield from scalars_in(getattr(value, name, None))
    else:
        yield value


def require_encodable(info: inspect.Type) -> None:
    """Raise TypeError if a part of this type has no deterministic encoding."""
    for each in types_in(info):
        if isinstance(each, inspect.SetType | inspect.FrozenSetType):
            raise TypeError("the order of a set differs between members. Use a list, or the keys of a dict")
        if isinstance(each, inspect.CustomType):
            raise TypeError(f"MessagePack has no {each.cls.__name__}. Use another type")
