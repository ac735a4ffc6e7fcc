"""The stream type: entries in the order of their IDs, and the consumer groups that read them (groups.py).

An ID has two parts of 64 bits: milliseconds and a sequence number. Here an ID is one integer with both parts, so IDs
compare as numbers.

    nodes   [100 entries] [100 entries] ... [100 entries]     each packed into one bytes object
    tail    [the newest entries]                              a list, to which XADD appends

So an entry with two short fields takes about 24 bytes. To read a packed node takes 30 microseconds. The stream keeps
the entries of the node that was read last, and those of the first node, because XTRIM removes them one by one.

XADD only appends to a list of *fresh* entries. They are put into nodes many at a time, which is much quicker: when
there are FRESH_MAX of them, or when somebody asks for the nodes.

**Where a node ends** is visible to clients: ``XTRIM key MAXLEN ~ 1000`` removes whole nodes only. So a node ends
exactly where it would end in Redis. Redis has a listpack for each node. It begins a new node if the last one has 100
entries, or if its listpack and the new entry together reach 4096 bytes (`Thresholds`). Deleted entries count, because
Redis only marks them. Their size is kept, so the size of the listpack can be computed when it matters.

A node never changes: after a change, another one takes its place. So a copy shares all nodes with the original.
"""

from __future__ import annotations

import itertools
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import chain, compress, islice, repeat
from operator import attrgetter
from typing import Any, Final, NamedTuple, Self, TypeVar

import msgspec

from raftkv.commands.replies import StreamEntry
from raftkv.compiled import has_compiled
from raftkv.redis.engine.lazy_free import free_later
from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import WithTimes
from raftkv.redis.rdb import listpack
from raftkv.redis.types.stream.groups import ConsumerGroup
from raftkv.redis.types.stream.producers import Producers

T = TypeVar("T")

SEQUENCE_BITS: Final = 64
SEQUENCE_MAX: Final = 2**64 - 1
ID_MAX: Final = 2**128 - 1

Entry = StreamEntry
"""(ID, [field, value, field, value ...]). Nobody changes the list, because replies use it."""

_RESTORED_NODE_MAX: Final = 1000
"""Redis makes longer nodes only if somebody has raised or removed both limits of a node."""

FRESH_MAX: Final = 100
"""How many entries XADD adds before they are put into nodes. The first reader after them waits for that."""

_NO_LIMIT: Final = 1 << 62
NODE_BYTES_MAX: Final = 1 << 30
"""Redis never lets a node grow beyond this size, whatever the threshold says."""

_EMPTY_LISTPACK_BYTES: Final = len(listpack.join([]))
_SMALL: Final = 127
"""A listpack stores integers from 0 to this one in a single byte."""

_FIRST_LETTER: Final = ord("9") + 1
"""Text that begins with this byte or a higher one is no integer, so its size in a listpack follows from its length."""


def relative_id(first: int, entry_id: int) -> tuple[int, int]:
    """Return the time and the sequence number that Redis stores for an ID, in a node that begins with the ID
    `first`."""
    time_ms = (entry_id >> SEQUENCE_BITS) - (first >> SEQUENCE_BITS)
    return as_int64(time_ms), as_int64((entry_id & SEQUENCE_MAX) - (first & SEQUENCE_MAX))


def as_int64(number: int) -> int:
    """Return a number as Redis computes it, with signed integers of 64 bits."""
    return (number + 2**63) % 2**64 - 2**63


