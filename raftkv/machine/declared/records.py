"""The adapter that lets the code for dataclasses and Structs handle Pydantic models and typed dicts.

Each such class gets a *record*: a generated Struct with the same name, fields, defaults and declarations. So does each
class that contains one, because msgspec reads its annotations. Schemas, codecs, checks and snapshots see only records.
A value is converted where it passes to or from user code.

A record has the fields in the order of its schema: the required ones first, as in a dataclass, or the sorted keys of a
typed dict. A key that is absent is UNSET, which msgspec does not encode.
"""

import copy
import enum
import functools
import types
import typing
from collections.abc import Callable, Mapping
from itertools import cycle
from typing import Any, Final, Literal, NamedTuple

import msgspec
from msgspec import NODEFAULT, UNSET

from raftkv.machine.declared.class_fields import (
    annotations_in,
    class_fields,
    is_named_tuple,
    is_typed_dict,
    wrapped_in,
)
from raftkv.machine.declared.pydantic_models import is_model, new_model, require_only_fields, validated_type
from raftkv.machine.declared.standard_types import SCALAR_TYPES, cached_properties, check_depth
from raftkv.machine.schemas.declarations import copy_declarations
from raftkv.machine.schemas.factories import is_constant

Use = Literal["row", "argument", "value"]
"""A value is that of an extension's key, or an argument of a durable effect."""

_ToRecord = Callable[[Any, int], Any]
"""Takes a value and its depth. A value of another type stays as it is, so that the usual checks refuse it."""

_STRUCT_OPTIONS: Final = ("tag", "tag_field", "array_like", "omit_defaults", "forbid_unknown_fields")
_BY_RECORD: Final[dict[type, _ClassAdapter]] = {}
_BY_CLASS: Final[dict[tuple[type, bool], _ClassAdapter]] = {}


class Adapter(NamedTuple):
    """The conversion for one annotation. record_type: the annotation with records in place of its classes."""

    record_type: Any
    convert: _ToRecord

    def to_record(self, value: Any) -> Any:
        """Return what to encode. It shares parts with `value`. Raises TypeError or ValueError."""
        return self.convert(value, 0)


def has_models(annotation: Any) -> bool:
    return any(map(is_model, annotations_in(annotation)))


@functools.cache
def adapter_for(annotation: Any, use: Use) -> Adapter | None:
    """Return None if the type needs no adapter. Outside of rows, msgspec handles typed dicts by itself. Raises
    TypeError or NameError."""
    kinds = list(annotations_in(annotation))
    if not any(is_model(each) or (use == "row" and is_typed_dict(each)) for each in kinds):
        return None
    for model in filter(is_model, kinds):
        require_only_fields(model)
    if use == "argument":
        adapter_for(annotation, "value")  # its records tell which defaults are constant
    keeps_unset = use == "argument"
    for cls in filter(_has_record, kinds):
        _class_adapter(cls, keeps_unset).link()
    return _adapted(annotation, keeps_unset)


def record_type(annotation: Any, use: Use) -> Any:
    adapter = adapter_for(annotation, use)
    return annotation if adapter is None else adapter.record_type


def is_record(cls: type) -> bool:
    return cls in _BY_RECORD


def declared_class(cls: type) -> type:
    """Return the user's class for a record. Other classes stand for themselves."""
    return _BY_RECORD[cls].cls if is_record(cls) else cls


def from_record(value: Any, depth: int = 0) -> Any:
    """Return `value` with the user's classes in place of records. Raises msgspec.ValidationError."""
    kind = type(value)
    if kind in _BY_RECORD:
        return _BY_RECORD[kind].from_record(value, depth)
    if kind is list or kind is tuple:
        return kind([from_record(each, depth + 1) for each in value])
    return {key: from_record(each, depth + 1) for key, each in value.items()} if kind is dict else value


# ---- annotations


def _needs_adapter(annotation: Any) -> bool:
    return any(is_model(each) or is_typed_dict(each) or validated_type(each) for each in annotations_in(annotation))


