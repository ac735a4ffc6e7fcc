"""Makes up valid arguments, for error messages and for the conformance check, which must get past the parser."""

from typing import Any, Final

from msgspec import inspect

from raftkv.machine.schemas.layouts import ClassType, alternatives_of, layout_of, parts_of

_EXAMPLES: Final[dict[type[inspect.Type], tuple[Any, Any]]] = {
    inspect.StrType: ("a", "b"),
    inspect.BytesType: (b"a", b"b"),
    inspect.IntType: (1, 10),
    inspect.FloatType: (0.5, 20.0),
    inspect.BoolType: (True, False),
    inspect.DecimalType: ("19.99", "3"),
    inspect.DateTimeType: ("2030-01-31T09:30:00Z", "2001-07-01T00:00:00+02:00"),
    inspect.DateType: ("2030-01-31", "2001-07-01"),
    inspect.TimeType: ("09:30:00", "23:59:59"),
    inspect.TimeDeltaType: ("PT90S", "P1D"),
    inspect.UUIDType: ("6f1c2a9e-3b7d-4e58-9a40-c5d8e2f7b613", "00000000-0000-4000-8000-000000000001"),
    inspect.DictType: ({}, {}),
}


def examples_of(info: inspect.Type) -> list[Any]:
    """Return them as the data of JSON."""
    return [_example(info, which, ()) for which in (0, -1)]


def _example(info: inspect.Type, which: int, enclosing: tuple[type, ...]) -> Any:
    """Return a sample value of a type. None for a class inside itself."""
    info = alternatives_of(info)[which]
    if isinstance(info, inspect.EnumType):
        return list(info.cls)[which]
    if isinstance(info, inspect.LiteralType):
        return info.values[which]
    if isinstance(info, inspect.TupleType | inspect.CollectionType):
        items = [_example(each, which, enclosing) for each in parts_of(info)]
        return [] if items == [None] else items
    if isinstance(info, ClassType) and info.cls not in enclosing:
        layout = layout_of(info)
        fields = dict([layout.tag] if layout.tag else [])
        fields |= {name: _example(each.type, which, (*enclosing, info.cls)) for name, each in layout.fields.items()}
        return list(fields.values()) if layout.is_array else fields
    return _EXAMPLES.get(type(info), (None, None))[which]