class StreamNode(msgspec.Struct, frozen=True, gc=False):
    """Entries that lie next to each other.

    first, last: the first and the last ID that the node has ever had. These entries may be deleted.
    count: how many entries it has.
    deleted: how many entries were deleted from it.
    hidden: which of the deleted entries are still in `packed`: bit 0 is for the first entry in it.
    gone_bytes: the size, in Redis, of the deleted entries that are no longer in `packed`.
    packed: a `_Packed`, as MessagePack.
    """

    first: int
    last: int
    count: int
    deleted: int
    hidden: int
    gone_bytes: int
    packed: bytes

    def visible(self, contents: list[T]) -> list[T]:
        """Return the items of `contents` whose entries exist. `contents` has one item for each entry of `packed`."""
        hidden = self.hidden
        if not hidden & hidden + 1:  # the first ones, or none
            return contents[hidden.bit_length() :] if hidden else contents
        return list(compress(contents, self._exist()))

    def _exist(self) -> Iterator[bool]:
        """Yield for each entry of `packed` whether it exists. This reads the bits as text, because RESTORE may bring a
        node with a million entries, and to shift so many bits for each entry would take minutes."""
        bits = f"{self.hidden:0{self.count + self.hidden.bit_count()}b}"
        return map("0".__eq__, reversed(bits))

    def without(self, places: list[int]) -> StreamNode:
        """Return a node in which the entries at these places of `packed` are hidden."""
        bits = bytearray(b"0") * (max(places) + 1)
        for place in places:
            bits[-1 - place] = ord("1")
        return self._with_hidden(self.hidden | int(bits, 2))

    def without_first(self, count: int) -> StreamNode:
        """Return a node in which the first `count` entries that exist are hidden. Hot: XADD with MAXLEN."""
        if not self.hidden & self.hidden + 1:
            return self._with_hidden((self.hidden + 1 << count) - 1)
        return self.without(list(islice(compress(itertools.count(), self._exist()), count)))

    def _with_hidden(self, hidden: int) -> StreamNode:
        gone = hidden.bit_count() - self.hidden.bit_count()
        deleted = self.deleted + gone
        return StreamNode(self.first, self.last, self.count - gone, deleted, hidden, self.gone_bytes, self.packed)


class _Packed(msgspec.Struct, array_like=True, gc=False):
    """The entries of a node.

    names: the fields of the node's first entry. Most entries have the same fields.
    times_ms, sequences: for each entry, the two parts of its ID. The time counts from the node's first ID.
    values: the values of all entries that have the fields `names`, one after the other.
    others: position of an entry with other fields -> its fields and values.
    """

    names: list[bytes]
    times_ms: list[int]
    sequences: list[int]
    values: list[bytes]
    others: dict[int, list[bytes]]


class _PackedIds(msgspec.Struct, array_like=True, gc=False):
    """The beginning of a `_Packed`. It is read five times as fast."""

    names: msgspec.Raw
    times_ms: list[int]
    sequences: list[int]

    def place_of(self, time_ms: int, sequence: int) -> int | None:
        """Return the place of an entry. The time counts from the node's first ID."""
        start = bisect_left(self.times_ms, time_ms)
        stop = bisect_right(self.times_ms, time_ms, start)
        place = bisect_left(self.sequences, sequence, start, stop)
        return place if place < stop and self.sequences[place] == sequence else None


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_ids: Final = msgspec.msgpack.Decoder(_PackedIds).decode
_decode: Final = msgspec.msgpack.Decoder(_Packed).decode
_first_of: Final[Callable[[StreamNode], int]] = attrgetter("first")
_last_of: Final[Callable[[StreamNode], int]] = attrgetter("last")


def _packed_entries(first: int, names: list[bytes], entries: list[Entry]) -> bytes:
    """Return the entries of a node as a `_Packed`. Hot: XADD."""
    first_ms = first >> SEQUENCE_BITS
    times_ms = [(entry_id >> SEQUENCE_BITS) - first_ms for entry_id, _ in entries]
    sequences = [entry_id & SEQUENCE_MAX for entry_id, _ in entries]
    others = {place: fields for place, (_, fields) in enumerate(entries) if fields[::2] != names}
    same = [fields for place, (_, fields) in enumerate(entries) if place not in others]
    return _encode(_Packed(names, times_ms, sequences, list(chain.from_iterable(same))[1::2], others))


def _unpack(node: StreamNode) -> tuple[list[bytes], list[Entry]]:
    """Return the names that most entries share, and all entries, also those that are hidden."""
    packed = _decode(node.packed)
    names, values, others, width = packed.names, packed.values, packed.others, len(packed.names)
    columns: list[Iterable[bytes]] = []
    for place, name in enumerate(names):
        columns += (repeat(name), values[place::width])
    fields = list(map(list, zip(*columns, strict=False)))
    if not names:  # RESTORE may bring entries without any fields
        fields = [[] for _ in range(len(packed.times_ms) - len(others))]
    for place in sorted(others):
        fields.insert(place, others[place])
    first_ms = node.first >> SEQUENCE_BITS
    parts = zip(packed.times_ms, packed.sequences, strict=True)
    return names, list(zip([first_ms + ms << SEQUENCE_BITS | sequence for ms, sequence in parts], fields, strict=True))


