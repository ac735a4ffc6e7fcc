"""All that raftkv knows about the models of Pydantic 2. It never imports Pydantic, and never runs its validation or
serialization, whose results depend on its version. `validation.py` does, but outside of log entries."""

import sys
from collections.abc import Iterator, Mapping
from datetime import date, datetime
from types import BuiltinFunctionType, FrameType
from typing import Annotated, Any, Final

from raftkv.machine.declared.standard_types import cached_by_class

_VALIDATED_TYPES: Final = {
    "EmailStr": str,
    **dict.fromkeys(("AwareDatetime", "NaiveDatetime", "PastDatetime", "FutureDatetime"), datetime),
    **dict.fromkeys(("PastDate", "FutureDate"), date),
}
_VALIDATORS: Final = ("field_validators", "model_validators", "validators", "root_validators")
_TEXT_OPTIONS: Final = ("str_min_length", "str_max_length", "str_strip_whitespace", "str_to_lower", "str_to_upper")
_put: Final = object.__setattr__


def is_model(kind: Any) -> bool:
    base = getattr(sys.modules.get("pydantic.main"), "BaseModel", None)
    return isinstance(kind, type) and base in kind.__mro__[1:] and hasattr(kind, "model_rebuild")


def validated_type(kind: Any) -> type | None:
    """Return the class of the values of a type such as `EmailStr`, which only adds a validation."""
    is_of_pydantic = isinstance(kind, type) and kind.__module__.startswith("pydantic.")
    return _VALIDATED_TYPES.get(kind.__name__) if is_of_pydantic else None


def instead_of_pydantic_type(kind: Any) -> str:
    """Say what to write instead of a refused class. Empty unless it comes from Pydantic."""
    if not any(base.__module__.startswith("pydantic") for base in getattr(kind, "__mro__", ())):
        return ""
    if is_model(kind) or hasattr(kind, "__fields__"):
        return "Use a model of Pydantic 2 with its own fields, outside of generic classes"
    return f"Only Pydantic can build a {kind.__name__}. Use a plain type such as str"


def model_fields(kind: Any) -> Mapping[str, Any]:
    """Return name -> `FieldInfo`. Empty unless this is a model."""
    return kind.model_fields if is_model(kind) else {}


def model_annotations(model: Any) -> dict[str, Any]:
    """Return the types of the fields, with their constraints. Raises NameError."""
    if not model.__pydantic_complete__:  # it names a class that is defined further down
        model.model_rebuild()
    return {
        name: Annotated[field.annotation, *field.metadata] if field.metadata else field.annotation
        for name, field in model_fields(model).items()
    }


def require_only_fields(model: Any) -> None:
    """Raise TypeError unless the values of its fields are enough to build this model again."""
    generic = model.__pydantic_generic_metadata__
    if model.__pydantic_root_model__:
        problem = "is a RootModel. Use the type of its root, or a model with a named field"
    elif generic["origin"] or generic["parameters"]:
        problem = "is generic. Use a model without type parameters"
    elif model.__private_attributes__:
        problem = f"would lose its private attribute {min(model.__private_attributes__)}. Use a field or a property"
    elif model.__pydantic_post_init__:
        problem = "has model_post_init, which raftkv does not run. Do this work in the command, or in a property"
    elif model.model_config.get("extra") == "allow":
        problem = 'would lose the fields of extra="allow". Declare them, or use a field such as dict[str, str]'
    else:
        return
    raise TypeError(f"{model.__name__} {problem}")


def validations_of(cls: Any) -> Iterator[str]:
    """Name what validates a model or one of Pydantic's dataclasses, apart from the annotations of its fields."""
    if not hasattr(cls, "__pydantic_decorators__"):
        return
    for kind in _VALIDATORS:
        yield from (f"the validator {name}" for name in getattr(cls.__pydantic_decorators__, kind))
    config = cls.model_config if is_model(cls) else getattr(cls, "__pydantic_config__", {})
    yield from (option for option in _TEXT_OPTIONS if config.get(option))
    if is_model(cls) and cls.__pydantic_custom_init__:
        yield "the validation in __init__"


def dumps_bytes_as_text(cls: Any) -> bool:
    return is_model(cls) and cls.model_config.get("ser_json_bytes") != "base64"


def is_json_value(kind: Any) -> bool:
    return kind is not None and kind is getattr(sys.modules.get("pydantic.types"), "JsonValue", None)


def native_factories(constructor: FrameType) -> Iterator[BuiltinFunctionType]:
    """Yield the default factories in C, such as `datetime.now`, that this frame of `BaseModel.__init__` will call.
    Pydantic calls them from native code, which a profiling hook does not see."""
    instance, given = (constructor.f_locals.get(name, {}) for name in constructor.f_code.co_varnames[:2])
    for name, field in model_fields(type(instance)).items():
        is_given = any(key in (name, field.validation_alias) for key in given)
        if isinstance(field.default_factory, BuiltinFunctionType) and not is_given:
            yield field.default_factory


def new_model(model: Any, values: dict[str, Any], fields_set: set[str]) -> Any:
    """Build an instance as unpickling does. `model_construct` would take a field's name for the alias of another."""
    instance = object.__new__(model)
    _put(instance, "__dict__", values)
    _put(instance, "__pydantic_fields_set__", fields_set)
    if not model.__pydantic_root_model__:
        _put(instance, "__pydantic_extra__", {} if model.model_config.get("extra") == "allow" else None)
        _put(instance, "__pydantic_private__", None)
    if model.__pydantic_post_init__:  # only in a client's copy of a reply
        instance.model_post_init(None)
    return instance


@cached_by_class
def reply_fields(model: type) -> list[str]:
    """Return the names of all fields. Raises TypeError if one of them must stay secret."""
    for name, field in model_fields(model).items():
        if field.exclude or getattr(field, "exclude_if", None):
            raise TypeError(f"a reply would reveal the excluded field {model.__name__}.{name}: return another model")
    return list(model_fields(model))
