"""A set of keys of one database, given by prefixes and hash slots: what a group owns, or what a move takes."""

import operator
import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from raftkv.commands.keys import SLOTS, hash_slot

Ranges = tuple[tuple[int, int], ...]

_ALL: Final = (1 << SLOTS) - 1
_ones: Final = re.compile("1").finditer


def longest_prefix(key: bytes, prefixes: Iterable[bytes]) -> bytes:
    """Return the empty prefix if none matches."""
    return max(filter(key.startswith, prefixes), key=len, default=b"")


class Share:
    """A key is in the share if its slot is among those of its longest prefix. It is immutable.

    masks: prefix -> one bit for each slot. Prefixes that change nothing are dropped, so equal shares have equal masks.
    """

    __slots__ = ("_masks",)

    def __init__(self, masks: Mapping[bytes, int] | None = None) -> None:
        self._masks = {b"": 0}
        for prefix, mask in sorted((masks or {}).items()):
            if mask != self._mask_of(prefix):
                self._masks[prefix] = mask

    @classmethod
    def of(cls, slots: Mapping[bytes, Ranges]) -> Share:
        masks = dict.fromkeys(slots, 0)
        for prefix, ranges in slots.items():
            for first, last in ranges:
                masks[prefix] |= max(0, (2 << last) - (1 << first))
        return cls(masks)

    @property
    def prefixes(self) -> list[bytes]:
        """The prefixes in ascending order, so the empty one is first."""
        return list(self._masks)

    @property
    def slot_count(self) -> int:
        """The sum over all prefixes."""
        return sum(map(int.bit_count, self._masks.values()))

    def slots_of(self, prefix: bytes) -> Ranges:
        mask = self._mask_of(prefix)
        changes = format(mask ^ (mask << 1), "b")[::-1]
        edges = [one.start() for one in _ones(changes)]
        return tuple((first, behind - 1) for first, behind in zip(edges[::2], edges[1::2], strict=True))

    def _mask_of(self, key: bytes) -> int:
        if key in self._masks:
            return self._masks[key]
        return self._masks[longest_prefix(key, self._masks) if len(self._masks) > 1 else b""]

    def _combined(self, other: Share, combine: Callable[[int, int], int]) -> Share:
        return Share({each: combine(self._mask_of(each), other._mask_of(each)) for each in self._masks | other._masks})

    def __contains__(self, key: bytes) -> bool:
        return bool(self._mask_of(key) >> hash_slot(key) & 1)

    def __and__(self, other: Share) -> Share:
        return self._combined(other, operator.and_)

    def __or__(self, other: Share) -> Share:
        return self._combined(other, operator.or_)

    def __sub__(self, other: Share) -> Share:
        return self._combined(other, lambda own, removed: own & ~removed)

    def __bool__(self) -> bool:
        return any(self._masks.values())

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Share) and self._masks == other._masks

    def __repr__(self) -> str:
        slots = {prefix: self.slots_of(prefix) for prefix in self._masks}
        return f"Share.of({slots})"


EMPTY_SHARE: Final = Share()
FULL_SHARE: Final = Share({b"": _ALL})
