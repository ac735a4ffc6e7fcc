"""The checks of arguments that Pydantic or msgspec perform: patterns, validators, and types such as `EmailStr`.

Their results depend on the versions of these libraries, and may depend on the time. So they never run in a log entry.
The command gets the argument as it was sent. So a value that a validator would normalize is refused.
"""

import importlib
from collections.abc import Callable, Mapping
from functools import cache
from typing import Annotated, Any, Final

import msgspec

from raftkv.machine.declared.declaration_error import DeclarationError
from raftkv.machine.declared.pydantic_models import is_model, model_fields

Check = Callable[[Any], str | None]
"""Returns what is wrong with a value, such as ".count must be at least 1". None: nothing."""

_MESSAGE_LENGTH_MAX: Final = 200


def check_by_msgspec(name: str, limit: Any) -> Check:
    """Return a check for one option of `msgspec.Meta`."""
    meta = msgspec.Meta(**{name: limit})

    def check(value: Any) -> str | None:
        if value is None:
            return None
        kind = float if type(limit) is float else type(value)
        try:
            msgspec.convert(value, Annotated[kind, meta])
        except (msgspec.ValidationError, TypeError) as error:
            return f": {_shown(error)}"
        return None

    return check


def check_by_pydantic(annotation: Any, where: str) -> Check:
    """Return a check that has Pydantic validate a value against `annotation`. Raises DeclarationError."""
    pydantic = _pydantic(where)

    @cache  # at the first use, because the annotation may name a later class
    def adapter() -> Any:
        config = pydantic.ConfigDict(arbitrary_types_allowed=True)
        return pydantic.TypeAdapter(tuple[annotation], config=config)

    return _check_with(lambda value: adapter().validate_python((value,))[0], pydantic)


def check_of_class(cls: Any, where: str) -> Check:
    """Return a check for a model, or a dataclass of Pydantic. It leaves out the models inside it."""
    pydantic = _pydantic(where)
    adapter = cache(lambda: pydantic.TypeAdapter(cls))
    fields = model_fields(cls) or cls.__pydantic_fields__

    def validate(values: dict[str, Any]) -> dict[str, Any]:
        validated = adapter().validate_python(_by_alias(values, fields))
        return {name: getattr(validated, name) for name in values}

    check = _check_with(validate, pydantic)
    return lambda value: check({name: getattr(value, name) for name in _given_fields(value, fields)})


def _given_fields(value: Any, fields: Mapping[str, Any]) -> list[str]:
    return [name for name in fields if not is_model(type(value)) or name in value.model_fields_set]


def _by_alias(values: Mapping[str, Any], fields: Mapping[str, Any]) -> dict[Any, Any]:
    """Return the input that Pydantic expects for these values of fields."""
    data: dict[Any, Any] = {}
    for name, value in values.items():
        alias = fields[name].validation_alias or name
        alias = getattr(alias, "choices", [alias])[0]
        *outer, key = getattr(alias, "path", [alias])
        level = data
        for each in outer:
            level = level.setdefault(each, {})
        level[key] = value
    return data


def _check_with(validate: Callable[[Any], Any], pydantic: Any) -> Check:
    def check(value: Any) -> str | None:
        try:
            result = validate(value)
        except pydantic.ValidationError as error:
            first = error.errors()[0]
            field = "".join(f".{each}" for each in first["loc"][:1] if isinstance(each, str))
            return _shown(f"{field}: {first['msg']}")
        except Exception as error:
            return f": its validation has raised {type(error).__name__}"
        if result != value and _is_final(validate, result):
            return ": its validation would change it. Send it in the validated form"
        return None

    return check


def _shown(text: object) -> str:
    """A validator's message may repeat the client's text."""
    return "".join(each if each.isprintable() else " " for each in str(text)[:_MESSAGE_LENGTH_MAX])


def _is_final(validate: Callable[[Any], Any], result: Any) -> bool:
    """Whether validating `result` again leaves it unchanged.

    False for a validator that changes any value, for example by hashing it. The client has run that one.
    """
    try:
        return bool(validate(result) == result)
    except Exception:
        return False


def _pydantic(where: str) -> Any:
    try:
        return importlib.import_module("pydantic")
    except ImportError:
        raise DeclarationError(
            f"{where}: only Pydantic can check its constraints. Install it, or remove them"
        ) from None
