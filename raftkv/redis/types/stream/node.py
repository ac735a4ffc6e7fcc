"""The nodes of a stream. Each has about 100 entries in one bytes object, so an entry takes little more than its values.

An ID has two parts of 64 bits: milliseconds and a sequence number. Here an ID is one integer with both parts, so IDs
compare as numbers. The *place* of an entry is its position in the bytes object, where deleted entries count, too.

**Where a node ends** is visible to clients: ``XTRIM key MAXLEN ~ 1000`` removes whole nodes only. So a node ends
exactly where it would end in Redis. Redis has a listpack for each node. It begins a new node if the last one has 100
entries, or if its listpack and the new entry together reach 4096 bytes (`Thresholds`). Deleted entries count, because
Redis only marks them. Their size is kept, so the size of the listpack can be computed when it matters.

A node never changes: after a change, another one takes its place. So a copy shares all nodes with the original.
"""

import itertools
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from itertools import compress, islice, repeat
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.replies import StreamEntry
from raftkv.compiled import has_compiled
from raftkv.redis.rdb import listpack

SEQUENCE_BITS: Final = 64
SEQUENCE_MAX: Final = 2**64 - 1
ID_MAX: Final = 2**128 - 1

Entry = StreamEntry
"""(ID, [field, value, field, value ...]). Nobody changes the list, because replies use it."""

NO_LIMIT: Final = 1 << 62

_EMPTY_LISTPACK_BYTES: Final = len(listpack.join([]))
SMALL: Final = 127
"""A listpack stores integers from 0 to this one in a single byte."""

_FIRST_LETTER: Final = ord("9") + 1
"""Text that begins with this byte or a higher one is no integer, so its size in a listpack follows from its length."""


def relative_ids(first: int, entries: list[Entry]) -> tuple[list[int], list[int]]:
    """Return the times and the sequence numbers that Redis stores for these entries, in a node that begins with the ID
    `first`."""
    first_ms, first_sequence = first >> SEQUENCE_BITS, first & SEQUENCE_MAX
    times_ms = [(entry_id >> SEQUENCE_BITS) - first_ms for entry_id, _ in entries]
    sequences = [(entry_id & SEQUENCE_MAX) - first_sequence for entry_id, _ in entries]
    if max(map(abs, times_ms + sequences), default=0) > INT64_MAX:
        return [*map(as_int64, times_ms)], [*map(as_int64, sequences)]
    return times_ms, sequences


