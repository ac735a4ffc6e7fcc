"""The basic functions of Lua 5.1 that redis-server leaves to scripts (manual section 5.1).

Differences to redis-server, because every member must come to the same result:

- `tostring` gives the same text for all tables, and another one for all functions. There are no addresses in it.
- `collectgarbage` and `gcinfo` do nothing and return constants.
"""

import re
from typing import Any, Final

from raftkv.lua.arguments import (
    NOTHING,
    any_argument,
    bad_argument,
    integer_argument,
    optional_integer,
    table_argument,
    text_argument,
    to_int,
)
from raftkv.lua.list_fields import ListFields
from raftkv.lua.numbers import TEXT_MAX, parse_number, to_number, to_text
from raftkv.lua.operations import index, metamethod
from raftkv.lua.values import (
    BYTES_PER_STEP,
    NULL,
    Coroutine,
    Function,
    LuaError,
    Runtime,
    Table,
    Value,
    all_of,
    first,
    type_name,
)

STACK_MAX: Final = 8000
"""How many values redis-server can pass at once, arguments included."""

_TABLE_TEXT: Final = b"table: 0x000000000000"
_FUNCTION_TEXT: Final = b"function: 0x000000000000"
_THREAD_TEXT: Final = b"thread: 0x000000000000"
_NULL_TEXT: Final = b"userdata: (nil)"

_FUNCTION_NAME: Final = re.compile(rb"^(bad argument #\d+ to )'[^']*'")
_COLLECTOR_RESULTS: Final = {
    **dict.fromkeys((b"collect", b"stop", b"restart"), 0.0),
    b"count": 100.0,
    b"step": False,
    b"setpause": 200.0,
    b"setstepmul": 200.0,
}
_ERROR_STEPS: Final = 10
_DIGITS_PER_STEP: Final = 32


def library(runtime: Runtime, coroutine: Table, loaders: dict[bytes, Function]) -> dict[bytes, Value]:
    """Return all basic functions, `_VERSION` and the table `coroutine`. Scripts see their order in `pairs(_G)`."""
    return {
        b"_VERSION": b"Lua 5.1",
        b"assert": _assert,
        b"collectgarbage": _collectgarbage,
        b"coroutine": coroutine,
        b"error": _error,
        b"gcinfo": _gcinfo,
        b"ipairs": _ipairs,
        **loaders,
        b"setmetatable": _setmetatable,
        b"tonumber": _tonumber(runtime),
        b"type": _type,
        **_field_functions(runtime),
        **_protected_calls(runtime),
        **_with_metatables(runtime),
        **_with_large_values(runtime),
    }


# Errors


def _assert(value: Value = NOTHING, message: Value = NOTHING, *more: Value) -> Any:
    any_argument(value, 1, "assert")
    if value is None or value is False:
        missing = message is None or message is NOTHING
        raise LuaError(b"assertion failed!" if missing else text_argument(message, 2, "assert"))
    return value if message is NOTHING else [value, message, *more]


def _error(message: Value = None, level: Value = NOTHING, *_: Value) -> Value:
    height = to_int(optional_integer(level, 2, "error", 1))
    if height <= 0:
        raise LuaError(message, 0)
    if message.__class__ is float:
        message = to_text(message)
    # Only a text gets a position.
    raise LuaError(message, height if message.__class__ is bytes else 0)


