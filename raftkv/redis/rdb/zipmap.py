"""Zipmaps: the format of small hashes up to Redis 2.4. They are only read.

    number of pairs (a byte, 254: too many for this field)  pairs  0xFF

A pair consists of: length of the field, field, length of the value, a byte with the number of unused bytes after the
value, value, unused bytes. A length is one byte, or 0xFE and four bytes, little-endian.
"""

from math import inf
from typing import Final

from raftkv.redis.rdb import TOO_MANY_MEMBERS, Malformed

_LONG: Final = 0xFE
_END: Final = 0xFF


def unpack(data: bytes, pairs_max: float = inf) -> list[tuple[bytes, bytes]]:
    """Return the pairs (field, value). Raises Malformed if there are none or a length is wrong. As in Redis, bytes may
    follow the end mark, if the last one is an end mark again."""
    if len(data) < 2 or data[-1] != _END:
        raise Malformed("a zipmap has no end")
    pairs: list[tuple[bytes, bytes]] = []
    at = 1
    while data[at] != _END:
        field, at = _piece(data, at, spare=0)
        value, at = _piece(data, at, spare=1)
        pairs.append((field, value))
        if len(pairs) > pairs_max:
            raise Malformed(TOO_MANY_MEMBERS)
    if not pairs or data[0] not in (len(pairs), _LONG):
        raise Malformed("a zipmap has a wrong number of pairs")
    return pairs


def _piece(data: bytes, at: int, spare: int) -> tuple[bytes, int]:
    """Return (field or value, position of the next one). `spare`: how many bytes stand between the length and the
    content. For a value this is one byte, the number of unused bytes after it."""
    size, length = 1, data[at]
    if length >= _LONG:
        size, length = 5, int.from_bytes(data[at + 1 : at + 5], "little")
        if length < _LONG:
            raise Malformed("a length in a zipmap is not in its shortest form")
    first = at + size + spare
    unused = data[first - 1] if spare and first <= len(data) else 0
    behind = first + length + unused
    if behind >= len(data):
        raise Malformed("a zipmap ends too early")
    return data[first : first + length], behind
