"""The library `cmsgpack` of redis-server: lua-cmsgpack 0.4 (https://github.com/antirez/lua-cmsgpack).

`msgspec` knows this format, too, but has other rules: `cmsgpack` writes whole numbers as integers and short fractions
with 4 bytes, it accepts any bytes as text, and it knows neither binary data nor extensions. So `msgspec` is used only
to read short texts without such data. Everything else is left to `_Reader`. Both take the same steps.
"""

import struct
from collections.abc import Callable
from math import isfinite, nan
from typing import Any, Final

import msgspec

from raftkv.compiled import has_compiled
from raftkv.lua.arguments import NOTHING, bad_argument, integer_argument, optional_integer, text_argument, to_int
from raftkv.lua.values import BYTES_PER_STEP, LuaError, Runtime, Table, Value, shown_key

_WRITTEN_DEPTH_MAX: Final = 16
"""Tables inside more tables than this are written as nil."""
_READ_DEPTH_MAX: Final = 3999
"""More tables inside each other do not fit on the stack of redis-server."""
_RESULTS_MAX: Final = 7998

_NAN: Final = b"\xcb\xff\xf8\x00\x00\x00\x00\x00\x00"
"""The bytes of NaN differ between processors, so they are fixed here."""


def library(runtime: Runtime) -> dict[bytes, Value]:
    """Return the functions and texts of `cmsgpack`."""

    def pack(*values: Value) -> bytes:
        if not values:
            raise bad_argument(0, "pack", "MessagePack pack needs input.")
        runtime.spend(len(values) - 1)
        parts: list[bytes] = []
        for value in values:
            _write(runtime, parts.append, value, 0)
        return b"".join(parts)

    def unpack(text: Value = NOTHING, *_: Value) -> list[Value]:
        return _decode(runtime, text_argument(text, 1, "unpack"), 0, 0)

    def unpack_one(text: Value = NOTHING, start: Value = None, *_: Value) -> list[Value]:
        offset = optional_integer(start, 2, "unpack_one", 0)
        return _decode(runtime, text_argument(text, 1, "unpack_one"), 1, offset)

    def unpack_limit(text: Value = NOTHING, limit: Value = NOTHING, start: Value = None, *_: Value) -> list[Value]:
        count = integer_argument(limit, 2, "unpack_limit")
        offset = optional_integer(start, 3, "unpack_limit", 0)
        return _decode(runtime, text_argument(text, 1, "unpack_limit"), count, offset)

    return {
        b"_COPYRIGHT": b"Copyright (C) 2012, Salvatore Sanfilippo",
        b"_DESCRIPTION": b"MessagePack C implementation for Lua",
        b"_NAME": b"cmsgpack",
        b"_VERSION": b"lua-cmsgpack 0.4.0",
        b"pack": pack,
        b"unpack": unpack,
        b"unpack_limit": unpack_limit,
        b"unpack_one": unpack_one,
    }


# Writing

_SHORT_TEXT_END: Final = 32
_SHORT_HEADS: Final = [bytes((0xA0 + size,)) for size in range(_SHORT_TEXT_END)]


def _write(runtime: Runtime, add: Callable[[bytes], None], value: Value, depth: int) -> None:
    if value.__class__ is bytes:
        size = len(value)
        if size < _SHORT_TEXT_END:
            add(_SHORT_HEADS[size])
        else:
            runtime.spend_bytes(size)
            add(_head(size, (0xA0, _SHORT_TEXT_END), (0xD9, 0xDA, 0xDB)))
        add(value)
    elif value.__class__ is float:
        add(_number(value))
    elif value.__class__ is bool:
        add(b"\xc3" if value else b"\xc2")
    elif isinstance(value, Table) and depth < _WRITTEN_DEPTH_MAX:
        _write_table(runtime, add, value, depth + 1)
    else:
        add(b"\xc0")


def _write_table(runtime: Runtime, add: Callable[[bytes], None], table: Table, depth: int) -> None:
    """Write an array if the keys are 1, 2, 3 ... without a gap, and otherwise a map."""
    runtime.spend(1 + len(table.hash))
    fields = {key: value for key, value in table.hash.items() if value is not None}
    if len(fields) == table.length and all(place in fields for place in range(1, table.length + 1)):
        add(_head(table.length, (0x90, 16), (None, 0xDC, 0xDD)))
        for place in range(1, table.length + 1):
            _write(runtime, add, fields[place], depth)
        return
    add(_head(len(fields), (0x80, 16), (None, 0xDE, 0xDF)))
    for key, value in fields.items():
        _write(runtime, add, shown_key(key), depth)
        _write(runtime, add, value, depth)


