"""Streams in RDB, with their consumer groups. Redis 7.0 writes type 19. Older versions wrote type 15, and newer ones
write types 21, 26 and 27.

    number of nodes, and for each: ID of its first entry, listpack
    number of entries, last ID
    first ID, highest deleted ID, number of entries ever added                 not in type 15
    number of groups, and for each:
        name, last delivered ID
        number of entries read                                                 not in type 15
        number of pending entries, and for each: ID, time of delivery, number of deliveries
        number of consumers, and for each:
            name, time of its last request
            time of its last delivery                                          since type 21
            number of its pending entries, and their IDs
        number of pending entries that XNACK has taken from their consumers, and their IDs       since type 27
    two settings for producers, number of producers, and for each:                               since type 26
        name, number of its newest entries, and for each: its own name, ID
    two counters                                                                                 since type 26

raftkv has no XNACK. It gives such entries to a consumer without a name, as XPENDING of Redis shows them. So XAUTOCLAIM
finds them. It does not know producers, and skips them.

The listpack of a node has the fields of its first entry once, at the beginning, and then all entries::

    entries, deleted entries, number of fields, fields, 0
    flags, time and sequence number of the ID relative to the first one, values, number of words in this entry
    flags, ...

An entry with other fields has their number and each field before its value.

Redis only marks deleted entries. They are not written here, so the bytes differ from Redis's after XDEL.

Some versions of Redis have written wrong numbers. So a reader counts the entries itself, and takes their IDs from them.
"""

from __future__ import annotations

from itertools import chain
from typing import Final

from raftkv.commands.numbers import INT64_MAX, parse_integer
from raftkv.redis.engine.versions import COUNTED_STREAMS_SINCE
from raftkv.redis.rdb import Malformed, listpack, type_numbers
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.types.stream import SEQUENCE_BITS, SEQUENCE_MAX, Entry, Node, Stream, packed_node, relative_id
from raftkv.redis.types.stream_groups import Consumer, ConsumerGroup, Pending

_DELETED, _SAME_FIELDS = 1, 2
_ID_BYTES: Final = 16
_NOT_KNOWN: Final = 2**64 - 1
"""The number of entries read, if nobody can tell it."""

_NOBODY: Final = b""
"""The consumer to whom entries belong that XNACK has taken from theirs."""


# Write


def write_stream(writer: FieldWriter, stream: Stream) -> int:
    """Write a stream. Return the number of its type."""
    writer.put_length(stream.node_count)
    for first, names, entries in stream.nodes():
        writer.put_string(first.to_bytes(_ID_BYTES, "big"))
        writer.put_string(_listpack_of(first, names, entries))
    writer.put_length(stream.length)
    _put_id(writer, stream.last_id)
    _put_id(writer, stream.first_id)
    _put_id(writer, stream.max_deleted_id)
    writer.put_length(stream.entries_added)
    writer.put_length(len(stream.groups))
    for name, group in sorted(stream.groups.items()):
        writer.put_string(name)
        _write_group(writer, group)
    return type_numbers.STREAM_2


def _put_id(writer: FieldWriter, entry_id: int) -> None:
    writer.put_length(entry_id >> SEQUENCE_BITS)
    writer.put_length(entry_id & SEQUENCE_MAX)