def spend_for_error(runtime: Runtime, error: LuaError) -> None:
    """Take the steps for an error that was caught, and for each function that it has left."""
    runtime.spend_newly(_ERROR_STEPS + error.functions_left)
    if error.value.__class__ is bytes:
        runtime.spend_newly(len(error.value) // BYTES_PER_STEP)


def _protected_calls(runtime: Runtime) -> dict[bytes, Function]:
    def caught(error: LuaError) -> Value:
        spend_for_error(runtime, error)
        return _named_by_pcall(error)

    def pcall(function: Value = True, *arguments: Value) -> Any:
        """Return `true` and the results, or `false` and the error. If the error is a table with a text `err`, as errors
        of `redis.call` are, the script gets only this text: redis-server 7.0 has a `pcall` of its own."""
        depth = runtime.depth
        try:
            return [True, *all_of(runtime.call(function, *arguments))]
        except LuaError as error:
            runtime.depth = depth
            value = caught(error)
            if isinstance(value, Table):
                text = index(runtime, value, b"err")
                return [False, text] if text.__class__ in (bytes, float) else [False, value, text]
            return [False, value]

    def xpcall(function: Value = NOTHING, handler: Value = NOTHING, *_: Value) -> Any:
        """Like `pcall`, but without arguments, and with a function that receives the error and returns another."""
        any_argument(handler, 2, "xpcall")
        depth = runtime.depth
        try:
            return [True, *all_of(runtime.call(function))]
        except LuaError as error:
            runtime.depth = depth
            value = caught(error)
        try:
            return [False, first(runtime.call(handler, value))]
        except LuaError:
            runtime.depth = depth
            return [False, b"error in error handling"]

    return {b"pcall": pcall, b"xpcall": xpcall}


def _named_by_pcall(error: LuaError) -> Value:
    """Return the value of the error. If `pcall` itself called a library function with wrong arguments, then Lua does
    not know the name of this function."""
    if error.level and error.value.__class__ is bytes:
        return _FUNCTION_NAME.sub(rb"\1'?'", error.value)
    return error.value


# Tables


def _setmetatable(table: Value = NOTHING, meta: Value = NOTHING, *_: Value) -> Table:
    changed = table_argument(table, 1, "setmetatable")
    if meta is not None and not isinstance(meta, Table):
        raise bad_argument(2, "setmetatable", "nil or table expected")
    if changed.meta is not None and changed.meta.get(b"__metatable") is not None:
        raise LuaError(b"cannot change a protected metatable")
    if changed.__class__ is not Table:
        raise LuaError(b"Attempt to modify a readonly table", 0)
    changed.meta = meta
    return changed


def ipairs_step(table: Value = NOTHING, place: Value = NOTHING, *_: Value) -> Any:
    """Return the next element of an array and its place. It is the iterator that `ipairs` returns."""
    following = float(to_int(integer_argument(place, 2, "ipairs")) + 1)
    value = table_argument(table, 1, "ipairs").hash.get(following)
    return [] if value is None else [following, value]


def _ipairs(table: Value = NOTHING, *_: Value) -> list[Value]:
    return [ipairs_step, table_argument(table, 1, "ipairs"), 0.0]


def _field_functions(runtime: Runtime) -> dict[bytes, Function]:
    """Return the functions that find a field. For a text as key, Python compares all its bytes."""
    spend = runtime.spend

    def rawget(table: Value = NOTHING, key: Value = NOTHING, *_: Value) -> Value:
        fields = table_argument(table, 1, "rawget")
        if key.__class__ is bytes:
            runtime.spend_reading(len(key))
        return fields.get(any_argument(key, 2, "rawget"))

    def rawset(table: Value = NOTHING, key: Value = NOTHING, value: Value = NOTHING, *_: Value) -> Table:
        fields = table_argument(table, 1, "rawset")
        any_argument(key, 2, "rawset")
        any_argument(value, 3, "rawset")
        if key.__class__ is bytes:
            runtime.spend_reading(len(key))
        runtime.allocate_stored(runtime.field_bytes)
        try:
            fields.set(key, value)
        except LuaError as error:
            error.level = 0
            raise
        return fields

    def next_field(table: Value = NOTHING, key: Value = None, *_: Value) -> Any:
        if key.__class__ is bytes:
            runtime.spend_reading(len(key))
        try:
            field = table_argument(table, 1, "next").next(key, spend)
        except KeyError:
            raise LuaError(b"invalid key to 'next'", 0) from None
        return None if field is None else [*field]

    def pairs(table: Value = NOTHING, *_: Value) -> list[Value]:
        return [next_field, table_argument(table, 1, "pairs"), None]

    return {b"next": next_field, b"pairs": pairs, b"rawget": rawget, b"rawset": rawset}


def _with_metatables(runtime: Runtime) -> dict[bytes, Function]:
    def getmetatable(value: Value = NOTHING, *_: Value) -> Value:
        any_argument(value, 1, "getmetatable")
        meta = runtime.text_meta if value.__class__ is bytes else value.meta if isinstance(value, Table) else None
        if meta is None:
            return None
        protected = meta.get(b"__metatable")
        return meta if protected is None else protected

    def tostring(value: Value = NOTHING, *_: Value) -> Value:
        """Return the text of a value. A function `__tostring` in the metatable may return anything."""
        if value.__class__ is bytes:
            return value
        if value.__class__ is float:
            return to_text(value)
        if isinstance(value, Table):
            handler = metamethod(value, b"__tostring")
            return _TABLE_TEXT if handler is None else first(runtime.call(handler, value))
        if value is None:
            return b"nil"
        if value.__class__ is bool:
            return b"true" if value else b"false"
        any_argument(value, 1, "tostring")
        return _NULL_TEXT if value is NULL else _THREAD_TEXT if value.__class__ is Coroutine else _FUNCTION_TEXT

    return {b"getmetatable": getmetatable, b"tostring": tostring}


# Other functions


def _with_large_values(runtime: Runtime) -> dict[bytes, Function]:
    def select(place: Value = NOTHING, *values: Value) -> Any:
        if place.__class__ is bytes and place.startswith(b"#"):
            return float(len(values))
        start = to_int(integer_argument(place, 1, "select"))
        if start < 0:
            start += len(values) + 1
        if start <= 0:
            raise bad_argument(1, "select", "index out of range")
        runtime.spend((len(values) - start) // (4 * runtime.rules.passed_values))
        return list(values[start - 1 :])

    def unpack(table: Value = NOTHING, start: Value = NOTHING, end: Value = NOTHING, *more: Value) -> list[Value]:
        fields = table_argument(table, 1, "unpack")
        begin = to_int(optional_integer(start, 2, "unpack", 1))
        stop = to_int(optional_integer(end, 3, "unpack", fields.length))
        if begin > stop:
            return []
        arguments = 1 + (start is not NOTHING) + (end is not NOTHING) + len(more)
        if stop - begin + 1 > STACK_MAX - arguments:
            raise LuaError(b"too many results to unpack")
        runtime.spend((stop - begin) // runtime.rules.moved_elements)
        kind: type = type(fields.hash)
        if kind is ListFields:  # it takes longer to read
            runtime.spend((stop - begin) // runtime.rules.moved_elements)
        get = fields.hash.get
        return [get(place) for place in range(begin, stop + 1)]

    def rawequal(left: Value = NOTHING, right: Value = NOTHING, *_: Value) -> bool:
        any_argument(left, 1, "rawequal")
        any_argument(right, 2, "rawequal")
        if left.__class__ is not right.__class__:  # In Python, True equals 1.0.
            return False
        if left.__class__ is bytes:
            runtime.spend_reading(min(len(left), len(right)))
        return bool(left == right)

    return {b"rawequal": rawequal, b"select": select, b"unpack": unpack}


def _tonumber(runtime: Runtime) -> Function:
    def tonumber(value: Value = NOTHING, base: Value = NOTHING, *_: Value) -> float | None:
        if value.__class__ is bytes and len(value) >= _DIGITS_PER_STEP:
            runtime.spend_newly(min(len(value), TEXT_MAX) // _DIGITS_PER_STEP)
        if base is NOTHING and value is not NOTHING:
            return to_number(value)
        radix = to_int(optional_integer(base, 2, "tonumber", 10))
        if radix == 10:
            return to_number(any_argument(value, 1, "tonumber"))
        text = text_argument(value, 1, "tonumber")
        if not 2 <= radix <= 36:
            raise bad_argument(2, "tonumber", "base out of range")
        return parse_number(text, radix)

    return tonumber


def _type(value: Value = NOTHING, *_: Value) -> bytes:
    return type_name(any_argument(value, 1, "type"))


def _collectgarbage(option: Value = NOTHING, size: Value = NOTHING, *_: Value) -> Value:
    name = b"collect" if option is None or option is NOTHING else text_argument(option, 1, "collectgarbage")
    if name not in _COLLECTOR_RESULTS:
        raise bad_argument(1, "collectgarbage", f"invalid option '{name.decode('latin-1')}'")
    optional_integer(size, 2, "collectgarbage", 0)
    return _COLLECTOR_RESULTS[name]


def _gcinfo(*_: Value) -> float:
    return 100.0
