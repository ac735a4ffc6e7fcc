"""The library `struct` of redis-server: numbers and texts as bytes (https://www.inf.puc-rio.br/~roberto/struct/).

A format is a sequence of options, each a letter and sometimes a number:

    b B h H l L     integers with 1, 2 and 8 bytes; small letters have a sign
    i4 I4           integers with this number of bytes, 4 if it is missing
    f d             numbers with 4 and 8 bytes
    s               a text that ends with a zero byte
    c5              a text of this length; c0: the whole text, or the length that was read before
    x               a zero byte
    < > !4          the order of the bytes; places of integers are multiples of their size, or of 4
"""

import re
import struct
from math import inf, nan
from typing import Any, Final

from raftkv.lua.arguments import NOTHING, bad_argument, number_argument, optional_integer, text_argument
from raftkv.lua.numbers import to_number
from raftkv.lua.values import BYTES_PER_STEP, Function, LuaError, Runtime, Value

_SIZES: Final = {"b": 1, "h": 2, "l": 8, "f": 4, "d": 8, "x": 1}
_INTEGER_DEFAULT: Final = 4
_INTEGER_MAX: Final = 32
_ALIGNMENT_DEFAULT: Final = 8
_NUMBER: Final = re.compile("(?=[0-9])0*([0-9]*)")
_NUMBER_MAX: Final = 2**31 - 1
_DIGITS_MAX: Final = 10
_WORD: Final = 2**64
_LONG_BYTES: Final = 4096
_RESULTS_MAX: Final = 7997
"""More results do not fit on the stack of redis-server."""

_INTEGERS: Final = "bBhHlLiI"
_NAN: Final = {"f": b"\xff\xc0\x00\x00", "d": b"\xff\xf8\x00\x00\x00\x00\x00\x00"}
"""The bytes of NaN differ between processors, so they are fixed here."""


def library(runtime: Runtime) -> dict[bytes, Function]:
    """Return the functions of `struct`."""

    def pack(text: Value = NOTHING, *values: Value) -> bytes:
        return _pack(runtime, _Format(runtime, text, "pack"), values)

    def unpack(text: Value = NOTHING, data: Value = NOTHING, start: Value = None, *_: Value) -> list[Value]:
        reader = _Format(runtime, text, "unpack")
        return _unpack(runtime, reader, text_argument(data, 2, "unpack"), optional_integer(start, 3, "unpack", 1))

    def size(text: Value = NOTHING, *_: Value) -> float:
        return _size(runtime, _Format(runtime, text, "size"))

    return {b"pack": pack, b"unpack": unpack, b"size": size}


