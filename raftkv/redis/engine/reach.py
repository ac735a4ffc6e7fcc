"""Which keys a script, or a pattern of SORT, may use in a spread database.

It may use the keys that its command declares. If these are all in one slot, it may also use the rest of that slot.
The whole prefixes of a group count as one slot, and a command without keys belongs to the empty prefix.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from raftkv.commands.keys import slots_of_keys
from raftkv.commands.slots import WHOLE_SLOT, DatabaseOwner

_has_hash_tag: Final = re.compile(rb"[^{]*\{[^}]+\}").match
_literal_start: Final = re.compile(rb"[*?\[\\]").split


def common_slot(owner: DatabaseOwner, keys: Sequence[bytes]) -> int | None:
    """Return the `DatabaseOwner.slot_of` all these keys, if they have one slot and one group."""
    if not owner.prefixes:
        slots = slots_of_keys(keys)
        return slots.pop() if len(slots) == 1 else None
    if not keys:
        return WHOLE_SLOT if owner.is_whole(b"") else None
    places = {(owner.slot_of(key), owner.group_of(key)) for key in keys}
    return places.pop()[0] if len(places) == 1 else None


class Reach:
    """`group`: the one that executes the command. `missed`: collects keys of its slot that this group lacks."""

    __slots__ = ("_declared", "_group", "_missed", "_owner", "_slot")

    def __init__(
        self, owner: DatabaseOwner, group: int, declared: Sequence[bytes], missed: list[bytes] | None = None
    ) -> None:
        self._missed = missed
        self._owner, self._group = owner, group
        self._declared = set(declared)
        self._slot = common_slot(owner, declared)

    def __contains__(self, key: bytes) -> bool:
        return key in self._declared or self._is_in_slot(key)

    @property
    def has_slot(self) -> bool:
        return self._slot is not None

    def is_in_group(self, key: bytes) -> bool:
        return self._owner.group_of(key) == self._group

    def _is_in_slot(self, key: bytes) -> bool:
        if self._owner.slot_of(key) != self._slot:
            return False
        is_here = self.is_in_group(key)
        if not is_here and self._missed is not None:
            self._missed.append(key)
        return is_here

    def has_all_from(self, start: bytes) -> bool:
        """Whether it has every key that begins with `start`."""
        if self._slot != WHOLE_SLOT and not _has_hash_tag(start):
            return False
        longer = (prefix for prefix, _ in self._owner.prefixes if prefix.startswith(start))
        return all(map(self._is_in_slot, (start, *longer)))

    def has_all_matches(self, argv: list[bytes]) -> bool:
        """Whether this is a KEYS or SCAN that can find only keys within reach."""
        name, options = argv[0].lower(), zip(argv[2::2], argv[3::2], strict=False)
        if name == b"keys":
            patterns = argv[1:]
        else:
            patterns = [value for option, value in options if name == b"scan" and option.lower() == b"match"]
        return bool(patterns) and self.has_all_from(_literal_start(patterns[-1], 1)[0])
