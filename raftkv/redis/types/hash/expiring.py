"""A hash whose fields may have deadlines (types/expiring.py)."""

from collections.abc import Callable, Iterator
from itertools import chain
from typing import Final, Self

from raftkv.redis.engine.deadlines import Now
from raftkv.redis.engine.values import WithTimes
from raftkv.redis.types.expiring import EXPIRING_SLOTS, LIVING_SLOTS, Expiring, Living
from raftkv.redis.types.hash.value import Hash

FIRST_PIECES: Final = {True: b"listpackex", False: b"hashtableex"}
"""Whether the hash is compact -> its first piece in a snapshot."""


class LivingHash(Living, Hash):
    __slots__ = LIVING_SLOTS


class ExpiringHash(Expiring, Hash, WithTimes):
    __slots__ = EXPIRING_SLOTS
    pieces_per_member = 3
    letter = "h"

    @property
    def encoding(self) -> str:
        return "listpackex" if self.is_compact else "hashtable"

    def living(self, now: Now, expired: int, spend: Callable[[int], None]) -> LivingHash:
        return LivingHash(self, now, expired, spend)

    def digest_parts(self) -> Iterator[bytes]:
        return self._with_deadlines(self.sorted_members())

    def pieces(self) -> Iterator[bytes]:
        """Yield the first piece, and then each field, its value, and its deadline as text. The text is empty if there
        is no deadline."""
        return self._with_deadlines(iter(self.members.items()))

    def _with_deadlines(self, pairs: Iterator[tuple[bytes, bytes]]) -> Iterator[bytes]:
        triples = ((field, value, self.deadline_text(field)) for field, value in pairs)
        return chain([FIRST_PIECES[self.is_compact]], chain.from_iterable(triples))

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        fields = pieces[1::3]
        deadlines = {field: int(text) for field, text in zip(fields, pieces[3::3], strict=True) if text}
        return cls(dict(zip(fields, pieces[2::3], strict=True)), deadlines, is_compact=pieces[0] == FIRST_PIECES[True])