class _Format:
    """Reads the options of a format one after the other.

    option, size: the option that `advance` has read, and the bytes that it takes. 0 if the data decides.
    """

    def __init__(self, runtime: Runtime, text: Value, function: str) -> None:
        options = text_argument(text, 1, function)
        runtime.spend(len(options) // BYTES_PER_STEP)
        runtime.spend_newly(1 + len(options) // 2)
        self._text = options.partition(b"\0")[0].decode("latin-1")
        self._at = 0
        self._function = function
        self._alignment = 1
        self.byte_order = "<"
        self.option = ""
        self.size = 0

    def advance(self) -> bool:
        """Read the next option. Return False at the end."""
        if self._at == len(self._text):
            return False
        self.option = option = self._text[self._at]
        self._at += 1
        if option in "iI":
            self.size = self._number(_INTEGER_DEFAULT)
            if self.size > _INTEGER_MAX:
                raise LuaError(f"integral size {self.size} is larger than limit of {_INTEGER_MAX}".encode())
        elif option == "c":
            self.size = self._number(1)
        else:
            self.size = _SIZES.get(option.lower() if option in _INTEGERS else option, 0)
        return True

    def padding(self, length: int) -> int:
        """Return how many bytes must come before the value, if `length` bytes are there already."""
        size = min(self.size, self._alignment)
        return 0 if size == 0 or self.option == "c" else (size - (length & size - 1)) & size - 1

    def control(self) -> None:
        """Follow an option that is not a value."""
        if self.option in "<>":
            self.byte_order = self.option
        elif self.option == "!":
            self._alignment = self._number(_ALIGNMENT_DEFAULT)
            if self._alignment.bit_count() != 1:
                raise LuaError(f"alignment {self._alignment} is not a power of 2".encode())
        elif self.option != " ":
            raise bad_argument(1, self._function, f"invalid format option '{self.option}'")

    def _number(self, default: int) -> int:
        match = _NUMBER.match(self._text, self._at)
        if match is None:
            return default
        self._at = match.end()
        digits = match[1]
        if len(digits) > _DIGITS_MAX or int(digits or 0) > _NUMBER_MAX:
            raise LuaError(b"integral size overflow")
        return int(digits or 0)


def _pack(runtime: Runtime, reader: _Format, values: tuple[Value, ...]) -> bytes:
    parts = []
    length = taken = 0
    while reader.advance():
        runtime.spend(1)
        option, size = reader.option, reader.size
        padding = reader.padding(length)
        if option in "cs":
            # For redis-server, the argument after the last one is nil.
            text = text_argument(values[taken] if taken < len(values) else None, taken + 2, "pack")
            taken += 1
            if len(text) < size:
                raise bad_argument(taken + 2, "pack", "string too short")
            part = text[: size or None] if option == "c" else text + b"\0"
            runtime.spend_bytes(len(part))
        elif option == "x":
            part = b"\0"
        elif option in "fd" or option in _INTEGERS:
            number = number_argument(values[taken] if taken < len(values) else None, taken + 2, "pack")
            taken += 1
            part = _float_bytes(number, option) if option in "fd" else _integer_bytes(number, size)
            if reader.byte_order == ">":
                part = part[::-1]
        else:
            reader.control()
            continue
        if padding:
            parts.append(bytes(padding))
        parts.append(part)
        length += padding + len(part)
    return b"".join(parts)


def _float_bytes(number: float, option: str) -> bytes:
    if number != number:
        return _NAN[option][::-1]
    try:
        return struct.pack(f"<{option}", number)
    except OverflowError:
        return struct.pack("<f", inf if number > 0 else -inf)


def _integer_bytes(number: float, size: int) -> bytes:
    """Return the lowest bytes of a number of 64 bits, and zeros if there should be more."""
    if -(2.0**63) <= number < 2.0**64:
        bits = int(number) % _WORD
    else:  # as processors of the x86 family do it
        bits = 0 if number > 0 else 1 << 63
    return bits.to_bytes(8, "little")[:size].ljust(size, b"\0")


def _unpack(runtime: Runtime, reader: _Format, data: bytes, start: int) -> list[Value]:
    if start < 1:
        if start < 0:
            raise bad_argument(2, "unpack", "data string too short")
        raise bad_argument(3, "unpack", "offset must be 1 or greater")
    at = start - 1
    values: list[Any] = []
    while reader.advance():
        runtime.spend(1)
        option, size = reader.option, reader.size
        at += reader.padding(at)
        if at + size > len(data):
            raise bad_argument(2, "unpack", "data string too short")
        if len(values) == _RESULTS_MAX:
            raise LuaError(b"stack overflow (too many results)")
        if option in _INTEGERS:
            values.append(_integer(data[at : at + size], reader.byte_order, has_sign=option.islower()))
        elif option in "fd":
            values.append(_float(data[at : at + size], reader.byte_order + option))
        elif option == "c":
            if size == 0:
                size = _length_before(values)
                if not 0 <= size <= len(data) - at:
                    raise bad_argument(2, "unpack", "data string too short")
            runtime.spend_bytes(size)
            values.append(data[at : at + size])
        elif option == "s":
            end = _zero_after(runtime, data, at)
            if end < 0:
                raise LuaError(b"unfinished string in data")
            runtime.spend_bytes(end - at)
            values.append(data[at:end])
            size = end + 1 - at
        elif option != "x":
            reader.control()
        at += size
    return [*values, float(at + 1)]


def _zero_after(runtime: Runtime, data: bytes, at: int) -> int:
    """Return the place of the next zero byte; -1 if there is none. To look in vain takes no steps, so the end of a long
    text is searched only once in each script."""
    if len(data) < _LONG_BYTES:
        return data.find(b"\0", at)
    without_zero: dict[bytes, int] = runtime.kept.setdefault("struct", {})
    known = without_zero.get(data, len(data))  # there is no zero from here on
    end = data.find(b"\0", at, known)
    if end < 0:
        without_zero[data] = min(at, known)
    return end


def _integer(data: bytes, byte_order: str, *, has_sign: bool) -> float:
    bits = int.from_bytes(data, "little" if byte_order == "<" else "big") % _WORD
    if has_sign:
        # Integers with more than 8 bytes make no sense here, but they are the same as in redis-server.
        mask = _WORD - (1 << (8 * len(data) - 1) % 64)
        if bits & mask:
            bits = (bits | mask) - _WORD
    return float(bits)


def _float(data: bytes, code: str) -> float:
    number: float = struct.unpack(code, data)[0]
    return number if number == number else nan


def _length_before(values: list[Any]) -> int:
    """Take the last value from the list, and return it as a length."""
    length = to_number(values[-1]) if values else None
    if length is None:
        raise LuaError(b"format 'c0' needs a previous size")
    values.pop()
    if -(2.0**63) <= length < 2.0**64:
        return int(length)
    return 0 if length > 0 else -1


def _size(runtime: Runtime, reader: _Format) -> float:
    length = 0
    while reader.advance():
        runtime.spend(1)
        length += reader.padding(length)
        if reader.option == "s":
            raise bad_argument(1, "size", "option 's' has no fixed size")
        if reader.option == "c" and reader.size == 0:
            raise bad_argument(1, "size", "option 'c0' has no fixed size")
        if not (reader.option.isascii() and reader.option.isalnum()):
            reader.control()
        length += reader.size
    return float(length)
