"""The hash type."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import chain
from types import MappingProxyType
from typing import Final, Self

from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.types.dict_collection import DictCollection

_COMPACT: Final = b"listpack"


class Hash(DictCollection[bytes]):
    """A dict from field to value."""

    __slots__ = ()
    type_name = "hash"

    deadlines: Mapping[bytes, int] = MappingProxyType({})
    """Field -> deadline. Only an `ExpiringHash` has any."""

    @property
    def encoding(self) -> str:
        return "listpack" if self.is_compact else "hashtable"

    def set(self, field: bytes, value: bytes, thresholds: Thresholds) -> bool:
        """Set a field. Return whether it is new."""
        before = len(self.members)
        self.put(field, value)
        is_new = len(self.members) > before
        if self.is_compact:
            longest = thresholds.hash_max_listpack_value
            is_full = before + is_new > thresholds.hash_max_listpack_entries
            self.is_compact = not is_full and len(field) <= longest and len(value) <= longest
        return is_new

    def persist(self, field: bytes) -> bool:  # noqa: ARG002
        """Remove the deadline of a field. Return whether it had one."""
        return False

    def digest_parts(self) -> Iterator[bytes]:
        yield self.encoding.encode()
        for field, value in self.sorted_members():
            yield field
            yield value

    def pieces(self) -> Iterator[bytes]:
        return chain([self.encoding.encode()], chain.from_iterable(self.members.items()))

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        return cls(dict(zip(pieces[1::2], pieces[2::2], strict=True)), is_compact=pieces[0] == _COMPACT)

    @staticmethod
    def value_bytes(value: bytes) -> int:
        return block_bytes(value)