class Tail:
    """The last node, while entries are added to it. The fields are those of `StreamNode`.

    names: the fields of its first entry.
    """

    __slots__ = (
        "_names_size",
        "_sizes",
        "_sizes_sum",
        "deleted",
        "entries",
        "first",
        "gone_bytes",
        "last",
        "names",
    )

    def __init__(self, first: int, names: list[bytes]) -> None:
        self.first = self.last = first
        self.names = names
        self.entries: list[Entry] = []
        self.deleted = self.gone_bytes = 0
        self._names_size = _EMPTY_LISTPACK_BYTES + 2 + _integer_bytes(len(names))
        self._names_size += sum(map(listpack.element_bytes, names))
        self._sizes: list[int] = []
        """How many bytes each entry adds to the listpack of this node in Redis."""

        self._sizes_sum = 0

    @classmethod
    def of(cls, node: StreamNode) -> Self:
        """Open a packed node."""
        names, entries = _unpack(node)
        tail = cls(node.first, names)
        tail.take(entries, _NO_LIMIT, len(entries))
        tail.last, tail.deleted, tail.gone_bytes = node.last, node.deleted, node.gone_bytes
        if node.hidden:
            tail._keep(node.visible(tail.entries), node.visible(tail._sizes))
        return tail

    def _keep(self, entries: list[Entry], sizes: list[int]) -> None:
        """Keep only these entries. In Redis the others stay, marked as deleted."""
        self.gone_bytes += self._sizes_sum - sum(sizes)
        self._sizes_sum = sum(sizes)
        self.entries, self._sizes = entries, sizes

    def redis_bytes(self) -> int:
        """Return the size of this node's listpack in Redis. Before the entries, it has their number, the number of
        deleted ones, and `names` between their number and a zero."""
        numbers = _integer_bytes(len(self.entries)) + _integer_bytes(self.deleted)
        return self._names_size + numbers + self.gone_bytes + self._sizes_sum

    def take(self, entries: list[Entry], bytes_max: int, entries_max: int) -> int:
        """Add entries, up to the first one for which Redis would begin a new node. Return how many were added."""
        room = max(0, entries_max - len(self.entries) - self.deleted)
        sizes = _sizes_that_fit(
            self.first, self.names, entries[:room], len(self.entries), bytes_max - self.redis_bytes()
        )
        taken = len(sizes)
        if taken:
            self.entries += entries[:taken]
            self.last = entries[taken - 1][0]
            self._sizes += sizes
            self._sizes_sum += sum(sizes)
        return taken

    def forget_first(self, count: int) -> None:
        self._keep(self.entries[count:], self._sizes[count:])

    def forget(self, ids: list[int]) -> list[int]:
        """Remove entries, and return the IDs of those that were there. `ids` must ascend."""
        stay = [not has_id(ids, entry[0]) for entry in self.entries]
        gone = [entry[0] for entry, stays in zip(self.entries, stay, strict=True) if not stays]
        if gone:
            self._keep(list(compress(self.entries, stay)), list(compress(self._sizes, stay)))
        return gone

    def node(self) -> StreamNode:
        packed = _packed_entries(self.first, self.names, self.entries)
        return StreamNode(self.first, self.last, len(self.entries), self.deleted, 0, self.gone_bytes, packed)

    def copy(self) -> Tail:
        copied = Tail(self.first, self.names)
        for name in self.__slots__:
            setattr(copied, name, getattr(self, name))
        copied.entries, copied._sizes = self.entries.copy(), self._sizes.copy()
        return copied


def has_id(ids: list[int], entry_id: int) -> bool:
    """Whether `entry_id` is one of `ids`, which ascend."""
    place = bisect_left(ids, entry_id)
    return place < len(ids) and ids[place] == entry_id


