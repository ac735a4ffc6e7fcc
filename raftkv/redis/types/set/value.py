"""The set type.

SPOP draws a number n, and removes the n-th member of the dict. The order of the dict is part of the state, so all
members of the cluster remove the same one. A dict can only walk to its n-th key. So the first SPOP on a large set gives
the members rising numbers, and puts them into an `Order` with these numbers as scores. Numbers and order follow from
the dict, and are no part of the state. A `HashTable` finds its n-th key by itself.
"""

from collections.abc import Iterator, MutableMapping, Sequence
from random import Random
from typing import Any, Final, Self

from raftkv.commands.numbers import parse_integer
from raftkv.compiled import has_compiled
from raftkv.redis.engine.tables import HashTable
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.types.dict_collection import LISTED_FOR_EACH, WALK_MEMBERS_MAX, DictCollection
from raftkv.redis.types.order import PAIR_BYTES, Order

_COMPACT: Final = b"intset"
_NUMBER_BYTES: Final = 32

_REBUILT_FOR_EACH: Final = 5
"""To remove a member from the order takes as long as to build a new one for this many members."""


@has_compiled
def are_integers(strings: list[bytes]) -> bool:
    return None not in map(parse_integer, strings)


class Set(DictCollection[Any]):
    """A Redis set. `members` is a dict from each member to its number. The values mean nothing while there is no
    order."""

    __slots__ = ("_last_number", "_order")
    type_name = "set"

    def __init__(self, members: MutableMapping[bytes, Any] | None = None, *, is_compact: bool = True) -> None:
        super().__init__(members, is_compact=is_compact)
        self._order: Order | None = None
        self._last_number = 0

    @property
    def encoding(self) -> str:
        return "intset" if self.is_compact else "hashtable"

    def add_all(self, names: list[bytes], thresholds: Thresholds) -> int:
        """Add members. Return how many are new. The native version of SADD repeats the threshold."""
        added = self.put_all(names)
        if added and self.is_compact:
            self.is_compact = len(self) <= thresholds.set_max_intset_entries and are_integers(names)
        return added

    def put_all(self, names: list[bytes]) -> int:
        """Like `add_all`, but the encoding stays."""
        added = 0
        for name in names:
            if name in self.members:
                continue
            added += 1
            if self._order is None:
                self.put(name, None)
            else:
                self._last_number += 1
                self._order.put(self._last_number, name)
                self.put(name, self._last_number)
        return added

    def discard(self, name: bytes) -> bool:
        if self._order is not None and name in self.members:
            self._order.take(self.members[name], name)
        return DictCollection.discard(self, name)

    def discard_many(self, names: Sequence[bytes]) -> None:
        if len(names) * _REBUILT_FOR_EACH > len(self.members):
            self._order = None
        if self._order is not None:
            for name in names:
                self._order.take(self.members[name], name)
        super().discard_many(names)

    def replace_members(self, members: MutableMapping[bytes, Any]) -> None:
        super().replace_members(members)
        self._order = None

    def pop(self, generator: Random) -> bytes:
        """Remove and return a random member. All are equally likely. There must be at least one."""
        length = len(self.members)
        if type(self.members) is HashTable:
            name = self.members.key_at(generator.randrange(length))
            DictCollection.discard(self, name)
            return name
        if self._order is None and length > WALK_MEMBERS_MAX:
            self.replace_members(dict(zip(self.members, range(length), strict=True)))
            self._order, self._last_number = Order(self.members), length
        name = self.draw(generator) if self._order is None else self._order.pop_at(generator.randrange(length))[1]
        DictCollection.discard(self, name)
        return name

    def pop_many(self, generator: Random, count: int) -> list[bytes]:
        """Remove and return `count` random members. There must be more."""
        if count * LISTED_FOR_EACH < len(self.members):
            return [self.pop(generator) for _ in range(count)]
        names = self.choose(generator, count)
        self.discard_many(names)
        return names

    def listed(self) -> list[bytes]:
        return sorted(self.members, key=int) if self.is_compact else list(self.members)

    def digest_parts(self) -> Iterator[bytes]:
        yield self.encoding.encode()
        yield from sorted(self.members)

    def pieces(self) -> Iterator[bytes]:
        yield self.encoding.encode()
        yield from self.members

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        return cls(dict.fromkeys(pieces[1:]), is_compact=pieces[0] == _COMPACT)

    def size_bytes(self, samples: int) -> int:
        return super().size_bytes(samples) + (0 if self._order is None else len(self) * PAIR_BYTES)

    @staticmethod
    def value_bytes(value: int | None) -> int:
        return 0 if value is None else _NUMBER_BYTES