def _head(size: int, short: tuple[int, int], codes: tuple[int | None, int, int]) -> bytes:
    """Return the bytes in front of a text or table. short: the code to which a small size is added, and the first size
    that is too large for this. codes: for sizes with 1, 2 and 4 bytes."""
    code, end = short
    if size < end:
        return bytes((code + size,))
    if codes[0] is not None and size < 1 << 8:
        return bytes((codes[0], size))
    if size < 1 << 16:
        return struct.pack(">BH", codes[1], size)
    return struct.pack(">BI", codes[2], size)


_UNSIGNED: Final = ((1 << 8, ">BB", 0xCC), (1 << 16, ">BH", 0xCD), (1 << 32, ">BI", 0xCE), (1 << 63, ">BQ", 0xCF))
_SIGNED: Final = ((1 << 7, ">Bb", 0xD0), (1 << 15, ">Bh", 0xD1), (1 << 31, ">Bi", 0xD2), (1 << 63, ">Bq", 0xD3))


def _number(number: float) -> bytes:
    is_whole = number % 1 == 0
    if is_whole and -32 <= number < 128:
        return bytes((int(number) & 0xFF,))
    if is_whole and -(2.0**63) <= number < 2.0**63:
        for limit, form, code in _UNSIGNED if number > 0 else _SIGNED:
            if number < limit if number > 0 else number >= -limit:
                return struct.pack(form, code, int(number))
    if number != number:
        return _NAN
    try:
        short = struct.pack(">Bf", 0xCA, number)
    except OverflowError:
        return struct.pack(">Bd", 0xCB, number)
    if not isfinite(number) or struct.unpack(">xf", short)[0] == number:
        return short
    return struct.pack(">Bd", 0xCB, number)


# Reading


def _decode(runtime: Runtime, text: bytes, limit: int, offset: int) -> list[Value]:
    """Like `_unpack`, and count the memory of the values."""
    if not runtime.counts_stored:
        return _unpack(runtime, text, limit, offset)
    before = runtime.steps_used()
    values = _unpack(runtime, text, limit, offset)
    runtime.allocate_decoded(runtime.steps_used() - before)
    return values


@has_compiled
def _unpack(runtime: Runtime, text: bytes, limit: int, offset: int) -> list[Value]:
    """Return the values from `offset` on, at most `limit`, and in front of them the place of the next one, or -1.
    Without limit and offset, return all values and no place."""
    if offset < 0 or limit < 0:
        raise LuaError(f"Invalid request to unpack with offset of {to_int(offset)} and limit of {len(text)}.".encode())
    if offset > len(text):
        raise LuaError(f"Start offset {to_int(offset)} greater than input length {len(text)}.".encode())
    reads_all = not limit and not offset
    if reads_all and 1 < len(text) <= _QUICK_SIZE_MAX:
        try:
            value, steps = _converted(msgspec.msgpack.decode(text), _QUICK_DEPTH_MAX)
        except ValueError, OverflowError, RecursionError:
            pass
        else:
            runtime.spend(steps)
            return [value]
    reader = _Reader(runtime, text, offset)
    values: list[Value] = []
    while reader.at < len(text) and (reads_all or len(values) < limit):
        if len(values) == _RESULTS_MAX:
            raise LuaError(b"stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)")
        values.append(reader.read())
    if reads_all:
        return values
    return [-1.0 if reader.at == len(text) else float(reader.at), *values]


_QUICK_SIZE_MAX: Final = 1 << 16
"""Longer texts take their steps one by one, because they may need too much memory."""
_QUICK_DEPTH_MAX: Final = 32