def _has_record(kind: Any) -> bool:
    return isinstance(kind, type) and not validated_type(kind) and _needs_adapter(kind)


def _unchanged(value: Any, _depth: int) -> Any:
    return value


def _adapted(kind: Any, keeps_unset: bool) -> Adapter:
    if (inner := wrapped_in(kind)) is not None:
        record, convert = _adapted(inner, keeps_unset)
        limits = [each for each in typing.get_args(kind) if isinstance(each, msgspec.Meta)]
        return Adapter(typing.Annotated[record, *limits] if limits else record, convert)
    if _has_record(kind):
        adapter = _class_adapter(kind, keeps_unset)
        return Adapter(adapter.record, adapter.to_record)
    origin, arguments = typing.get_origin(kind), typing.get_args(kind)
    is_union = origin in (typing.Union, types.UnionType)
    is_container = origin is not None and origin.__module__ in ("builtins", "collections.abc")
    if not ((is_union or is_container) and _needs_adapter(kind)):
        return Adapter(validated_type(kind) or kind, _unchanged)
    parts = [_adapted(each, keeps_unset) for each in arguments]
    if is_union:
        return _union_of(parts)
    converts = [each.convert for each in parts if each.record_type is not ...]

    def convert_items(items: Any, depth: int) -> Any:
        if not isinstance(items, list | tuple):
            return items
        converted = [convert(each, depth + 1) for convert, each in zip(cycle(converts), items)]
        return tuple(converted) if origin is tuple else converted

    def convert_values(items: Any, depth: int) -> Any:
        return {key: converts[1](each, depth + 1) for key, each in items.items()} if isinstance(items, dict) else items

    container = types.GenericAlias(origin, tuple(each.record_type for each in parts))
    return Adapter(container, convert_values if issubclass(origin, Mapping) else convert_items)


def _union_of(parts: list[Adapter]) -> Adapter:
    kinds = tuple(each.record_type for each in parts)
    records: list[Any] = [each for each in kinds if isinstance(each, type) and is_record(each)]
    if len(records) > 1 and any(each.__struct_config__.tag is None for each in records):
        names = " or ".join(each.__name__ for each in records)
        raise TypeError(f"encoded fields do not tell whether their class is {names}. Use an optional field for each")
    converts = [each.convert for each in parts if each.convert is not _unchanged]

    def convert_any(value: Any, depth: int) -> Any:
        for convert in converts:
            value = convert(value, depth)
        return value

    return Adapter(typing.Union[kinds], converts[0] if len(converts) == 1 else convert_any)  # noqa: UP007


# ---- classes


def _class_adapter(cls: Any, keeps_unset: bool) -> _ClassAdapter:
    """Return the only one for this class, even if clients send their first arguments in several threads."""
    key = cls, keeps_unset
    return _BY_CLASS.get(key) or _BY_CLASS.setdefault(key, _new_class_adapter(*key))


def _new_class_adapter(cls: Any, keeps_unset: bool) -> _ClassAdapter:
    if is_model(cls):
        return (_ArgumentModel if keeps_unset else _Model)(cls, keeps_unset)
    if is_typed_dict(cls):
        return _TypedDict(cls, keeps_unset)
    return (_NamedTuple if is_named_tuple(cls) else _ClassAdapter)(cls, keeps_unset)


