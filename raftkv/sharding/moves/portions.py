"""Which keys the source of a move has to send. Only its leader knows this, in its memory.

A database has no index of slots. So the leader lists its keys once for the whole move, and notes from then on which
keys change (`Database.changed`). Methods that are generators yield after a few milliseconds of work.
"""

from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Iterator, MutableMapping
from functools import partial
from itertools import islice
from typing import Final

import msgspec

from raftkv.commands.keys import hash_slot
from raftkv.commands.shares import FULL_SHARE, Share
from raftkv.commands.slots import ALL_SLOTS, SlotRanges, ranges_of, slots_in
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.tables import new_table

SORTED_MAX: Final = 2048
"""How many keys are sorted by their slots in one step."""

_encode: Final = msgspec.msgpack.Encoder().encode
_decode_names: Final = msgspec.msgpack.Decoder(list[bytes]).decode


class _SlotKeys:
    """The keys of a slot that has to move later. Those that were listed are packed, because the garbage collector would
    walk through a list. changed: those that have changed since, and so may be new."""

    __slots__ = ("changed", "count", "packed")

    def __init__(self) -> None:
        self.packed, self.count = bytearray(), 0
        self.changed: dict[bytes, None] = {}

    def names(self) -> list[bytes]:
        return [*_decode_names(b"\xdd" + self.count.to_bytes(4) + self.packed), *self.changed]


def _slot_in(keys: Share, name: bytes) -> int:
    """Return the slot of a key that moves, or -1 if the key stays."""
    return hash_slot(name) if name in keys else -1


class Portions:
    """The `keys` of one prefix. If they have all its slots, they are one portion.

    slots: those of the present portion.
    names: its keys, and perhaps some that are gone. None: it is the whole database.
    unsent: those that have changed since the last round began, as far as `sort_changes` has seen.
    total: how many keys the slots had when they were listed.
    """

    def __init__(self, database: Database, keys: Share, prefix: bytes) -> None:
        slots = keys.slots_of(prefix)
        self.slots: SlotRanges = ()
        self.names: dict[bytes, None] | None = None if keys == FULL_SHARE else {}
        self.unsent: MutableMapping[bytes, None] = new_table()
        self.total = len(database.values)
        self._database = database
        self._is_whole = slots == ALL_SLOTS
        self._slot_of: Callable[[bytes], int] = hash_slot if len(keys.prefixes) == 1 else partial(_slot_in, keys)
        self._left = deque(slots_in(slots))
        self._wanted = {*self._left}
        self._present: set[int] = set()
        self._later: defaultdict[int, _SlotKeys] = defaultdict(_SlotKeys)
        self._changed = database.note_changes(new_table())

    def close(self) -> None:
        if self.is_valid:
            self._database.note_changes(None)

    @property
    def is_valid(self) -> bool:
        """Whether the database still notes its changed keys here. False after FLUSHDB or SWAPDB."""
        return self._database.changed is self._changed

    @property
    def unsorted(self) -> int:
        """How many changed keys `sort_changes` has to look at."""
        return len(self._changed)

    def list_keys(self) -> Iterator[None]:
        if self.names is None:
            return
        names, wanted, later = self._database.key_names(), self._wanted, self._later
        while listed := list(islice(names, SORTED_MAX)):
            for name in listed:
                if (slot := self._slot_of(name)) in wanted:
                    keys = later[slot]
                    keys.packed += _encode(name)
                    keys.count += 1
            yield
        self.total = sum(keys.count for keys in later.values())

    def choose(self, keys_max: int, bytes_max: int) -> Iterable[bytes]:
        """Begin the next portion, and return its keys. It has at least one slot. `bytes_max` is for the names."""
        self._wanted -= self._present
        self._present, self.unsent = set(), new_table()
        if self.names is None:
            self.slots = ALL_SLOTS
            return self._database.key_names()
        self.names, size_bytes = {}, 0
        while self._left:
            keys = self._later.get(self._left[0])
            if keys is not None:
                size_bytes += len(keys.packed) + sum(map(len, keys.changed))
                is_full = len(self.names) + keys.count > keys_max or size_bytes > bytes_max
                if is_full and self.names and not self._is_whole:
                    break
                self.names.update(dict.fromkeys(self._later.pop(self._left[0]).names()))
            self._present.add(self._left.popleft())
        self.slots = ranges_of(self._present)
        return list(self.names)

    def sort_changes(self) -> Iterator[None]:
        """Look at the keys that have changed until now. Up to SORTED_MAX keys need no yield."""
        changed, self._changed = self._changed, self._database.note_changes(new_table())
        for count, name in enumerate(changed):
            if count and count % SORTED_MAX == 0:
                yield
            if self.names is None:
                self.unsent[name] = None
            elif (slot := self._slot_of(name)) in self._present:
                self.unsent[name] = self.names[name] = None
            elif slot in self._wanted:
                self._later[slot].changed[name] = None

    def next_round(self) -> Iterable[bytes]:
        unsent, self.unsent = self.unsent, new_table()
        return unsent
