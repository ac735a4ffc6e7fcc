"""The sorted set type: members with scores, ordered by (score, name).

The dict of `DictCollection` has the score of each member. A second structure has the order. In a compact set (up to 128
members) it is a sorted Python list of pairs, which is the fastest for so few. In a large set it is an `Order`.
"""

from bisect import bisect_left, insort
from collections.abc import Iterator, MutableMapping
from itertools import chain
from math import inf, nextafter
from struct import Struct
from typing import Any, Final, NamedTuple, Self

from raftkv.commands.replies import LazyItems
from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.tables import copy_of
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.order import PAIR_BYTES, Order, Pair, in_slices

_DOUBLE: Final = Struct(">d")
COMPACT: Final = b"listpack"
_SCORE_BYTES: Final = 32
_TUPLE_BYTES: Final = 64

_CUT_MIN: Final = 16
"""Fewer pairs than this are removed one by one."""

_MOST: Final = 3
"""If this many members go for each one that stays, a new dict is built from the rest. To delete a member takes half a
microsecond, because it may be anywhere in memory. To iterate over one takes a tenth of this."""


class ScoreRange(NamedTuple):
    """Scores from `low` to `high`. Each limit may be included or excluded."""

    low: float
    high: float
    excludes_low: bool = False
    excludes_high: bool = False


class NameRange(NamedTuple):
    """Names from `low` to `high`. Each limit may be included or excluded; None means no limit. If `is_empty` is true,
    no name fits, such as in a range that begins at "+"."""

    low: bytes | None
    high: bytes | None
    excludes_low: bool = False
    excludes_high: bool = False
    is_empty: bool = False


def scores_in(pieces: list[bytes]) -> Iterator[float]:
    """Return the scores in the `pieces` of a sorted set."""
    return chain.from_iterable(map(_DOUBLE.unpack, pieces[2::2]))


