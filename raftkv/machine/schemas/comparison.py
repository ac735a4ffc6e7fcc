"""Checks that a type reads all data of a recorded shape, without dropping or reinterpreting any.

A type may gain fields with defaults, alternatives and choices. Everything else needs a declaration.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any, Final

import msgspec
from msgspec import inspect

from raftkv.errors import SchemaChanged
from raftkv.machine.schemas.declarations import removed_names
from raftkv.machine.schemas.layouts import ClassLayout, ClassType, alternatives_of, layout_of, parts_of
from raftkv.machine.schemas.schema import FieldShape, TypeShape
from raftkv.machine.schemas.shapes import RECURSIVE, encoded_default, shape_of, shown

_log: Final = logging.getLogger("raftkv.machine")
_collected: Final[ContextVar[list[str] | None]] = ContextVar("schema warnings", default=None)
_decode: Final = msgspec.msgpack.decode
_MIGRATE: Final = "undo this edit. To convert the data, declare a migration in a new version"


class Comparison:
    """Its methods raise SchemaChanged. `version`: that of the code that wrote the data."""

    def __init__(self, version: int) -> None:
        self._version = version
        self.changed: dict[type, TypeShape] = {}
        """The recorded shape of each class whose fields differ from it."""

    def check(self, recorded: TypeShape, info: inspect.Type, where: str) -> None:
        for shape in recorded.parts if recorded.kind == "union" else (recorded,):
            reader = next((each for each in alternatives_of(info) if _reads(each, shape)), None)
            if reader is None:
                raise SchemaChanged(f"{where} as {shown(recorded)}, not as {shown(shape_of(info))}", _MIGRATE)
            if isinstance(reader, ClassType) and shape != RECURSIVE:
                self.check_class(shape, layout_of(reader))
            for part, inner in zip(shape.parts, parts_of(reader), strict=True):
                self.check(part, inner, where)

    def check_class(self, recorded: TypeShape, layout: ClassLayout) -> None:
        owner, names = layout.cls.__name__, [each.name for each in recorded.fields]
        self.check_names(layout.cls, "field", names, layout.fields)
        if layout.is_array and list(layout.fields)[: len(names)] != names:
            raise SchemaChanged(f"the fields {', '.join(names)} of {owner} in this order", "add fields only at its end")
        for old in recorded.fields:
            if (field := layout.fields.get(old.name)) is not None:
                self.check(old.shape, field.type, f"{owner}.{field.name}")
                _check_default(old, field, f"{owner}.{field.name}")
        for name, field in layout.fields.items():
            if name in recorded.removed:
                raise SchemaChanged(f"an earlier field {owner}.{name}, since removed", "give the new one another name")
            if name not in names and field.required:
                raise SchemaChanged(f"no field {owner}.{name}", "give the new field a default")
        if list(layout.fields) != names:
            self.changed.setdefault(layout.cls, recorded)

    def check_names(self, cls: type, what: str, recorded: Collection[str], present: Collection[str]) -> None:
        removed = removed_names(cls)
        for name in recorded:
            if name in present:
                continue
            if name not in removed:
                raise undeclared(cls, what, name, [each for each in present if each not in recorded])
            if self._version < removed[name]:
                raise SchemaChanged(
                    f"version {self._version}, before the migration of {cls.__name__}.{name}",
                    f"run the code of version {removed[name]} first, and stop it cleanly",
                )


def undeclared(cls: type, what: str, name: str, added: Collection[str] = ()) -> SchemaChanged:
    return SchemaChanged(f"the {what} {cls.__name__}.{name}, which this code lacks", how_to_declare(cls, name, added))


def how_to_declare(cls: type, name: str, added: Collection[str] = ()) -> str:
    new_name = next(iter(added)) if len(added) == 1 else "NEW_NAME"
    return (
        f'put @raftkv.renamed("{name}", to="{new_name}") above the class {cls.__name__}, or, to drop it,'
        f' @raftkv.removed("{name}")'
    )


def warn_unrecorded(change: SchemaChanged) -> None:
    """Data without a recorded schema is not refused, because programs for earlier releases must keep running."""
    texts = _collected.get()
    if texts is None:
        _log.warning("%s", change)
    elif str(change) not in texts:
        texts.append(str(change))


@contextmanager
def collecting_warnings(texts: list[str]) -> Iterator[None]:
    """Append these warnings to `texts`, instead of logging them."""
    token = _collected.set(texts)
    try:
        yield
    finally:
        _collected.reset(token)


def _reads(info: inspect.Type, recorded: TypeShape) -> bool:
    """Compares only the outermost level."""
    if recorded == RECURSIVE:
        return isinstance(info, ClassType)
    own = shape_of(info)
    if recorded.kind == own.kind == "choice":
        return set(recorded.values) <= set(own.values)
    if recorded.kind == "choice":
        return all(type(_decode(each)).__name__ == own.kind for each in recorded.values)
    return (own.kind, own.values, len(own.parts)) == (recorded.kind, recorded.values, len(recorded.parts))


def _check_default(recorded: FieldShape, field: inspect.Field, where: str) -> None:
    """The default is the value of all data that is older than the field, and of a field that was never assigned."""
    old, new = recorded.default, encoded_default(field)
    if old is None or old == new or (old and new and _agree(_decode(old), _decode(new))):
        return
    default = f"the default {_decode(old)!r}" if old else "a default factory"
    raise SchemaChanged(
        f"{default} for {where}, which stored values may rely on",
        "keep that default, and assign the new value in a command or a migration",
    )


def _agree(old: Any, new: Any) -> bool:
    """A default may be an instance of a class that has gained or lost fields."""
    if isinstance(old, dict) and isinstance(new, dict):
        return all(_agree(old[name], new[name]) for name in old.keys() & new.keys())
    if isinstance(old, list) and isinstance(new, list):
        return len(old) == len(new) and all(map(_agree, old, new))
    return repr(old) == repr(new)
