"""Describes a Python type as a `TypeShape`. It has no class names, so classes can be renamed and moved."""

from __future__ import annotations

from typing import Final

import msgspec
from msgspec import inspect

from raftkv.machine.schemas.codec import Codec
from raftkv.machine.schemas.declarations import removed_names
from raftkv.machine.schemas.layouts import ClassLayout, ClassType, bare, default_of, layout_of, parts_of
from raftkv.machine.schemas.schema import FieldShape, TypeShape

RECURSIVE: Final = TypeShape("enclosing class")
_SAME_ENCODING: Final = {"vartuple": "list", "bytearray": "bytes", "memoryview": "bytes"}
_encode: Final = msgspec.msgpack.encode


def shape_of(info: inspect.Type, enclosing: tuple[object, ...] = ()) -> TypeShape:
    info = bare(info)
    if isinstance(info, ClassType):
        return RECURSIVE if info.cls in enclosing else class_shape(layout_of(info), (*enclosing, info.cls))
    if isinstance(info, inspect.EnumType | inspect.LiteralType):
        choices = list(info.cls if isinstance(info, inspect.EnumType) else info.values)
        return TypeShape("choice", values=tuple(sorted(map(_encode, choices))))
    kind = type(info).__name__.removesuffix("Type").lower()
    parts = [shape_of(each, enclosing) for each in parts_of(info)]
    if isinstance(info, inspect.UnionType):
        parts.sort(key=_encode)  # typing's caches can change the order
    return TypeShape(_SAME_ENCODING.get(kind, kind), tuple(parts))


def class_shape(layout: ClassLayout, enclosing: tuple[object, ...] = ()) -> TypeShape:
    fields = [
        FieldShape(name, shape_of(each.type, enclosing), encoded_default(each)) for name, each in layout.fields.items()
    ]
    return TypeShape(
        "array-like class" if layout.is_array else "class",
        values=() if layout.tag is None else (_encode(layout.tag),),
        fields=tuple(fields),
        removed=tuple(sorted(removed_names(layout.cls))),
    )


def encoded_default(field: inspect.Field) -> bytes | None:
    """See `FieldShape.default`. A user's factory is not called, because its result may vary."""
    if field.required:
        return None
    if field.default_factory not in (msgspec.NODEFAULT, list, dict):
        return b""
    try:
        return _encode(Codec([field.type]).stored(default_of(field)))
    except (TypeError, OverflowError):  # such as msgspec.UNSET
        return b""


def shown(shape: TypeShape) -> str:
    parts = [*map(shown, shape.parts), *(repr(msgspec.msgpack.decode(each)) for each in shape.values)]
    if shape.kind == "union":
        return " | ".join(parts)
    return f"{shape.kind}[{', '.join(parts)}]" if parts else shape.kind
