"""Checks data against a recorded shape. Data that fits can be read by any code that has this shape, without a loss."""

from datetime import datetime
from typing import Any, Final

from msgspec.msgpack import decode

from raftkv.machine.declared.decimals import encode
from raftkv.machine.schemas.schema import FieldShape, TypeShape

_CLASSES_OF_KIND: Final[dict[str, tuple[type, ...]]] = {
    "none": (type(None),),
    "bool": (bool,),
    "int": (int,),
    "float": (float,),
    "bytes": (bytes,),
    "datetime": (datetime, str),
    **dict.fromkeys(("str", "date", "time", "timedelta", "uuid", "decimal"), (str,)),
}


def fits(data: Any, shape: TypeShape) -> bool:
    """`data` was decoded without a type."""
    parts = shape.parts
    match shape.kind:
        case "union":
            return any(fits(data, each) for each in parts)
        case "choice":
            return encode(data) in shape.values
        case "list" | "set" | "frozenset":
            return type(data) is list and all(fits(each, parts[0]) for each in data)
        case "tuple":
            return type(data) is list and len(data) == len(parts) and all(map(fits, data, parts, strict=True))
        case "dict":
            return type(data) is dict and all(fits(key, parts[0]) and fits(data[key], parts[1]) for key in data)
        case "class":
            tag = dict(map(decode, shape.values))
            if type(data) is not dict or any(data.get(name) != value for name, value in tag.items()):
                return False
            return _fields_fit({name: each for name, each in data.items() if name not in tag}, shape.fields)
        case "array-like class":
            tags = [decode(each)[1] for each in shape.values]
            if type(data) is not list or data[: len(tags)] != tags or len(data) > len(tags) + len(shape.fields):
                return False
            names = (each.name for each in shape.fields)
            return _fields_fit(dict(zip(names, data[len(tags) :], strict=False)), shape.fields)
    # Only the argument of an effect can have another kind, such as "any".
    return shape.kind not in _CLASSES_OF_KIND or type(data) in _CLASSES_OF_KIND[shape.kind]


def _fields_fit(data: dict[str, Any], fields: tuple[FieldShape, ...]) -> bool:
    if data.keys() - {each.name for each in fields}:
        return False
    return all(_field_fits(data[each.name], each) if each.name in data else each.default is not None for each in fields)


def _field_fits(data: Any, field: FieldShape) -> bool:
    """The default of a float field may be an int."""
    return fits(data, field.shape) or encode(data) == field.default
