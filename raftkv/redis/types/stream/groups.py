"""Consumer groups of a stream: which entries were delivered to which consumer and are not acknowledged yet.

An entry is *pending* from its delivery until XACK. The group has a table of all its pending entries, and each consumer
has one of its own. Both hold the same `Pending` objects. An entry that XNACK has given back has no consumer, and is
only in the table of the group.

All times are running times (`Context.time_ms`).
"""

from bisect import bisect_right
from collections.abc import Callable, Iterator
from heapq import heapify, heappop, heapreplace
from itertools import chain, compress, filterfalse, islice, repeat, takewhile
from typing import Any, Final, Self

import msgspec

from raftkv.commands.numbers import INT64_MIN
from raftkv.redis.engine.lazy_free import free_later, free_parts_later
from raftkv.redis.engine.sizes import block_bytes

_PART_MAX: Final = 85
"""How many entries a part of a `PendingTable` has at most. A client can choose IDs that all have the same hash, and a
part then compares each of them with all others. A Python dict of 85 entries has no unused places."""

_ID_END: Final = 1 << 128
"""Above all IDs."""

_CONSUMER_BYTES: Final = 800
"""The memory of a consumer without pending entries, beside its name."""

_PENDING_BYTES: Final = 200
"""The memory of a pending entry: an object, its time, and a place in two tables."""


class Pending(msgspec.Struct, frozen=True, gc=False):
    """A pending entry. `deliveries`: how often it was delivered.

    Without a consumer, `delivered_ms` is before all real times, and tells in which order the entries were given back.
    So such an entry is always old enough to be claimed.
    """

    consumer: bytes | None
    delivered_ms: int
    deliveries: int

    def date_ms(self, date_ahead_ms: int) -> int:
        """Return the date of the delivery. As in Redis, it is 0 without a consumer."""
        return 0 if self.consumer is None else self.delivered_ms + date_ahead_ms


