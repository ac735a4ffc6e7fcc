"""Checks that a type reads all data of a recorded shape, without dropping or reinterpreting any.

A type may gain fields with defaults, alternatives and choices, and may change its defaults. It may lose a field that
holds no data, which the codec checks in each value. Everything else needs a declaration.
"""

import enum
import logging
from collections.abc import Collection, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

import msgspec
from msgspec import inspect

from raftkv.errors import SchemaChanged
from raftkv.machine.schemas.codec import ClassChange
from raftkv.machine.schemas.declarations import how_to_declare, removed_names
from raftkv.machine.schemas.factories import has_constant_default
from raftkv.machine.schemas.layouts import ClassLayout, ClassType, alternatives_of, layout_of, parts_of
from raftkv.machine.schemas.schema import FieldShape, TypeShape
from raftkv.machine.schemas.shapes import RECURSIVE, encoded_default, shape_of, shown

_log: Final = logging.getLogger("raftkv.machine")
_collected: Final[ContextVar[list[str] | None]] = ContextVar("schema warnings", default=None)
_decode: Final = msgspec.msgpack.decode
_MIGRATE: Final = "undo this edit. To convert the data, declare a migration in a new version"
_ADD_AN_EFFECT: Final = (
    "undo this edit, because a migration cannot convert pending effects. Add a new effect that takes a new type, and"
    " remove the old effect with @raftkv.removed when none of its calls is pending"
)


class Comparison:
    """Its methods raise SchemaChanged.

    version: that of the code that wrote the shape. Check the shapes of several versions in ascending order.
    may_drop_unused: whether somebody will check that a lacking field holds no data.
    checks_factories: whether a new field needs a deterministic default.
    is_of_effect: whether the types are those of the arguments of a durable effect.
    """

    def __init__(
        self, version: int, *, may_drop_unused: bool = False, checks_factories: bool = True, is_of_effect: bool = False
    ) -> None:
        self.version = version
        self._how_to_retype = _ADD_AN_EFFECT if is_of_effect else _MIGRATE
        self._may_drop_unused = may_drop_unused
        self._checks_factories = checks_factories
        self._first_defaults: dict[tuple[type, str], tuple[int, bytes]] = {}
        self.changed: dict[type, ClassChange] = {}
        """The classes that differ from their recorded shapes."""

    def check(self, recorded: TypeShape, info: inspect.Type, where: str) -> None:
        for shape in recorded.parts if recorded.kind == "union" else (recorded,):
            if shape.kind == "custom" and any(isinstance(each, ClassType) for each in alternatives_of(info)):
                continue  # a model in an effect's argument, which formats before 0.9 cannot store
            reader = next((each for each in alternatives_of(info) if _reads(each, shape)), None)
            if reader is None:
                raise SchemaChanged(
                    f"{where} as {shown(recorded)}, not as {shown(shape_of(info))}", self._how_to_retype
                )
            if isinstance(reader, ClassType) and shape != RECURSIVE:
                self.check_class(shape, layout_of(reader))
            if isinstance(reader, inspect.EnumType):
                _check_members(shape, reader.cls)
            for part, inner in zip(shape.parts, parts_of(reader), strict=True):
                self.check(part, inner, where)

    def check_class(self, recorded: TypeShape, layout: ClassLayout) -> None:
        owner, names = layout.cls.__name__, [each.name for each in recorded.fields]
        added = {name: field for name, field in layout.fields.items() if name not in names}
        lacking, unused = _undeclared(recorded.fields, layout), _undeclared(recorded.unused, layout)
        # Together with a new field, a lacking one is probably renamed.
        may_drop = self._may_drop_unused and not added and all(each.default for each in lacking.values())
        self.check_names(layout.cls, "field", names, [*layout.fields, *(lacking if may_drop else ())])
        order = [*names, *(each.name for each in recorded.unused)]
        if layout.is_array and [*layout.fields, *lacking, *unused][: len(order)] != order:
            raise SchemaChanged(
                f"the fields {', '.join(order)} of {owner} in this order", "keep them, and add fields only at its end"
            )
        defaults = {}
        for old in recorded.fields:
            if (field := layout.fields.get(old.name)) is not None:
                self.check(old.shape, field.type, f"{owner}.{field.name}")
                if (default := self._other_default(old, field, layout.cls)) is not None:
                    defaults[old.name] = default
        for name, field in added.items():
            self._check_added(recorded, name, field, f"{owner}.{name}")
        if list(layout.fields) != names or defaults or unused or recorded.order:
            change = self.changed.setdefault(layout.cls, ClassChange(recorded))
            change.defaults |= defaults
            change.lacking |= lacking
            change.unused |= unused

    def _check_added(self, recorded: TypeShape, name: str, field: inspect.Field, where: str) -> None:
        earlier = next((each for each in recorded.unused if each.name == name), None)
        differs = earlier and earlier != FieldShape(name, shape_of(field.type, {}), encoded_default(field, {}))
        if name in recorded.removed or differs:
            raise SchemaChanged(f"an earlier field {where}, since removed", "give the new one another name")
        if field.required:
            raise SchemaChanged(f"no field {where}", "give the new field a default")
        if self._checks_factories and not has_constant_default(field):
            raise SchemaChanged(
                f"no field {where}, whose default factory would give old values another result at each start",
                "give the new field a constant default, such as None",
            )

    def _other_default(self, recorded: FieldShape, field: inspect.Field, cls: type) -> bytes | None:
        """Return the default for stored values that lack the field, unless it is the field's own."""
        if recorded.default is None:
            return None
        where = f"{cls.__name__}.{field.name}"
        version, default = self._first_defaults.setdefault((cls, recorded.name), (self.version, recorded.default))
        if version == self.version and default != recorded.default:
            raise SchemaChanged(f"two classes that have different defaults for {where}", "keep both classes")
        own = encoded_default(field, self.changed if default else None)
        if default and own == b"" and field.default_factory is msgspec.NODEFAULT:  # unset would read as the default
            raise SchemaChanged(f"the default {_decode(default)!r} for {where}", "keep that default")
        return None if own == default else default

    def check_names(self, cls: type, what: str, recorded: Collection[str], present: Collection[str]) -> None:
        removed = removed_names(cls)
        for name in recorded:
            if name in present:
                continue
            if name not in removed:
                raise undeclared(cls, what, name, [each for each in present if each not in recorded])
            if self.version < removed[name]:
                raise SchemaChanged(
                    f"version {self.version}, before the migration of {cls.__name__}.{name}",
                    f"run the code of version {removed[name]} first, and stop it cleanly",
                )


def undeclared(cls: type, what: str, name: str, added: Collection[str] = ()) -> SchemaChanged:
    return SchemaChanged(f"the {what} {cls.__name__}.{name}, which this code lacks", how_to_declare(cls, name, added))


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


def _undeclared(fields: tuple[FieldShape, ...], layout: ClassLayout) -> dict[str, FieldShape]:
    declared = {*layout.fields, *removed_names(layout.cls)}
    return {each.name: each for each in fields if each.name not in declared}


def _check_members(recorded: TypeShape, cls: type[enum.Enum]) -> None:
    """A name that is gone was renamed, because its value still exists."""
    values = dict(zip(recorded.names, map(_decode, recorded.values), strict=False))
    moved = [name for name, member in cls.__members__.items() if values.get(name, member.value) != member.value]
    if moved:
        raise SchemaChanged(
            ", ".join(f"{cls.__name__}.{name} = {values[name]!r}" for name in moved) + ", which this code changes",
            "keep these values. With auto(), add new members at the end",
        )