def _converted(value: Any, depth_left: int) -> tuple[Value, int]:
    """Return the Lua value for a value that `msgspec` has read, and the steps that `_Reader` takes for it. Raises
    ValueError for values that `cmsgpack` does not have, or reads in another way."""
    kind = value.__class__
    if kind is str:
        text = value.encode()
        return text, 1 + len(text) // BYTES_PER_STEP
    if kind is float or (kind is int and value < 1 << 63):
        return float(value), 1
    if kind is bool or value is None:
        return value, 1
    if not depth_left:
        raise ValueError
    steps = 3
    table = Table()
    if kind is list:
        for place, each in enumerate(value, 1):
            element, more = _converted(each, depth_left - 1)
            steps += more
            if element is None:  # Then the others need care, too.
                raise ValueError
            table.hash[float(place)] = element
        table.length = len(value)
        return table, steps
    if kind is not dict:
        raise ValueError
    for key, each in value.items():
        if key.__class__ is not str:  # In Python, the keys True and 1 are the same.
            raise ValueError
        name = key.encode()
        element, more = _converted(each, depth_left - 1)
        steps += more + 1 + len(name) // BYTES_PER_STEP
        if element is not None:
            table.hash[name] = element
    return table, steps


_FIXED: Final[dict[int, struct.Struct]] = {
    code: struct.Struct(form)
    for code, form in zip(
        (0xCA, 0xCB, *range(0xCC, 0xD4)), (">f", ">d", *[">B", ">H", ">I", ">q", ">b", ">h", ">i", ">q"]), strict=True
    )
}
"""Codes of numbers. `cmsgpack` gives a sign to integers with 8 bytes in any case."""
_TEXTS: Final = {0xD9: 1, 0xDA: 2, 0xDB: 4}
_ARRAYS: Final = {0xDC: 2, 0xDD: 4}
_MAPS: Final = {0xDE: 2, 0xDF: 4}
_CONSTANTS: Final = {0xC0: None, 0xC2: False, 0xC3: True}


class _Open:
    """A table that is not complete yet. left: how many values are missing."""

    __slots__ = ("is_map", "key", "left", "place", "table")

    def __init__(self, left: int, *, is_map: bool) -> None:
        self.table = Table()
        self.left = 2 * left if is_map else left
        self.is_map = is_map
        self.place = 0.0
        self.key: Value = None

    def add(self, value: Value) -> None:
        """Add the next element, or the next key or value of a map."""
        self.left -= 1
        if not self.is_map:
            self.place += 1.0
            self.table.set(self.place, value)
        elif self.left % 2:
            self.key = value
        else:
            try:
                self.table.set(self.key, value)
            except LuaError as error:
                error.level = 0
                raise


class _Reader:
    """Reads values. at: the place of the next one."""

    def __init__(self, runtime: Runtime, text: bytes, at: int) -> None:
        self._runtime = runtime
        self._text = text
        self.at = at

    def read(self) -> Value:
        """Return the next value. Tables may be nested deeply, so there are no nested calls."""
        outer: list[_Open] = []
        while True:
            self._runtime.spend(1)
            value = self._next()
            if value.__class__ is _Open:
                self._runtime.spend(2)
                if len(outer) == _READ_DEPTH_MAX:
                    raise LuaError(b"stack overflow (in function mp_decode_to_lua_array)")
                outer.append(value)
            elif outer:
                outer[-1].add(value)
            else:
                return value
            while not outer[-1].left:
                value = outer.pop().table
                if not outer:
                    return value
                outer[-1].add(value)

    def _next(self) -> Any:
        """Return the next value, or an empty `_Open` for a table."""
        code = self._integer(1)
        if code < 0x80:
            return float(code)
        if code >= 0xE0:
            return float(code - 0x100)
        if code < 0xA0:
            return _Open(code & 0xF, is_map=code < 0x90)
        if code < 0xC0:
            return self._take(code & 0x1F)
        if code in _FIXED:
            number = float(_FIXED[code].unpack(self._take(_FIXED[code].size))[0])
            return number if number == number else nan
        if code in _TEXTS:
            return self._take(self._integer(_TEXTS[code]))
        if code in _ARRAYS:
            return _Open(self._integer(_ARRAYS[code]), is_map=False)
        if code in _MAPS:
            return _Open(self._integer(_MAPS[code]), is_map=True)
        if code in _CONSTANTS:
            return _CONSTANTS[code]
        raise LuaError(b"Bad data format in input.")

    def _integer(self, size: int) -> int:
        return int.from_bytes(self._take(size), "big")

    def _take(self, size: int) -> bytes:
        start = self.at
        self.at = end = start + size
        if end > len(self._text):
            raise LuaError(b"Missing bytes in input.")
        if size > _QUICK_SIZE_MAX and self._runtime.rules.is_for_long_scripts:
            self._runtime.spend_bytes(size)
        else:
            self._runtime.spend(size // BYTES_PER_STEP)
        return self._text[start:end]
