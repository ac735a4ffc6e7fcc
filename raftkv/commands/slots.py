"""Which group has which keys of a database.

A database is *whole* in one group, or *sharded* over several by the hash slots of Redis Cluster (`keys.hash_slot`).
The same holds for a *prefix* of its keys. The longest prefix of a key decides, and every database has the empty one.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cached_property, lru_cache
from itertools import chain, groupby, repeat
from typing import Annotated, Final

import msgspec

from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.commands.shares import Share

_Slot = Annotated[int, msgspec.Meta(ge=0, lt=SLOTS)]
_Number = Annotated[int, msgspec.Meta(ge=0, le=2**62)]

SlotRanges = Annotated[tuple[tuple[_Slot, _Slot], ...], msgspec.Meta(max_length=SLOTS)]
"""A set of slots: (first, last) of each range, in ascending order. Equal sets have equal ranges (`ranges_of`)."""

ALL_SLOTS: Final[SlotRanges] = ((0, SLOTS - 1),)

SHARDED: Final = 0
"""`DatabaseOwner.group` of a sharded database. No group has this number."""

WHOLE_SLOT: Final = SLOTS
"""For scripts and locks, all keys of whole prefixes count as this one slot."""

PREFIXES_MAX: Final = 64
PREFIX_BYTES_MAX: Final = 256

Runs = tuple[tuple[_Number, _Number], ...]
"""(how many slots, their group), from slot 0 on."""

SlotTables = tuple[tuple[bytes, Sequence[int]], ...]
"""(prefix, the group of each slot). The first prefix that matches a key decides, and the last one is empty."""


def ranges_of(slots: Iterable[int]) -> SlotRanges:
    runs = groupby(enumerate(sorted({*slots})), lambda each: each[1] - each[0])
    return tuple((run[0][1], run[-1][1]) for run in (list(run) for _, run in runs))


def slots_in(ranges: SlotRanges) -> Iterator[int]:
    return chain.from_iterable(range(first, last + 1) for first, last in ranges)


def count_slots(ranges: SlotRanges) -> int:
    return sum(last + 1 - first for first, last in ranges)


def prefix_fault(prefix: bytes) -> str:
    """Return why keys cannot be placed by this prefix, or "" if they can."""
    if b"*" in prefix:
        return "a prefix is not a pattern, so leave out the *"
    if len(prefix) > PREFIX_BYTES_MAX or not prefix.decode(errors="surrogateescape").isprintable():
        return f"a prefix is printable UTF-8 text of at most {PREFIX_BYTES_MAX} bytes"
    return ""


def group_in(tables: SlotTables, key: bytes) -> int:
    for prefix, by_slot in tables:
        if key.startswith(prefix):
            return by_slot[hash_slot(key)]
    raise ValueError("the empty prefix is missing")


class DatabaseOwner(msgspec.Struct, array_like=True, frozen=True, dict=True):
    """Who has the keys of a database. `version` rises whenever that changes, so the highest one is the newest.

    group: the group that has all, or SHARDED.
    runs: of the empty prefix of a sharded database.
    prefixes: the others in ascending order, each with runs that differ from those of the next shorter one.
    """

    group: _Number
    version: _Number
    runs: Runs = ()
    prefixes: tuple[tuple[bytes, Runs], ...] = ()

    def __post_init__(self) -> None:
        for runs in (self.runs, *(runs for _, runs in self.prefixes)):
            if sum(count for count, _ in runs) != (SLOTS if self.group == SHARDED else 0):
                raise ValueError("each slot needs one group")

    @classmethod
    def of(cls, shares: Mapping[int, Share], version: int = 0) -> DatabaseOwner:
        """Return the owner that gives each group its share. `shares`: by group. Each key must be in exactly one."""
        runs: dict[bytes, Runs] = {}
        for prefix in sorted({prefix for share in shares.values() for prefix in share.prefixes}):
            ranges = sorted((*ends, group) for group, share in shares.items() for ends in share.slots_of(prefix))
            runs[prefix] = tuple((last + 1 - first, group) for first, last, group in ranges)
        rest = runs.pop(b"")
        if len(rest) == 1 and not runs:
            return cls(rest[0][1], version)
        return cls(SHARDED, version, rest, tuple(runs.items()))

    @property
    def is_sharded(self) -> bool:
        return self.group == SHARDED

    @cached_property
    def runs_by_prefix(self) -> Mapping[bytes, Runs]:
        return {b"": self.runs or ((SLOTS, self.group),), **dict(self.prefixes)}

    @property
    def groups(self) -> list[int]:
        """The groups that have a slot of any prefix, in ascending order."""
        return sorted({group for runs in self.runs_by_prefix.values() for _, group in runs})

    # ---- keys

    @cached_property
    def tables(self) -> SlotTables:
        return tuple((prefix, _table(runs)) for prefix, runs in sorted(self.runs_by_prefix.items(), reverse=True))

    def group_of(self, key: bytes) -> int:
        return group_in(self.tables, key)

    def slot_of(self, key: bytes) -> int:
        """Return the hash slot of a key in a sharded database, or WHOLE_SLOT."""
        return WHOLE_SLOT if self.prefixes and self.is_whole(key) else hash_slot(key)

    def is_whole(self, key: bytes) -> bool:
        """Whether one group has all slots of the key's prefix."""
        return len(self._runs_of(key)) == 1

    def _runs_of(self, key: bytes) -> Runs:
        for prefix, runs in reversed(self.prefixes):
            if key.startswith(prefix):
                return runs
        return self.runs_by_prefix[b""]

    # ---- one prefix. It need not be listed

    def by_slot(self, prefix: bytes) -> Sequence[int]:
        """Slot -> its group."""
        return _table(self._runs_of(prefix))

    def slots_of(self, group: int, prefix: bytes) -> SlotRanges:
        ranges, first = [], 0
        for count, owner in self._runs_of(prefix):
            ranges += [(first, first + count - 1)] if owner == group else []
            first += count
        return tuple(ranges)

    def keys_in(self, prefix: bytes, slots: SlotRanges) -> Share:
        """Return the keys in these slots of a prefix, without those of longer prefixes."""
        return Share.of({**dict.fromkeys(self.runs_by_prefix, ()), prefix: slots})

    @cached_property
    def cluster_prefix(self) -> bytes:
        """Clients of Redis Cluster know only one slot map. They get that of the prefix with the most groups."""
        return max(self.runs_by_prefix, key=lambda prefix: len({group for _, group in self.runs_by_prefix[prefix]}))

    def covered_by(self, group: int) -> list[int]:
        """Return the groups for which `group` answers cluster clients. These do not ask a group that has keys but is
        not in the slot map, so the owner of slot 0 covers it."""
        mapped = [owner for _, owner in self.runs_by_prefix[self.cluster_prefix]]
        unmapped = [each for each in self.groups if each not in mapped]
        return [group, *unmapped] if group == mapped[0] else [group]

    # ---- groups

    def share_of(self, group: int) -> Share:
        return Share.of({prefix: self.slots_of(group, prefix) for prefix in self.runs_by_prefix})

    def after_move(self, moved: Share, target: int) -> DatabaseOwner:
        """Return the next version, in which `target` has these keys. If it has all, the database is whole."""
        shares = {group: self.share_of(group) - moved for group in self.groups}
        shares[target] = self.share_of(target) | moved
        return self.of(shares, self.version + 1)


@lru_cache(maxsize=4 * PREFIXES_MAX)
def _table(runs: Runs) -> tuple[int, ...]:
    return tuple(chain.from_iterable(repeat(group, count) for count, group in runs))
