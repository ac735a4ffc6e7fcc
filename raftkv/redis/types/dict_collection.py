"""The common base of hashes, sets and sorted sets. They find their members by name, in a dict.

Two operations need more than a dict: to continue at a position (HSCAN, SSCAN, ZSCAN), and to draw a random member
(SRANDMEMBER and similar commands). Both use a `KeyIndex` over the names. It is built at its first use, and each later
change updates it. A compact collection does not need it: a scan returns all members at once, as in Redis.

While a reply or a snapshot reads the members piece by piece, an `Overlay` (overlay.py) keeps their dict unchanged and
takes the changes. A large collection has a `HashTable` (tables.py), which needs neither of the two.

A drawn member depends only on the members and on the given random generator. It never depends on the history of the
index, which differs between members of the cluster. This is necessary because a script may store what it draws.
"""

from abc import abstractmethod
from collections.abc import Callable, Iterator, Mapping, MutableMapping, Sequence
from itertools import islice
from random import Random
from types import MappingProxyType
from typing import Any, Final, Self

from raftkv.redis.engine import tables
from raftkv.redis.engine.key_index import INDEX_BYTES, KeyIndex
from raftkv.redis.engine.overlay import Layer, Overlay, with_frozen_view
from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.tables import HashTable, copy_of, free_mapping_later, grown
from raftkv.redis.engine.values import LISTED_MAX, Splittable

LISTED_FOR_EACH: Final = 100
"""To list this many members takes as long as to draw one with the index."""

_REBUILT_FOR_EACH: Final = 10
"""To remove a name from the index takes as long as to build a new one for this many names."""

WALK_MEMBERS_MAX: Final = 512
"""In a collection up to this size, a random member is found by iteration and without the index."""


