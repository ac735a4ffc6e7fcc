"""Estimate how much memory Python objects take, for MEMORY USAGE. Sizes are rounded up as Python's allocator does."""

from collections.abc import Sized
from sys import getsizeof
from typing import Final

_GRAIN_BYTES: Final = 16

_PLACE_BYTES: Final = 20
"""A place in a dict takes 1 to 8 bytes, and two thirds of an entry of 24 bytes."""


def rounded_up(size_bytes: int) -> int:
    return -(-size_bytes // _GRAIN_BYTES) * _GRAIN_BYTES


def block_bytes(thing: object) -> int:
    """Return the memory of `thing` itself, without the objects that it refers to."""
    return rounded_up(getsizeof(thing))


def slot_bytes(table: Sized) -> int:
    """Return one entry's share of the memory of a dict, including unused room.

    Only the number of entries counts. A dict that was larger before has more room, but a restored copy has not, and
    both must give the same answer."""
    entries = max(1, len(table))
    places = 1 << max(3, (entries * 3 // 2).bit_length())
    return places * _PLACE_BYTES // entries