class PendingTable:
    """Pending entries in the order of their IDs.

    A Python dict cannot continue at a given key, and XAUTOCLAIM has to. So the entries are in parts: dicts of at most
    _PART_MAX entries. Nearly always, a new entry has the highest ID. Otherwise its part is out of order until somebody
    reads it. A copy shares the parts; each of the two copies a part before it changes it.
    """

    __slots__ = ("_firsts", "_length", "_oldest_ms", "_parts", "_shared", "_unordered")

    def __init__(self) -> None:
        self._firsts: list[int] = []
        """For each part, an ID that is not above its first one, and above all IDs of the part before."""

        self._parts: list[dict[int, Pending]] = []
        self._oldest_ms: list[int] = []
        """For each part, a time that is not after any of its deliveries. Only `oldest` makes it exact."""

        self._length = 0
        self._shared: set[int] = set()
        """Ids of the dicts that another table may also use."""

        self._unordered: set[int] = set()
        """Ids of the dicts that are out of order. No other table uses these."""

    def __len__(self) -> int:
        return self._length

    def __del__(self, free_parts_later: Callable[[list[Any]], None] = free_parts_later) -> None:
        free_parts_later(self._parts)

    def get(self, entry_id: int) -> Pending | None:
        number = bisect_right(self._firsts, entry_id) - 1
        return self._parts[number].get(entry_id) if number >= 0 else None

    def put(self, entry_id: int, pending: Pending) -> None:
        """Add an entry, or replace the one with this ID."""
        number = bisect_right(self._firsts, entry_id) - 1
        if number < 0:
            if not self._parts:
                self._firsts, self._parts, self._oldest_ms = [entry_id], [{entry_id: pending}], [pending.delivered_ms]
                self._length = 1
                return
            number = 0
            self._firsts[0] = entry_id
        part = self._own_part(number)
        if entry_id not in part:
            self._length += 1
            if entry_id < next(reversed(part)):
                self._unordered.add(id(part))
        part[entry_id] = pending
        if pending.delivered_ms < self._oldest_ms[number]:
            self._oldest_ms[number] = pending.delivered_ms
        if len(part) > _PART_MAX:
            self._split(number)

    def append(self, ids: list[int], pending: Pending) -> None:
        """Add entries with ascending IDs above all others. All of them are the same `pending`."""
        if self._parts and len(self._parts[-1]) + len(ids) <= _PART_MAX:
            self._own_part(len(self._parts) - 1).update(dict.fromkeys(ids, pending))
            if pending.delivered_ms < self._oldest_ms[-1]:
                self._oldest_ms[-1] = pending.delivered_ms
        else:
            for at in range(0, len(ids), _PART_MAX):
                part = ids[at : at + _PART_MAX]
                self._firsts.append(part[0])
                self._oldest_ms.append(pending.delivered_ms)
                self._parts.append(dict.fromkeys(part, pending))
        self._length += len(ids)

    def _split(self, number: int) -> None:
        """Cut a part into two. If entries come in order, only the newest one begins a new part, so parts are full."""
        half = id(self._parts[number]) in self._unordered
        items = list(self._ordered_part(number).items())
        place = len(items) // 2 if half else len(items) - 1
        self._parts[number : number + 1] = [dict(items[:place]), dict(items[place:])]
        self._firsts.insert(number + 1, items[place][0])
        self._oldest_ms.insert(number + 1, self._oldest_ms[number])

    def _ordered_part(self, number: int) -> dict[int, Pending]:
        """Return a part, in the order of IDs."""
        part = self._parts[number]
        if id(part) in self._unordered:
            self._unordered.discard(id(part))
            part = self._parts[number] = dict(sorted(part.items()))
        return part

    def pop(self, entry_id: int) -> Pending | None:
        """Remove an entry and return it, or None if it is not there."""
        number = bisect_right(self._firsts, entry_id) - 1
        if number < 0 or entry_id not in self._parts[number]:
            return None
        part = self._own_part(number)
        pending = part.pop(entry_id)
        self._length -= 1
        if not part:
            self._unordered.discard(id(part))
            del self._parts[number], self._firsts[number], self._oldest_ms[number]
        return pending

    def remove_all(self, others: PendingTable) -> None:
        """Remove entries, all of which must be here."""
        if not others:
            return
        firsts, part, end = self._firsts, dict[int, Pending](), 0
        for entry_id in chain.from_iterable(map(others._ordered_part, range(len(others._parts)))):
            if entry_id >= end:
                number = bisect_right(firsts, entry_id)
                part, end = self._own_part(number - 1), firsts[number] if number < len(firsts) else _ID_END
            del part[entry_id]
        self._length -= len(others)
        changed = slice(bisect_right(firsts, others.first_id) - 1, bisect_right(firsts, others.last_id))
        parts = self._parts[changed]
        self._unordered.difference_update(map(id, filterfalse(None, parts)))
        firsts[changed] = compress(firsts[changed], parts)
        self._oldest_ms[changed] = compress(self._oldest_ms[changed], parts)
        self._parts[changed] = filter(None, parts)

    def _own_part(self, number: int) -> dict[int, Pending]:
        """Return a part that may be changed."""
        part = self._parts[number]
        if id(part) in self._shared:
            self._shared.discard(id(part))
            part = self._parts[number] = part.copy()
        return part

    def items(self, low: int = 0) -> Iterator[tuple[int, Pending]]:
        """Yield (ID, pending entry) from the ID `low` on. The table must not change meanwhile."""
        start = max(0, bisect_right(self._firsts, low) - 1)
        for number in range(start, len(self._parts)):
            part = self._ordered_part(number)
            if number == start and low:
                yield from (item for item in part.items() if item[0] >= low)
            else:
                yield from part.items()

    def oldest(self) -> Iterator[tuple[int, Pending]]:
        """Yield (ID, pending entry) in the order of the deliveries, and then of the IDs. The table must not change
        meanwhile. A part is read only when it may have the next entry."""
        heap: list[tuple[int, int, Any]] = list(zip(self._oldest_ms, range(len(self._parts)), repeat(None)))
        heapify(heap)
        while heap:
            _, number, rest = heap[0]
            part = self._parts[number]
            if rest is None:
                rest = sorted([(each.delivered_ms, at) for at, each in part.items()], reverse=True)
                self._oldest_ms[number] = rest[-1][0]
            else:
                entry_id = rest.pop()[1]
                yield entry_id, part[entry_id]
            if rest:
                heapreplace(heap, (rest[-1][0], number, rest))
            else:
                heappop(heap)

    @property
    def first_id(self) -> int:
        """The lowest ID. There must be one."""
        return next(iter(self._ordered_part(0)))

    @property
    def last_id(self) -> int:
        """The highest ID. There must be one."""
        return next(reversed(self._ordered_part(len(self._parts) - 1)))

    def copy(self) -> PendingTable:
        if self._unordered:
            for number in range(len(self._parts)):
                self._ordered_part(number)
        copied = PendingTable()
        copied._firsts, copied._parts, copied._length = self._firsts.copy(), self._parts.copy(), self._length
        copied._oldest_ms = self._oldest_ms.copy()
        self._shared = set(map(id, self._parts))
        copied._shared = self._shared.copy()
        return copied


