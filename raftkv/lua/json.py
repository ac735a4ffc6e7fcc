"""The library `cjson` of redis-server: lua-cjson 2.1 (https://kyne.com.au/~mark/software/lua-cjson-manual.html).

Settings such as `cjson.encode_max_depth(5)` last until the script ends. In redis-server they last until it restarts, so
they would differ between members.
"""

from collections.abc import Callable
from typing import Any, Final

from raftkv.lua.arguments import bad_argument, integer_argument, text_argument, to_int
from raftkv.lua.json_reader import decode
from raftkv.lua.json_writer import PRECISION_MAX, JsonSettings, encode
from raftkv.lua.values import NULL, Function, Runtime, Table, Value

_INTEGER_MAX: Final = 2**31 - 1
_SWITCH: Final = ("off", "on")


def library(runtime: Runtime, *, is_newer: bool) -> dict[bytes, Value]:
    """Return the functions and values of `cjson`. is_newer: a metatable can mark a table as an array."""

    def settings() -> JsonSettings:
        found: JsonSettings | None = runtime.kept.get("cjson")
        if found is None:
            found = runtime.kept["cjson"] = JsonSettings(knows_array_mark=is_newer)
        return found

    return _library(runtime, settings, is_newer)


def _library(runtime: Runtime, settings: Callable[[], JsonSettings], is_newer: bool) -> dict[bytes, Value]:
    def encode_value(*values: Value) -> bytes:
        if len(values) != 1:
            raise bad_argument(1, "encode", "expected 1 argument")
        return encode(runtime, settings(), values[0])

    def decode_text(*values: Value) -> Value:
        if len(values) != 1:
            raise bad_argument(1, "decode", "expected 1 argument")
        limits = settings()
        text = text_argument(values[0], 1, "decode")
        before = runtime.steps_used() if runtime.counts_stored else None
        value = decode(
            runtime,
            text,
            limits.decode_max_depth,
            allow_invalid_numbers=bool(limits.decode_invalid_numbers),
            marks_arrays=bool(limits.decode_array_with_array_mt),
        )
        if before is not None:
            runtime.allocate_decoded(runtime.steps_used() - before)
        return value

    def new(*_: Value) -> Table:
        """Return another library with its own settings."""
        runtime.spend(32)
        own = JsonSettings(knows_array_mark=is_newer)
        return Table(dict(_library(runtime, lambda: own, is_newer)))

    def encode_sparse_array(*values: Value) -> list[Value]:
        convert, ratio, safe = _padded(values, 3, "encode_sparse_array")
        own, name = settings(), "encode_sparse_array"
        return [
            _set_choice(own, "sparse_convert", convert, name),
            _set_integer(own, "sparse_ratio", ratio, 2, name, 0, _INTEGER_MAX),
            _set_integer(own, "sparse_safe", safe, 3, name, 0, _INTEGER_MAX),
        ]

    mark = "decode_array_with_array_mt"
    return {
        b"_NAME": b"cjson",
        b"_VERSION": b"2.1.0",
        b"decode": decode_text,
        b"decode_invalid_numbers": _choice(settings, "decode_invalid_numbers"),
        b"decode_max_depth": _integer(settings, "decode_max_depth", _INTEGER_MAX),
        b"encode": encode_value,
        b"encode_invalid_numbers": _choice(settings, "encode_invalid_numbers", (*_SWITCH, "null")),
        b"encode_keep_buffer": _choice(settings, "encode_keep_buffer"),
        b"encode_max_depth": _integer(settings, "encode_max_depth", _INTEGER_MAX),
        b"encode_number_precision": _integer(settings, "encode_number_precision", PRECISION_MAX),
        b"encode_sparse_array": encode_sparse_array,
        b"new": new,
        b"null": NULL,
    } | ({mark.encode(): _choice(settings, mark)} if is_newer else {})


# Functions that change a setting and return it


def _integer(settings: Callable[[], JsonSettings], name: str, largest: int) -> Function:
    return lambda *values: _set_integer(settings(), name, _padded(values, 1, name)[0], 1, name, 1, largest)


def _choice(settings: Callable[[], JsonSettings], name: str, choices: tuple[str, ...] = _SWITCH) -> Function:
    return lambda *values: _set_choice(settings(), name, _padded(values, 1, name)[0], name, choices)


def _padded(values: tuple[Value, ...], size: int, function: str) -> list[Value]:
    if len(values) > size:
        raise bad_argument(size + 1, function, "found too many arguments")
    return [*values, *[None] * (size - len(values))]


def _set_integer(
    settings: JsonSettings, name: str, value: Value, place: int, function: str, smallest: int, largest: int
) -> float:
    if value is not None:
        number = to_int(integer_argument(value, place, function))
        if not smallest <= number <= largest:
            raise bad_argument(1, function, f"expected integer between {smallest} and {largest}")
        setattr(settings, name, number)
    return float(getattr(settings, name))


def _set_choice(
    settings: JsonSettings, name: str, value: Value, function: str, choices: tuple[str, ...] = _SWITCH
) -> Value:
    if value.__class__ is bool:
        setattr(settings, name, int(value))
    elif value is not None:
        choice = text_argument(value, 1, function).decode("latin-1")
        if choice not in choices:
            raise bad_argument(1, function, f"invalid option '{choice}'")
        setattr(settings, name, choices.index(choice))
    chosen: Any = getattr(settings, name)
    return bool(chosen) if chosen < len(_SWITCH) else choices[chosen].encode()
