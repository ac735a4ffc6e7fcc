"""Reads the fields of a user's class from its declaration. `msgspec.inspect` cannot, if a Pydantic model is in it."""

import dataclasses
import typing
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import NODEFAULT, UNSET

from raftkv.machine.declared.annotations import aliased, annotations_of, is_generic_alias
from raftkv.machine.declared.pydantic_models import is_model, model_annotations, model_fields

_QUALIFIERS: Final = ("Required", "NotRequired", "ReadOnly", "Final")
"""By name, because typing_extensions may have its own."""


class ClassField(NamedTuple):
    """One field. Its default is UNSET if it is a key that a typed dict may lack."""

    name: str
    annotation: Any
    default: Any = NODEFAULT
    factory: Any = NODEFAULT

    @property
    def is_optional(self) -> bool:
        return self.default is not NODEFAULT or self.factory is not NODEFAULT


def is_typed_dict(kind: Any) -> bool:
    """Unlike `typing.is_typeddict`, this knows those of typing_extensions."""
    return isinstance(kind, type) and issubclass(kind, dict) and hasattr(kind, "__total__")


def is_named_tuple(kind: Any) -> bool:
    return isinstance(kind, type) and issubclass(kind, tuple) and hasattr(kind, "_fields")


def wrapped_in(kind: Any) -> Any:
    """Return the type that `kind` is another name for, or None."""
    if typing.get_origin(kind) is typing.Annotated or _qualifier_of(kind) in _QUALIFIERS:
        return typing.get_args(kind)[0]
    if isinstance(kind, typing.NewType):
        return kind.__supertype__
    return aliased(kind)


def annotations_in(annotation: Any) -> Iterator[Any]:
    """Yield this annotation, and those at all its levels that can be evaluated."""
    pending, seen = [annotation], {}
    while pending:
        kind = pending.pop()
        key = repr(kind) if is_generic_alias(kind) else id(kind)  # a recursive one yields new objects without end
        if key not in seen:
            seen[key] = kind
            yield kind
            with suppress(NameError, TypeError):
                inner = wrapped_in(kind)
                pending += typing.get_args(kind) if inner is None else [inner]
                pending += [field.annotation for field in class_fields(kind)]


def require_defined(annotations: Iterable[Any]) -> None:
    """Raise NameError if a type at any level is not defined yet. Caches must not see such an annotation."""
    for kind in (each for annotation in annotations for each in annotations_in(annotation)):
        with suppress(TypeError):
            wrapped_in(kind)
            class_fields(kind)


def class_fields(cls: Any) -> list[ClassField]:
    """Return the fields of a model, a dataclass, a Struct or a named tuple in their order, or the sorted keys of a
    typed dict. Empty for other types. Raises NameError."""
    if is_model(cls):
        return [_of_model(name, kind, model_fields(cls)[name]) for name, kind in model_annotations(cls).items()]
    if isinstance(cls, type(msgspec.Struct)):
        fields = msgspec.structs.fields(cls)
        return [ClassField(each.name, each.type, each.default, each.default_factory) for each in fields]
    if not (is_typed_dict(cls) or is_named_tuple(cls) or (isinstance(cls, type) and dataclasses.is_dataclass(cls))):
        return []
    kinds = annotations_of(cls, as_written=True)
    if is_typed_dict(cls):
        return [_of_typed_dict(name, kinds[name], name in cls.__required_keys__) for name in sorted(kinds)]
    if is_named_tuple(cls):
        defaults = getattr(cls, "_field_defaults", {})
        return [ClassField(name, kinds.get(name, Any), defaults.get(name, NODEFAULT)) for name in cls._fields]
    return [_of_dataclass(each, kinds[each.name]) for each in dataclasses.fields(cls)]


def _of_model(name: str, annotation: Any, info: Any) -> ClassField:
    if info.default_factory is not None:
        return ClassField(name, annotation, factory=info.default_factory)
    return ClassField(name, annotation, NODEFAULT if info.is_required() else info.default)


def _of_dataclass(field: dataclasses.Field[Any], annotation: Any) -> ClassField:
    defaults = (NODEFAULT if each is dataclasses.MISSING else each for each in (field.default, field.default_factory))
    return ClassField(field.name, annotation, *defaults)


def _of_typed_dict(name: str, annotation: Any, is_required: bool) -> ClassField:
    """Describe one field of a typed dict.

    With `from __future__ import annotations`, the class itself does not see `Required` and `NotRequired`.
    """
    kind = annotation
    while kind is not None:
        is_required = {"Required": True, "NotRequired": False}.get(_qualifier_of(kind), is_required)
        kind = wrapped_in(kind)
    return ClassField(name, annotation, NODEFAULT if is_required else UNSET)


def _qualifier_of(kind: Any) -> str:
    return getattr(typing.get_origin(kind), "_name", "")