class Consumer:
    """One consumer of a group.

    seen_ms: when this consumer last asked for entries.
    active_ms: when it last got a new or claimed entry to acknowledge. None: never.
    pending: the entries that it has not acknowledged.
    owner: see `ConsumerGroup.own_consumer`.
    """

    __slots__ = ("active_ms", "owner", "pending", "seen_ms")

    def __init__(self, seen_ms: int, active_ms: int | None) -> None:
        self.seen_ms, self.active_ms = seen_ms, active_ms
        self.pending = PendingTable()
        self.owner: object = None


PendingItems = list[tuple[int, Pending]]
PendingBatches = Iterator[tuple[Consumer | None, PendingItems]]
"""Some pending entries at a time, with their consumer."""


class ConsumerGroup:
    """One consumer group of a stream.

    last_id: the last ID that was delivered to the group.

    entries_read: how many entries of the stream come before that ID, or None if nobody can tell, because entries were
        deleted. It serves XINFO's `lag`.
    consumers: name -> consumer.
    pending: all entries that were delivered and not acknowledged.
    given_back: how often an entry was ever given back.
    owner: see `Stream.own_group`.
    """

    __slots__ = ("_owner", "consumers", "entries_read", "given_back", "last_id", "owner", "pending")

    def __init__(self, last_id: int, entries_read: int | None) -> None:
        self.last_id = last_id
        self.entries_read = entries_read
        self.consumers: dict[bytes, Consumer] = {}
        self.pending = PendingTable()
        self.given_back = 0
        self.owner: object = None
        self._owner: object = None
        """The `owner` of those consumers that no copy of this group uses."""

    def __del__(self, free_later: Callable[[dict[Any, Any]], None] = free_later) -> None:
        free_later(self.consumers)

    def own_consumer(self, name: bytes) -> Consumer:
        """Return a consumer that may be changed. Copies of a group share its consumers until then, because there may be
        very many."""
        consumer = self.consumers[name]
        if consumer.owner is not self._owner:
            shared, consumer = consumer, Consumer(consumer.seen_ms, consumer.active_ms)
            consumer.pending, consumer.owner = shared.pending.copy(), self._owner
            self.consumers[name] = consumer
        return consumer

    def deliver(self, entry_id: int, consumer: bytes, now_ms: int, deliveries: int = 1) -> None:
        """Make an entry pending for `consumer`, and for nobody else."""
        before = self.pending.get(entry_id)
        if before is not None and before.consumer != consumer and before.consumer is not None:
            self.own_consumer(before.consumer).pending.pop(entry_id)
        pending = Pending(consumer, now_ms, deliveries)
        self.pending.put(entry_id, pending)
        self.own_consumer(consumer).pending.put(entry_id, pending)

    def deliver_new(self, ids: list[int], consumer: bytes, now_ms: int) -> None:
        """Make entries pending for `consumer`. Their IDs ascend. Usually no entry after the first is pending yet."""
        if self.pending and self.pending.last_id >= ids[0]:
            for entry_id in ids:
                self.deliver(entry_id, consumer, now_ms)
            return
        pending = Pending(consumer, now_ms, 1)
        self.pending.append(ids, pending)
        self.own_consumer(consumer).pending.append(ids, pending)

    def acknowledge(self, entry_id: int) -> bool:
        """Return whether the entry was pending."""
        pending = self.pending.pop(entry_id)
        if pending is None:
            return False
        if pending.consumer is not None:
            self.own_consumer(pending.consumer).pending.pop(entry_id)
        return True

    def give_back(self, entry_id: int, deliveries: int) -> None:
        """Make an entry pending without a consumer."""
        self.acknowledge(entry_id)
        self.given_back += 1
        self.pending.put(entry_id, Pending(None, INT64_MIN + self.given_back, deliveries))

    def without_consumer(self) -> Iterator[tuple[int, Pending]]:
        """Yield (ID, pending entry) for those without a consumer, in the order in which they were given back."""
        return takewhile(lambda item: item[1].consumer is None, self.pending.oldest() if self.given_back else ())

    def count_without_consumer(self) -> int:
        return len(self.pending) - sum(len(consumer.pending) for consumer in self.consumers.values())

    def remove_consumer(self, name: bytes) -> int:
        """Remove a consumer together with its pending entries. Return how many these were."""
        consumer = self.consumers.pop(name, None)
        if consumer is None:
            return 0
        self.pending.remove_all(consumer.pending)
        return len(consumer.pending)

    def copy(self) -> ConsumerGroup:
        copied = ConsumerGroup(self.last_id, self.entries_read)
        copied.pending, copied.given_back = self.pending.copy(), self.given_back
        copied.consumers = self.consumers.copy()
        self._owner, copied._owner = object(), object()
        return copied

    def size_bytes(self) -> int:
        names = sum(map(block_bytes, self.consumers)) + len(self.consumers) * _CONSUMER_BYTES
        return block_bytes(self) + names + len(self.pending) * _PENDING_BYTES

    # Snapshots

    def pieces(self, name: bytes) -> Iterator[bytes]:
        """Yield the group as pieces of a snapshot: itself, then each consumer with its pending entries. If entries
        were ever given back, those without a consumer follow, and an empty piece."""
        head = name, divmod(self.last_id, 2**64), self.entries_read, len(self.consumers)
        yield _encode((*head, self.given_back) if self.given_back else head)
        for consumer_name in sorted(self.consumers):
            consumer = self.consumers[consumer_name]
            own = consumer_name, consumer.seen_ms, len(consumer.pending)
            yield _encode(own if consumer.active_ms == consumer.seen_ms else (*own, consumer.active_ms))
            yield from _pending_pieces(consumer.pending.items())
        if self.given_back:
            yield from _pending_pieces(self.without_consumer())
            yield b""

    @classmethod
    def from_pieces(cls, pieces: Iterator[bytes]) -> dict[bytes, Self]:
        """Return all groups of a stream: name -> group."""
        groups: dict[bytes, Self] = {}
        for piece in pieces:
            name, group, batches = cls.from_head(piece, pieces)
            groups[name] = group
            pending: PendingItems = []
            for consumer, items in batches:
                pending += items
                if consumer is not None:
                    for item in items:
                        consumer.pending.put(*item)
            for entry_id, each in sorted(pending, key=lambda item: item[0]):
                group.pending.put(entry_id, each)
        return groups

    @classmethod
    def from_head(cls, piece: bytes, rest: Iterator[bytes]) -> tuple[bytes, Self, PendingBatches]:
        """Return a group's name, the group, and its pending entries, which are in no table yet. Iterating over these
        takes the group's other pieces from `rest`, and adds its consumers."""
        head = _decode_group(piece)
        group = cls(head.last_id[0] << 64 | head.last_id[1], head.entries_read)
        group.given_back = head.given_back
        return head.name, group, group._read_consumers(head.consumers, rest)

    def _read_consumers(self, count: int, pieces: Iterator[bytes]) -> PendingBatches:
        for _ in range(count):
            head = _decode_consumer(next(pieces))
            active_ms = head.seen_ms if head.active_ms is msgspec.UNSET else head.active_ms
            consumer = self.consumers[head.name] = Consumer(head.seen_ms, active_ms)
            unread = head.pending
            while unread > 0:
                items = _pending_from(next(pieces), head.name)
                unread -= len(items)
                yield consumer, items
        while self.given_back and (more := next(pieces)):
            yield None, _pending_from(more, None)


