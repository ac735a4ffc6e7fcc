"""A set whose members may have deadlines (types/expiring.py). It is never an intset."""

from collections.abc import Callable, Iterable, Iterator, MutableMapping, Sequence
from itertools import chain
from random import Random
from typing import Any, Final, Self

from raftkv.redis.engine.deadlines import Now
from raftkv.redis.engine.values import WithTimes
from raftkv.redis.types.expiring import EXPIRING_SLOTS, LIVING_SLOTS, Expiring, Living
from raftkv.redis.types.set.value import Set

FIRST_PIECE: Final = b"hashtableex"


class LivingSet(Living, Set):
    __slots__ = LIVING_SLOTS


class ExpiringSet(Expiring, Set, WithTimes):
    __slots__ = EXPIRING_SLOTS
    pieces_per_member = 2
    letter = "s"

    def __init__(
        self,
        members: MutableMapping[bytes, Any] | None = None,
        deadlines: MutableMapping[bytes, int] | None = None,
        *,
        is_compact: bool = False,  # noqa: ARG002
    ) -> None:
        super().__init__(members, deadlines, is_compact=False)

    def living(self, now: Now, expired: int, spend: Callable[[int], None]) -> LivingSet:
        return LivingSet(self, now, expired, spend)

    def discard_many(self, names: Sequence[bytes]) -> None:
        for name in names:
            self.persist(name)
        super().discard_many(names)

    def pop(self, generator: Random) -> bytes:
        name = super().pop(generator)
        self.persist(name)
        return name

    def digest_parts(self) -> Iterator[bytes]:
        return self._with_deadlines(sorted(self.members))

    def pieces(self) -> Iterator[bytes]:
        """Yield the first piece, and then each member, and its deadline as text."""
        return self._with_deadlines(self.members)

    def _with_deadlines(self, names: Iterable[bytes]) -> Iterator[bytes]:
        return chain([FIRST_PIECE], chain.from_iterable((name, self.deadline_text(name)) for name in names))

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        names = pieces[1::2]
        deadlines = {name: int(text) for name, text in zip(names, pieces[2::2], strict=True) if text}
        return cls(dict.fromkeys(names), deadlines)
