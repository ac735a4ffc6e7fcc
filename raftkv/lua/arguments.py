"""Checks of the arguments of library functions, with the error texts of Lua (manual section 3, `luaL_check...`).

A function of a library gives its parameters the default value NOTHING where Lua tells a missing argument from nil:

    def rep(text: Value = NOTHING, times: Value = NOTHING, *_: Value) -> bytes:
        return text_argument(text, 1, "rep") * integer_argument(times, 2, "rep")
"""

from typing import Final

from raftkv.lua.numbers import to_number, to_text
from raftkv.lua.values import LuaError, Table, Value, type_name

NOTHING: Final = sentinel("NOTHING")
"""Stands for an argument that the script did not pass. It never gets into a script."""

INTEGER_MIN: Final = -(1 << 63)


def bad_argument(place: int, function: str, message: str) -> LuaError:
    """Return the error for a wrong argument. place: 1 for the first argument."""
    return LuaError(f"bad argument #{place} to '{function}' ({message})".encode())


def wrong_type(value: Value, place: int, function: str, expected: str) -> LuaError:
    """Return the error for an argument of a wrong type."""
    found = "no value" if value is NOTHING else type_name(value).decode()
    return bad_argument(place, function, f"{expected} expected, got {found}")


def any_argument(value: Value, place: int, function: str) -> Value:
    """Return the argument, which may be nil but must be there."""
    if value is NOTHING:
        raise bad_argument(place, function, "value expected")
    return value


def table_argument(value: Value, place: int, function: str) -> Table:
    """Return the argument, which must be a table."""
    if not isinstance(value, Table):
        raise wrong_type(value, place, function, "table")
    return value


def function_argument(value: Value, place: int, function: str) -> Value:
    """Return the argument, which must be a function."""
    if not callable(value):
        raise wrong_type(value, place, function, "function")
    return value


def text_argument(value: Value, place: int, function: str) -> bytes:
    """Return the argument, which must be a string or a number, as a text."""
    if value.__class__ is bytes:
        text: bytes = value
        return text
    if value.__class__ is float:
        return to_text(value)
    raise wrong_type(value, place, function, "string")


def number_argument(value: Value, place: int, function: str) -> float:
    """Return the argument, which must be a number or a text with a number."""
    if value.__class__ is float:
        number: float = value
        return number
    converted = to_number(value) if value.__class__ is bytes else None
    if converted is None:
        raise wrong_type(value, place, function, "number")
    return converted


def integer_argument(value: Value, place: int, function: str) -> int:
    """Return the argument as an integer of 64 bits, without its fraction."""
    if value.__class__ is float and -9223372036854775808.0 <= value < 9223372036854775808.0:  # nearly always
        return int(value)
    return to_integer(number_argument(value, place, function))


def optional_integer(value: Value, place: int, function: str, default: int) -> int:
    """Return the argument as an integer, or the default value for nil and for a missing argument."""
    return default if value is None or value is NOTHING else integer_argument(value, place, function)


def to_integer(number: float) -> int:
    """Convert a number to 64 bits, as a processor of the x86 family does it: NaN and numbers that are too large become
    the smallest integer."""
    if -9223372036854775808.0 <= number < 9223372036854775808.0:
        return int(number)
    return INTEGER_MIN


def to_int(number: int) -> int:
    """Return the low 32 bits of an integer with their sign, as C does it when a function keeps the number in an
    int."""
    return ((number + (1 << 31)) & 0xFFFFFFFF) - (1 << 31)
