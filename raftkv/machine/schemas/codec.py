"""Converts between values and their stored form, which has the recorded fields under their stored names.

So members encode equal data identically, even if one of them has renamed, reordered or added a field. A new field is
left out while it has its default, until it is recorded. Data that lacks a recorded field gets the recorded default.
If the classes match the record, nothing is converted.
"""

from collections.abc import Callable, Iterable, Mapping
from decimal import Decimal
from itertools import chain, count, cycle
from typing import Any, Final

import msgspec
from msgspec import inspect

from raftkv.errors import SchemaChanged
from raftkv.machine.declared.decimals import encode
from raftkv.machine.schemas.declarations import how_to_declare, removed_names
from raftkv.machine.schemas.layouts import (
    ClassLayout,
    ClassType,
    alternatives_of,
    classes_in,
    default_of,
    layout_of,
    parts_of,
)
from raftkv.machine.schemas.schema import FieldShape, TypeShape

SCALARS: Final = frozenset({bytes, str, int, float, bool, type(None)})


class FieldInUse(SchemaChanged):
    """A value has data in a recorded field that this code lacks. Other members may still have the field."""


class ClassChange(msgspec.Struct):
    """How a class differs from its recorded shape.

    defaults: the recorded ones that the class does not have. Empty bytes: unknown, so no value may lack the field.
    lacking: recorded fields that the class has dropped without a declaration. Values may hold only their defaults.
    unused: the same, after the record has dropped them, too.
    """

    recorded: TypeShape
    defaults: dict[str, bytes] = {}
    lacking: dict[str, FieldShape] = {}
    unused: dict[str, FieldShape] = {}

    @property
    def names(self) -> list[str]:
        return [each.name for each in self.recorded.fields]

    def has_order_of(self, layout: ClassLayout) -> bool:
        if self.recorded.order:
            return list(self.recorded.order) == layout.order
        return self.names == list(layout.fields)

    @property
    def depends_on_data(self) -> bool:
        return bool(self.lacking) or not all(self.defaults.values())


ClassChanges = Mapping[type, ClassChange]


class Codec:
    def __init__(self, types: Iterable[inspect.Type], changed: ClassChanges | None = None) -> None:
        """`changed`: see `Comparison.changed`. Raises DeclarationError."""
        self._classes = list(classes_in(*types))
        self._by_id = {id(each): layout_of(each) for each in self._classes}
        self._layouts = {each.cls: each for each in self._by_id.values()}
        self._changed = changed or {}
        has_renames = any(each.has_renames for each in self._layouts.values())
        changes = [(self._changed[cls], layout) for cls, layout in self._layouts.items() if cls in self._changed]
        self.converts_names = has_renames or any(map(_rejects_removed_fields, self._classes))
        self.converts_reads = self.converts_names or any(
            each.defaults or each.lacking or each.unused for each, _ in changes
        )
        self.converts_writes = has_renames or any(
            not each.has_order_of(layout) or _omits_defaults(layout) for each, layout in changes
        )
        self.on_loading: Callable[[dict[str, Any], ClassLayout], None] | None = None
        """Sees the stored fields of each instance in `loaded`."""

    def stored(self, value: Any) -> Any:
        """Return what to encode in place of `value`."""
        if not self.converts_writes or type(value) in SCALARS:
            return value
        if (layout := self._layouts.get(type(value))) is not None:
            fields = self.stored_fields(value, layout)
            return list(fields.values()) if layout.is_array else fields
        if isinstance(value, list | tuple):
            return [self.stored(each) for each in value]
        if isinstance(value, dict):
            return {key: self.stored(each) for key, each in value.items()}
        return self._stored_subclass(value)

    def _stored_subclass(self, value: Any) -> Any:
        """A field may hold an instance of a subclass of its declared class, which inherits the renames."""
        if not any(base in self._layouts for base in type(value).__mro__):
            return value
        self._layouts[type(value)] = layout_of(next(classes_in(inspect.type_info(type(value)))))
        return self.stored(value)

    def stored_fields(self, value: Any, layout: ClassLayout) -> dict[str, Any]:
        fields = {name: getattr(value, field.name) for name, field in layout.fields.items()}
        if (change := self._changed.get(layout.cls)) is not None:
            fields = _as_recorded(fields, layout, change)
        if _omits_defaults(layout):
            fields = {name: each for name, each in fields.items() if not self._is_omitted(each, name, layout)}
        stored = {name: self.stored(each) for name, each in fields.items() if each is not msgspec.UNSET}
        return stored if layout.tag is None else dict([layout.tag]) | stored

    def _is_omitted(self, value: Any, name: str, layout: ClassLayout) -> bool:
        """The rule of msgspec's `omit_defaults`, with the recorded default."""
        field, change = layout.fields.get(name), self._changed.get(layout.cls)
        if change is not None and name in change.defaults:
            return encode(self.stored(value)) == change.defaults[name]
        return field is None or value is field.default or (type(value) is field.default_factory and value in ([], {}))

    def loaded(self, data: Any, info: inspect.Type) -> Any:
        """Take data that was decoded without a type, and return it with the field names of `info`, which is one of
        this codec's types. Typed decoding does the same faster, unless `converts_reads`. Raises SchemaChanged."""
        if not isinstance(data, list | dict):
            return data
        for each in alternatives_of(info):
            if isinstance(each, ClassType):
                if _is_instance(data, layout := self._by_id[id(each)]):
                    return self.loaded_fields(data, layout)
            elif isinstance(each, inspect.DictType):
                if isinstance(data, dict):
                    return {key: self.loaded(item, each.value_type) for key, item in data.items()}
            elif isinstance(data, list) and (parts := parts_of(each)):
                return list(map(self.loaded, data, cycle(parts)))
        return data

    def loaded_fields(self, data: Any, layout: ClassLayout) -> Any:
        tag = dict([layout.tag] if layout.tag else [])
        change = self._changed.get(layout.cls)
        if layout.is_array:
            names = [*layout.fields, *((*change.lacking, *change.unused) if change else ())]
            data = dict(zip(chain(names, map(str, count(len(names)))), data[len(tag) :], strict=False))
        if self.on_loading is not None:
            self.on_loading(data, layout)
        if change is not None:
            check_dropped(data, layout.cls, change)
        fields = {}
        for name, field in layout.fields.items():
            if name in data:
                fields[field.encode_name] = self.loaded(data[name], field.type)
            elif change is not None and name in change.defaults:
                fields[field.encode_name] = self._loaded_default(change.defaults[name], field, layout.cls)
            elif change is not None and change.defaults and layout.is_array:  # a later field needs its position
                fields[field.encode_name] = default_of(field)
        return [*tag.values(), *fields.values()] if layout.is_array else tag | fields

    def _loaded_default(self, default: bytes, field: inspect.Field, cls: type) -> Any:
        if not default:
            raise SchemaChanged(
                f"another default for {cls.__name__}.{field.name}, which stored values rely on", "keep that default"
            )
        on_loading, self.on_loading = self.on_loading, None  # a default may be older than the recorded shape
        try:
            return self.loaded(msgspec.msgpack.decode(default), field.type)
        finally:
            self.on_loading = on_loading


