"""What the operators of Lua do when the fast path of compiled code does not fit (Lua 5.1 manual, sections 2.5 and 2.8).

That means: strings that stand for numbers, metatables, division by zero, and errors.

`names` are the operands as the error text shows them, such as "local 'x'", or "" for an expression without a name.
Functions here raise `LuaError` without a position. `leave` adds it.
"""

import re
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count, islice
from math import copysign, inf, isinf, nan
from operator import add, mul, sub
from types import FunctionType
from typing import Any, Final

from raftkv.compiled import has_compiled
from raftkv.lua import elementary
from raftkv.lua.list_fields import COMPACT_LENGTH, compacted
from raftkv.lua.numbers import to_number, to_text
from raftkv.lua.values import (
    BYTES_PER_STEP,
    FIELD_BYTES,
    SHORT_TEXT_BYTES,
    TABLE_BYTES,
    TEXT_BYTES,
    Function,
    LimitError,
    LuaError,
    OutOfSteps,
    Runtime,
    Table,
    Value,
    all_of,
    array,
    first,
    shown_key,
    type_name,
)

BLOCK_NAME: Final = "block"
"""The name of Python functions that hold only a part of a Lua function."""

CHUNK: Final = "chunk"
"""The global of Python in which a Lua function has its `Chunk`. Library functions have none."""

LONG: Final = 1024
"""Comparing strings of this length takes a step. Finding one in a table compares it, too."""

_INDEX_CHAIN_MAX: Final = 100
"""How many tables `__index` and `__newindex` may lead through, as in Lua."""

_FEW: Final = 16
"""A table constructor takes one step for this many elements."""

_PLACES: Final = tuple(float(place) for place in range(1, _FEW + 1))

_EXACT: Final = 2.0**53
"""Below this, every whole number is a float."""

_HANDLERS: Final = {"+": b"__add", "-": b"__sub", "*": b"__mul", "/": b"__div", "%": b"__mod", "^": b"__pow"}


# ---- errors


def leave(error: Exception) -> Exception:
    """Return the error that leaves a Lua function: the same one, with the position if this is its level.

    Compiled code calls this for each Lua function that an error ends. Exceptions of Python become errors of Lua. They
    would be faults of the engine, but they must not stop a member.
    """
    if isinstance(error, OutOfSteps):
        return error
    place = error.__traceback__
    assert place is not None
    while (inner := place.tb_next) is not None and inner.tb_frame.f_code.co_name == BLOCK_NAME:
        place = inner
    if not isinstance(error, LuaError):
        if not isinstance(error, (TypeError, ValueError, ArithmeticError, LookupError, AttributeError, RuntimeError)):
            return error
        error = LuaError(b"stack overflow" if isinstance(error, RecursionError) else b"attempt to use a wrong value")
    error.functions_left += 1
    line, is_method = divmod(place.tb_lineno, 2)  # see compiler.py
    chunk = place.tb_frame.f_globals[CHUNK]
    if not chunk.is_loaded:
        error.line = error.line or line
    if error.level > 1:
        error.level -= 1
    elif error.level == 1:
        error.level = 0
        if error.value.__class__ is bytes:
            text = error.value
            if is_method and inner is not None and CHUNK not in inner.tb_frame.f_globals:
                text = _BAD_ARGUMENT.sub(_without_object, text)  # The method is a function of a library.
            error.value = b"%b:%d: %b" % (chunk.name, line, text)
    return error


_BAD_ARGUMENT: Final = re.compile(rb"^bad argument #(\d+) to ('[^']*')")


def _without_object(found: re.Match[bytes]) -> bytes:
    """Return the beginning of an error text for `object:method(arguments)`. The object is not one of the arguments."""
    place = int(found[1]) - 1
    return b"bad argument #%d to %b" % (place, found[2]) if place else b"calling %b on bad self" % found[2]


def _wrong(action: str, value: Value, name: str) -> LuaError:
    kind = type_name(value).decode()
    what = f"{name} (a {kind} value)" if name else f"a {kind} value"
    return LuaError(f"attempt to {action} {what}".encode("latin-1"))


