"""Finds the hashes and sets of a database whose members expire next.

A collection knows the deadlines of its members (types/expiring.py). The database has an order with one entry for each
collection and kind of deadline: the first such deadline, and the key. SET and DEL do not tell the order that a
collection is gone. The collection does so itself when it is freed. That may be late, as during a snapshot, so `first`
checks each entry.

The order is no part of the state. `first` depends on the collections alone.
"""

from collections import Counter
from collections.abc import Mapping

from raftkv.redis.engine.deadlines import RELATIVE_MS_MIN, count_absolute, is_absolute
from raftkv.redis.engine.values import Stored
from raftkv.redis.types.expiring import Expiring, QueueEntry
from raftkv.redis.types.order import Order

_Entry = tuple[int, bytes]
"""(time, key)"""


class ExpiryQueue:
    """The collections of a database whose members have deadlines, ordered by their first deadline.

    count: how many collections have deadlines. A removed one counts until its memory is freed.
    had_absolute: whether any of them has ever had an absolute one.
    """

    __slots__ = ("_dropped", "_left", "_order", "count", "had_absolute")

    def __init__(self) -> None:
        self._order, self.count, self.had_absolute = Order(), 0, False
        self._left: list[_Entry] = []
        """Entries that are still to be removed. A finalizer must not change the order, which may be in use."""

        self._dropped: Counter[_Entry] = Counter()
        """Entries that `first` has removed before their collections were freed."""

    def __len__(self) -> int:
        """Return the number of entries."""
        return len(self._order)

    def enter(self, key: bytes, value: Expiring) -> QueueEntry:
        """Note the first deadlines of the collection at `key`, and return them."""
        entry = value.queue_entry(key)
        if value.queue is not self or value.entry != entry:
            value.leave_queue()
            self._remove_left()
            self._order.put(entry[1], key)
            if entry[1] < RELATIVE_MS_MIN:
                self.had_absolute = True
                if len(entry) == 3:
                    self._order.put(entry[2], key)
            value.queue, value.entry = self, entry
            self.count += 1
        return entry

    def leave(self, entry: QueueEntry) -> None:
        self._left.append((entry[1], entry[0]))
        if len(entry) == 3:
            self._left.append((entry[2], entry[0]))
        self.count -= 1

    def first(
        self, values: Mapping[bytes, Stored], skipped: int, *, absolute: bool
    ) -> tuple[int, bytes, Expiring] | None:
        """Return the earliest deadline of one kind, the key, and its value. Of several keys, this is the lowest.
        `skipped`: how many collections to pass over. Earlier calls must have returned them."""
        self._remove_left()
        place = skipped + (count_absolute(self._order) if self.had_absolute and not absolute else 0)
        while len(self._order) > place:
            [(score, key)] = self._order.pairs(place, place + 1)
            if absolute and not is_absolute(score):
                break
            value, entry = values.get(key), (int(score), key)
            if isinstance(value, Expiring) and value.queue is self and value.is_entered(*entry):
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