class _ClassAdapter:
    """Converts between one class and its record. By itself, it handles a dataclass or a Struct.

    keeps_unset: the record is for an argument, so models inside it keep their `model_fields_set`.
    """

    def __init__(self, cls: Any, keeps_unset: bool) -> None:
        self.cls = cls
        self.fields = {_attribute_for(each.name): each for each in class_fields(cls)}
        """By the attribute of the record. All dicts of values below have these keys."""

        self._keeps_unset = keeps_unset
        self._nested: dict[str, _ToRecord] = {}
        """The fields that may contain records. Empty until `link`."""

        self._known = {*self.fields, *cached_properties(cls)}
        order = list(self.fields)
        if not issubclass(cls, dict | msgspec.Struct):
            order.sort(key=lambda name: self.fields[name].is_optional)
        declared = [(name, Any, self._record_field(name)) for name in order]
        self.record: Any = msgspec.defstruct(cls.__name__, declared, kw_only=True, **self._options())
        copy_declarations(cls, self.record)
        _BY_RECORD[self.record] = self

    def link(self) -> None:
        """Give the fields their types. This is a second step, because a class may contain itself."""
        parts = {name: _adapted(each.annotation, self._keeps_unset) for name, each in self.fields.items()}
        self.record.__annotations__ = {name: each.record_type for name, each in parts.items()}
        self._nested = {name: each.convert for name, each in parts.items() if each.convert is not _unchanged}

    def _options(self) -> dict[str, Any]:
        if not issubclass(self.cls, msgspec.Struct):
            names = {name: each.name for name, each in self.fields.items()}
            return {"rename": names, "array_like": is_named_tuple(self.cls)}
        names = dict(zip(self.fields, self.cls.__struct_encode_fields__, strict=True))
        return {"rename": names} | {option: getattr(self.cls.__struct_config__, option) for option in _STRUCT_OPTIONS}

    def _record_field(self, name: str) -> Any:
        factory = self.default_factory(name)
        return self.fields[name].default if factory is NODEFAULT else msgspec.field(default_factory=factory)

    def default_factory(self, name: str) -> Any:
        """Return what makes the default of the record's field. NODEFAULT: there is none, or all can share it."""
        _, annotation, default, factory = self.fields[name]
        is_nested = _needs_adapter(annotation)

        def converted(value: Any) -> Any:
            return self._nested.get(name, _unchanged)(value, 0)

        if is_model(factory) and factory in annotations_in(annotation):
            return _class_adapter(factory, self._keeps_unset).record
        if factory is not NODEFAULT:
            return (lambda: converted(factory())) if is_nested and factory not in (list, dict) else factory
        if type(default) in (list, dict) and not default:
            return type(default)
        is_scalar = type(default) in SCALAR_TYPES or isinstance(default, enum.Enum | msgspec.UnsetType)
        if default is NODEFAULT or is_scalar or not (is_nested or is_model(self.cls)):
            return NODEFAULT
        return lambda: copy.deepcopy(converted(default))

    def to_record(self, value: Any, depth: int) -> Any:
        values = self._values_of(value)
        if values is None:
            return value
        if self._nested:
            check_depth(depth)
            values = values | {name: convert(values[name], depth + 1) for name, convert in self._nested.items()}
        return self.record(**values)

    def from_record(self, record: Any, depth: int) -> Any:
        values = {name: getattr(record, name) for name in self.fields}
        for name in self._nested:
            check_depth(depth)
            values[name] = from_record(values[name], depth + 1)
        return self._instance(values)

    def _values_of(self, value: Any) -> dict[str, Any] | None:
        """Return the values of all fields, or None if `value` has another type. Raises TypeError."""
        if type(value) is not self.cls:
            return None
        if not hasattr(value, "__post_init__"):
            self._refuse_unknown(getattr(value, "__dict__", {}))
        return {name: getattr(value, name) for name in self.fields}

    def _refuse_unknown(self, attributes: Mapping[str, Any]) -> None:
        if unknown := attributes.keys() - self._known:
            raise TypeError(f"{self.cls.__name__} has no field {min(map(repr, unknown))}")

    def _instance(self, values: dict[str, Any]) -> Any:
        """Build the user's object as msgspec would."""
        try:
            if issubclass(self.cls, msgspec.Struct):
                return self.cls(**values)
            instance = object.__new__(self.cls)
            for name, value in values.items():
                object.__setattr__(instance, name, value)
            if hasattr(instance, "__post_init__"):
                instance.__post_init__()
        except (TypeError, ValueError) as error:
            raise msgspec.ValidationError(str(error)) from error
        return instance


