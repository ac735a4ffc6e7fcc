"""Small hashes, sets, sorted sets and lists are stored packed: in one compiled object with one block of memory.

A `Packed` has the pieces that a snapshot would have of its collection. So a collection that is unpacked is like one
that is restored. The form is no part of the state: members pack at different times, and without the compiled module
they never do.

Handlers do not see this form. `Database.peek` and `fetch` unpack a value in its place. The collections that were
unpacked or created last stay so, and each further one packs the oldest. So a key that is used all the time is rarely
unpacked. The first read of a key gets a copy instead (`FirstReads`). The most frequent commands have native versions
that work on the packed form directly (`compiled_packed.pyx`).
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping, MutableMapping
from sys import getrefcount
from typing import Any, Final

from raftkv import compiled
from raftkv.redis.engine.values import Collection, Packed, Stored
from raftkv.redis.types.hash import Hash
from raftkv.redis.types.list import List
from raftkv.redis.types.set import Set
from raftkv.redis.types.sorted_set import SortedSet

UNPACKED_KEYS_MAX: Final = 1024
"""So many collections of a database stay unpacked though they could be packed: a few megabytes at most."""

_module: Final = compiled.module("packed")

_TYPES: Final[dict[str, Any]] = {kind.type_name: kind for kind in (Hash, List, Set, SortedSet)}

PACKED_TYPES: Final = frozenset(_TYPES.values() if _module else ())


def packed_from(type_name: str, pieces: list[bytes]) -> Packed | None:
    """Return the packed form of the value with these pieces. None: it is too large, or has no such form."""
    return _module.from_pieces(type_name, pieces) if _module else None


def packed(value: Any) -> Packed | None:
    """Like `packed_from`, for any value."""
    if type(value) not in PACKED_TYPES or len(value) > _module.MEMBERS_MAX:
        return None
    if type(value) is List:
        return packed_from(value.type_name, list(value.elements))
    small: Packed | None = _module.from_members(value.type_name, value.members, value.is_compact)
    return small


def unpacked(value: Packed) -> Collection:
    """Like `Collection.from_pieces`, but quicker."""
    kind = _TYPES[value.type_name]
    if kind is List:
        return List.from_pieces(value.pieces())
    collection: Collection = kind(value.members(), is_compact=bool(value.is_compact))
    return collection


def pack_oldest(values: MutableMapping[bytes, Stored], keys: OrderedDict[bytes, None]) -> None:
    """Take the first of the `keys` out, and pack its value if possible.

    A collection that somebody else refers to goes to the end instead. A handler may be about to change it, and this
    change would be lost.
    """
    key, _ = keys.popitem(last=False)
    if type(values.get(key)) not in PACKED_TYPES:
        return
    if _references(values, key) > _ALONE:
        keys[key] = None
    elif (small := packed(values[key])) is not None:
        values[key] = small


class FirstReads:
    """Remembers which keys were read lately. The first read of a key gets an unpacked copy, and the value stays packed.
    Most keys are not read again soon, and packing a value takes twice as long as unpacking it."""

    __slots__ = ("_emptied_ms", "_keys")

    def __init__(self) -> None:
        self._keys: set[bytes] = set()
        self._emptied_ms = 0

    def admits(self, key: bytes, now_ms: int) -> bool:
        """Return whether this read gets a copy. The keys are forgotten at most once for each `now_ms`. That limits the
        copies of one command, even if it names the same keys again and again."""
        keys = self._keys
        if len(keys) >= UNPACKED_KEYS_MAX:
            if now_ms == self._emptied_ms:
                return False
            keys.clear()
            self._emptied_ms = now_ms
        if key in keys:
            return False
        keys.add(key)
        return True


def _references(values: Mapping[bytes, object], key: bytes) -> int:
    return getrefcount(values[key])


_ALONE: Final = _references({b"": []}, b"")
"""The reference count of a value that only its database has. It is measured, because it differs between versions of
Python."""