def check_dropped(data: dict[str, Any], cls: type, change: ClassChange) -> None:
    for name, field in chain(change.lacking.items(), change.unused.items()):
        if name in data and not _is_encoded(data[name], field.default or b""):
            raise (FieldInUse if name in change.lacking else SchemaChanged)(
                f"values in the field {cls.__name__}.{name}, which this code lacks",
                f"keep the field, or {how_to_declare(cls, name)}",
            )


def _is_encoded(data: Any, default: bytes) -> bool:
    """A float field may hold its default 0 as 0.0."""
    return encode(data) == default or (type(data) in (int, float) and data == msgspec.msgpack.decode(default))


def _as_recorded(fields: dict[str, Any], layout: ClassLayout, change: ClassChange) -> dict[str, Any]:
    known = {}
    for each in change.recorded.fields:
        if each.name in fields:
            known[each.name] = fields.pop(each.name)
        elif default := change.lacking.get(each.name, each).default:
            known[each.name] = msgspec.Raw(default)
    if change.recorded.order:
        known = {name: known[name] for name in change.recorded.order if name in known}
    assigned = {name: value for name, value in fields.items() if not _is_default(value, layout.fields[name])}
    return known | (fields if assigned and layout.is_array else assigned)


def _is_default(value: Any, field: inspect.Field) -> bool:
    default = default_of(field)
    if isinstance(value, Decimal) and isinstance(default, Decimal):  # 0.00 equals 0
        return value.as_tuple() == default.as_tuple()
    return bool(value == default) or repr(value) == repr(default)  # NaN differs from itself


def _omits_defaults(layout: ClassLayout) -> bool:
    return issubclass(layout.cls, msgspec.Struct) and layout.cls.__struct_config__.omit_defaults and not layout.is_array


def _rejects_removed_fields(info: ClassType) -> bool:
    return (
        isinstance(info, inspect.StructType) and info.forbid_unknown_fields and bool(removed_names(layout_of(info).cls))
    )


def _is_instance(data: Any, layout: ClassLayout) -> bool:
    if layout.is_array != isinstance(data, list):
        return False
    if layout.tag is None:
        return True
    field, tag = layout.tag
    return bool(data[:1] == [tag] if layout.is_array else data.get(field) == tag)
