"""Warns of what storing a value drops, such as an undeclared attribute, a subclass, or the behavior of a Counter.

The write goes on, because existing programs may rely on these conversions, and their entries must replay.

The check compares the *outline* of a value with that of its decoded copy. An outline is plain data, so this calls no
method of the user, such as `__eq__`. It takes several times as long as storing. So a member checks a sample, and only
`EveryValue` checks all.
"""

from __future__ import annotations

import enum
import logging
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from datetime import UTC, datetime
from functools import partial
from itertools import chain, islice, repeat
from types import MemberDescriptorType
from typing import Any, Final, NamedTuple

import msgspec

from raftkv.machine.declared.pydantic_models import model_fields
from raftkv.machine.declared.standard_types import (
    DEPTH_MAX,
    SCALAR_TYPES,
    cached_by_class,
    cached_properties,
    field_names,
)

FIRST_VALUES: Final = 100
SAMPLE_INTERVAL: Final = 1999
"""A member checks the first values of each place, and then one in this many: a prime, so that workloads with a period
cannot evade it."""

SAMPLE_ITEMS_MAX: Final = 32
"""Of a collection in a sampled value, so that a large one causes no pause. Each inner level has a quarter as many."""

ATTRIBUTE_PARTS_MAX: Final = 1000
"""An attribute that is no field may refer to the whole program."""

WARNINGS_MAX: Final = 1000
"""The names of attributes may come from data."""

_ONE_INTERVAL: Final = (False,) * (SAMPLE_INTERVAL - 1) + (True,)
_CONVERTIBLE: Final = frozenset({bool, int, float, str, bytes, bytearray, list, tuple, dict, msgspec.UnsetType})
"""A value of these classes loses nothing by getting the declared type."""

_log: Final = logging.getLogger("raftkv.machine")
_every_value: Final[ContextVar[EveryValue | None]] = ContextVar("every value", default=None)


class EveryValue:
    """The full check of one harness, conformance check or member of `raftkv dev`."""

    def __init__(self) -> None:
        self.warnings: set[str] = set()

    @contextmanager
    def checked(self) -> Iterator[None]:
        token = _every_value.set(self)
        try:
            yield
        finally:
            _every_value.reset(token)


checks_every_value: Final[Callable[[], object]] = _every_value.get


class Outline(NamedTuple):
    """An object at one moment. scalar: its value, or the number of its items. items: the first ones. Those of a
    dict alternate with its keys. attributes: see `_summary`."""

    cls: type
    scalar: Any = None
    items: tuple[Outline, ...] = ()
    fields: dict[str, Outline] = {}
    attributes: dict[str, list[Any]] = {}


class LossCheck:
    """The check of one place, such as the values of a Map. No method raises."""

    is_due: Callable[[], object]
    """Counts a value, and returns whether to check it. Every write calls it, so it consists of built-in functions."""

    def __init__(self, place: str, items_max: int | None = SAMPLE_ITEMS_MAX) -> None:
        self._items_max = items_max
        self._place = place
        self._warnings: set[str] = set()
        self.check_next_values()

    def __reduce__(self) -> tuple[Any, ...]:
        """Let a test copy its machine. From Python 3.14 on, these iterators cannot be copied."""
        return LossCheck, (self._place, self._items_max)

    def check_next_values(self) -> None:
        later = chain.from_iterable(repeat(_ONE_INTERVAL))
        is_in_sample = chain(repeat(True, FIRST_VALUES), later)
        self.is_due = partial(next, map(_every_value.get, is_in_sample))  # the argument of `get` is its default

    def outline_of(self, value: Any) -> Outline | None:
        """Return None if there is none, for example at the end of the stack."""
        with suppress(Exception):
            return _outline(value, (), None if checks_every_value() else self._items_max)
        return None

    def compare(self, given: Any, decoded: Any) -> None:
        self.compare_with(given, lambda: self.outline_of(decoded))

    def compare_with(self, given: Any, decoded: Callable[[], Outline | None]) -> None:
        with suppress(Exception):
            before, after = self.outline_of(given), decoded()
            for loss in _losses(before, after, "") if before and after else ():
                warn_once(f"Storing {self._place} {loss}", self._warnings)


