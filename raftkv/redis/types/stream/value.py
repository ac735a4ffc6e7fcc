"""The stream type: entries in the order of their IDs, and the consumer groups that read them (groups.py).

    nodes   [100 entries] [100 entries] ... [37 entries]     each packed into one bytes object (node.py)
    fresh   [the newest few entries]                         a list, to which XADD appends

The *fresh* entries are put into nodes several at a time, which is quicker: when there are FRESH_MAX of them, or when it
matters where the nodes end. A read unpacks only the entries that it returns, and keeps none. So a stream takes the same
memory whether it is used or idle.
"""

import itertools
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter
from typing import Any, Final, NamedTuple, Self

import msgspec

from raftkv.redis.engine.lazy_free import free_later
from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import WithTimes
from raftkv.redis.types.stream.groups import ConsumerGroup
from raftkv.redis.types.stream.node import (
    ID_MAX,
    NO_LIMIT,
    SMALL,
    Entry,
    IdPair,
    StreamNode,
    joined_id,
    node_from,
    node_pieces,
    packed_node,
)
from raftkv.redis.types.stream.producers import Producers

_RESTORED_NODE_MAX: Final = 1000
"""Redis makes longer nodes only if somebody has raised or removed both limits of a node."""

FRESH_MAX: Final = 8
"""A fresh entry takes ten times the memory of a packed one."""

_COPIED_PER_FRESH: Final = 16
"""Extending a node copies it. So a node beyond the usual thresholds waits for one fresh entry per this many."""

_ADDED_TOGETHER_MAX: Final = 100

_LARGE_NODE_BYTES: Final = 20 * 1024
"""A larger node is unpacked as a whole and kept, so that the readers of a long entry share one copy of it."""

NODE_BYTES_MAX: Final = 1 << 30
"""Redis never lets a node grow beyond this size, whatever the threshold says."""

_encode: Final = msgspec.msgpack.Encoder().encode
_first_of: Final[Callable[[StreamNode], int]] = attrgetter("first")


def has_id(ids: list[int], entry_id: int) -> bool:
    """Whether `entry_id` is one of `ids`, which ascend."""
    place = bisect_left(ids, entry_id)
    return place < len(ids) and ids[place] == entry_id


class Trimming(NamedTuple):
    """Which entries to delete: the oldest ones until `length` are left, or all below `first_id` if that is given.

    by_nodes: delete whole nodes only, so that a few more entries than wanted may stay (``~``).
    limit: delete at most this many entries; 0: no limit.
    references: DELREF or ACKED, if the pending entries of groups matter (`types/stream/deleting.py`).
    """

    length: int = 0
    first_id: int | None = None
    by_nodes: bool = False
    limit: int = 0
    references: bytes = b""


