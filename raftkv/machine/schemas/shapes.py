"""Describes a Python type as a `TypeShape`. It has no class names, so classes can be renamed and moved.

The argument `changed` (`Comparison.changed`) has what the new shape inherits from the recorded one. Without it, the
shape is that of format 0.6, which has neither the names of enum members nor the results of factories.
"""

from typing import Final

import msgspec
from msgspec import inspect

from raftkv.machine.declared.decimals import encode
from raftkv.machine.schemas.codec import ClassChange, ClassChanges, Codec
from raftkv.machine.schemas.declarations import removed_names
from raftkv.machine.schemas.factories import has_constant_default
from raftkv.machine.schemas.layouts import ClassLayout, ClassType, bare, default_of, layout_of, parts_of
from raftkv.machine.schemas.schema import FieldShape, TypeShape

RECURSIVE: Final = TypeShape("enclosing class")
_SAME_ENCODING: Final = {"vartuple": "list", "bytearray": "bytes", "memoryview": "bytes"}


def shape_of(info: inspect.Type, changed: ClassChanges | None = None, enclosing: tuple[object, ...] = ()) -> TypeShape:
    info = bare(info)
    if isinstance(info, ClassType):
        return RECURSIVE if info.cls in enclosing else class_shape(layout_of(info), changed, (*enclosing, info.cls))
    if isinstance(info, inspect.LiteralType):
        return TypeShape("choice", values=tuple(sorted(map(encode, info.values))))
    if isinstance(info, inspect.EnumType):
        members = sorted(info.cls, key=encode)
        names = () if changed is None else tuple(each.name for each in members)
        return TypeShape("choice", values=tuple(map(encode, members)), names=names)
    kind = type(info).__name__.removesuffix("Type").lower()
    parts = [shape_of(each, changed, enclosing) for each in parts_of(info)]
    if isinstance(info, inspect.UnionType):
        parts.sort(key=encode)  # typing's caches can change the order
    return TypeShape(_SAME_ENCODING.get(kind, kind), tuple(parts))


def class_shape(
    layout: ClassLayout, changed: ClassChanges | None = None, enclosing: tuple[object, ...] = ()
) -> TypeShape:
    change = changed.get(layout.cls) if changed else None
    fields = []
    for name, each in layout.fields.items():
        inherited = change.defaults.get(name) if change else None
        default = inherited or encoded_default(each, None if changed is None else {})
        fields.append(FieldShape(name, shape_of(each.type, changed, enclosing), default))
    return TypeShape(
        "array-like class" if layout.is_array else "class",
        values=() if layout.tag is None else (encode(layout.tag),),
        fields=tuple(fields),
        removed=tuple(sorted(removed_names(layout.cls))),
        unused=(*change.lacking.values(), *change.unused.values()) if change else (),
        order=() if changed is None else _order_of(layout, change),
    )


def _order_of(layout: ClassLayout, change: ClassChange | None) -> tuple[str, ...]:
    """Return the value for `TypeShape.order`. It stays while the fields do, because members need not agree on it."""
    if change is not None and change.recorded.order and change.names == list(layout.fields):
        return change.recorded.order
    return () if layout.order == list(layout.fields) else tuple(layout.order)


def encoded_default(field: inspect.Field, changed: ClassChanges | None = None) -> bytes | None:
    """Return the value for `FieldShape.default`."""
    if field.required:
        return None
    is_literal = field.default_factory in (msgspec.NODEFAULT, list, dict)
    if not is_literal and (changed is None or not has_constant_default(field)):
        return b""
    try:
        return encode(Codec([field.type], changed).stored(default_of(field)))
    except TypeError, OverflowError:  # such as msgspec.UNSET
        return b""


def shown(shape: TypeShape) -> str:
    parts = [*map(shown, shape.parts), *(repr(msgspec.msgpack.decode(each)) for each in shape.values)]
    if shape.kind == "union":
        return " | ".join(parts)
    return f"{shape.kind}[{', '.join(parts)}]" if parts else shape.kind