def absolute_ids(first: int, times_ms: list[int], sequences: list[int]) -> list[int]:
    """The opposite of `relative_ids`."""
    first_ms, first_sequence = first >> SEQUENCE_BITS, first & SEQUENCE_MAX
    return [
        (first_ms + time_ms & SEQUENCE_MAX) << SEQUENCE_BITS | first_sequence + sequence & SEQUENCE_MAX
        for time_ms, sequence in zip(times_ms, sequences, strict=True)
    ]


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
    redis_bytes: the size of its listpack in Redis, without the counters `count` and `deleted`. 0: not computed yet.
    """

    first: int
    last: int
    count: int
    deleted: int
    hidden: int
    gone_bytes: int
    packed: bytes
    redis_bytes: int = 0

    def visible[T](self, contents: list[T]) -> list[T]:
        """Return the items of `contents` whose entries exist. `contents` has one item for each entry of `packed`."""
        hidden = self.hidden
        if not hidden & hidden + 1:  # the first ones, or none
            return contents[hidden.bit_length() :] if hidden else contents
        return list(compress(contents, self._exist()))

    def _exist(self) -> Iterator[bool]:
        """Yield for each entry of `packed` whether it exists. This reads the bits as text, because RESTORE may bring a
        node with a million entries, and to shift so many bits for each entry would take minutes."""
        bits = f"{self.hidden:0{self.places}b}"
        return map("0".__eq__, reversed(bits))

    def without(self, places: list[int]) -> StreamNode:
        """Return a node in which the entries at these places of `packed` are hidden."""
        bits = bytearray(b"0") * (max(places) + 1)
        for place in places:
            bits[-1 - place] = ord("1")
        return self._with_hidden(self.hidden | int(bits, 2))

    def without_first(self, count: int) -> StreamNode:
        """Return a node in which the first `count` entries that exist are hidden."""
        if not self.hidden & self.hidden + 1:
            return self._with_hidden((self.hidden + 1 << count) - 1)
        return self.without(list(islice(compress(itertools.count(), self._exist()), count)))

    def _with_hidden(self, hidden: int) -> StreamNode:
        gone = hidden.bit_count() - self.hidden.bit_count()
        count, deleted = self.count - gone, self.deleted + gone
        return StreamNode(self.first, self.last, count, deleted, hidden, self.gone_bytes, self.packed, self.redis_bytes)

    @property
    def places(self) -> int:
        """How many entries `packed` has."""
        return self.count + self.hidden.bit_count()

    def names(self) -> list[bytes]:
        """Return the fields that most entries have."""
        return _node_names(self.packed)

    def contents(self) -> list[Entry]:
        """Return all entries, also those that are hidden."""
        return _node_entries(self.packed, self.first, 0, self.places)

    def oldest_id(self) -> int:
        """Return the ID of the first entry that exists."""
        return _node_id(self.packed, self.first, _lowest_bit(~self.hidden))

    def find(self, ids: list[int]) -> dict[int, int]:
        """Return place -> ID for those of these entries that exist. `ids` must ascend."""
        found = zip(ids, _node_places(self.packed, self.first, ids), strict=True)
        return {
            place: entry_id for entry_id, (place, behind) in found if place < behind and not self.hidden >> place & 1
        }

    def entries(self, low: int, high: int, count: int, *, from_end: bool) -> list[Entry]:
        """Return the entries from `low` to `high`. Only the first or last `count` of them are certainly included."""
        start, stop = 0, self.places
        if low > self.first or high < self.last:
            (start, _), (_, stop) = _node_places(self.packed, self.first, [low, high])
        if self.hidden:
            start += _lowest_bit(~self.hidden >> start)
            count += (self.hidden >> start).bit_count()
        if stop - start > count:
            start, stop = (stop - count, stop) if from_end else (start, start + count)
        found = _node_entries(self.packed, self.first, start, stop)
        return list(compress(found, islice(self._exist(), start, None))) if self.hidden >> start else found

    def extended(self, entries: list[Entry], bytes_max: int, entries_max: int) -> StreamNode:
        """Return a node with more entries, up to the first one for which Redis would begin a new node."""
        room = entries_max - self.count - self.deleted
        if room <= 0:
            return self
        if self.hidden and entries[0][0] <= self.last:  # after XSETID. The IDs in `packed` must ascend.
            return self.compacted().extended(entries, bytes_max, entries_max)
        if not self.redis_bytes:
            redis_bytes = _head_bytes(self.names()) + sum(self._sizes(self.contents())) + self.gone_bytes
            return replace(self, redis_bytes=redis_bytes).extended(entries, bytes_max, entries_max)
        if self.count <= SMALL < self.count + len(entries) - 1:
            # The counter in the listpack grows by a byte. Its effect must not depend on how many entries come together.
            before = SMALL + 1 - self.count
            node = self.extended(entries[:before], bytes_max, entries_max)
            return node.extended(entries[before:], bytes_max, entries_max) if node.count > SMALL else node
        bytes_left = bytes_max - self.redis_bytes - _integer_bytes(self.count) - _integer_bytes(self.deleted)
        if bytes_left <= 0:
            return self
        sizes = _sizes_that_fit(self.first, self.names(), entries[:room], self.count, bytes_left)
        if not sizes:
            return self
        taken = entries[: len(sizes)]
        count, redis_bytes = self.count + len(taken), self.redis_bytes + sum(sizes)
        packed = _node_with(self.packed, self.first, taken)
        return StreamNode(
            self.first, taken[-1][0], count, self.deleted, self.hidden, self.gone_bytes, packed, redis_bytes
        )

    def compacted(self) -> StreamNode:
        """Return an equivalent node without hidden entries."""
        contents = self.contents()
        sizes = self._sizes(contents)
        gone_bytes = self.gone_bytes + sum(sizes) - sum(self.visible(sizes))
        packed = _pack(self.first, self.names(), self.visible(contents))
        return replace(self, hidden=0, gone_bytes=gone_bytes, packed=packed)

    def _sizes(self, entries: list[Entry]) -> list[int]:
        return _sizes_that_fit(self.first, self.names(), entries, 0, NO_LIMIT)


def packed_node(
    first: int, last: int, names: list[bytes], entries: list[Entry], deleted: int = 0, listpack_bytes: int = 0
) -> StreamNode:
    """Return a node with these entries. `listpack_bytes`: its whole size in Redis, if it comes from there."""
    size = _head_bytes(names) + sum(_sizes_that_fit(first, names, entries, 0, NO_LIMIT))
    gone_bytes = listpack_bytes and max(
        0, listpack_bytes - size - _integer_bytes(len(entries)) - _integer_bytes(deleted)
    )
    return StreamNode(
        first, last, len(entries), deleted, 0, gone_bytes, _pack(first, names, entries), size + gone_bytes
    )


def _lowest_bit(bits: int) -> int:
    return (bits & -bits).bit_length() - 1


# The bytes of a node. In these functions, `first` is `StreamNode.first`.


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

    def places_of(self, time_ms: int, sequence: int) -> tuple[int, int]:
        start = bisect_left(self.times_ms, time_ms)
        stop = bisect_right(self.times_ms, time_ms, start)
        return bisect_left(self.sequences, sequence, start, stop), bisect_right(self.sequences, sequence, start, stop)


_encode: Final = msgspec.msgpack.Encoder().encode
_decode_ids: Final = msgspec.msgpack.Decoder(_PackedIds).decode
_decode: Final = msgspec.msgpack.Decoder(_Packed).decode


def _pack(first: int, names: list[bytes], entries: list[Entry]) -> bytes:
    return _node_with(_encode(_Packed(names, [], [], [], {})), first, entries)


@has_compiled
def _node_with(packed: bytes, first: int, entries: list[Entry]) -> bytes:
    """Return `packed` with more entries at its end."""
    node, first_ms = _decode(packed), first >> SEQUENCE_BITS
    for entry_id, fields in entries:
        if fields[::2] == node.names:
            node.values += fields[1::2]
        else:
            node.others[len(node.times_ms)] = fields
        node.times_ms.append((entry_id >> SEQUENCE_BITS) - first_ms)
        node.sequences.append(entry_id & SEQUENCE_MAX)
    return _encode(node)


@has_compiled
def _node_names(packed: bytes) -> list[bytes]:
    return _decode(packed).names


@has_compiled
def _node_id(packed: bytes, first: int, place: int) -> int:
    ids = _decode_ids(packed)
    return (first >> SEQUENCE_BITS) + ids.times_ms[place] << SEQUENCE_BITS | ids.sequences[place]


@has_compiled
def _node_places(packed: bytes, first: int, ids: list[int]) -> list[tuple[int, int]]:
    """Return for each ID how many entries are below it, and how many are not above it. `ids` must ascend."""
    node, first_ms = _decode_ids(packed), first >> SEQUENCE_BITS
    return [node.places_of((each >> SEQUENCE_BITS) - first_ms, each & SEQUENCE_MAX) for each in ids]


@has_compiled
def _node_entries(packed: bytes, first: int, start: int, stop: int) -> list[Entry]:
    """Return the entries from place `start` up to, but not including, `stop`."""
    node, first_ms = _decode(packed), first >> SEQUENCE_BITS
    others, width = sorted(node.others), len(node.names)
    before, up_to = bisect_left(others, start), bisect_left(others, stop)
    alike = range(start - before, stop - up_to)
    columns: list[Iterable[bytes]] = []
    for at, name in enumerate(node.names):
        columns += (repeat(name), node.values[alike.start * width + at : alike.stop * width : width])
    # RESTORE may bring entries without any fields.
    fields = list(map(list, zip(*columns, strict=False))) if width else [[] for _ in alike]
    for place in others[before:up_to]:
        fields.insert(place - start, node.others[place])
    parts = zip(node.times_ms[start:stop], node.sequences[start:stop], strict=True)
    return list(zip([first_ms + ms << SEQUENCE_BITS | sequence for ms, sequence in parts], fields, strict=True))


# The size of a node in Redis


def _head_bytes(names: list[bytes]) -> int:
    """Return `StreamNode.redis_bytes` without entries: the listpack has `names` between their number and a zero."""
    return _EMPTY_LISTPACK_BYTES + _integer_bytes(len(names)) + sum(map(listpack.element_bytes, names)) + 2


@has_compiled
def _sizes_that_fit(first: int, names: list[bytes], entries: list[Entry], before: int, bytes_left: int) -> list[int]:
    """Return how many bytes each of `entries` adds to the listpack of a node, up to the first one for which Redis would
    begin a new node. first, names: the node's. before: how many entries the node has. bytes_left: how many bytes its
    listpack may still grow.

    In a listpack, an entry is: flags, time and sequence number relative to the first ID, fields unless they are
    `names`, values, number of all these. XADD calls this often.
    """
    first_ms, first_sequence = first >> SEQUENCE_BITS, first & SEQUENCE_MAX
    near_end = sum(map(len, names)) + 8  # 8: for the number of entries at the beginning, which may need more bytes
    sizes: list[int] = []
    for entry_id, fields in entries:
        time_ms, sequence = (entry_id >> SEQUENCE_BITS) - first_ms, (entry_id & SEQUENCE_MAX) - first_sequence
        size = 4 if time_ms <= SMALL else 2 + _integer_bytes(as_int64(time_ms))
        size += 2 if 0 <= sequence <= SMALL else _integer_bytes(as_int64(sequence))
        if fields[::2] == names:
            texts = fields[1::2]
            size += 2 if len(texts) < SMALL - 3 else _integer_bytes(len(texts) + 3)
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
    return 2 if 0 <= number <= SMALL else listpack.integer_bytes(number)


# The pieces of a snapshot. MessagePack has no integers of 128 bits, so an ID is a pair there.

IdPair = tuple[int, int]


class _NodePiece(msgspec.Struct, array_like=True, gc=False):
    """A `StreamNode` without its contents, which are the next piece. `skipped` is always 0: it has no deleted entry."""

    first: IdPair
    last: IdPair
    count: int
    deleted: int
    skipped: int
    gone_bytes: int


_decode_node: Final = msgspec.msgpack.Decoder(_NodePiece).decode


def node_pieces(node: StreamNode) -> tuple[bytes, bytes]:
    if node.hidden:  # a member that has loaded a snapshot no longer has them
        node = node.compacted()
    first, last = divmod(node.first, 2**64), divmod(node.last, 2**64)
    return _encode(_NodePiece(first, last, node.count, node.deleted, 0, node.gone_bytes)), node.packed


def node_from(head: bytes, packed: bytes) -> StreamNode:
    piece = _decode_node(head)
    first, last, hidden = joined_id(piece.first), joined_id(piece.last), (1 << piece.skipped) - 1
    return StreamNode(first, last, piece.count, piece.deleted, hidden, piece.gone_bytes, packed)


def joined_id(pair: IdPair) -> int:
    return pair[0] << SEQUENCE_BITS | pair[1]
