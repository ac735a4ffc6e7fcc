"""The library `bit` of redis-server: LuaBitOp (https://bitop.luajit.org/api.html). It works on integers of 32 bits."""

import struct
from collections.abc import Callable
from operator import and_, or_, xor
from typing import Final

from raftkv.lua.arguments import NOTHING, number_argument
from raftkv.lua.values import Function, Runtime, Value

_SIGN: Final = 1 << 31
_MASK: Final = (1 << 32) - 1
_TEXT_STEPS: Final = 2
_SHIFTER: Final = 2.0**52 + 2.0**51
"""If this is added to a double, the last bits of the sum are the nearest integer."""


def library(runtime: Runtime) -> dict[bytes, Function]:
    """Return the functions of `bit`."""
    return {
        b"arshift": _shift("arshift", lambda bits, count: _signed(bits) >> count),
        b"band": _combination(runtime, "band", and_),
        b"bnot": lambda number=NOTHING, *_: float(~_signed(_bits(number, 1, "bnot"))),
        b"bor": _combination(runtime, "bor", or_),
        b"bswap": lambda number=NOTHING, *_: _swapped(_bits(number, 1, "bswap")),
        b"bxor": _combination(runtime, "bxor", xor),
        b"lshift": _shift("lshift", lambda bits, count: bits << count),
        b"rol": _shift("rol", lambda bits, count: bits << count | bits >> 32 - count),
        b"ror": _shift("ror", lambda bits, count: bits << 32 - count | bits >> count),
        b"rshift": _shift("rshift", lambda bits, count: bits >> count),
        b"tobit": lambda number=NOTHING, *_: float(_signed(_bits(number, 1, "tobit"))),
        b"tohex": _tohex(runtime),
    }


def _bits(value: Value, place: int, function: str) -> int:
    """Return the lowest 32 bits of a number. Halves are rounded to the even neighbour."""
    shifted = number_argument(value, place, function) + _SHIFTER
    if 2.0**52 <= shifted < 2.0**53:
        return int(shifted) & _MASK
    # The number is too large, so the result makes no sense. But it is the same as in redis-server.
    bits: int = struct.unpack("<I", struct.pack("<d", shifted)[:4])[0]
    return bits


def _signed(bits: int) -> int:
    return (bits & _MASK ^ _SIGN) - _SIGN


def _shift(name: str, calculate: Callable[[int, int], int]) -> Function:
    def shift(number: Value = NOTHING, count: Value = NOTHING, *_: Value) -> float:
        bits = _bits(number, 1, name)
        return float(_signed(calculate(bits, _bits(count, 2, name) & 31)))

    return shift


def _combination(runtime: Runtime, name: str, calculate: Callable[[int, int], int]) -> Function:
    def combine(number: Value = NOTHING, *others: Value) -> float:
        bits = _bits(number, 1, name)
        runtime.spend(len(others) // 4)
        runtime.spend_newly(1)
        if len(others) > 1 or number.__class__ is bytes or (others and others[0].__class__ is bytes):
            runtime.spend_slow(len(others) // 4 + _TEXT_STEPS * sum(type(each) is bytes for each in (number, *others)))
        for place in range(len(others) - 1, -1, -1):  # in this order, redis-server finds a wrong argument
            bits = calculate(bits, _bits(others[place], place + 2, name))
        return float(_signed(bits))

    return combine


def _swapped(bits: int) -> float:
    return float(_signed(int.from_bytes(bits.to_bytes(4, "little"), "big")))


def _tohex(runtime: Runtime) -> Function:
    def tohex(number: Value = NOTHING, digits: Value = NOTHING, *_: Value) -> bytes:
        """Return hexadecimal digits. A negative number of digits means capital letters."""
        runtime.spend_newly(1)
        bits = _bits(number, 1, "tohex")
        count = 8 if digits is NOTHING else _signed(_bits(digits, 2, "tohex"))
        size = min(8, abs(count))
        if not size:
            return b""
        return ((b"%08X" if count < 0 else b"%08x") % bits)[-size:]

    return tohex