class Stream(WithTimes):
    """A stream may be empty, unlike all other collections.

    length: how many entries it has (XLEN).
    first_id: the ID of the first entry; 0 without entries.
    last_id: the highest ID that any entry has had, or that XSETID has set.
    max_deleted_id: the highest ID that XDEL has deleted.
    entries_added: how many entries were ever added.
    groups: name -> consumer group.
    producers: None until IDMP or XCFGSET is used.
    """

    __slots__ = (
        "_fresh",
        "_nodes",
        "_owner",
        "_read",
        "_thresholds",
        "entries_added",
        "first_id",
        "groups",
        "last_id",
        "length",
        "max_deleted_id",
        "producers",
    )
    type_name = "stream"
    ends_waiting = True
    encoding = "stream"

    def __init__(self) -> None:
        self.length = self.first_id = self.last_id = self.max_deleted_id = self.entries_added = 0
        self.groups: dict[bytes, ConsumerGroup] = {}
        self.producers: Producers | None = None
        self._owner: object = None
        """The `owner` of those groups that no copy of this stream uses."""

        self._nodes: list[StreamNode] = []
        self._fresh: list[Entry] = []
        """The newest entries. No node has them yet."""

        self._thresholds: Thresholds | None = None
        """The thresholds when the fresh entries came. They decide about the nodes."""

        self._read: tuple[tuple[bytes, list[Entry]], ...] = ()
        """(`StreamNode.packed`, its entries) for the two large nodes that were read last."""

    def __len__(self) -> int:
        """Return the number of entries, groups, consumers, and pending entries, and remembered messages. It tells how
        much work the whole stream is. XLEN is `length`."""
        in_groups = sum(1 + len(group.pending) + len(group.consumers) for group in self.groups.values())
        return self.length + in_groups + (0 if self.producers is None else len(self.producers))

    def __bool__(self) -> bool:
        return True

    def __del__(self, free_later: Callable[[dict[Any, Any] | list[Any]], None] = free_later) -> None:
        free_later(self._nodes)
        free_later(self.groups)

    # Change

    def own_group(self, name: bytes) -> ConsumerGroup | None:
        """Return a group that may be changed, or None if it does not exist. Copies of a stream share its groups until
        then, because there may be very many."""
        group = self.groups.get(name)
        if group is not None and group.owner is not self._owner:
            group = self.groups[name] = group.copy()
            group.owner = self._owner
        return group

    def add_all(self, entries: list[Entry], thresholds: Thresholds) -> None:
        """Add one entry, or as many as there is `room` for. The IDs must rise from above `last_id`. Hot: XADD does
        little else."""
        if thresholds is not self._thresholds:
            self._settle()
            self._thresholds = thresholds
        if not self.length:
            self.first_id = entries[0][0]
        self._fresh += entries
        self.last_id = entries[-1][0]
        self.entries_added += len(entries)
        self.length += len(entries)
        if len(self._fresh) >= FRESH_MAX and (
            not self._nodes or self._nodes[-1].places <= len(self._fresh) * _COPIED_PER_FRESH
        ):
            self._settle()

    def room(self, trimming: Trimming | None) -> int:
        """Return how many entries may be added together, while `trimming` has nothing to delete."""
        return min(_ADDED_TOGETHER_MAX, NO_LIMIT if trimming is None else self._spare(*trimming[:3]))

    def _spare(self, length: int, first_id: int | None, by_nodes: bool) -> int:
        """Return how many more entries `trim` would certainly leave. Negative: it may delete some already."""
        if first_id is not None:
            return -1
        return length - self.length + (self._nodes[0].count - 1 if by_nodes and self._nodes else 0)

    def _settle(self) -> None:
        """Put the fresh entries into nodes. Each node gets the entries that it would get in Redis, so it does not
        matter when this happens."""
        fresh, thresholds = self._fresh, self._thresholds
        if not fresh or thresholds is None:
            return
        self._fresh = []
        bytes_max, entries_max = thresholds.stream_node_max_bytes, thresholds.stream_node_max_entries or NO_LIMIT
        if not 0 < bytes_max <= NODE_BYTES_MAX:
            bytes_max = NODE_BYTES_MAX
        nodes = self._nodes
        while fresh:
            if nodes:
                before = nodes[-1].count
                nodes[-1] = nodes[-1].extended(fresh, bytes_max, entries_max)
                fresh = fresh[nodes[-1].count - before :]
            if fresh:  # the first entry of a node may exceed the thresholds
                entry_id, fields = fresh[0]
                nodes.append(packed_node(entry_id, entry_id, fields[::2], fresh[:1]))
                fresh = fresh[1:]

    def delete(self, ids: Iterable[int]) -> list[int]:
        """Delete entries. Return the IDs of those that were there, in ascending order."""
        self._settle()
        # No set: a client can choose IDs that all have the same hash, and 100,000 of them would take minutes.
        gone, wanted = list[int](), [entry_id for entry_id, _ in itertools.groupby(sorted(ids))]
        while wanted:  # the newest ones first, together with all others of the same node
            number = bisect_right(self._nodes, wanted[-1], key=_first_of) - 1
            if number < 0:
                break
            start = bisect_left(wanted, self._nodes[number].first)
            gone += self._delete_from_node(number, wanted[start:])
            del wanted[start:]
        if gone:
            gone.sort()
            self.max_deleted_id = max(self.max_deleted_id, gone[-1])
            self._find_first_id()
        return gone

    def _delete_from_node(self, number: int, ids: list[int]) -> list[int]:
        """Delete entries of a packed node, and return the IDs that were there. They only become invisible: to pack the
        node anew would take 20 times as long, and one XDEL may name entries of 50,000 nodes."""
        node = self._nodes[number]
        found = node.find(ids)
        if found:
            self._put_node(number, node.without(list(found)))
        return list(found.values())

    def _put_node(self, number: int, node: StreamNode) -> None:
        """Put a node in the place of another one that has more entries."""
        self.length -= self._nodes[number].count - node.count
        if node.count:
            self._nodes[number] = node
        else:
            del self._nodes[number]

    def _find_first_id(self) -> None:
        self.first_id = self._nodes[0].oldest_id() if self._nodes else 0

    def trim(self, length: int, first_id: int | None, by_nodes: bool, limit: int) -> int:
        """Delete entries, as a `Trimming` says. Return how many were deleted."""
        if self._spare(length, first_id, by_nodes) >= 0:
            return 0
        if first_id is not None and first_id <= self.first_id:
            return 0
        if len(self._nodes) == 1 and self.length + self._nodes[0].deleted > SMALL:
            self._settle()  # deleting changes the size of the node's counters, and so the room for the fresh entries
        before, surplus = self.length, self.length - length
        if first_id is None and not by_nodes and self._nodes and surplus < self._nodes[0].count:
            # Hot: many clients let each XADD trim the stream. The fresh entries can stay as they are.
            self._put_node(0, self._nodes[0].without_first(surplus))
            self._find_first_id()
            return surplus
        if first_id is None or len(self._nodes) < 2 or first_id > self._nodes[-1].first:
            self._settle()  # the last node may be affected
        whole = 0  # how many packed nodes go as a whole: they are removed together, because that is much quicker
        while self.length and (first_id is not None or self.length > length):
            node = self._nodes[whole]
            count, last = node.count, node.last
            if limit and before - self.length + count > limit:
                break
            if self.length - count >= length if first_id is None else last < first_id:
                gone = count
            elif by_nodes:
                break
            elif first_id is None:
                gone = self.length - length
            else:
                gone = len(self._entries_of(node, 0, first_id - 1))
            if gone < count:
                if gone:
                    self._put_node(whole, node.without_first(gone))
                break
            self.length -= count
            whole += 1
        del self._nodes[:whole]
        if self.length < before:
            self._find_first_id()
        return before - self.length

    # Read

    def entries(self, low: int, high: int, count: int = NO_LIMIT, *, backwards: bool = False) -> Iterator[Entry]:
        """Yield the entries with IDs from `low` to `high`, at most `count`. The stream must not change meanwhile: take
        a `frozen_copy` if it may."""
        nodes, numbers = self._nodes, self._nodes_between(low, high)
        fresh = _between(self._fresh, low, high)
        if backwards:
            yield from fresh[: -count - 1 : -1]
            count -= len(fresh)
        for number in reversed(numbers) if backwards else numbers:
            if count <= 0:
                return
            found = self._entries_of(nodes[number], low, high, count, from_end=backwards)
            yield from found[: -count - 1 : -1] if backwards else found[:count]
            count -= len(found)
        if count > 0 and not backwards:
            yield from fresh[:count]

    def _nodes_between(self, low: int, high: int) -> range:
        """Return the numbers of the nodes that may have entries from `low` to `high`."""
        if low > high:
            return range(0)
        start = bisect_right(self._nodes, low, key=_first_of)
        if start and low <= self._nodes[start - 1].last:
            start -= 1
        return range(start, bisect_right(self._nodes, high, key=_first_of))

    def find_each(self, ids: Iterable[int]) -> Iterator[list[bytes] | None]:
        """Yield the fields and values of each entry, or None if it does not exist. The IDs should ascend: then each
        node is read at most twice. The stream must not change meanwhile."""
        # No dict of entries: a client can choose IDs that all have the same hash.
        first, last, entries = 1, 0, list[Entry]()  # of one node
        node = None
        for entry_id in ids:
            if not first <= entry_id <= last:
                if self._fresh and entry_id >= self._fresh[0][0]:
                    entries = self._fresh
                elif numbers := self._nodes_between(entry_id, entry_id):
                    before, node = node, self._nodes[numbers[0]]
                    # After two entries of a node, more are likely to follow.
                    entries = self._entries_of(node, entry_id, ID_MAX if node is before else entry_id)
                else:
                    entries = []
                first, last = entry_id, entries[-1][0] if entries else entry_id
            place = bisect_left(entries, (entry_id,))
            yield entries[place][1] if place < len(entries) and entries[place][0] == entry_id else None

    def find_all(self, ids: list[int]) -> list[list[bytes] | None]:
        """Like `find_each`, for IDs in any order."""
        places = sorted(range(len(ids)), key=ids.__getitem__)
        found = dict(zip(places, self.find_each([ids[place] for place in places]), strict=True))
        return [found[place] for place in range(len(ids))]

    def ids_by_node(self) -> Iterator[list[int]]:
        """Yield the IDs of each node. The stream must not change meanwhile."""
        self._settle()
        for node in self._nodes:
            yield [entry[0] for entry in self._entries_of(node, 0, ID_MAX)]

    def count(self, low: int, high: int) -> int:
        """Return how many entries have IDs from `low` to `high`."""
        numbers = self._nodes_between(low, high)
        nodes = self._nodes[numbers.start : numbers.stop]
        total = sum(node.count for node in nodes[1:-1]) + len(_between(self._fresh, low, high))
        ends = nodes if len(nodes) < 2 else (nodes[0], nodes[-1])
        return total + sum(len(self._entries_of(node, low, high)) for node in ends)

    @property
    def newest_id(self) -> int:
        """The ID of the last entry; 0 without entries."""
        if self._fresh:
            return self._fresh[-1][0]
        if not self._nodes:
            return 0
        node = self._nodes[-1]
        return self._entries_of(node, 0, ID_MAX, 1, from_end=True)[-1][0] if node.deleted else node.last

    def has_news_for(self, group: ConsumerGroup) -> bool:
        """Whether there are entries that were not delivered to this group yet."""
        return self.length > 0 and self.newest_id > group.last_id

    def may_lack_entries_after(self, entry_id: int) -> bool:
        """Whether XDEL may have deleted an entry at this ID or after it, so that nobody can count by IDs."""
        if not self.length or not self.max_deleted_id or self.first_id > self.max_deleted_id:
            return False
        return entry_id <= self.max_deleted_id

    def entries_up_to(self, entry_id: int) -> int | None:
        """Return how many entries were ever added up to this ID. None: nobody can tell, because entries were
        deleted."""
        if not self.entries_added:
            return 0
        if not self.length and entry_id <= self.last_id:
            return self.entries_added
        if entry_id == self.last_id:
            return self.entries_added
        if entry_id > self.last_id:
            return None
        if not self.max_deleted_id or self.max_deleted_id < self.first_id:
            if entry_id < self.first_id:
                return self.entries_added - self.length
            if entry_id == self.first_id:
                return self.entries_added - self.length + 1
        return None

    def _entries_of(
        self, node: StreamNode, low: int, high: int, count: int = NO_LIMIT, *, from_end: bool = False
    ) -> list[Entry]:
        """Like `StreamNode.entries`."""
        if len(node.packed) <= _LARGE_NODE_BYTES:
            return node.entries(low, high, count, from_end=from_end)
        contents = next((entries for packed, entries in self._read if packed is node.packed), None)
        if contents is None:
            contents = node.contents()
            self._read = ((node.packed, contents), *self._read[:1])
        return _between(node.visible(contents), low, high)

    @property
    def node_count(self) -> int:
        self._settle()
        return len(self._nodes)

    def nodes(self) -> Iterator[tuple[int, list[bytes], list[Entry]]]:
        """Yield for each node: its first ID, the fields that most entries have, and its entries."""
        self._settle()
        for node in self._nodes:
            yield node.first, node.names(), node.visible(node.contents())

    def cut_long_nodes(self) -> None:
        """Cut nodes into parts of at most `_RESTORED_NODE_MAX` entries. To read one entry means to read its node, and
        RESTORE may bring nodes with a million entries."""
        nodes: list[StreamNode] = []
        for node in self._nodes:
            if node.count <= _RESTORED_NODE_MAX:
                nodes.append(node)
                continue
            entries = node.visible(node.contents())
            for at in range(0, len(entries), _RESTORED_NODE_MAX):
                part = entries[at : at + _RESTORED_NODE_MAX]
                nodes.append(packed_node(part[0][0], part[-1][0], part[0][1][::2], part))
        self._nodes = nodes

    # As a collection

    def copy(self) -> Self:
        copied = self.copy_of_entries()
        copied.groups = self.groups.copy()
        copied.producers = None if self.producers is None else self.producers.copy()
        self._owner, copied._owner = object(), object()
        return copied

    def copy_of_entries(self) -> Self:
        """Return a copy without groups and producers. It costs next to nothing, however many there are."""
        self._settle()
        copied = type(self)()
        for name in ("length", "first_id", "last_id", "max_deleted_id", "entries_added"):
            setattr(copied, name, getattr(self, name))
        copied._nodes = self._nodes.copy()
        return copied

    def digest_parts(self) -> Iterator[bytes]:
        return self.pieces()

    def shift_times(self, shift_ms: int) -> None:
        if self.producers is not None:
            self.producers.shift(shift_ms)
        for group in self.groups.values():
            for consumer in group.consumers.values():
                consumer.seen_ms += shift_ms
                consumer.active_ms = None if consumer.active_ms is None else consumer.active_ms + shift_ms
            for entry_id, pending in list(group.pending.items()):
                if pending.consumer is not None:
                    group.deliver(entry_id, pending.consumer, pending.delivered_ms + shift_ms, pending.deliveries)

    def packed_nodes(self) -> list[StreamNode]:
        self._settle()
        return self._nodes

    def append_node(self, node: StreamNode) -> None:
        """Add a node to a stream that is being decoded."""
        self._nodes.append(node)
        self.length += node.count
        if len(self._nodes) == 1:
            self._find_first_id()

    def pieces(self) -> Iterator[bytes]:
        nodes = self.packed_nodes()
        ids = divmod(self.last_id, 2**64), divmod(self.max_deleted_id, 2**64)
        head = *ids, self.entries_added, self.length, len(nodes)
        yield _encode(head if self.producers is None else (*head, True))
        for node in nodes:
            yield from node_pieces(node)
        if self.producers is not None:
            yield from self.producers.pieces()
        for name in sorted(self.groups):
            yield from self.groups[name].pieces(name)

    @classmethod
    def from_pieces(cls, pieces: list[bytes]) -> Self:
        rest = iter(pieces)
        stream, head = cls.from_head(next(rest))
        for _ in range(head.nodes):
            stream._nodes.append(node_from(next(rest), next(rest)))
        stream.producers = Producers.from_pieces(rest) if head.has_producers else None
        stream.groups = ConsumerGroup.from_pieces(rest)
        stream._find_first_id()
        return stream

    @classmethod
    def from_head(cls, piece: bytes) -> tuple[Self, _Head]:
        """Return a stream with only the numbers of a snapshot's first piece, and that piece decoded."""
        stream, head = cls(), _decode_head(piece)
        stream.last_id = joined_id(head.last_id)
        stream.max_deleted_id = joined_id(head.max_deleted_id)
        stream.entries_added, stream.length = head.entries_added, head.length
        return stream, head

    @classmethod
    def of_nodes(cls, nodes: list[StreamNode]) -> Self:
        """Return a stream with these nodes. The caller sets the other fields."""
        stream = cls()
        stream._nodes = nodes
        stream.length = sum(node.count for node in nodes)
        stream._find_first_id()
        return stream

    def size_bytes(self, samples: int) -> int:
        self._settle()
        nodes = self._nodes[:: max(1, len(self._nodes) // samples)] if samples else self._nodes
        size = block_bytes(self) + block_bytes(self._nodes)
        size += (
            sum(block_bytes(node) + block_bytes(node.packed) for node in nodes) * len(self._nodes) // max(1, len(nodes))
        )
        if self.producers is not None:
            size += self.producers.size_bytes()
        return size + sum(group.size_bytes() for group in self.groups.values())


def _between(entries: list[Entry], low: int, high: int) -> list[Entry]:
    if entries and low <= entries[0][0] and entries[-1][0] <= high:
        return entries
    return entries[bisect_left(entries, (low,)) : bisect_left(entries, (high + 1,))]


class _Head(msgspec.Struct, array_like=True, gc=False):
    """The first piece of a snapshot. `nodes`: how many follow, each in two pieces. Then come producers and groups.
    `has_producers` is left out if it is false: version 10 of the machine does not have it."""

    last_id: IdPair
    max_deleted_id: IdPair
    entries_added: int
    length: int
    nodes: int
    has_producers: bool = False


_decode_head: Final = msgspec.msgpack.Decoder(_Head).decode
