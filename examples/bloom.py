"""An extension with a value type: a Bloom filter with about 1% false positives at its capacity.

    raftkv dev --temp --extension examples.bloom:bloom
    redis-cli -p 7001 BLOOM.RESERVE seen 100000
    redis-cli -p 7001 BLOOM.ADD seen https://example.org/
    redis-cli -p 7001 BLOOM.EXISTS seen https://example.org/

All bits of an item are in one block. So a write copies 8 KiB, and shares the other blocks with the stored value.
"""

import hashlib
import math
import struct
from dataclasses import dataclass
from typing import Self

import raftkv

BLOCK_BITS = 2**16
BITS_PER_ITEM = 10
DEFAULT_CAPACITY = 5000
CAPACITY_MAX = 10_000_000

bloom = raftkv.Extension("bloom")


@bloom.type
@dataclass
class Filter:
    blocks: list[bytes]

    @classmethod
    def empty(cls, capacity: int) -> Self:
        return cls([bytes(BLOCK_BITS // 8)] * math.ceil(capacity * BITS_PER_ITEM / BLOCK_BITS))

    def to_chunks(self) -> list[bytes]:
        return self.blocks

    @classmethod
    def from_chunks(cls, chunks: list[bytes], _version: int) -> Self:
        return cls(chunks)

    def add(self, item: bytes) -> None:
        number, bits = self._locate(item)
        block = bytearray(self.blocks[number])
        for bit in bits:
            block[bit // 8] |= 1 << bit % 8
        self.blocks[number] = bytes(block)

    def __contains__(self, item: bytes) -> bool:
        number, bits = self._locate(item)
        return all(self.blocks[number][bit // 8] & 1 << bit % 8 for bit in bits)

    def _locate(self, item: bytes) -> tuple[int, list[int]]:
        """Return a block, and seven bits in it. Python's hash() would differ between members."""
        number, *bits = struct.unpack_from("<Q7H", hashlib.sha256(item).digest())
        return number % len(self.blocks), bits


@bloom.write
def reserve(db: raftkv.DatabaseHandle, key: bytes, capacity: int) -> None:
    """Creates an empty filter for this many items."""
    if not 1 <= capacity <= CAPACITY_MAX:
        raise raftkv.Refused(f"capacity must be from 1 to {CAPACITY_MAX}")
    if db.call("EXISTS", key):
        raise raftkv.Refused("BUSYKEY the key already exists")
    db.put(key, Filter.empty(capacity))


@bloom.write
def add(db: raftkv.DatabaseHandle, key: bytes, item: bytes) -> bool:
    """Adds an item, and returns whether it is certainly new."""
    seen = db.get(key, Filter) or Filter.empty(DEFAULT_CAPACITY)
    if item in seen:
        return False
    seen.add(item)
    db.put(key, seen)
    return True


@bloom.read
def exists(db: raftkv.DatabaseHandle, key: bytes, item: bytes) -> bool:
    """Returns whether an item was probably added."""
    seen = db.get(key, Filter)
    return seen is not None and item in seen
