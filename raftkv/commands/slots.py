"""Which group has which keys of a database.

A database is *whole* in one group, or *spread* over several by the hash slots of Redis Cluster (`keys.hash_slot`).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from functools import lru_cache
from itertools import chain, groupby, repeat
from typing import Annotated, Final

import msgspec

from raftkv.commands.keys import SLOTS

_Slot = Annotated[int, msgspec.Meta(ge=0, lt=SLOTS)]
_Number = Annotated[int, msgspec.Meta(ge=0, le=2**62)]

SlotRanges = Annotated[tuple[tuple[_Slot, _Slot], ...], msgspec.Meta(max_length=SLOTS)]
"""A set of slots: (first, last) of each range, in ascending order. Equal sets have equal ranges (`ranges_of`)."""

ALL_SLOTS: Final[SlotRanges] = ((0, SLOTS - 1),)

SPREAD: Final = 0
"""`DatabaseOwner.group` of a spread database. No group has this number."""


def ranges_of(slots: Iterable[int]) -> SlotRanges:
    runs = groupby(enumerate(sorted({*slots})), lambda each: each[1] - each[0])
    return tuple((run[0][1], run[-1][1]) for run in (list(run) for _, run in runs))


def slots_in(ranges: SlotRanges) -> Iterator[int]:
    return chain.from_iterable(range(first, last + 1) for first, last in ranges)


def count_slots(ranges: SlotRanges) -> int:
    return sum(last + 1 - first for first, last in ranges)


class DatabaseOwner(msgspec.Struct, array_like=True, frozen=True, gc=False):
    """Who has the keys of a database. `version` rises whenever that changes, so the highest one is the newest.

    group: the group that has all, or SPREAD.
    runs: of a spread database, (how many slots, their group) from slot 0 on.
    """

    group: _Number
    version: _Number
    runs: tuple[tuple[_Number, _Number], ...] = ()

    def __post_init__(self) -> None:
        if sum(count for count, _ in self.runs) != (SLOTS if self.group == SPREAD else 0):
            raise ValueError("each slot needs one group")

    @property
    def is_spread(self) -> bool:
        return self.group == SPREAD

    @property
    def groups(self) -> list[int]:
        """The groups that have a slot, in ascending order."""
        return sorted({group for _, group in self.runs}) or [self.group]

    @property
    def by_slot(self) -> Sequence[int]:
        """Slot -> its group. Keep this table for a hot path."""
        return _table(self.runs or ((SLOTS, self.group),))

    def slots_of(self, group: int) -> SlotRanges:
        ranges, first = [], 0
        for count, owner in self.runs or ((SLOTS, self.group),):
            ranges += [(first, first + count - 1)] if owner == group else []
            first += count
        return tuple(ranges)

    def after_move(self, slots: SlotRanges, target: int) -> DatabaseOwner:
        """Return the next version, in which `target` has these slots. If it has all, the database is whole."""
        groups = list(self.by_slot)
        for slot in slots_in(slots):
            groups[slot] = target
        runs = tuple((len(list(run)), group) for group, run in groupby(groups))
        if len(runs) == 1:
            return DatabaseOwner(groups[0], self.version + 1)
        return DatabaseOwner(SPREAD, self.version + 1, runs)


@lru_cache(maxsize=64)
def _table(runs: tuple[tuple[int, int], ...]) -> tuple[int, ...]:
    return tuple(chain.from_iterable(repeat(group, count) for count, group in runs))
