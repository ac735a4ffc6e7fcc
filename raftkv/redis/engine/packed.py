"""Small hashes, sets, sorted sets and lists are stored packed: in one compiled object with one block of memory.

A packed collection has the methods of its type. Those that store and find elements come from a compiled container
(`compiled/packed.pyx`). All others are the very functions of the type, so each rule stands once, in `redis/types/`.

Commands work on this form, which they get from `Database.peek_as`, `fetch_to_add` or `fetch_to_remove`. One that builds
a whole collection stores the result of `packed`. A value that outgrows the form is unpacked in its place. It stays so,
like a listpack that Redis has converted: otherwise a value near the limit would be converted by each command.

The form is no part of the state: a restart packs every value that fits, and without the compiled module none is. A
packed collection has the pieces that a snapshot would have, so one that is unpacked is like one that is restored.
"""

from collections.abc import Sequence
from random import Random
from types import MemberDescriptorType
from typing import Any, Final

from raftkv import compiled
from raftkv.redis.engine.values import Collection, Packed, Stored
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.list.value import List
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.zset.value import SortedSet

_module: Final = compiled.module("packed")

_TYPES: Final[dict[str, Any]] = {kind.type_name: kind for kind in (Hash, List, Set, SortedSet)}

_PACKED_TYPES: Final = frozenset(_TYPES.values() if _module else ())

_IS_COMPACT: Final = {
    (kind.type_name, kind(is_compact=is_compact).encoding.encode()): is_compact
    for kind in (Hash, Set, SortedSet)
    for is_compact in (False, True)
}
"""(name of the type, first piece) -> is_compact."""


class _PackedMembers:
    """The methods in which a packed `DictCollection` differs."""

    def pieces(self: Any) -> list[bytes]:
        return [self.encoding.encode(), *self.dump()]

    def discard_many(self: Any, names: Sequence[bytes]) -> None:
        for name in names:
            self.discard(name)


class _PackedSet(_PackedMembers):
    def pop(self: Any, generator: Random) -> Any:
        name = self.draw(generator)
        self.discard(name)
        return name


class _PackedElements:
    """The same for a `List`."""

    def pieces(self: Any) -> Any:
        return self.dump()


def _form(container: type, own: type, kind: type) -> type:
    """Return a subclass of `container` that inherits from `own` and `kind`, too, but not their slots."""
    form: type = _module.subclass(container)
    for base in (*own.__mro__, *kind.__mro__):
        for name, attribute in vars(base).items():
            if not (hasattr(form, name) or name.startswith("__") or isinstance(attribute, MemberDescriptorType)):
                setattr(form, name, attribute)
    return form


if _module:
    Hash.packed_form = _form(_module.Fields, _PackedMembers, Hash)
    Set.packed_form = _form(_module.Names, _PackedSet, Set)
    SortedSet.packed_form = _form(_module.Scores, _PackedMembers, SortedSet)
    List.packed_form = _form(_module.Elements, _PackedElements, List)


def packed_from(type_name: str, pieces: list[bytes]) -> Packed | None:
    """Return the packed form of the value with these pieces. None: it is too large, or has no such form."""
    kind = _TYPES.get(type_name)
    if kind is None or not _module or not 0 < len(pieces) <= 1 + 2 * _module.MEMBERS_MAX:
        return None
    small = kind.packed_form()
    if kind is not List:
        if (is_compact := _IS_COMPACT.get((type_name, pieces[0]))) is None:
            return None
        small.is_compact, pieces = is_compact, pieces[1:]
    return small if small.load(pieces) else None


def packed(value: Stored) -> Stored:
    """Return the packed form of a value, or the value itself if it has none."""
    if type(value) not in _PACKED_TYPES or len(value) > _module.MEMBERS_MAX:
        return value
    assert isinstance(value, Collection)
    return packed_from(value.type_name, list(value.pieces())) or value


def unpacked(value: Any) -> Collection:
    """Return an unpacked copy of a packed collection."""
    kind = _TYPES[value.type_name]
    if kind is List:
        return List.from_pieces(value.pieces())
    collection: Collection = kind(value.as_dict(), is_compact=value.is_compact)
    return collection
