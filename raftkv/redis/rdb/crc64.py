"""The checksum of DUMP: CRC-64 with Jones's polynomial, reflected, with the initial value 0.

One byte at a time, Python computes 11 MB/s. So a long message is first shortened with a few large operations. A CRC is
linear: a byte has the same effect on it as eight certain bytes a fixed distance later. So a block of the message can be
folded onto the next block:

    block  ---translate with 8 tables, shift by 0 to 7 bytes, XOR--->  next block

The XOR works on large integers. The rest is folded again with shorter and shorter blocks. This computes 75 MB/s, and
takes 20 microseconds for a kilobyte.
"""

from functools import cache
from typing import Final

from raftkv.compiled import has_compiled

_POLYNOMIAL: Final = 0x95AC9329AC4BC9B5
DISTANCES: Final = (512, 256, 128, 64, 32)
"""The lengths of the blocks, in this order. Longer blocks are hardly faster, and leave more work for the shorter
ones."""

_REGISTER_BYTES: Final = 8
_SPILL: Final = 8
"""Folding changes this many bytes after a block."""


def _table() -> list[int]:
    table = []
    for byte in range(256):
        register = byte
        for _ in range(8):
            register = register >> 1 ^ (_POLYNOMIAL if register & 1 else 0)
        table.append(register)
    return table


_TABLE: Final = _table()


@cache
def _fold_tables(distance: int) -> list[bytes]:
    """Return eight tables. Table number n maps a byte to the n-th of the eight bytes that replace it `distance` bytes
    later."""
    bits = []
    for bit in range(8):
        register = 1 << bit
        for _ in range(distance):
            register = register >> 8 ^ _TABLE[register & 255]
        bits.append(register)
    effects = [0]
    for register in bits:
        effects += [effect ^ register for effect in effects]
    return [bytes(effect >> 8 * place & 255 for effect in effects) for place in range(8)]


@has_compiled
def crc64(data: bytes, before: int = 0) -> int:
    """Return the checksum of `data`. `before`: the checksum of everything that comes before `data` in a longer
    message."""
    register = 0
    if len(data) < _REGISTER_BYTES:
        register = before
    elif before:
        # To begin with a register is the same as to XOR it into the first bytes.
        start = int.from_bytes(data[:_REGISTER_BYTES], "little") ^ before
        data = start.to_bytes(_REGISTER_BYTES, "little") + data[_REGISTER_BYTES:]
    for distance in DISTANCES:
        if len(data) > distance + _SPILL:
            data = _fold(data, distance)
    for byte in data:
        register = register >> 8 ^ _TABLE[(register ^ byte) & 255]
    return register


def _fold(data: bytes, distance: int) -> bytes:
    """Return a message with the same checksum and at most `distance` + _SPILL bytes. The first block may be shorter, so
    that all others have `distance` bytes."""
    at = distance + _SPILL
    window = data[:at]
    number = int.from_bytes
    while at < len(data):
        size = (len(data) - at) % distance or distance
        block = window[:size]
        folded = number(window[size:] + data[at : at + size], "little")
        for place, table in enumerate(_fold_tables(distance), distance - size):
            folded ^= number(block.translate(table), "little") << 8 * place
        window = folded.to_bytes(distance + _SPILL, "little")
        at += size
    return window