class DictCollection[V](Splittable):
    """A dict from the name of a member to its value.

    members: anybody may read it; only the methods of the derived class change it. Its order is part of the state, and
        `pieces` and `copy` keep it.
    is_compact: whether the encoding is still the compact one.
    """

    __slots__ = ("_index", "is_compact", "members")
    header_pieces = 1  # the encoding

    deadlines: Mapping[bytes, int] = MappingProxyType({})
    """Member -> deadline. Only an `Expiring` collection has any."""

    def __init__(self, members: MutableMapping[bytes, V] | None = None, *, is_compact: bool = True) -> None:
        self.members: MutableMapping[bytes, V] = {} if members is None else grown(members)
        self.is_compact = is_compact
        self._index: KeyIndex | None = None

    def __len__(self) -> int:
        return len(self.members)

    def copy(self) -> Self:
        return type(self)(copy_of(self.members), is_compact=self.is_compact)

    def layered_copy(self) -> Self:
        """Like `copy`, but it shares the members. So the original must not change while the copy is in use."""
        copied = type(self)(is_compact=self.is_compact)
        copied.members = Layer(self.members)
        return copied

    def add_chunk(self, chunk: Self) -> None:
        for name, value in chunk.members.items():
            self.put(name, value)

    def __del__(self, free_later: Callable[[MutableMapping[bytes, Any]], None] = free_mapping_later) -> None:
        # The function is bound as a default, because the module's names may be gone when the process ends.
        free_later(self.members)

    def put(self, name: bytes, value: V) -> None:
        """Add a member, or give it another value."""
        if self._index is not None and name not in self.members:
            self._index.add(name)
        members = self.members
        members[name] = value
        if len(members) > tables.DICT_KEYS_MAX and type(members) is not HashTable and type(members) is not Layer:
            self.replace_members(members)

    def discard(self, name: bytes) -> bool:
        """Remove a member. Return whether it was there."""
        if name not in self.members:
            return False
        del self.members[name]
        if self._index is not None:
            self._index.discard(name)
        return True

    def persist(self, name: bytes, /) -> bool:  # noqa: ARG002
        """Remove the deadline of a member. Return whether it had one."""
        return False

    def discard_many(self, names: Sequence[bytes]) -> None:
        """Remove these members. All must be there."""
        if len(names) * _REBUILT_FOR_EACH > len(self.members):
            self._index = None
        members, index = self.members, self._index
        for name in names:
            del members[name]
            if index is not None:
                index.discard(name)

    def replace_members(self, members: MutableMapping[bytes, V]) -> None:
        """Keep only these members. They must be in their present order."""
        before, self.members, self._index = self.members, grown(members), None
        if before is not self.members:
            free_mapping_later(before)

    def changes_aside(self) -> int:
        return self.members.changes_aside() if isinstance(self.members, Overlay) else 0

    def frozen_copy(self) -> Self:
        if len(self.members) <= LISTED_MAX:
            return self.copy()
        frozen_copy = type(self)(is_compact=self.is_compact)
        self.members, frozen_copy.members = with_frozen_view(self.members)
        return frozen_copy

    def merge_changes(self, budget: int) -> bool:
        members = self.members
        if isinstance(members, Overlay):
            if members.merge(budget) == 0:
                return False
            self.members = members.base
        return True

    def as_dict(self) -> dict[bytes, V]:
        """Return a copy of `members`."""
        return dict(self.members if type(self.members) is dict else self.members.items())

    def listed(self) -> list[bytes]:
        """Return all names in the order in which clients see them."""
        return list(self.members)

    def page(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        """Return the next cursor and about `count` names, starting at `cursor`. The cursor 0 means that nothing is
        left. A compact collection returns all names at once."""
        if self.is_compact:
            return 0, self.listed()
        return self._page_by_hash(cursor, count)

    def _page_by_hash(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        return self._hash_order().page(cursor, count)

    def name_at(self, place: int) -> bytes:
        """Return the name at this place of the dict, by walking there."""
        return next(islice(self.members, place, None))

    def draw(self, generator: Random) -> bytes:
        """Return the name of a random member. All are equally likely, and all members of the cluster draw the same.
        There must be at least one."""
        length = len(self.members)
        if length <= WALK_MEMBERS_MAX:
            return self.name_at(generator.randrange(length))
        return self._hash_order().draw(generator, length)

    def choose(self, generator: Random, count: int) -> list[bytes]:
        """Return the names of `count` different random members, or all names if there are not more. If `count` is
        negative, a member may come several times. Like `draw`, this gives the same result on all members of the
        cluster if their generators do."""
        length = len(self.members)
        if abs(count) * LISTED_FOR_EACH < length:
            return self.sample(generator, count) if count >= 0 else [self.draw(generator) for _ in range(-count)]
        names = list(self.members)
        if count >= length:
            return names
        return generator.sample(names, count) if count >= 0 else generator.choices(names, k=-count)

    def sample(self, generator: Random, count: int) -> list[bytes]:
        """Like `choose` with a positive `count`, but nearly always with the index, which takes long for many members.
        SPOP did so in version 1 of the machine."""
        length = len(self.members)
        if count >= length:
            return list(self.members)
        if count * 3 >= length or length <= WALK_MEMBERS_MAX:
            return generator.sample(list(self.members), count)
        drawn: dict[bytes, None] = {}
        while len(drawn) < count:
            drawn[self.draw(generator)] = None
        return list(drawn)

    def _hash_order(self) -> KeyIndex | HashTable[V]:
        if self._index is None:
            if type(self.members) is HashTable and not self.members.is_crowded:
                return self.members
            self._index = KeyIndex(self.members)
        return self._index

    def size_bytes(self, samples: int) -> int:
        count = len(self.members)
        looked_at = min(samples, count) or count
        parts = islice(self.members.items(), looked_at)
        each = sum(block_bytes(name) + self.value_bytes(value) for name, value in parts) / max(1, looked_at)
        if self._index is not None:
            each += INDEX_BYTES
        return block_bytes(self) + block_bytes(self.members) + int(each * count)

    @staticmethod
    @abstractmethod
    def value_bytes(value: Any) -> int:
        """Return the memory of one member's value."""

    def sorted_members(self) -> Iterator[tuple[bytes, V]]:
        """Yield (name, value) in the order of the names, for hashes of the state."""
        for name in sorted(self.members):
            yield name, self.members[name]