def stack_overflow() -> LuaError:
    """Return the error for too many calls inside each other."""
    return LimitError(b"stack overflow")


def unknown_global(name: bytes) -> Value:
    """Refuse to read a global that does not exist, as redis-server does."""
    raise LuaError(b"Script attempted to access nonexistent global variable '" + name + b"'")


def set_global(*_: Value) -> None:
    """Refuse to set a global."""
    raise LuaError(b"Attempt to modify a readonly table")


# ---- metatables


def metamethod(value: Value, name: bytes) -> Value:
    """Return a field of the metatable, or None."""
    meta = value.meta if isinstance(value, Table) else None
    return None if meta is None else meta.get(name)


def callable_value(value: Value, name: str = "") -> Function:
    """Return a Python function that calls the value.

    For a value that cannot be called, the function raises the error. So Lua computes the arguments before it complains.
    """
    if callable(value):
        function: Function = value
        return function
    handler = metamethod(value, b"__call")
    if callable(handler):
        return partial(handler, value)

    def refuse(*_: Value) -> Value:
        raise _wrong("call", value, name)

    return refuse


def is_lua_function(value: Value) -> bool:
    """Return whether the value is a function that is written in Lua."""
    return value.__class__ is FunctionType and CHUNK in value.__globals__


def index(runtime: Runtime, table: Value, key: Value, name: str = "") -> Value:
    """Return `table[key]`."""
    if key.__class__ is bytes and len(key) >= LONG:
        runtime.spend(len(key) // LONG)
    if table.__class__ is Table and table.meta is None and key.__class__ is not bool:  # hot: a field that is nil
        return table.hash.get(key)
    for number in range(_INDEX_CHAIN_MAX):
        if number % 4 == 3:
            runtime.spend(1)
        if isinstance(table, Table):
            value = table.get(key)
            if value is not None or table.meta is None:
                return value
            handler = table.meta.get(b"__index")
            if handler is None:
                return None
        elif table.__class__ is bytes and runtime.text_meta is not None:
            handler = runtime.text_meta.get(b"__index")
        else:
            raise _wrong("index", table, name)
        if callable(handler):
            return first(runtime.call(handler, table, key))
        table, name = handler, ""
    raise LuaError(b"loop in gettable")


def assign(runtime: Runtime, table: Value, key: Value, value: Value, name: str = "") -> None:
    """Do `table[key] = value`."""
    if table.__class__ is Table and value is not None:
        fields = table.hash
        if key.__class__ is float:
            if fields.get(key) is not None:
                fields[key] = value
                return
            if key == table.length + 1 and table.meta is None and key + 1.0 not in fields:
                runtime.allocate(runtime.field_bytes)
                if key == COMPACT_LENGTH:
                    fields = table.hash = compacted(fields, table.length)
                fields[key] = value  # the next element of an array
                table.length += 1
                return
        elif key.__class__ is bytes and len(key) < LONG and (table.meta is None or fields.get(key) is not None):
            if key not in fields:
                runtime.allocate(runtime.field_bytes)
            fields[key] = value
            return
    if key.__class__ is bytes and len(key) >= LONG:
        runtime.spend(len(key) // LONG)
    for number in range(_INDEX_CHAIN_MAX):
        if number % 4 == 3:
            runtime.spend(1)
        if not isinstance(table, Table):
            raise _wrong("index", table, name)
        handler = None
        if table.meta is not None and key is not None and key == key and table.get(key) is None:
            handler = table.meta.get(b"__newindex")
        if handler is None:
            if value is not None:
                runtime.allocate(runtime.field_bytes)
            try:
                table.set(key, value)
            except LuaError as error:
                error.level = 1
                raise
            return
        if callable(handler):
            runtime.call(handler, table, key, value)
            return
        table, name = handler, ""
    raise LuaError(b"loop in settable")


# ---- arithmetic


def arithmetic(runtime: Runtime, operator: str, left: Value, right: Value, names: tuple[str, str] = ("", "")) -> Value:
    """Compute `left operator right` for any values."""
    if left.__class__ is bytes or right.__class__ is bytes:
        runtime.spend(1)  # Reading a long number takes long.
    one = to_number(left)
    other = to_number(right)
    if one is not None and other is not None:
        if operator == "^":
            return power(runtime, one, other)
        return _ARITHMETIC[operator](one, other)
    name = _HANDLERS[operator]
    handler = metamethod(left, name)
    if handler is None:
        handler = metamethod(right, name)
    if handler is not None:
        return first(runtime.call(handler, left, right))
    if one is None:
        raise _wrong("perform arithmetic on", left, names[0])
    raise _wrong("perform arithmetic on", right, names[1])


def negate(runtime: Runtime, value: Value, name: str = "") -> Value:
    """Compute `-value` for any value."""
    number = to_number(value)
    if number is not None:
        return -number
    handler = metamethod(value, b"__unm")
    if handler is None:
        raise _wrong("perform arithmetic on", value, name)
    return first(runtime.call(handler, value, value))


def divide(left: float, right: float) -> float:
    """Divide like C: by zero, too."""
    if right:
        return left / right
    if not left or left != left:
        return nan
    return copysign(inf, left) * copysign(1.0, right)


def modulo(left: float, right: float) -> float:
    """Compute `left - floor(left / right) * right`, as Lua 5.1 defines it."""
    quotient = divide(left, right)
    return left - (quotient if isinf(quotient) else quotient // 1.0) * right


def power(runtime: Runtime, base: float, exponent: float) -> float:
    """Compute `base ^ exponent`."""
    if exponent == 2.0:
        return base * base
    runtime.spend(_POWER_STEPS)
    return elementary.power(base, exponent)


_POWER_STEPS: Final = 5

_ARITHMETIC: Final[dict[str, Callable[[float, float], float]]] = {
    "+": add,
    "-": sub,
    "*": mul,
    "/": divide,
    "%": modulo,
}


# ---- strings and lengths


@has_compiled
def concatenate(runtime: Runtime, names: tuple[str, ...], *values: Value) -> Value:
    """Join the operands of `a .. b .. c`. Takes the steps for the length of the result."""
    size = 0
    for value in values:
        if value.__class__ is not bytes:
            return _concatenate_others(runtime, names, values)
        size += len(value)
    if size >= BYTES_PER_STEP:
        runtime.spend_reading(size)
    if not runtime.counts_stored or size >= SHORT_TEXT_BYTES:
        runtime.allocate(TEXT_BYTES + size)
    return b"".join(values)


def _concatenate_others(runtime: Runtime, names: tuple[str, ...], values: tuple[Value, ...]) -> Value:
    texts = []
    for value in values:
        if value.__class__ is bytes:
            texts.append(value)
        elif value.__class__ is float:
            texts.append(to_text(value))
        else:
            return _concatenate_pairs(runtime, names, values)
    runtime.spend(len(texts) // 8)
    runtime.spend_newly(1 + len(texts) // 8)
    return concatenate(runtime, names, *texts)


def _concatenate_pairs(runtime: Runtime, names: tuple[str, ...], values: tuple[Value, ...]) -> Value:
    """Join from the right, as Lua does it when there are metatables or wrong values."""
    result, result_name = values[-1], names[-1]
    for left, name in zip(values[-2::-1], names[-2::-1], strict=True):
        if left.__class__ in (bytes, float) and result.__class__ in (bytes, float):
            result = concatenate(runtime, ("", ""), left, result)
        else:
            handler = metamethod(left, b"__concat")
            if handler is None:
                handler = metamethod(result, b"__concat")
            if handler is None:
                if left.__class__ in (bytes, float):
                    raise _wrong("concatenate", result, result_name)
                raise _wrong("concatenate", left, name)
            result = first(runtime.call(handler, left, result))
        result_name = ""
    return result


def length(value: Value, name: str = "") -> float:
    """Return `#value`."""
    if value.__class__ is bytes:
        return float(len(value))
    if isinstance(value, Table):
        return float(value.length)
    raise _wrong("get length of", value, name)


# ---- comparison


def equals(runtime: Runtime, left: Value, right: Value) -> bool:
    """Return `left == right`."""
    kind = type(left)
    if kind is not type(right):  # In Python, True equals 1.0.
        return False
    if kind is bytes and len(left) >= LONG and len(left) == len(right):
        runtime.spend(len(left) // LONG)
    if kind is not Table or left is right:
        are_equal: bool = left == right
        return are_equal
    handler = metamethod(left, b"__eq")
    if handler is None or handler is not metamethod(right, b"__eq"):
        return False
    return is_true(first(runtime.call(handler, left, right)))


def less(runtime: Runtime, left: Value, right: Value) -> bool:
    """Return `left < right`."""
    if _are_ordered(runtime, left, right):
        return bool(left < right)
    return _compare(runtime, b"__lt", left, right)


def less_or_equal(runtime: Runtime, left: Value, right: Value) -> bool:
    """Return `left <= right`. Without `__le`, Lua 5.1 computes `not (right < left)`."""
    if _are_ordered(runtime, left, right):
        return bool(left <= right)
    if _shared_handler(b"__le", left, right) is None and _shared_handler(b"__lt", left, right) is not None:
        return not _compare(runtime, b"__lt", right, left)
    return _compare(runtime, b"__le", left, right)


def _are_ordered(runtime: Runtime, left: Value, right: Value) -> bool:
    """Return whether both are numbers or both are strings."""
    if left.__class__ is bytes and right.__class__ is bytes:
        if len(left) >= LONG:
            runtime.spend(min(len(left), len(right)) // LONG)
        return True
    return left.__class__ is float and right.__class__ is float


def _shared_handler(name: bytes, left: Value, right: Value) -> Value:
    """Return the function that compares both values. They must have the same one."""
    handler = metamethod(left, name)
    return handler if handler is metamethod(right, name) else None


def _compare(runtime: Runtime, name: bytes, left: Value, right: Value) -> bool:
    handler = _shared_handler(name, left, right)
    if handler is not None and type_name(left) == type_name(right):
        return is_true(first(runtime.call(handler, left, right)))
    one, other = type_name(left), type_name(right)
    if one == other:
        raise LuaError(b"attempt to compare two " + one + b" values")
    raise LuaError(b"attempt to compare " + one + b" with " + other)


def is_true(value: Value) -> bool:
    """Return whether a condition holds: everything but nil and false is true."""
    return value is not None and value is not False


# ---- loops


def check_steps(runtime: Runtime) -> None:
    """Raise OutOfSteps after a loop that ended because no step was left."""
    if not runtime.steps_left():
        raise OutOfSteps


def numbers(runtime: Runtime, start: Value, stop: Value, step: Value = 1.0) -> Iterator[float]:
    """Return the values of a numeric `for`."""
    first_number, last, difference = to_number(start), to_number(stop), to_number(step)
    if first_number is None:
        raise LuaError(b"'for' initial value must be a number")
    if last is None:
        raise LuaError(b"'for' limit must be a number")
    if difference is None:
        raise LuaError(b"'for' step must be a number")
    if difference == 1.0 and first_number % 1.0 == 0.0 and first_number > -_EXACT and last < _EXACT:
        if last != -inf:
            return islice(count(first_number, 1.0), max(0, int(last // 1.0 - first_number) + 1))
        if runtime.rules.is_first:
            raise LuaError(b"attempt to use a wrong value")
    return _count(first_number, last, difference)


def _count(number: float, stop: float, step: float) -> Iterator[float]:
    if step > 0:
        while number <= stop:
            yield number
            number += step
    else:
        while stop <= number:
            yield number
            number += step


class GenericForLoop:
    """Runs the generic `for`. It knows the functions that `pairs` and `ipairs` return, and does their work itself,
    because a call for each element takes three times as long."""

    def __init__(self, runtime: Runtime, next_field: Value, next_element: Value) -> None:
        self._runtime = runtime
        self._next_field = next_field
        self._next_element = next_element

    def __call__(self, width: int, values: list[Value]) -> Iterator[Any]:
        """Return the variables of each iteration: tuples or lists with `width` values. width: at least 2."""
        function, state, control = adjust(values, 3)
        if width == 2 and state.__class__ is Table:
            if function is self._next_field and control is None:
                return self._fields(state)
            if function is self._next_element and control == 0.0:
                return self._elements(state)
        return self._general(width, callable_value(function), state, control)

    def _fields(self, table: Table) -> Iterator[tuple[Value, Value]]:
        fields: Any = table.hash
        keys = list(fields) if fields.__class__ is dict else fields.present_keys()  # The script may change the table.
        self._runtime.spend(len(fields) // 32)
        for key in keys:
            value = table.hash.get(key)
            if value is not None:
                yield shown_key(key), value

    @staticmethod
    def _elements(table: Table) -> Iterator[tuple[Value, Value]]:
        place = 1.0
        while (value := table.hash.get(place)) is not None:
            yield place, value
            place += 1.0

    @staticmethod
    def _general(width: int, function: Function, state: Value, control: Value) -> Iterator[list[Value]]:
        while True:
            values = adjust(all_of(function(state, control)), width)
            control = values[0]
            if control is None:
                return
            yield values


# ---- lists of values


def spread(runtime: Runtime, values: tuple[Value, ...]) -> tuple[Value, ...]:
    """Return the values of `...`, and take the steps for passing them on."""
    if len(values) > _FEW:
        runtime.spend(len(values) // runtime.rules.passed_values)
    return values


def adjust(values: list[Value], size: int) -> list[Value]:
    """Return exactly `size` values, with nil for those that are missing."""
    return values[:size] if len(values) >= size else values + [None] * (size - len(values))


ITEM: Final = sentinel("ITEM")
"""Stands for the missing key of a list item in a table constructor."""


def argument_table(runtime: Runtime, values: tuple[Value, ...]) -> Table:
    """Return the table `arg` of a function with the parameter `...`, as in Lua 5.0."""
    runtime.allocate(len(values) * FIELD_BYTES)
    if None in values:
        table = Table()
        for place, value in enumerate(values, 1):
            table.set(float(place), value)
    else:
        table = array([*values])
    table.hash[b"n"] = float(len(values))
    return table


@has_compiled
def construct(runtime: Runtime, items: list[Value]) -> Table:
    """Return a table with the elements 1, 2, 3 ..."""
    size = len(items)
    if size > _FEW:
        runtime.spend(size // _FEW)
    runtime.allocate(TABLE_BYTES + size * FIELD_BYTES)
    if None in items:
        while size and items[size - 1] is None:
            size -= 1
        return Table({float(place): value for place, value in enumerate(items, 1) if value is not None}, size)
    places = _PLACES if size <= _FEW else count(1.0, 1.0)
    return Table(dict(zip(places, items)), size)  # noqa: B905  # there may be more places


def construct_record(runtime: Runtime, fields: dict[Value, Value]) -> Table:
    """Return a table with named fields, or an empty one."""
    runtime.allocate(TABLE_BYTES + len(fields) * FIELD_BYTES)
    if None in fields.values():
        fields = {key: value for key, value in fields.items() if value is not None}
    return Table(fields)


def construct_mixed(runtime: Runtime, parts: tuple[Value, ...], last: list[Value] | None = None) -> Table:
    """Return a table with list items and any other fields. parts: key, value, key, value ... in the order of the text,
    with ITEM as key of a list item. last: more items."""
    pairs = [(parts[place], parts[place + 1]) for place in range(0, len(parts), 2)]
    items = [value for key, value in pairs if key is ITEM] + (last or [])
    table = construct(runtime, items)
    runtime.spend_newly(len(pairs) // 2)
    for key, value in pairs:
        # A list item has its place whatever other fields say.
        if key is not ITEM and not (key.__class__ is float and key % 1.0 == 0.0 and 1.0 <= key <= len(items)):
            assign(runtime, table, key, value)
    return table
