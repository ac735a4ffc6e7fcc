"""The set type."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, Self

from raftkv.commands.numbers import parse_integer
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.types.dict_collection import DictCollection

_COMPACT: Final = b"intset"


class Set(DictCollection[None]):
    """`members` is a dict from each member to None."""

    __slots__ = ()
    type_name = "set"

    @property
    def encoding(self) -> str:
        return "intset" if self.is_compact else "hashtable"

    def add(self, member: bytes, thresholds: Thresholds) -> bool:
        """Add a member. Return whether it is new."""
        if member in self.members:
            return False
        self.put(member, None)
        if self.is_compact:
            has_room = len(self.members) <= thresholds.set_max_intset_entries
            self.is_compact = has_room and parse_integer(member) is not None
        return True

    def listed(self) -> list[bytes]:
        """Return all members in the order in which clients see them."""
        return sorted(self.members, key=int) if self.is_compact else list(self.members)

    def page(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        return (0, self.listed()) if self.is_compact else super().page(cursor, count)

    def digest_parts(self) -> Iterator[bytes]:
        yield self.encoding.encode()
        yield from sorted(self.members)

    def pieces(self) -> Iterator[bytes]:
        yield self.encoding.encode()
        yield from self.members

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        return cls(dict.fromkeys(pieces[1:]), is_compact=pieces[0] == _COMPACT)

    @staticmethod
    def value_bytes(value: None) -> int:  # noqa: ARG004
        return 0
