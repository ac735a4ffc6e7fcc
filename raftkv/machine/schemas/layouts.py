"""The fields of a user's class, in one form for Structs, dataclasses, named tuples and typed dicts."""

from collections.abc import Iterator
from typing import Any, NamedTuple

import msgspec
from msgspec import inspect

from raftkv.machine.schemas.declarations import check_declarations, stored_name

ClassType = inspect.StructType | inspect.DataclassType | inspect.NamedTupleType | inspect.TypedDictType


class ClassLayout(NamedTuple):
    """The fields of one class, and how they are stored.

    fields: by stored name. is_array: the values are stored by position. tag: (field, value) of a tagged Struct.
    """

    cls: type
    fields: dict[str, inspect.Field]
    is_array: bool = False
    tag: tuple[str, Any] | None = None

    @property
    def has_renames(self) -> bool:
        return any(name != field.encode_name for name, field in self.fields.items())

    @property
    def order(self) -> list[str]:
        """The stored names as msgspec encodes them. In a dataclass with `kw_only`, a required field may follow an
        optional one, but `fields` has the required ones first."""
        positions = {name: at for at, name in enumerate(getattr(self.cls, "__dataclass_fields__", ()))}
        return sorted(self.fields, key=lambda name: positions.get(self.fields[name].name, 0))


def layout_of(info: ClassType) -> ClassLayout:
    """Return the layout of a class, with its renames applied. Raises DeclarationError."""
    cls = getattr(info.cls, "__origin__", info.cls)  # of a generic class
    check_declarations(cls, [each.name for each in info.fields])
    fields = {}
    for field in info.fields:
        name = stored_name(cls, field.name)
        fields[field.encode_name if name == field.name else name] = field
    if isinstance(info, inspect.StructType):
        return ClassLayout(cls, fields, info.array_like, None if info.tag_field is None else (info.tag_field, info.tag))
    return ClassLayout(cls, fields, isinstance(info, inspect.NamedTupleType))


def default_of(field: inspect.Field) -> Any:
    return field.default if field.default_factory is msgspec.NODEFAULT else field.default_factory()


def bare(info: inspect.Type) -> inspect.Type:
    """Return the type inside `Annotated`."""
    return info.type if isinstance(info, inspect.Metadata) else info


def alternatives_of(info: inspect.Type) -> tuple[inspect.Type, ...]:
    info = bare(info)
    return tuple(map(bare, info.types)) if isinstance(info, inspect.UnionType) else (info,)


def parts_of(info: inspect.Type) -> tuple[inspect.Type, ...]:
    """Return the types directly inside a union or a container, as in `TypeShape.parts`."""
    match info:
        case inspect.UnionType():
            return info.types
        case inspect.TupleType():
            return info.item_types
        case inspect.CollectionType():
            return (info.item_type,)
        case inspect.DictType():
            return info.key_type, info.value_type
    return ()


def types_in(*infos: inspect.Type) -> Iterator[inspect.Type]:
    """Yield these types, and those at all their levels."""
    pending, seen = list(infos), set()
    while pending:
        info = bare(pending.pop())
        if id(info) not in seen:
            seen.add(id(info))
            pending += [each.type for each in info.fields] if isinstance(info, ClassType) else parts_of(info)
            yield info


def classes_in(*infos: inspect.Type) -> Iterator[ClassType]:
    return (each for each in types_in(*infos) if isinstance(each, ClassType))
