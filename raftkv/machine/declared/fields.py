"""Find the state of a declared machine in the annotations of its class: the fields, their types and their first values.

The annotations of all base classes count, including mixins that are not machines themselves. If two bases have the same
field, Python's method resolution order decides whose type and first value are used. `Final` and `ClassVar` mark
constants, which are no state.
"""

import typing
from typing import Any, Final

from raftkv.machine.declared.annotations import annotation_texts, annotations_of, qualifiers_of, without_metadata
from raftkv.machine.declared.class_fields import require_defined
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.declared.state import Map
from raftkv.machine.declared.values import checked, require_immutable, require_key, require_storable
from raftkv.machine.schemas.declarations import how_to_keep

_TAKEN: Final = frozenset({"commands", "context", "time_ms"})
"""Attributes that raftkv sets itself. A field with such a name would not be saved."""

_NO_STATE: Final = _TAKEN | {"name", "version", "replicated_options"}
"""Annotated attributes of `Machine` that are not part of the state."""


def declared_fields(cls: type, root: type) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return (field name -> type, name of a plain field -> its first value). Maps are in the first dict only.

    root: the base class of all machines, whose own annotations are ignored. Raises DeclarationError, and TypeError or
        ValueError if a first value does not have the declared type.
    """
    bases = [base for base in reversed(cls.__mro__) if base not in root.__mro__]
    annotated = [name for base in bases for name in annotation_texts(base)]
    for name in _TAKEN.intersection(annotated):
        raise DeclarationError(f"{cls.__name__}.{name}: raftkv needs this name itself. Give the field another one")
    _require_annotations(cls, bases, annotated)
    names = [name for name in dict.fromkeys(annotated) if not name.startswith("_") and name not in _NO_STATE]
    try:
        constants = qualifiers_of(cls, names)
        kinds = annotations_of(cls, (name for name in names if name not in constants))
        require_defined(kinds.values())
    except NameError as error:
        raise DeclarationError(f"{cls.__name__}: {error}; define the types of its fields at module level") from error
    for name in (name for name, qualifier in constants.items() if qualifier is Final and not hasattr(cls, name)):
        raise DeclarationError(f"{cls.__name__}.{name} is a constant, and needs a value. For a field, remove Final")
    fields = {name: without_metadata(kind) for name, kind in kinds.items()}
    first_values = {}
    for name, kind in fields.items():
        if Map in (kind, typing.get_origin(kind)):
            _require_map(kind, f"{cls.__name__}.{name}")
        else:
            first_values[name] = _first_value(cls, name, kind)
    return fields, first_values


def _require_annotations(cls: type, bases: list[type], annotated: list[str]) -> None:
    """Refuse a list or a dict without an annotation. Snapshots would not have it, so a restart would lose what handlers
    have put into it."""
    for name, value in ((name, value) for base in bases for name, value in vars(base).items()):
        is_state = not (name.startswith("_") or name.isupper() or name in annotated or name in _NO_STATE)
        if is_state and type(value).__hash__ is None:
            raise DeclarationError(
                f"{cls.__name__}.{name} has no annotation, so it would not be saved: annotate it, such as"
                f" {name}: raftkv.Map[str, int]. If it never changes, write its name in capitals"
            )


def _require_map(kind: Any, where: str) -> None:
    if kind is Map:
        raise DeclarationError(f"{where}: name the types of keys and values, such as Map[str, int]")
    key_type, value_type = typing.get_args(kind)
    require_key(key_type, where)
    require_immutable(key_type, where)
    require_storable(value_type, where)


def _first_value(cls: type, name: str, kind: Any) -> Any:
    where = f"{cls.__name__}.{name}"
    plain = typing.get_origin(kind) or kind
    if plain in (dict, list, set):
        raise DeclarationError(
            f"{where}: a {plain.__name__} can change without the machine noticing. Use a Map, such as"
            f" {name}: raftkv.Map[str, int]"
        )
    if name.isupper():
        raise DeclarationError(
            f"{where} looks like a constant, but is a field, so an edit of its value would be ignored. For a constant,"
            f" write {name}: typing.Final = .... For a field, or to keep a stored value, {how_to_keep(cls, name)}"
        )
    require_immutable(kind, where)
    if not hasattr(cls, name):
        raise DeclarationError(f"{where} needs a first value: {name}: {getattr(kind, '__name__', kind)} = ...")
    return checked(getattr(cls, name), kind, where)