class SortedSet(DictCollection[float]):
    """A dict from name to score, and the order of the pairs. Change it only with its own methods."""

    __slots__ = ("_order",)
    type_name = "zset"
    pieces_per_member = 2

    def __init__(self, members: MutableMapping[bytes, float] | None = None, *, is_compact: bool = True) -> None:
        super().__init__(members, is_compact=is_compact)
        scores = self.members
        self._order: Any = sorted(zip(scores.values(), scores, strict=True)) if is_compact else Order(scores)

    @classmethod
    def made_of(cls, members: dict[bytes, float], thresholds: Thresholds) -> Self:
        """Return a set with these members, in the encoding that fits their number and lengths."""
        fits = len(members) <= thresholds.zset_max_listpack_entries
        longest = thresholds.zset_max_listpack_value
        is_compact = fits and all(len(name) <= longest for name in members)
        return cls(
            {name: score + 0.0 for name, score in members.items()} if is_compact else members, is_compact=is_compact
        )

    @property
    def encoding(self) -> str:
        return "listpack" if self.is_compact else "skiplist"

    def set_score(self, name: bytes, score: float, thresholds: Thresholds) -> None:
        """Add a member, or give it another score."""
        if self.is_compact:
            has_room = len(self) < thresholds.zset_max_listpack_entries
            if (has_room and len(name) <= thresholds.zset_max_listpack_value) or name in self.members:
                score += 0.0  # Redis stores -0 as the integer 0 in a listpack
            else:
                self.make_large()
        self.put(name, score)

    def put(self, name: bytes, value: float) -> None:
        before = self.members.get(name)
        if self.is_compact:
            if before is not None:
                del self._order[bisect_left(self._order, (before, name))]
            insort(self._order, (value, name))
        elif before is None:
            self._order.put(value, name)
        else:
            self._order.move(before, value, name)
        DictCollection.put(self, name, value)

    def make_large(self) -> None:
        """Change to the large encoding."""
        self.is_compact = False
        self._order = Order(self.members)

    def discard(self, name: bytes) -> bool:
        score = self.members.get(name)
        if score is None:
            return False
        if self.is_compact:
            del self._order[bisect_left(self._order, (score, name))]
        else:
            self._order.take(score, name)
        return super().discard(name)

    def pop_at(self, place: int) -> Pair:
        """Remove and return the pair at this place."""
        pair: Pair = self._order.pop(place) if self.is_compact else self._order.pop_at(place)
        DictCollection.discard(self, pair[1])
        return pair

    def discard_at(self, first: int, behind: int) -> None:
        """Remove the members from place `first` up to, but not including, `behind`."""
        count = behind - first
        if count < _CUT_MIN or self.is_compact:
            for _ in range(count):
                self.pop_at(first)
        elif count < _MOST * (len(self) - count):
            self.discard_many(self.names(first, behind))
            self._order.cut(first, behind)
        else:
            self._order.cut(first, behind)
            left = set(self.names(0, len(self._order)))
            self.replace_members({name: score for name, score in self.members.items() if name in left})

    # Order

    def place(self, pair: Pair) -> int:
        """Return how many pairs come before this one."""
        found: int = bisect_left(self._order, pair) if self.is_compact else self._order.place(*pair)
        return found

    def pairs(self, first: int, behind: int) -> list[Pair]:
        """Return the pairs from place `first` up to, but not including, `behind`. These places must exist."""
        found: list[Pair] = self._order[first:behind] if self.is_compact else self._order.pairs(first, behind)
        return found

    def names(self, first: int, behind: int) -> list[bytes]:
        """Like `pairs`, but only their names."""
        if self.is_compact:
            return [name for _, name in self._order[first:behind]]
        found: list[bytes] = self._order.names(first, behind)
        return found

    def lazy_items(self, first: int, behind: int, *, backwards: bool, with_scores: bool) -> LazyItems:
        """Return the names of a range, or (name, score), as a lazy reply that later changes do not affect. Only for
        sets that are not compact."""
        part = self._order.part(first, behind)

        def read(start: int, stop: int) -> list[Any]:
            return [(name, score) for score, name in part.pairs(start, stop)]

        return LazyItems(
            len(part), lambda: in_slices(read if with_scores else part.names, len(part), backwards=backwards)
        )

    def places_by_score(self, wanted: ScoreRange) -> tuple[int, int]:
        """Return the places of a range of scores: (first, behind the last). Both are equal if the range is empty."""
        first = self._behind(wanted.low) if wanted.excludes_low else self.place((wanted.low, b""))
        behind = self.place((wanted.high, b"")) if wanted.excludes_high else self._behind(wanted.high)
        return (first, behind) if first < behind else (0, 0)

    def _behind(self, score: float) -> int:
        return len(self) if score == inf else self.place((nextafter(score, inf), b""))

    def places_by_name(self, wanted: NameRange, *, of_lowest_score: bool = False) -> tuple[int, int]:
        """Like `places_by_score`, for a range of names. This is exact if the names are in order, as they are if all
        members have the same score. `of_lowest_score`: search as if all members had the lowest score."""
        if wanted.is_empty or not self.members:
            return (0, 0)
        length = len(self)
        score = self.pairs(0, 1)[0][0]
        are_equal = of_lowest_score or score == self.pairs(length - 1, length)[0][0]

        def place(name: bytes) -> int:
            # With different scores, the names may be in no order, and then no place is right. But all members of the
            # cluster must find the same one. So this search depends only on the pairs, and not on the blocks of
            # the order: they differ after a snapshot.
            if are_equal:
                return self.place((score, name))
            return bisect_left(range(length), name, key=lambda at: self.names(at, at + 1)[0])

        first, behind = 0, length
        if wanted.low is not None:  # a name with a zero byte at its end is the next possible name
            first = place(wanted.low + b"\0" if wanted.excludes_low else wanted.low)
        if wanted.high is not None:
            behind = place(wanted.high if wanted.excludes_high else wanted.high + b"\0")
        return (first, behind) if first < behind else (0, 0)

    def listed(self) -> list[bytes]:
        return self.names(0, len(self))

    # As a collection

    def copy(self) -> Self:
        copied = type(self)(is_compact=self.is_compact)
        copied.members = copy_of(self.members)
        copied._order = self._copy_of_order()
        return copied

    def layered_copy(self) -> Self:
        copied = super().layered_copy()
        copied._order = self._copy_of_order()
        return copied

    def frozen_copy(self) -> Self:
        frozen_copy = super().frozen_copy()
        if not frozen_copy._order:  # otherwise `copy` has already copied it
            frozen_copy._order = self._copy_of_order()
        return frozen_copy

    def _copy_of_order(self) -> Any:
        return self._order.copy() if self.is_compact else self._order.part(0, len(self))

    def digest_parts(self) -> Iterator[bytes]:
        yield self.encoding.encode()
        for score, name in in_slices(self.pairs, len(self)):
            yield name
            yield _DOUBLE.pack(score)

    def pieces(self) -> Iterator[bytes]:
        yield self.encoding.encode()
        for name, score in self.members.items():
            yield name
            yield _DOUBLE.pack(score)

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        return cls(dict(zip(pieces[1::2], scores_in(pieces), strict=True)), is_compact=pieces[0] == COMPACT)

    def size_bytes(self, samples: int) -> int:
        order = block_bytes(self._order) + len(self) * _TUPLE_BYTES if self.is_compact else len(self) * PAIR_BYTES
        return super().size_bytes(samples) + order

    @staticmethod
    def value_bytes(value: float) -> int:  # noqa: ARG004
        return _SCORE_BYTES
