"""LZF, the compression of strings in RDB. raftkv unpacks strings that Redis has packed, and packs none itself.

Packed bytes are a row of runs. The first bits of a run tell its kind:

    000nnnnn                     copy the next n+1 bytes
    nnnooooo oooooooo            repeat n+2 bytes, beginning o+1 bytes before the present end, n < 7
    111ooooo nnnnnnnn oooooooo   repeat n+9 bytes, beginning o+1 bytes before the present end

A repeat may include bytes that it has just produced. So one byte can become many.
"""

from typing import Final

from raftkv.compiled import has_compiled
from raftkv.redis.rdb import Malformed

_LITERALS_MAX: Final = 1 << 5
_LONG_REPEAT: Final = 9


@has_compiled
def decompress(packed: bytes, length: int) -> bytes:
    """Return the original string of `length` bytes. Raises Malformed."""
    out = bytearray()
    at, end, size = 0, len(packed), 0
    try:
        while at < end and size <= length:
            head = packed[at]
            if head < _LITERALS_MAX:
                out += packed[at + 1 : at + head + 2]
                at += head + 2
                size += head + 1
                continue
            count = (head >> 5) + 2
            if count == _LONG_REPEAT:
                at += 1
                count += packed[at]
            distance = ((head & 31) << 8 | packed[at + 1]) + 1
            at += 2
            if distance > size:
                raise Malformed("a repeat begins before the start of the string")
            repeated = out[size - distance : size - distance + count]
            if distance < count:  # the repeat includes its own first bytes
                repeated = (repeated * (count // distance + 1))[:count]
            out += repeated
            size += count
    except IndexError as error:
        raise Malformed("the last run is incomplete") from error
    if at != end or size != length:
        raise Malformed(f"the string has {size} bytes or more instead of {length}")
    return bytes(out)
