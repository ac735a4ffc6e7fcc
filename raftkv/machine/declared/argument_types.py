"""How a parameter of each type travels as one argument of a command.

A bytes argument is taken as it is. A str must be UTF-8. An int has 64 bits. An int and a float are spelled as in Redis.
A bool is 0 or 1. `standard_types.py` has the forms of enums, decimals, dates, times and UUIDs. A list, a tuple, a
dict or a class with fields is JSON (`json_arguments.py`).
"""

import enum
import functools
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import inspect

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import NOT_A_FLOAT, NOT_AN_INTEGER, Refused
from raftkv.commands.replies import Error
from raftkv.machine.declared.argument_examples import examples_of
from raftkv.machine.declared.class_fields import annotations_in
from raftkv.machine.declared.json_arguments import DECIMAL_TEXT, JsonArgument, check_number
from raftkv.machine.declared.pydantic_models import instead_of_pydantic_type, is_json_value
from raftkv.machine.declared.records import record_type
from raftkv.machine.declared.standard_types import TEXT_TYPES, as_text
from raftkv.machine.schemas.layouts import ClassType, bare, types_in

Convert = Callable[[bytes], Any]

NOT_A_BOOL: Final = Error("ERR value is not 0 or 1")
NOT_TEXT: Final = Error("ERR value is not valid UTF-8")


class ArgumentType(NamedTuple):
    """How one type of parameter is parsed and encoded.

    convert: raises Refused. encode: its inverse, for instances of `accepted`. documented_as: for COMMAND DOCS.
    examples: valid arguments, if `documented_as` is not enough to make some up.
    """

    convert: Convert
    accepted: tuple[type, ...]
    encode: Callable[[Any], bytes]
    documented_as: str = "string"
    examples: tuple[bytes, ...] = ()


def _integer(text: bytes) -> int:
    number = parse_integer(text)
    if number is None:
        raise Refused(NOT_AN_INTEGER)
    return number


def _float(text: bytes) -> float:
    try:
        number = float(text)
    except ValueError:
        raise Refused(NOT_A_FLOAT) from None
    if number != number or text != text.strip() or b"_" in text:
        raise Refused(NOT_A_FLOAT)
    return number


def _bool(text: bytes) -> bool:
    if text not in (b"0", b"1"):
        raise Refused(NOT_A_BOOL)
    return text == b"1"


def _text(text: bytes) -> str:
    try:
        return text.decode()
    except UnicodeDecodeError:
        raise Refused(NOT_TEXT) from None


_PLAIN: Final[dict[type[inspect.Type], ArgumentType]] = {
    inspect.BytesType: ArgumentType(bytes, (bytes,), bytes),
    inspect.StrType: ArgumentType(_text, (str,), str.encode),
    inspect.IntType: ArgumentType(_integer, (int,), lambda number: b"%d" % number, "integer"),
    inspect.FloatType: ArgumentType(_float, (float, int), lambda number: b"%r" % float(number), "double"),
    inspect.BoolType: ArgumentType(_bool, (bool,), lambda flag: b"%d" % flag, "integer"),
}


@functools.cache
def argument_type(annotation: Any) -> ArgumentType:
    """Return how a parameter with this annotation is parsed and encoded.

    Raises TypeError or NameError if a parameter cannot have this type.
    """
    if any(map(is_json_value, annotations_in(annotation))):
        raise TypeError("instead of JsonValue, name the type, or use a type such as dict[str, Any]")
    info = bare(inspect.type_info(record_type(annotation, "argument")))
    if type(info) in _PLAIN:
        return _PLAIN[type(info)]
    if type(info) in TEXT_TYPES:
        return _text_type(TEXT_TYPES[type(info)], tuple(each.encode() for each in examples_of(info)))
    if isinstance(info, inspect.EnumType):
        return _flags(info.cls) if issubclass(info.cls, enum.Flag) else _choice(list(info.cls))
    if isinstance(info, inspect.LiteralType):
        return _choice([each for each in info.values if each is not None])
    for each in types_in(info):
        if isinstance(each, inspect.CustomType):
            raise TypeError(_instead_of(each.cls))
    if isinstance(info, ClassType | inspect.CollectionType | inspect.TupleType | inspect.DictType):
        form = JsonArgument(annotation)
        examples = tuple(map(msgspec.json.encode, examples_of(info)))
        return ArgumentType(form.convert, form.accepted, form.encode, examples=examples)
    if isinstance(info, inspect.UnionType):
        raise TypeError("an argument does not tell its type. Use one type, or a dataclass with a field of this union")
    raise TypeError("use bytes for any data, or a type such as str, int, list[str], dict[str, int] or a dataclass")


def _instead_of(cls: type) -> str:
    """Say what to write instead of a class that msgspec does not know."""
    name = getattr(cls, "__name__", str(cls))
    if instead := instead_of_pydantic_type(cls):
        return instead
    return f"{name} has no form as an argument. Make it a dataclass, or take a str and convert it in the command"


def _text_type(cls: type, examples: tuple[bytes, ...]) -> ArgumentType:
    refusal = Error(f"ERR value is not a valid {cls.__name__}, such as {examples[0].decode()}")

    def convert(text: bytes) -> Any:
        if cls is not Decimal or DECIMAL_TEXT.fullmatch(text):
            with suppress(msgspec.ValidationError):
                value: Any = msgspec.convert(_text(text), cls)
                check_number(value)
                return value
        raise Refused(refusal)

    return ArgumentType(convert, (cls,), lambda value: as_text(value).encode(), examples=examples)


def _encode_choice(choice: Any) -> bytes:
    value = choice.value if isinstance(choice, enum.Enum) else choice
    if not isinstance(value, str | int):
        raise TypeError(f"the value of {choice!r} must be a str or an int")
    return value.encode() if isinstance(value, str) else b"%d" % value


def _choice(choices: list[Any]) -> ArgumentType:
    by_text = {_encode_choice(each): each for each in choices}
    if not by_text or len(by_text) < len(choices):
        raise TypeError("it needs choices that differ as text")
    refusal = Error(f"ERR value is not one of {', '.join(ascii(each.decode()) for each in by_text)}")

    def convert(text: bytes) -> Any:
        if text not in by_text:
            raise Refused(refusal)
        return by_text[text]

    return ArgumentType(convert, tuple(map(type, choices)), _encode_choice, examples=tuple(by_text))


def _flags(cls: type[enum.Flag]) -> ArgumentType:
    known_bits = sum(each.value for each in cls)

    def convert(text: bytes) -> enum.Flag:
        bits = _integer(text)
        if bits & ~known_bits:
            raise Refused(Error("ERR value has unknown flags"))
        return cls(bits)

    return ArgumentType(convert, (cls,), _encode_choice, "integer", tuple(map(_encode_choice, cls)))