def _listpack_of(first: int, names: list[bytes], entries: list[Entry]) -> bytes:
    words = [b"%d" % len(entries), b"0", b"%d" % len(names), *names, b"0"]
    for entry_id, fields in entries:
        is_same = fields[::2] == names
        words.append(b"%d" % (_SAME_FIELDS if is_same else 0))
        words += [b"%d" % number for number in relative_id(first, entry_id)]
        if is_same:
            words += fields[1::2]
            words.append(b"%d" % (len(names) + 3))
        else:
            words.append(b"%d" % (len(fields) // 2))
            words += fields
            words.append(b"%d" % (len(fields) + 4))
    return listpack.pack(words)


def _write_group(writer: FieldWriter, group: ConsumerGroup) -> None:
    _put_id(writer, group.last_id)
    writer.put_length(_NOT_KNOWN if group.entries_read is None else group.entries_read)
    writer.put_length(len(group.pending))
    for entry_id, pending in group.pending.items():
        writer.parts.append(entry_id.to_bytes(_ID_BYTES, "big"))
        writer.put_date(pending.delivered_ms)
        writer.put_length(pending.deliveries)
    writer.put_length(len(group.consumers))
    for name, consumer in sorted(group.consumers.items()):
        writer.put_string(name)
        writer.put_date(consumer.seen_ms)
        writer.put_length(len(consumer.pending))
        writer.parts += [item[0].to_bytes(_ID_BYTES, "big") for item in consumer.pending.items()]


# Read


def read_stream(reader: FieldReader, type_number: int) -> Stream:
    """Read a stream. Raises Malformed."""
    is_counted = reader.machine_version >= COUNTED_STREAMS_SINCE
    nodes: list[Node] = []
    for _ in range(reader.count()):
        first = reader.string()
        if len(first) != _ID_BYTES:
            raise Malformed("the ID of a node has a wrong length")
        node = _node_from(int.from_bytes(first, "big"), reader.string(), reader)
        if not node.count:
            continue  # XTRIM with MINID leaves such a node if its last entry was deleted before
        if nodes and node.first <= nodes[-1].last:
            raise Malformed("the IDs of a stream are not in order")
        nodes.append(node)
    stream = Stream.of_nodes(nodes)
    length = _counter(reader)
    if length != stream.length and not is_counted:
        raise Malformed("a stream has a wrong number of entries")
    stream.last_id = _id(reader)
    if nodes and stream.last_id < nodes[-1].last:
        if not is_counted:
            raise Malformed("the last ID of a stream is too low")
        stream.last_id = nodes[-1].last
    stream.entries_added = max(length, stream.length)
    if type_number != type_numbers.STREAM:
        first_id = _id(reader)
        # Redis 7 keeps the highest ID for a stream that was empty in the file of an older version.
        if first_id != stream.first_id and not is_counted and nodes:
            raise Malformed("the first ID of a stream is wrong")
        stream.max_deleted_id = _id(reader)
        stream.entries_added = _counter(reader)
    for _ in range(reader.count()):
        name = reader.string()
        if name in stream.groups:
            raise Malformed("a group comes twice")
        stream.groups[name] = _group_from(reader, stream, type_number)
    if type_number >= type_numbers.STREAM_4:
        _skip_producers(reader)
    return stream


def _skip_producers(reader: FieldReader) -> None:
    """Skip what makes it certain that a producer adds each entry once."""
    for _ in range(2):
        reader.length()
    for _ in range(reader.count()):
        reader.string()
        for _ in range(reader.count()):
            reader.string()
            _id(reader)
    for _ in range(2):
        reader.number()


def _id(reader: FieldReader) -> int:
    return reader.number() << SEQUENCE_BITS | reader.number()


def _counter(reader: FieldReader) -> int:
    """Read a number that the next commands may increase. A snapshot has room for 64 bits, so it must not be near that
    limit."""
    number = reader.length()
    if number > INT64_MAX:
        raise Malformed("a counter of a stream is too high")
    return number


def _time(reader: FieldReader) -> int:
    """Read a date, and return it as running time."""
    time_ms = reader.date()
    if abs(time_ms) > INT64_MAX // 2:
        raise Malformed("a date of a stream is impossible")
    return time_ms


def _node_from(first: int, packed: bytes, reader: FieldReader) -> Node:
    words = iter(reader.members_of(listpack.unpack, packed))

    def integer(word: bytes) -> int:
        found = parse_integer(word)
        if found is None:
            raise Malformed("a node of a stream has a text where a number belongs")
        return found

    def number() -> int:
        return integer(next(words))

    def take(count: int) -> list[bytes]:
        if count < 0 or count > len(packed):
            raise Malformed("a node of a stream has an impossible number of fields")
        return [next(words) for _ in range(count)]

    entries: list[Entry] = []
    last, deleted_found = first - 1, 0
    try:
        count, deleted = number(), number()
        names = take(number())
        if number() != 0:
            raise Malformed("the first entry of a node has a wrong end")
        for word in words:
            flags, time_ms, sequence = integer(word), number(), number()
            time_ms = (time_ms + (first >> SEQUENCE_BITS)) & SEQUENCE_MAX
            entry_id = time_ms << SEQUENCE_BITS | (sequence + (first & SEQUENCE_MAX)) & SEQUENCE_MAX
            if entry_id <= last:
                raise Malformed("the IDs of a node are not in order")
            last = entry_id
            if flags & _SAME_FIELDS:
                values = take(len(names))
                fields = list(chain.from_iterable(zip(names, values, strict=True)))
                width = len(names) + 3
            else:
                fields = take(2 * number())
                width = len(fields) + 4
            if number() != width:
                raise Malformed("an entry of a stream has a wrong length")
            if flags & _DELETED:
                deleted_found += 1
            else:
                entries.append((entry_id, fields))
    except (StopIteration, RuntimeError) as error:
        raise Malformed("a node of a stream is incomplete") from error
    if (len(entries), deleted_found) != (count, deleted) and reader.machine_version < COUNTED_STREAMS_SINCE:
        raise Malformed("a node of a stream has a wrong number of entries")
    return packed_node(first, last, names, entries, deleted_found, len(packed))


def _group_from(reader: FieldReader, stream: Stream, type_number: int) -> ConsumerGroup:
    last_id = _id(reader)
    if type_number == type_numbers.STREAM:
        entries_read = stream.entries_up_to(last_id)
    else:
        number = reader.number()
        if INT64_MAX < number < _NOT_KNOWN:
            raise Malformed("a counter of a group is too high")
        entries_read = None if number == _NOT_KNOWN else number
    group = ConsumerGroup(last_id, entries_read)
    # The keys are bytes, and not numbers: somebody can choose numbers that all have the same hash, and each new one
    # would be compared with all before it.
    waiting: dict[bytes, tuple[int, int]] = {}
    for _ in range(reader.count()):
        id_bytes = reader.take(_ID_BYTES)
        waiting[id_bytes] = _time(reader), _counter(reader)
    for _ in range(reader.count()):
        name, seen_ms = reader.string(), _time(reader)
        if type_number >= type_numbers.STREAM_3:
            reader.date()
        if name in group.consumers:
            raise Malformed("a consumer comes twice")
        group.consumers[name] = Consumer(seen_ms)
        _read_pending(reader, group, name, waiting)
    if type_number >= type_numbers.STREAM_5:
        _read_pending(reader, group, _NOBODY, waiting)
    if waiting:
        raise Malformed("a pending entry belongs to no consumer")
    return group


def _read_pending(
    reader: FieldReader, group: ConsumerGroup, name: bytes, waiting: dict[bytes, tuple[int, int]]
) -> None:
    """Read which of the `waiting` entries belong to a consumer."""
    for _ in range(reader.count()):
        id_bytes = reader.take(_ID_BYTES)
        if id_bytes not in waiting:
            raise Malformed("a consumer has an entry that is not pending")
        entry_id, pending = int.from_bytes(id_bytes, "big"), Pending(name, *waiting.pop(id_bytes))
        if name not in group.consumers:
            group.consumers[name] = Consumer(pending.delivered_ms)
        group.consumers[name].pending.put(entry_id, pending)
        group.pending.put(entry_id, pending)