class _NamedTuple(_ClassAdapter):
    def _values_of(self, value: Any) -> dict[str, Any] | None:
        fits = isinstance(value, list | tuple) and len(value) == len(self.fields)
        return dict(zip(self.fields, value, strict=True)) if fits else None

    def _instance(self, values: dict[str, Any]) -> Any:
        return self.cls._make(values.values())


class _TypedDict(_ClassAdapter):
    def __init__(self, cls: Any, keeps_unset: bool) -> None:
        super().__init__(cls, keeps_unset)
        self._known = {each.name for each in self.fields.values()}

    def _values_of(self, value: Any) -> dict[str, Any] | None:
        if not isinstance(value, dict):
            return None
        self._refuse_unknown(value)
        return {name: value.get(field.name, UNSET) for name, field in self.fields.items()}

    def _instance(self, values: dict[str, Any]) -> Any:
        return {self.fields[name].name: value for name, value in values.items() if value is not UNSET}


class _Model(_ClassAdapter):
    def _values_of(self, value: Any) -> dict[str, Any] | None:
        values: dict[str, Any]
        if type(value) is self.cls:
            values = vars(value) | value.__pydantic_extra__ if value.__pydantic_extra__ else vars(value)
        elif type(value) is dict:  # `model_copy(update=other.model_dump())` leaves dicts for nested models
            values = value
        elif self.cls in type(value).__mro__:
            raise TypeError(f"the subclass {type(value).__name__} would be read as {self.cls.__name__}. Use that class")
        else:
            return None
        if values.keys() == self.fields.keys():
            return values
        self._refuse_unknown(values)
        if lacking := self.fields.keys() - values.keys():
            raise TypeError(f"a {type(value).__name__} lacks {min(lacking)!r}. Use a complete {self.cls.__name__}")
        return {name: values[name] for name in self.fields}

    def _instance(self, values: dict[str, Any]) -> Any:
        if self.cls.model_config.get("use_enum_values"):
            values = with_enum_values(values)
        return new_model(self.cls, values, set(values))


class _ArgumentModel(_Model):
    """The adapter of a Pydantic model that is an argument of a command.

    In its record, a field is UNSET if the caller has left it at its constant default. All others are required.
    """

    def __init__(self, cls: Any, keeps_unset: bool) -> None:
        self._optional: dict[str, Any] = {}
        """The fields with constant defaults -> their `default_factory`."""

        super().__init__(cls, keeps_unset)

    def _record_field(self, name: str) -> Any:
        factory = _class_adapter(self.cls, False).default_factory(name)
        if not (self.fields[name].is_optional and (factory is NODEFAULT or is_constant(factory))):
            return NODEFAULT
        self._optional[name] = self.default_factory(name)
        return UNSET

    def _default(self, name: str) -> Any:
        factory = self._optional[name]
        return self.fields[name].default if factory is NODEFAULT else factory()

    def to_record(self, value: Any, depth: int) -> Any:
        record, encode = super().to_record(value, depth), msgspec.msgpack.encode
        for name in self._optional.keys() - value.model_fields_set if type(value) is self.cls else ():
            if encode(getattr(record, name)) == encode(self._default(name)):  # `tags.append` does not set `tags`
                setattr(record, name, UNSET)
        return record

    def _instance(self, values: dict[str, Any]) -> Any:
        defaults = {name: from_record(self._default(name)) for name, value in values.items() if value is UNSET}
        instance = super()._instance(values | defaults)
        instance.model_fields_set.difference_update(defaults)
        return instance


def _attribute_for(name: str) -> str:
    """Return a name that a Struct's field can have. The key of a typed dict may be any text."""
    return name if name.isidentifier() and not name.startswith("__") else f"key_{name.encode().hex()}"


def with_enum_values(value: Any) -> Any:
    if type(value) is dict:
        return dict(map(with_enum_values, value.items()))
    if type(value) in (list, tuple):
        return type(value)(map(with_enum_values, value))
    return value.value if isinstance(value, enum.Enum) else value
