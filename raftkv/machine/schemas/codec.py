"""Converts between values and their stored form, which has the recorded fields under their stored names.

So members encode equal data identically, even if one of them has renamed, reordered or added a field. A new field is
left out while it has its default, until it is recorded. If the classes match the record, nothing is converted.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from itertools import cycle
from typing import Any, Final

import msgspec
from msgspec import inspect

from raftkv.machine.schemas.declarations import removed_names
from raftkv.machine.schemas.layouts import (
    ClassLayout,
    ClassType,
    alternatives_of,
    classes_in,
    default_of,
    layout_of,
    parts_of,
)
from raftkv.machine.schemas.schema import TypeShape

_SCALARS: Final = frozenset({bytes, str, int, float, bool, type(None)})


class Codec:
    def __init__(self, types: Iterable[inspect.Type], changed: Mapping[type, TypeShape] | None = None) -> None:
        """`changed`: see `Comparison.changed`. Raises DeclarationError."""
        self._classes = list(classes_in(*types))
        self._by_id = {id(each): layout_of(each) for each in self._classes}
        self._layouts = {each.cls: each for each in self._by_id.values()}
        self._changed = changed or {}
        has_renames = any(each.has_renames for each in self._layouts.values())
        self.converts_writes = has_renames or bool(self._changed)
        self.converts_reads = has_renames or any(map(_rejects_removed_fields, self._classes))
        self.on_dropped: Callable[[type, str], None] = lambda _cls, _name: None
        """Hears of each stored field that `loaded` drops without a declaration."""

    def stored(self, value: Any) -> Any:
        """Return what to encode in place of `value`."""
        if not self.converts_writes or type(value) in _SCALARS:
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
        if (recorded := self._changed.get(layout.cls)) is not None:
            fields = _as_recorded(fields, layout, recorded)
        if isinstance(value, msgspec.Struct) and value.__struct_config__.omit_defaults and not layout.is_array:
            fields = {name: each for name, each in fields.items() if not _is_omitted(each, layout.fields.get(name))}
        stored = {name: self.stored(each) for name, each in fields.items() if each is not msgspec.UNSET}
        return stored if layout.tag is None else dict([layout.tag]) | stored

    def loaded(self, data: Any, info: inspect.Type) -> Any:
        """Take data that was decoded without a type, and return it with the field names of `info`, which is one of
        this codec's types. Typed decoding does the same faster, unless `converts_reads`."""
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
        if layout.is_array:
            types = [each.type for each in layout.fields.values()]
            return [*tag.values(), *map(self.loaded, data[len(tag) :], types)]
        for name in data.keys() - layout.fields.keys() - tag.keys():
            if name not in removed_names(layout.cls):
                self.on_dropped(layout.cls, name)
        present = {name: field for name, field in layout.fields.items() if name in data}
        return tag | {field.encode_name: self.loaded(data[name], field.type) for name, field in present.items()}


def _as_recorded(fields: dict[str, Any], layout: ClassLayout, recorded: TypeShape) -> dict[str, Any]:
    known = {}
    for each in recorded.fields:
        if each.name in fields:
            known[each.name] = fields.pop(each.name)
        elif each.default:
            known[each.name] = msgspec.Raw(each.default)
    assigned = {name: value for name, value in fields.items() if not _is_default(value, layout.fields[name])}
    return known | (fields if assigned and layout.is_array else assigned)


def _is_default(value: Any, field: inspect.Field) -> bool:
    default = default_of(field)
    return bool(value == default) or repr(value) == repr(default)  # NaN differs from itself


def _is_omitted(value: Any, field: inspect.Field | None) -> bool:
    """The rule of msgspec's `omit_defaults`."""
    return field is None or value is field.default or (type(value) is field.default_factory and value in ([], {}))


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
