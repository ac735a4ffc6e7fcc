"""Which keys a script, or a pattern of SORT, may use in a sharded database.

It may use the keys that its command declares. If these are all in one slot, it may also use the rest of that slot.
The whole prefixes of a group count as one slot, and a command without keys belongs to the empty prefix.
"""

import re
from collections.abc import Sequence
from functools import lru_cache
from typing import Final

from raftkv.commands.keys import slots_of_keys
from raftkv.commands.slots import PREFIX_BYTES_MAX, WHOLE_SLOT, DatabaseOwner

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


@lru_cache(1024)
def _deciding_length(prefixes: tuple[bytes, ...], key: bytes) -> int:
    """Return how many bytes of `key` decide with which prefixes it begins. It is more than `key` has if a longer key
    could begin with another one."""
    length = 0
    for prefix in prefixes:
        while length < len(prefix) and key[:length] == prefix[:length]:
            length += 1
    return length


def _deciding_start(owner: DatabaseOwner, key: bytes) -> bytes | None:
    """Return a start of `key` that only keys of its `slot_of` and its group have."""
    length = _deciding_length(tuple(owner.runs_by_prefix), key[:PREFIX_BYTES_MAX]) if owner.prefixes else 0
    if owner.slot_of(key) != WHOLE_SLOT:
        if (tagged := _has_hash_tag(key)) is None:
            return None
        length = max(length, tagged.end())
    return key[:length] if length <= len(key) else None


class Reach:
    """The keys that one command may use.

    `group`: the one that executes the command. `missed`: collects keys of its slot that this group lacks.

    Most scripts use only `declared` keys, so the rest is worked out for the first other key. `start` is then, if
    possible, how all declared keys begin, and all keys that begin like this are within reach.
    """

    __slots__ = ("_group", "_is_located", "_missed", "_owner", "_slot", "declared", "start")

    def __init__(
        self, owner: DatabaseOwner, group: int, declared: Sequence[bytes], missed: list[bytes] | None = None
    ) -> None:
        self._missed = missed
        self._owner, self._group = owner, group
        self.declared = set(declared)
        self.start: bytes | None = None
        self._slot: int | None = None
        self._is_located = False

    def __contains__(self, key: bytes) -> bool:
        return key in self.declared or self._is_in_slot(key)

    @property
    def has_slot(self) -> bool:
        return self._located_slot() is not None

    def _located_slot(self) -> int | None:
        if not self._is_located:
            self._is_located = True
            self.start = self._common_start()
            self._slot = common_slot(self._owner, [*self.declared] if self.start is None else [self.start])
        return self._slot

    def _common_start(self) -> bytes | None:
        if not self.declared or (start := _deciding_start(self._owner, min(self.declared))) is None:
            return None
        return start if max(self.declared).startswith(start) and self.is_in_group(start) else None

    def is_in_group(self, key: bytes) -> bool:
        return self._owner.group_of(key) == self._group

    def _is_in_slot(self, key: bytes) -> bool:
        slot = self._located_slot()
        if self.start is not None and key.startswith(self.start):
            return True
        if self._owner.slot_of(key) != slot:
            return False
        is_here = self.is_in_group(key)
        if not is_here and self._missed is not None:
            self._missed.append(key)
        return is_here

    def has_all_from(self, start: bytes) -> bool:
        """Whether it has every key that begins with `start`."""
        if self._located_slot() != WHOLE_SLOT and not _has_hash_tag(start):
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