_PENDING_IN_PIECE: Final = 100


def _pending_pieces(items: Iterator[tuple[int, Pending]]) -> Iterator[bytes]:
    while part := list(islice(items, _PENDING_IN_PIECE)):
        yield _encode([(*divmod(at, 2**64), each.delivered_ms, each.deliveries) for at, each in part])


def _pending_from(piece: bytes, consumer: bytes | None) -> list[tuple[int, Pending]]:
    return [(time_ms << 64 | sequence, Pending(consumer, *rest)) for time_ms, sequence, *rest in _decode_pending(piece)]


class _GroupHead(msgspec.Struct, array_like=True, gc=False):
    """The stored header of a group. `given_back` is left out if it is 0: version 10 of the machine does not have it."""

    name: bytes
    last_id: tuple[int, int]
    entries_read: int | None
    consumers: int
    given_back: int = 0


class _ConsumerHead(msgspec.Struct, array_like=True, gc=False):
    """The stored header of a consumer.

    `active_ms` is left out if it equals `seen_ms`, as it always does in version 10 of the machine.
    """

    name: bytes
    seen_ms: int
    pending: int
    active_ms: int | msgspec.UnsetType | None = msgspec.UNSET


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_group: Final = msgspec.msgpack.Decoder(_GroupHead).decode
_decode_consumer: Final = msgspec.msgpack.Decoder(_ConsumerHead).decode
_decode_pending: Final = msgspec.msgpack.Decoder(list[tuple[int, int, int, int]]).decode
