"""Checks and copies values that a command may have changed in any way: the mutable rows of a Map (`rows.py`)."""

import copy
import enum
from collections.abc import Callable, Collection
from operator import attrgetter
from typing import Any, Final

import msgspec

from raftkv.machine.declared.class_fields import annotations_in
from raftkv.machine.declared.decimals import encode
from raftkv.machine.declared.pydantic_models import is_model, model_fields
from raftkv.machine.declared.records import is_record
from raftkv.machine.declared.standard_types import (
    SCALAR_TYPES,
    cached_by_class,
    cached_properties,
    check_depth,
    field_names,
)

_LIKE_SCALARS: Final[tuple[Any, ...]] = (*SCALAR_TYPES, enum.Enum, bytearray, msgspec.UnsetType)


class RowCheck:
    """The check of the classes and attributes in the rows of one Map, whose values have the type `row_type`."""

    def __init__(self, row_type: Any) -> None:
        self.has_doubts = False
        """Whether a row had a class or an attribute that storing may drop (`losses.py`). Its reader resets it."""

        declared = {each for each in annotations_in(row_type) if isinstance(each, type)}
        self._certain = {list, tuple, dict, *(each for each in declared if declared.isdisjoint(each.__mro__[1:]))}
        """A subclass of another declared class may stand in the place of that one."""

        self._parts_getter = cached_by_class(self._new_parts_getter)

    def check(self, value: Any, depth: int = 0) -> None:
        """Raise TypeError or ValueError if the encoding could differ between members, or would lose a part."""
        parts = self._parts_getter(type(value))(value)
        if not SCALAR_TYPES.issuperset(map(type, parts)):
            check_depth(depth)
            for each in parts:
                kind = type(each)
                if kind not in SCALAR_TYPES and not (kind is list and SCALAR_TYPES.issuperset(map(type, each))):
                    self.check(each, depth + 1)

    def _new_parts_getter(self, cls: type) -> Callable[[Any], Collection[Any]]:
        if issubclass(cls, _LIKE_SCALARS):
            return lambda _: ()
        parts = self._parts_of(cls)

        def doubted(value: Any) -> Collection[Any]:
            self.has_doubts = True
            return parts(value)

        return parts if cls in self._certain else doubted

    def _parts_of(self, cls: type) -> Callable[[Any], Collection[Any]]:
        if issubclass(cls, list | tuple):
            return lambda items: items
        if issubclass(cls, dict):
            return lambda items: [*items, *items.values()]
        if issubclass(cls, set | frozenset):
            raise TypeError("the order of a set differs between members. Store sorted() of it")
        if not (hasattr(cls, "__dataclass_fields__") or issubclass(cls, msgspec.Struct)):
            raise TypeError(f"a {cls.__name__} is not the declared type")
        return self._fields_getter(cls)

    def _fields_getter(self, cls: type) -> Callable[[Any], Collection[Any]]:
        names = field_names(cls)
        fields = attrgetter(*names) if len(names) > 1 else lambda value: [getattr(value, name) for name in names]
        known = {*names, *cached_properties(cls)}

        def only_fields(value: Any) -> Collection[Any]:
            if not known.issuperset(value.__dict__):
                if not hasattr(cls, "__post_init__"):  # which may set its other attributes again
                    raise TypeError(f"{cls.__name__} has no field {min(vars(value).keys() - known)!r}")
                self.has_doubts = True
            return fields(value)

        return only_fields if cls.__dictoffset__ else fields


def check_same(given: Any, decoded: Any) -> None:
    """Raise ValueError if a round trip has changed more than the form, such as 1 to 1.0, or a tuple to a list."""
    if names := field_names(type(given)):
        fits = type(decoded) is type(given)
        pairs = [(getattr(given, name), getattr(decoded, name)) for name in names] if fits else []
        if is_record(type(given)):
            pairs = [pair for pair in pairs if pair[0] is not msgspec.UNSET]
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


def detached(value: Any, copies_models: bool, depth: int = 0) -> Any:
    """Return a copy that shares nothing with a row. Objects that cannot be in a row stay as they are."""
    kind = type(value)
    if kind in SCALAR_TYPES:
        return value
    names = field_names(kind) or (model_fields(kind) if copies_models else ())
    if not names and kind not in (list, dict) and not isinstance(value, tuple):
        return value
    check_depth(depth)
    if kind is dict:
        return {key: detached(each, copies_models, depth + 1) for key, each in value.items()}
    if not names:
        items = [detached(each, copies_models, depth + 1) for each in value]
        return kind._make(items) if hasattr(kind, "_make") else kind(items)
    record = copy.copy(value)
    put = msgspec.structs.force_setattr if isinstance(value, msgspec.Struct) else object.__setattr__
    for name in names:
        put(record, name, detached(getattr(value, name), copies_models, depth + 1))
    if copies_models and is_model(kind):
        record.model_fields_set.update(names)  # as in a durable effect after a restart
    return record
