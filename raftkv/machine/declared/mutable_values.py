"""Checks and copies values that a command may have changed in any way: the mutable rows of a Map (`rows.py`).

Each function limits its depth. A list that contains itself would otherwise raise RecursionError on every member.
"""

from __future__ import annotations

import copy
import enum
import functools
from collections.abc import Callable, Collection
from operator import attrgetter
from typing import Any, Final

import msgspec

from raftkv.machine.declared.decimals import encode
from raftkv.machine.declared.standard_types import TEXT_TYPES, cached_by_class, field_names

DEPTH_MAX: Final = 64

_SCALARS: Final = frozenset({bytes, str, int, float, bool, type(None), *TEXT_TYPES.values()})
_LIKE_SCALARS: Final[tuple[Any, ...]] = (*_SCALARS, enum.Enum, bytearray, msgspec.UnsetType)


def check_unambiguous(value: Any, depth: int = 0) -> None:
    """Raise TypeError or ValueError if the encoding of `value` could differ between members, or would lose a part."""
    parts = _parts_getter(type(value))(value)
    if not _SCALARS.issuperset(map(type, parts)):
        _check_depth(depth)
        for each in parts:
            if type(each) not in _SCALARS:
                check_unambiguous(each, depth + 1)


@cached_by_class
def _parts_getter(cls: type) -> Callable[[Any], Collection[Any]]:
    if issubclass(cls, _LIKE_SCALARS):
        return lambda _: ()
    if issubclass(cls, list | tuple):
        return lambda items: items
    if issubclass(cls, dict):
        return lambda items: [*items, *items.values()]
    if issubclass(cls, set | frozenset):
        raise TypeError("the order of a set differs between members. Store sorted() of it")
    if not (hasattr(cls, "__dataclass_fields__") or issubclass(cls, msgspec.Struct)):
        raise TypeError(f"a {cls.__name__} is not a type of the state")
    names = field_names(cls)
    fields = attrgetter(*names) if len(names) > 1 else lambda value: [getattr(value, name) for name in names]
    if not cls.__dictoffset__ or hasattr(cls, "__post_init__"):  # which sets its other attributes again
        return fields
    known = {*names, *(name for name in dir(cls) if isinstance(getattr(cls, name, None), functools.cached_property))}

    def only_fields(value: Any) -> Collection[Any]:
        if not known.issuperset(vars(value)):
            raise TypeError(f"{cls.__name__} has no field {min(vars(value).keys() - known)!r}")
        return fields(value)

    return only_fields


def check_same(given: Any, decoded: Any) -> None:
    """Raise ValueError if a round trip has changed more than the form, such as 1 to 1.0, or a tuple to a list."""
    if names := field_names(type(given)):
        fits = type(decoded) is type(given)
        pairs = [(getattr(given, name), getattr(decoded, name)) for name in names] if fits else []
    elif isinstance(given, list | tuple):
        fits = isinstance(decoded, list | tuple) and len(decoded) == len(given)
        pairs = [*zip(given, decoded, strict=True)] if fits else []
    elif isinstance(given, dict):
        fits = isinstance(decoded, dict) and len(decoded) == len(given)
        pairs = [*zip(given.items(), decoded.items(), strict=True)] if fits else []
    else:
        fits, pairs = encode(given) == encode(decoded) or given == decoded, []
    if not fits:
        raise ValueError(f"{given!r:.100} would be read as {decoded!r:.100}")
    for pair in pairs:
        check_same(*pair)


def detached(value: Any, depth: int = 0) -> Any:
    """Return a copy that shares nothing with a row. Objects that cannot be in a row stay as they are."""
    kind, names = type(value), field_names(type(value))
    if not names and kind not in (list, dict) and not isinstance(value, tuple):
        return value
    _check_depth(depth)
    if kind is dict:
        return {key: detached(each, depth + 1) for key, each in value.items()}
    if not names:
        items = [detached(each, depth + 1) for each in value]
        return kind._make(items) if hasattr(kind, "_make") else kind(items)
    record = copy.copy(value)
    put = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
    for name in names:
        put(record, name, detached(getattr(value, name), depth + 1))
    return record


def _check_depth(depth: int) -> None:
    if depth == DEPTH_MAX:
        raise ValueError(f"it contains itself, or has more than {DEPTH_MAX} levels")
