"""The hash type."""

from collections.abc import Iterator
from itertools import chain
from typing import Final, Self

from raftkv.compiled import has_compiled
from raftkv.redis.engine import tables
from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.types.dict_collection import DictCollection

COMPACT: Final = b"listpack"
_FEW: Final = 8
"""Up to so many fields and values are set faster one by one."""


@has_compiled
def longest(strings: list[bytes]) -> int:
    """Return the length of the longest string."""
    return max(map(len, strings), default=0)


class Hash(DictCollection[bytes]):
    """A dict from field to value."""

    __slots__ = ()
    type_name = "hash"
    pieces_per_member = 2

    @property
    def encoding(self) -> str:
        return "listpack" if self.is_compact else "hashtable"

    def set_all(self, pairs: list[bytes], thresholds: Thresholds) -> int:
        """Set fields. `pairs` has field and value in turn. Return how many fields are new. The native version of HSET
        repeats the threshold."""
        added = self.put_all(pairs)
        if self.is_compact and (
            len(self) > thresholds.hash_max_listpack_entries or longest(pairs) > thresholds.hash_max_listpack_value
        ):
            self.is_compact = False
        return added

    def put_all(self, pairs: list[bytes]) -> int:
        """Like `set_all`, but the encoding stays."""
        before = len(self.members)
        if len(pairs) > _FEW and self._index is None and before + len(pairs) <= tables.DICT_KEYS_MAX:
            self.members.update(zip(pairs[::2], pairs[1::2], strict=True))  # `put` would do nothing else
        else:
            for at in range(0, len(pairs), 2):
                self.put(pairs[at], pairs[at + 1])
        return len(self.members) - before

    def digest_parts(self) -> Iterator[bytes]:
        yield self.encoding.encode()
        for field, value in self.sorted_members():
            yield field
            yield value

    def pieces(self) -> Iterator[bytes]:
        return chain([self.encoding.encode()], chain.from_iterable(self.members.items()))

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        return cls(dict(zip(pieces[1::2], pieces[2::2], strict=True)), is_compact=pieces[0] == COMPACT)

    @staticmethod
    def value_bytes(value: bytes) -> int:
        return block_bytes(value)
