"""Small hashes, sets, sorted sets and lists are stored packed: in one compiled object with one block of memory.

A packed collection has the methods of its type. Those that store and find elements come from a compiled container
(`compiled/packed.pyx`). All others are the very functions of the type, so each rule stands once, in `redis/types/`.

Each read works on this form. So do the writes that use `Database.fetch_to_add` or `fetch_to_remove`: they may call
`set_all`, `add_all`, `set_score` and `discard`, and extend or pop. For other writes, `Database.fetch` unpacks the value
in its place. The collections that were unpacked or created last stay so. Older ones are packed between two commands.

The form is no part of the state: members pack at different times, and without the compiled module they never do. A
packed collection has the pieces that a snapshot would have, so one that is unpacked is like one that is restored.
"""

from __future__ import annotations

from functools import lru_cache
from types import MemberDescriptorType
from typing import Any, Final

from raftkv import compiled
from raftkv.redis.engine.key_index import KeyIndex
from raftkv.redis.engine.values import Collection, Packed
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.list.chunked_list import ChunkedList
from raftkv.redis.types.list.value import List
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.zset.value import SortedSet

UNPACKED_KEYS_MAX: Final = 1024
"""So many collections of a database stay unpacked though they could be packed: a few megabytes at most."""

_module: Final = compiled.module("packed")

_TYPES: Final[dict[str, Any]] = {kind.type_name: kind for kind in (Hash, List, Set, SortedSet)}

PACKED_TYPES: Final = frozenset(_TYPES.values() if _module else ())

_IS_COMPACT: Final = {
    (kind.type_name, kind(is_compact=is_compact).encoding.encode()): is_compact
    for kind in (Hash, Set, SortedSet)
    for is_compact in (False, True)
}
"""(name of the type, first piece) -> is_compact."""

_index_of: Final = lru_cache(16)(KeyIndex)


class _PackedMembers:
    """The methods in which a packed `DictCollection` differs."""

    def pieces(self: Any) -> list[bytes]:
        return [self.encoding.encode(), *self.dump()]

    def _hash_order(self: Any) -> KeyIndex:
        return _index_of(tuple(self))


class _PackedElements:
    """The same for a `List` and its `ChunkedList`."""

    def pieces(self: Any) -> Any:
        return self.dump()

    def places_of(self: Any, element: bytes, most: int, *, from_right: bool = False) -> Any:
        return ChunkedList(self.dump()).places_of(element, most, from_right=from_right)


def _form(container: type, own: type, kind: type) -> type:
    """Return a subclass of `container` that inherits from `own` and `kind`, too, but not their slots."""
    form: type = _module.subclass(container)
    for base in (own, *kind.__mro__):
        for name, attribute in vars(base).items():
            if not (hasattr(form, name) or name.startswith("__") or isinstance(attribute, MemberDescriptorType)):
                setattr(form, name, attribute)
    return form


if _module:
    Hash.packed_form = _form(_module.Fields, _PackedMembers, Hash)
    Set.packed_form = _form(_module.Names, _PackedMembers, Set)
    SortedSet.packed_form = _form(_module.Scores, _PackedMembers, SortedSet)
    List.packed_form = _form(_module.Elements, _PackedElements, List)


def packed_from(type_name: str, pieces: list[bytes]) -> Packed | None:
    """Return the packed form of the value with these pieces. None: it is too large, or has no such form."""
    kind = _TYPES.get(type_name)
    if kind is None or not _module or not 0 < len(pieces) <= 1 + _module.MEMBERS_MAX:
        return None
    small = kind.packed_form()
    if kind is not List:
        if (is_compact := _IS_COMPACT.get((type_name, pieces[0]))) is None:
            return None
        small.is_compact, pieces = is_compact, pieces[1:]
    return small if small.load(pieces) else None


def packed(value: Any) -> Packed | None:
    """Like `packed_from`, for any value."""
    if type(value) not in PACKED_TYPES or len(value) > _module.MEMBERS_MAX:
        return None
    return packed_from(value.type_name, list(value.pieces()))


def unpacked(value: Any) -> Collection:
    """Return an unpacked copy of a packed collection."""
    kind = _TYPES[value.type_name]
    if kind is List:
        return List.from_pieces(value.pieces())
    collection: Collection = kind(value.as_dict(), is_compact=value.is_compact)
    return collection
