"""Intsets: the sorted members of a small set of integers.

    bytes for one member (4 bytes: 2, 4 or 8)  number of members (4 bytes)  members

All numbers are little-endian. Redis makes the members wider when a wide one comes, and keeps this width when it goes.
raftkv always writes the narrowest possible form.
"""

from itertools import pairwise
from math import inf
from struct import Struct, unpack_from
from struct import pack as pack_numbers
from typing import Final

from raftkv.commands.numbers import signed_size
from raftkv.redis.rdb import TOO_MANY_MEMBERS, Malformed

_HEADER: Final = Struct("<II")
_FORMATS: Final = {2: "h", 4: "i", 8: "q"}


def pack(members: list[int]) -> bytes:
    """Return the intset of `members`, which must be sorted."""
    size = max(signed_size(member, _FORMATS) or 8 for member in (members[0], members[-1]))
    return _HEADER.pack(size, len(members)) + pack_numbers(f"<{len(members)}{_FORMATS[size]}", *members)


def unpack(data: bytes, members_max: float = inf) -> list[int]:
    """Return the members. Raises Malformed if the intset is empty, or if its members are not sorted and all
    different."""
    if len(data) < _HEADER.size:
        raise Malformed("an intset without a header")
    size, count = _HEADER.unpack_from(data)
    if size not in _FORMATS or count == 0 or _HEADER.size + size * count != len(data):
        raise Malformed("an intset with a wrong length")
    if count > members_max:
        raise Malformed(TOO_MANY_MEMBERS)
    members = list(unpack_from(f"<{count}{_FORMATS[size]}", data, _HEADER.size))
    if any(member >= following for member, following in pairwise(members)):
        raise Malformed("an intset that is not sorted")
    return members
