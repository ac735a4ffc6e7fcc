"""Finds the hashes of a database whose fields expire next.

A hash knows the deadlines of its fields (types/hash/expiring.py). The database has an order with one entry for each
hash that has deadlines: its first deadline, and its key. SET and DEL do not tell the order that a hash is gone. The
hash does so itself when it is freed. That may be late, for example during a snapshot, so `first` checks each entry.

The order is no part of the state. `first` depends on the hashes alone.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from raftkv.redis.engine.values import Stored
from raftkv.redis.types.hash.expiring import ExpiringHash
from raftkv.redis.types.order import Order

_Entry = tuple[int, bytes]
"""(time, key)"""


class HashQueue:
    """count: how many hashes have deadlines. A removed hash counts until its memory is freed."""

    __slots__ = ("_dropped", "_left", "_order", "count")

    def __init__(self) -> None:
        self._order, self.count = Order(), 0
        self._left: list[_Entry] = []
        """Entries that are still to be removed. A finalizer must not change the order, which may be in use."""

        self._dropped: Counter[_Entry] = Counter()
        """Entries that `first` has removed before their hashes were freed."""

    def __len__(self) -> int:
        """Return the number of entries."""
        return len(self._order)

    def enter(self, key: bytes, value: ExpiringHash) -> int:
        """Note the first deadline of the hash at `key`, and return it."""
        entry = value.first_deadline_ms(), key
        if value.queue is not self or value.entry != entry:
            value.leave_queue()
            self._remove_left()
            self._order.put(*entry)
            value.queue, value.entry = self, entry
            self.count += 1
        return entry[0]

    def leave(self, entry: _Entry) -> None:
        self._left.append(entry)
        self.count -= 1

    def first(self, values: Mapping[bytes, Stored], skipped: int = 0) -> tuple[int, bytes, ExpiringHash] | None:
        """Return the earliest deadline of any field, the key, and its hash. Of several keys, this is the lowest.
        `skipped`: how many hashes to pass over. Earlier calls must have returned them."""
        self._remove_left()
        while len(self._order) > skipped:
            [(score, key)] = self._order.pairs(skipped, skipped + 1)
            value, entry = values.get(key), (int(score), key)
            if type(value) is ExpiringHash and value.queue is self and value.entry == entry:
                return entry[0], key, value
            self._order.take(*entry)
            self._dropped[entry] += 1
        return None

    def _remove_left(self) -> None:
        while self._left:
            entry = self._left.pop()
            if entry not in self._dropped:
                self._order.take(*entry)
            elif (count := self._dropped.pop(entry)) > 1:
                self._dropped[entry] = count - 1