@has_compiled
def _sizes_that_fit(first: int, names: list[bytes], entries: list[Entry], before: int, bytes_left: int) -> list[int]:
    """Return how many bytes each of `entries` adds to the listpack of a node, up to the first one for which Redis would
    begin a new node. first, names: see `Tail`. before: how many entries the node has. bytes_left: how many bytes its
    listpack may still grow.

    In a listpack, an entry is: flags, time and sequence number relative to the first ID, fields unless they are
    `names`, values, number of all these. Hot: XADD.
    """
    first_ms, first_sequence = first >> SEQUENCE_BITS, first & SEQUENCE_MAX
    near_end = sum(map(len, names)) + 8  # 8: for the number of entries at the beginning, which may need more bytes
    sizes: list[int] = []
    for entry_id, fields in entries:
        time_ms, sequence = (entry_id >> SEQUENCE_BITS) - first_ms, (entry_id & SEQUENCE_MAX) - first_sequence
        size = 4 if time_ms <= _SMALL else 2 + _integer_bytes(as_int64(time_ms))
        size += 2 if 0 <= sequence <= _SMALL else _integer_bytes(as_int64(sequence))
        if fields[::2] == names:
            texts = fields[1::2]
            size += 2 if len(texts) < _SMALL - 3 else _integer_bytes(len(texts) + 3)
        else:
            texts = fields
            size += _integer_bytes(len(texts) // 2) + _integer_bytes(len(texts) + 4)
        for text in texts:
            length = len(text)
            size += length + 2 if 0 < length < 64 and text[0] >= _FIRST_LETTER else listpack.element_bytes(text)
        if size + near_end >= bytes_left:
            growth = _integer_bytes(before + len(sizes)) - _integer_bytes(before)
            if sum(map(len, fields)) + growth >= bytes_left:
                break
        sizes.append(size)
        bytes_left -= size
    return sizes


def _integer_bytes(number: int) -> int:
    return 2 if 0 <= number <= _SMALL else listpack.integer_bytes(number)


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
        "_oldest",
        "_owner",
        "_read",
        "_tail",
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
        self._tail: Tail | None = None
        self._fresh: list[Entry] = []
        """The newest entries. No node has them yet. Whoever looks at `_nodes` or `_tail` calls `_settle` before."""

        self._thresholds: Thresholds | None = None
        """The thresholds when the fresh entries came. They decide about the nodes."""

        self._read: tuple[tuple[bytes, list[Entry]], ...] = ()
        """(`StreamNode.packed`, its entries) for the two nodes that were read last."""

        self._oldest: tuple[tuple[bytes, list[Entry]], ...] = ()
        """The same for the first node."""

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
        if thresholds is not self._thresholds or len(self._fresh) == FRESH_MAX:
            self._settle()
            self._thresholds = thresholds
        if not self.length:
            self.first_id = entries[0][0]
        self._fresh += entries
        self.last_id = entries[-1][0]
        self.entries_added += len(entries)
        self.length += len(entries)

    def room(self, trimming: Trimming | None, thresholds: Thresholds) -> int:
        """Return how many entries may be added together, while `trimming` has nothing to delete."""
        room = FRESH_MAX - len(self._fresh) if thresholds is self._thresholds else 0
        return room if trimming is None else min(room, self._spare(*trimming[:3]))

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
        bytes_max, entries_max = thresholds.stream_node_max_bytes, thresholds.stream_node_max_entries or _NO_LIMIT
        if not 0 < bytes_max <= NODE_BYTES_MAX:
            bytes_max = NODE_BYTES_MAX
        tail = self._tail
        if tail is None and self._nodes:
            tail = Tail.of(self._nodes.pop())
        placed = 0 if tail is None else tail.take(fresh, bytes_max, entries_max)
        while placed < len(fresh):
            if tail is not None:
                self._nodes.append(tail.node())
            entry_id, fields = fresh[placed]
            tail = Tail(entry_id, fields[::2])
            # The first entry may be larger than a node.
            placed += tail.take(fresh[placed : placed + 1], _NO_LIMIT, 1)
            placed += tail.take(fresh[placed:], bytes_max, entries_max)
        self._tail = tail

    def delete(self, ids: Iterable[int]) -> list[int]:
        """Delete entries. Return the IDs of those that were there, in ascending order."""
        self._settle()
        # No set: a client can choose IDs that all have the same hash, and 100,000 of them would take minutes.
        gone, wanted = list[int](), [entry_id for entry_id, _ in itertools.groupby(sorted(ids))]
        while wanted:  # the newest ones first, together with all others of the same node
            tail, number = self._tail, len(self._nodes)
            if tail is None or wanted[-1] < tail.first:
                number = bisect_right(self._nodes, wanted[-1], key=_first_of) - 1
                if number < 0:
                    break
            part = self._nodes[number] if number < len(self._nodes) else tail
            assert part is not None
            start = bisect_left(wanted, part.first)
            here = wanted[start:]
            del wanted[start:]
            gone += self._delete_from_tail(here) if isinstance(part, Tail) else self._delete_from_node(number, here)
        if gone:
            gone.sort()
            self.max_deleted_id = max(self.max_deleted_id, gone[-1])
            self._find_first_id()
        return gone

    def _delete_from_tail(self, ids: list[int]) -> list[int]:
        """Delete entries, and return the IDs that were there."""
        assert self._tail is not None
        gone = self._tail.forget(ids)
        self._note_gone_from_tail(len(gone))
        return gone

    def _note_gone_from_tail(self, count: int) -> None:
        assert self._tail is not None
        self._tail.deleted += count
        self.length -= count
        if not self._tail.entries:
            self._tail = None

    def _delete_from_node(self, number: int, ids: list[int]) -> list[int]:
        """Delete entries of a packed node, and return the IDs that were there. They only become invisible: to pack the
        node anew would take 20 times as long, and one XDEL may name entries of 50,000 nodes."""
        node = self._nodes[number]
        packed, first_ms = _decode_ids(node.packed), node.first >> SEQUENCE_BITS
        found = {}
        for entry_id in ids:
            place = packed.place_of((entry_id >> SEQUENCE_BITS) - first_ms, entry_id & SEQUENCE_MAX)
            if place is not None and not node.hidden >> place & 1:
                found[place] = entry_id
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
        if not self._nodes:
            self.first_id = self._tail.entries[0][0] if self._tail is not None else 0
            return
        node = self._nodes[0]
        if node.hidden:
            self.first_id = self._contents_of(0)[(~node.hidden & node.hidden + 1).bit_length() - 1][0]
        else:  # hot: XADD with MAXLEN ~ has removed the node before this one
            ids = _decode_ids(node.packed)
            self.first_id = (node.first >> SEQUENCE_BITS) + ids.times_ms[0] << SEQUENCE_BITS | ids.sequences[0]

    def trim(self, length: int, first_id: int | None, by_nodes: bool, limit: int) -> int:
        """Delete entries, as a `Trimming` says. Return how many were deleted."""
        if self._spare(length, first_id, by_nodes) >= 0:
            return 0
        before, surplus = self.length, self.length - length
        if first_id is None and self._nodes and surplus < self._nodes[0].count:
            # Hot: many clients let each XADD trim the stream. The fresh entries can stay as they are.
            self._put_node(0, self._nodes[0].without_first(surplus))
            self._find_first_id()
            return surplus
        self._settle()
        whole = 0  # how many packed nodes go as a whole: they are removed together, because that is much quicker
        while self.length and (first_id is not None or self.length > length):
            tail = None if whole < len(self._nodes) else self._tail
            if tail is not None:
                count, last = len(tail.entries), tail.last
            else:
                count, last = self._nodes[whole].count, self._nodes[whole].last
            if limit and before - self.length + count > limit:
                break
            if self.length - count >= length if first_id is None else last < first_id:
                gone = count
            elif by_nodes:
                break
            elif first_id is None:
                gone = self.length - length
            else:
                gone = bisect_left(self._entries_of(whole) if tail is None else tail.entries, (first_id,))
            if tail is not None:
                tail.forget_first(gone)
                self._note_gone_from_tail(gone)
            elif gone < count:
                if gone:
                    self._put_node(whole, self._nodes[whole].without_first(gone))
            else:
                self.length -= count
                whole += 1
            if gone < count:
                break
        del self._nodes[:whole]
        if self.length < before:
            self._find_first_id()
        return before - self.length

    # Read

    def entries(self, low: int, high: int, *, backwards: bool = False) -> Iterator[Entry]:
        """Yield the entries with IDs from `low` to `high`. The stream must not change meanwhile: take a `frozen_copy`
        if it may."""
        self._settle()
        nodes, tail = self._nodes, self._tail
        parts = range(max(0, bisect_left(nodes, low, key=_last_of)), bisect_right(nodes, high, key=_first_of))
        has_tail = tail is not None and tail.first <= high
        if backwards:
            if has_tail:
                yield from reversed(_between(tail.entries, low, high))  # type: ignore[union-attr]
            for number in reversed(parts):
                yield from reversed(_between(self._entries_of(number), low, high))
            return
        for number in parts:
            yield from _between(self._entries_of(number), low, high)
        if has_tail:
            yield from _between(tail.entries, low, high)  # type: ignore[union-attr]

    def find_each(self, ids: Iterable[int]) -> Iterator[list[bytes] | None]:
        """Yield the fields and values of each entry, or None if it does not exist. The IDs should ascend: then each
        node is read only once. The stream must not change meanwhile."""
        self._settle()
        # No dict of entries: a client can choose IDs that all have the same hash.
        first, last, entries = 1, 0, list[Entry]()  # of one node
        for entry_id in ids:
            if not first <= entry_id <= last:
                first = last = entry_id
                number = bisect_right(self._nodes, entry_id, key=_first_of) - 1
                if self._tail is not None and entry_id >= self._tail.first:
                    last, entries = ID_MAX, self._tail.entries
                elif number >= 0 and entry_id <= self._nodes[number].last:
                    last, entries = self._nodes[number].last, self._entries_of(number)
                else:
                    entries = []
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
        for entries in chain(
            map(self._entries_of, range(len(self._nodes))), [self._tail.entries] if self._tail else ()
        ):
            yield [entry[0] for entry in entries]

    def count(self, low: int, high: int) -> int:
        """Return how many entries have IDs from `low` to `high`."""
        self._settle()
        nodes, tail = self._nodes, self._tail
        start, stop = bisect_left(nodes, low, key=_last_of), bisect_right(nodes, high, key=_first_of)
        total = sum(node.count for node in nodes[start + 1 : stop - 1])
        for number in {start, stop - 1} if start < stop else ():
            total += len(_between(self._entries_of(number), low, high))
        if tail is not None and tail.first <= high:
            total += len(_between(tail.entries, low, high))
        return total

    @property
    def newest_id(self) -> int:
        """The ID of the last entry; 0 without entries."""
        if self._fresh:
            return self._fresh[-1][0]
        if self._tail is not None:
            return self._tail.entries[-1][0]
        if not self._nodes:
            return 0
        return self._entries_of(len(self._nodes) - 1)[-1][0] if self._nodes[-1].deleted else self._nodes[-1].last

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

    def _entries_of(self, number: int) -> list[Entry]:
        """Return the entries of a packed node."""
        return self._nodes[number].visible(self._contents_of(number))

    def _contents_of(self, number: int) -> list[Entry]:
        """Return the entries of a packed node, also those that are hidden."""
        node = self._nodes[number]
        for packed, entries in self._oldest if number == 0 else self._read:
            if packed is node.packed:
                return entries
        entries = _unpack(node)[1]
        if number == 0:
            self._oldest = ((node.packed, entries),)
        else:
            self._read = ((node.packed, entries), *self._read[:1])
        return entries

    @property
    def node_count(self) -> int:
        self._settle()
        return len(self._nodes) + (self._tail is not None)

    def nodes(self) -> Iterator[tuple[int, list[bytes], list[Entry]]]:
        """Yield for each node: its first ID, the fields that most entries have, and its entries."""
        self._settle()
        for node in self._nodes:
            names, entries = _unpack(node)
            yield node.first, names, node.visible(entries)
        if self._tail is not None:
            yield self._tail.first, self._tail.names, self._tail.entries

    def cut_long_nodes(self) -> None:
        """Cut nodes into parts of at most `_RESTORED_NODE_MAX` entries. To read one entry means to read its node, and
        RESTORE may bring nodes with a million entries."""
        nodes: list[StreamNode] = []
        for node in self._nodes:
            if node.count <= _RESTORED_NODE_MAX:
                nodes.append(node)
                continue
            entries = node.visible(_unpack(node)[1])
            for at in range(0, len(entries), _RESTORED_NODE_MAX):
                part = entries[at : at + _RESTORED_NODE_MAX]
                nodes.append(packed_node(part[0][0], part[-1][0], part[0][1][::2], part, 0, 0))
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
        copied._tail = None if self._tail is None else self._tail.copy()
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
        return self._nodes if self._tail is None else [*self._nodes, self._tail.node()]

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
        stream, rest = cls(), iter(pieces)
        head = _decode_head(next(rest))
        stream.last_id = _joined(head.last_id)
        stream.max_deleted_id = _joined(head.max_deleted_id)
        stream.entries_added, stream.length = head.entries_added, head.length
        for _ in range(head.nodes):
            stream._nodes.append(node_from(next(rest), next(rest)))
        stream.producers = Producers.from_pieces(rest) if head.has_producers else None
        stream.groups = ConsumerGroup.from_pieces(rest)
        stream._find_first_id()
        return stream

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
        if self._tail is not None:
            size += sum(block_bytes(fields) + sum(map(block_bytes, fields)) for _, fields in self._tail.entries)
        if self.producers is not None:
            size += self.producers.size_bytes()
        return size + sum(group.size_bytes() for group in self.groups.values())


def packed_node(
    first: int, last: int, names: list[bytes], entries: list[Entry], deleted: int, redis_bytes: int
) -> StreamNode:
    """Return a node with these entries. `redis_bytes`: the size of its listpack in Redis."""
    tail = Tail(first, names)
    tail.take(entries, _NO_LIMIT, len(entries))
    tail.last, tail.deleted = last, deleted
    tail.gone_bytes = max(0, redis_bytes - tail.redis_bytes())
    return tail.node()


def _between(entries: list[Entry], low: int, high: int) -> list[Entry]:
    if entries and low <= entries[0][0] and entries[-1][0] <= high:
        return entries
    return entries[bisect_left(entries, (low,)) : bisect_left(entries, (high + 1,))]


# The pieces of a snapshot. MessagePack has no integers of 128 bits, so an ID is a pair there.

_Id = tuple[int, int]


class _Head(msgspec.Struct, array_like=True, gc=False):
    """The first piece. `nodes`: how many follow, each in two pieces. Then come the producers and the groups.
    `has_producers` is left out if it is false: version 10 of the machine does not have it."""

    last_id: _Id
    max_deleted_id: _Id
    entries_added: int
    length: int
    nodes: int
    has_producers: bool = False


class _NodePiece(msgspec.Struct, array_like=True, gc=False):
    """A `StreamNode` without its contents, which are the next piece. `skipped` is always 0: it has no deleted entry."""

    first: _Id
    last: _Id
    count: int
    deleted: int
    skipped: int
    gone_bytes: int


_decode_head: Final = msgspec.msgpack.Decoder(_Head).decode
_decode_node: Final = msgspec.msgpack.Decoder(_NodePiece).decode


def node_pieces(node: StreamNode) -> tuple[bytes, bytes]:
    if node.hidden:  # depends on whether the node was packed when they were deleted
        node = Tail.of(node).node()
    first, last = divmod(node.first, 2**64), divmod(node.last, 2**64)
    return _encode(_NodePiece(first, last, node.count, node.deleted, 0, node.gone_bytes)), node.packed


def node_from(head: bytes, packed: bytes) -> StreamNode:
    piece = _decode_node(head)
    first, last, hidden = _joined(piece.first), _joined(piece.last), (1 << piece.skipped) - 1
    return StreamNode(first, last, piece.count, piece.deleted, hidden, piece.gone_bytes, packed)


def _joined(pair: _Id) -> int:
    return pair[0] << SEQUENCE_BITS | pair[1]