def warn_once(text: str, given: set[str]) -> None:
    """Log a warning unless it is among those `given`. A full check has its own set, because it makes many machines."""
    every_value = _every_value.get()
    warnings = given if every_value is None else every_value.warnings
    if text not in warnings and len(warnings) < WARNINGS_MAX:
        warnings.add(text)
        _log.warning("%s", text)


# ---- outlines


def _outline(value: Any, enclosing: tuple[int, ...], items_max: int | None) -> Outline:
    cls = type(value)
    if cls in SCALAR_TYPES:
        return Outline(cls, value)
    if issubclass(cls, enum.Enum):
        return Outline(cls, id(value))
    if len(enclosing) == DEPTH_MAX:
        return Outline(cls)
    enclosing = (*enclosing, id(value))
    others = _attributes_of(value)
    fields = {name: _outline(others.pop(name), enclosing, items_max) for name in _fields_of(cls) if name in others}
    size, first_items = _items_of(value, items_max)
    first_items = list(first_items)
    if not checks_every_value() and SCALAR_TYPES.issuperset(map(type, first_items)):
        del first_items[SAMPLE_ITEMS_MAX:]
    items = tuple(_outline(each, enclosing, items_max and max(1, items_max // 4)) for each in first_items)
    return Outline(cls, size, items, fields, {name: _summary(each, enclosing) for name, each in others.items()})


def _summary(value: Any, enclosing: tuple[int, ...]) -> list[Any]:
    """Return the scalars and sizes in any object, breadth first. Equal objects have equal summaries."""
    summary: list[Any] = []
    pending = deque([value])
    while pending and len(summary) < ATTRIBUTE_PARTS_MAX:
        cls = type(part := pending.popleft())
        if cls in SCALAR_TYPES or cls is bytearray:
            summary.append(bytes(part) if cls is bytearray else part if part == part else "NaN")
        elif cls in (set, frozenset):
            is_comparable = len(part) <= ATTRIBUTE_PARTS_MAX and SCALAR_TYPES.issuperset(map(type, part))
            summary.append(set(part) if is_comparable else len(part))
        elif issubclass(cls, enum.Enum | type | logging.Logger):
            summary.append(id(part))
        elif id(part) not in enclosing:
            size, items = _items_of(part, ATTRIBUTE_PARTS_MAX)
            summary.append((list if cls is tuple else cls, size))
            pending += chain(items, *sorted(_attributes_of(part).items()))
    return summary


def _items_of(value: Any, count_max: int | None) -> tuple[int, Iterable[Any]]:
    """Return the size of a collection, and its first items. Other objects have none."""
    if issubclass(type(value), dict):
        return dict.__len__(value), chain.from_iterable(islice(dict.items(value), count_max))
    bases: tuple[Any, ...] = (list, tuple, deque)
    for base in bases:
        if issubclass(type(value), base):
            return base.__len__(value), islice(base.__iter__(value), count_max)
    return 0, ()


def _attributes_of(value: Any) -> dict[str, Any]:
    cls = type(value)
    attributes = dict(object.__getattribute__(value, "__dict__")) if cls.__dictoffset__ else {}
    for slot in _slots_of(cls):
        with suppress(AttributeError):
            attributes[slot.__name__] = slot.__get__(value)
    ignored = cached_properties(cls)
    return {name: each for name, each in attributes.items() if name not in ignored and not name.startswith("__")}


@cached_by_class
def _slots_of(cls: type) -> list[MemberDescriptorType]:
    return [each for base in cls.__mro__ for each in vars(base).values() if type(each) is MemberDescriptorType]


@cached_by_class
def _fields_of(cls: type) -> Iterable[str]:
    return field_names(cls) or model_fields(cls)


# ---- differences


def _losses(given: Outline, decoded: Outline, where: str) -> Iterator[str]:
    """Describe each loss with names only. `where`: the innermost field, such as " in Cart.items"."""
    name, declared = given.cls.__name__, decoded.cls.__name__
    if given.cls is not decoded.cls and given.cls not in _CONVERTIBLE:
        lost = ", ".join(each for each in (*given.fields, *given.attributes) if each not in decoded.fields)
        yield (
            f"turns the {name}{where} into a plain {declared}, and drops its {f'fields ({lost}) and ' if lost else ''}"
            f"behavior. {_instead_of(given.cls, declared)}"
        )
        return
    fields = given.fields
    if given.cls is dict and decoded.fields:
        fields = _by_key(given)
        if fields.keys() - {*decoded.fields, *_encoded_names(decoded.cls)}:
            yield f"drops the keys of the dict{where} that are no fields of {declared}. Declare them, or leave them out"
    elif given.cls is decoded.cls is dict and given.scalar > decoded.scalar:
        yield f"drops keys of the dict{where}. Store only keys that its type declares, and that __post_init__ keeps"
    elif _has_changed(given, decoded):
        yield f"changes the {name}{where}. Give it the declared type, and do not overwrite it in __post_init__"
    else:
        for pair in _item_pairs(given, decoded):
            yield from _losses(*pair, where)
    if given.cls is datetime and given.scalar.tzinfo is not None and not _is_utc(given.scalar):
        yield f"drops the time zone of the datetime{where}. Store astimezone(UTC) of it, and the zone's name if needed"
    for field in filter(decoded.fields.__contains__, fields):
        yield from _losses(fields[field], decoded.fields[field], f" in {declared}.{field}")
    for attribute, summary in given.attributes.items():
        if summary != decoded.attributes.get(attribute):
            yield f"drops the attribute {name}.{attribute}. Declare it as a field, or compute it in a property"


def _item_pairs(given: Outline, decoded: Outline) -> Iterable[tuple[Outline, Outline]]:
    """Pair the items by position, or by their text keys, which a typed dict sorts."""
    if given.cls is decoded.cls is dict and all(key.cls is str for key in (*given.items[::2], *decoded.items[::2])):
        after = _by_key(decoded)
        return [(each, after[key]) for key, each in _by_key(given).items() if key in after]
    return zip(given.items, decoded.items, strict=False)


def _by_key(of_dict: Outline) -> dict[Any, Outline]:
    return {key.scalar: each for key, each in zip(of_dict.items[::2], of_dict.items[1::2], strict=True)}


def _instead_of(cls: type, declared: str) -> str:
    if issubclass(cls, set | frozenset):
        return "Its order differs between members, so store sorted() of it"
    if issubclass(cls, dict | list):
        return f"Store a plain {declared}, and build the {cls.__name__} from it in each command"
    if _fields_of(cls):
        return f"Declare the type as {cls.__name__}, or give {declared} a field that tells the kind"
    return f"Declare the type as {cls.__name__}, or convert the value to {declared} first"


def _encoded_names(cls: Any) -> tuple[Any, ...]:
    return (*cls.__struct_encode_fields__, cls.__struct_config__.tag_field) if issubclass(cls, msgspec.Struct) else ()


def _has_changed(given: Outline, decoded: Outline) -> bool:
    if given.cls is not decoded.cls and (given.cls, decoded.cls) != (int, float):
        return len(given.items) > len(decoded.items) + len(decoded.fields)
    before, after = given.scalar, decoded.scalar
    if given.cls is datetime and before.tzinfo is not after.tzinfo:
        return False
    return bool(before != after and before == before)  # NaN differs from itself


def _is_utc(moment: datetime) -> bool:
    return moment.tzinfo is UTC or moment.tzname() == "UTC"
