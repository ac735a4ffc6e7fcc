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

raftkv writes type 19 too, unless the stream has producers or entries without a consumer. Then it writes type 27.

The listpack of a node has the fields of its first entry once, at the beginning, and then all entries::

    entries, deleted entries, number of fields, fields, 0
    flags, time and sequence number of the ID relative to the first one, values, number of words in this entry
    flags, ...

An entry with other fields has their number and each field before its value.

Redis only marks deleted entries. They are not written here, so the bytes differ from Redis's after XDEL.

Some versions of Redis have written wrong numbers. So a reader counts the entries itself, and takes their IDs from them.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, repeat
from operator import lt
from typing import IO, Final

from raftkv.commands.numbers import INT64_MAX, parse_integer
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import stream_id_text
from raftkv.redis.engine.versions import COUNTED_STREAMS_SINCE, REDIS_7_4_SINCE, REDIS_8_REPLIES_SINCE
from raftkv.redis.handlers import arguments
from raftkv.redis.rdb import Malformed, listpack, type_numbers
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.rdb.forms import RdbCodec, RdbForm
from raftkv.redis.rdb.walk import DATE_BYTES, ValueWalk
from raftkv.redis.types.stream.groups import Consumer, ConsumerGroup, Pending, PendingItems
from raftkv.redis.types.stream.importing import commands_for_stream
from raftkv.redis.types.stream.node import (
    SEQUENCE_BITS,
    SEQUENCE_MAX,
    Entry,
    StreamNode,
    absolute_ids,
    node_from,
    packed_node,
    relative_ids,
)
from raftkv.redis.types.stream.pending_file import PendingFile
from raftkv.redis.types.stream.producers import DURATION_S_MAX, SIZE_MAX, Producers
from raftkv.redis.types.stream.value import Stream

_DELETED, _SAME_FIELDS = 1, 2
_ID_BYTES: Final = 16
_WARNED_IDS_MAX: Final = 20
_NOT_KNOWN: Final = 2**64 - 1
"""The number of entries read, if nobody can tell it."""

_NEVER: Final = -1
"""The date of the last delivery to a consumer that has never got an entry."""

_PIECE_LENGTH_BYTES: Final = 8

_PendingOf = Callable[[ConsumerGroup | Consumer], tuple[int, Iterable[tuple[int, Pending]]]]
"""Gives the number of pending entries of a group or a consumer, and these in the order of their IDs."""


class StreamRdb(RdbCodec):
    may_be_empty = True

    def forms(self) -> Mapping[int, RdbForm]:
        return {number: _form(number) for number in type_numbers.STREAMS}

    def write(self, writer: FieldWriter, value: Stream) -> int:
        return write_stream(writer, value)

    def export(self, writer: FieldWriter, value: Stream) -> int:
        simplify(value, writer.date_ahead_ms)
        return write_stream(writer, value)

    def encoder(self, first_pieces: list[bytes], target: ExportTarget, *, is_large: bool) -> ChunkEncoder | None:
        return _Encoder(target) if is_large else None


def _form(type_number: int) -> RdbForm:
    """An import writes the newest forms again, which gives type 19 for most streams."""
    is_new = type_number >= type_numbers.STREAM_4
    return RdbForm(
        read=lambda reader, _: read_stream(reader, type_number),
        skip=lambda walk: _skip_stream(walk, type_number),
        import_commands=lambda large: commands_for_stream(large.name, read_stream(large.reader(), type_number)),
        convert=(lambda stream, _: stream) if is_new else None,
    )


# Write


def write_stream(writer: FieldWriter, stream: Stream) -> int:
    """Write a stream. Return the number of its type."""
    _write_nodes(writer, stream.node_count, stream.nodes())
    return _write_after_nodes(writer, stream, lambda holder: (len(holder.pending), holder.pending.items()))


def _write_after_nodes(writer: FieldWriter, stream: Stream, pending_of: _PendingOf) -> int:
    is_new = stream.producers is not None or any(any(group.without_consumer()) for group in stream.groups.values())
    writer.put_length(stream.length)
    _put_id(writer, stream.last_id)
    _put_id(writer, stream.first_id)
    _put_id(writer, stream.max_deleted_id)
    writer.put_length(stream.entries_added)
    writer.put_length(len(stream.groups))
    for name, group in sorted(stream.groups.items()):
        writer.put_string(name)
        _write_group(writer, group, pending_of, is_new=is_new)
    if not is_new:
        return type_numbers.STREAM_2
    _write_producers(writer, Producers() if stream.producers is None else stream.producers)
    return type_numbers.STREAM_5


def _write_nodes(writer: FieldWriter, count: int, nodes: Iterable[tuple[int, list[bytes], list[Entry]]]) -> None:
    """A stream has no form without listpacks, so an entry on which servers disagree needs a known reader."""
    unportable: list[int] = []
    writer.put_length(count)
    for first, names, entries in nodes:
        if entries and not writer.may_pack(names):  # they may be those of a deleted entry
            names = entries[0][1][::2]
        elements = _elements_of(first, names, entries)
        packed = listpack.pack(elements)
        if len(packed) > listpack.ALWAYS_PORTABLE_BYTES and not listpack.are_portable(elements):
            if writer.length_form is None:
                unportable += (entry_id for entry_id, fields in entries if not listpack.are_portable(fields))
            elif writer.length_form == "unpadded":
                packed = listpack.pack_unpadded(elements)
        writer.put_strings((first.to_bytes(_ID_BYTES, "big"), packed))
        writer.flush()
    if unportable:
        ids = b" ".join(map(stream_id_text, unportable[:_WARNED_IDS_MAX])).decode()
        more = len(unportable) - _WARNED_IDS_MAX
        writer.warning = (
            "can crash servers such as Redis 8.8 and Valkey 9.1, which store the length of one of its strings"
            " differently. Load the file into Redis 7, or export again after XDEL of"
            f" {ids}{f' and {more} more' if more > 0 else ''}"
        )


def _put_id(writer: FieldWriter, entry_id: int) -> None:
    writer.put_length(entry_id >> SEQUENCE_BITS)
    writer.put_length(entry_id & SEQUENCE_MAX)


def _elements_of(first: int, names: list[bytes], entries: list[Entry]) -> list[bytes]:
    elements = [b"%d" % len(entries), b"0", b"%d" % len(names), *names, b"0"]
    same, width = b"%d" % _SAME_FIELDS, b"%d" % (len(names) + 3)
    for (_, fields), time_ms, sequence in zip(entries, *relative_ids(first, entries), strict=True):
        if fields[::2] == names:
            elements += [same, b"%d" % time_ms, b"%d" % sequence, *fields[1::2], width]
        else:
            elements += [b"0", b"%d" % time_ms, b"%d" % sequence, b"%d" % (len(fields) // 2), *fields]
            elements.append(b"%d" % (len(fields) + 4))
    return elements


def _write_group(writer: FieldWriter, group: ConsumerGroup, pending_of: _PendingOf, *, is_new: bool) -> None:
    _put_id(writer, group.last_id)
    writer.put_length(_NOT_KNOWN if group.entries_read is None else group.entries_read)
    count, items = pending_of(group)
    writer.put_length(count)
    for entry_id, pending in items:
        writer.parts.append(entry_id.to_bytes(_ID_BYTES, "big"))
        if pending.consumer is None:
            writer.parts.append(bytes(8))
        else:
            writer.put_date(pending.delivered_ms)
        writer.put_length(pending.deliveries)
        writer.flush()
    writer.put_length(len(group.consumers))
    for name, consumer in sorted(group.consumers.items()):
        writer.put_string(name)
        writer.put_date(consumer.seen_ms)
        if is_new:
            writer.put_date(_NEVER - writer.date_ahead_ms if consumer.active_ms is None else consumer.active_ms)
        _put_ids(writer, *pending_of(consumer))
    if is_new:
        given_back = list(group.without_consumer())
        _put_ids(writer, len(given_back), given_back)


def _put_ids(writer: FieldWriter, count: int, items: Iterable[tuple[int, Pending]]) -> None:
    writer.put_length(count)
    for entry_id, _ in items:
        writer.parts.append(entry_id.to_bytes(_ID_BYTES, "big"))
        writer.flush()


def _write_producers(writer: FieldWriter, producers: Producers) -> None:
    each = list(producers.each())
    for number in (producers.duration_s, producers.size_max, len(each)):
        writer.put_length(number)
    for producer, messages in each:
        writer.put_string(producer)
        writer.put_length(len(messages))
        for name, entry_id in messages:
            writer.put_string(name)
            _put_id(writer, entry_id)
    writer.put_length(producers.added)
    writer.put_length(producers.duplicates)


# Export


def simplify(stream: Stream, date_ahead_ms: int) -> None:
    """Change a stream so that Redis 7.0 can read it. It forgets its producers, and each entry gets a consumer."""
    stream.producers = None
    for group in stream.groups.values():
        if given_back := list(group.without_consumer()):
            _, items = _with_unnamed_consumer(group, given_back, date_ahead_ms)
            for entry_id, pending in items:
                group.deliver(entry_id, b"", pending.delivered_ms, pending.deliveries)


def _with_unnamed_consumer(
    group: ConsumerGroup, items: PendingItems, date_ahead_ms: int
) -> tuple[Consumer, PendingItems]:
    """Entries without a consumer go to one without a name, as XPENDING shows them, and are as old as can be. So
    XAUTOCLAIM finds them."""
    consumer = group.consumers.setdefault(b"", Consumer(-date_ahead_ms, None))
    return consumer, [(entry_id, Pending(b"", -date_ahead_ms, each.deliveries)) for entry_id, each in items]


class _Encoder(ChunkEncoder):
    """Exports a large stream, with the same result as `StreamRdb.export`. The temporary file gets the pieces of the
    snapshot. Only one node at a time, the groups and their consumers are in memory."""

    type_number = type_numbers.STREAM_2

    def __init__(self, target: ExportTarget) -> None:
        self._target = target

    def encode(self, pieces: list[bytes]) -> Iterator[bytes]:
        for piece in pieces:
            yield len(piece).to_bytes(_PIECE_LENGTH_BYTES)
            yield piece

    def write(self, writer: FieldWriter, body: IO[bytes]) -> None:
        pieces = _pieces_in(body)
        stream, head = Stream.from_head(next(pieces))

        def nodes() -> Iterator[tuple[int, list[bytes], list[Entry]]]:
            for number in range(head.nodes):
                part = Stream.of_nodes([node_from(next(pieces), next(pieces))])
                if number == 0:
                    stream.first_id = part.first_id
                yield from part.nodes()

        _write_nodes(writer, head.nodes, nodes())
        if head.has_producers:
            Producers.skip_pieces(pieces)
        with self._target.temporary_file() as file:
            pending = PendingFile(file)
            stream.groups = dict(_simplified_groups(pieces, pending, writer.date_ahead_ms))
            _write_after_nodes(writer, stream, pending.pending_of)


def _pieces_in(body: IO[bytes]) -> Iterator[bytes]:
    while length := body.read(_PIECE_LENGTH_BYTES):
        yield body.read(int.from_bytes(length))


def _simplified_groups(
    pieces: Iterator[bytes], pending: PendingFile, date_ahead_ms: int
) -> Iterator[tuple[bytes, ConsumerGroup]]:
    """Yield each group with its name, and add its pending entries to `pending`."""
    for piece in pieces:
        name, group, batches = ConsumerGroup.from_head(piece, pieces)
        for consumer, items in batches:
            if consumer is None:
                pending.add(group, *_with_unnamed_consumer(group, items, date_ahead_ms))
            else:
                pending.add(group, consumer, items)
        yield name, group


# Read


def read_stream(reader: FieldReader, type_number: int) -> Stream:
    """Read a stream. Raises Malformed."""
    is_counted = reader.machine_version >= COUNTED_STREAMS_SINCE
    nodes: list[StreamNode] = []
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
        stream.entries_added = _counter(reader, _entries_max(reader))
    for _ in range(reader.count()):
        name = reader.string()
        if name in stream.groups:
            raise Malformed("a group comes twice")
        stream.groups[name] = _group_from(reader, stream, type_number)
    if type_number >= type_numbers.STREAM_4:
        stream.producers = _producers_from(reader)
    return stream


def _producers_from(reader: FieldReader) -> Producers | None:
    """Read the producers. None: the stream has never had any, and has the usual settings."""
    unused = Producers()
    producers = unused.with_settings(reader.length(), reader.length())
    if not (1 <= producers.duration_s <= DURATION_S_MAX and 1 <= producers.size_max <= SIZE_MAX):
        raise Malformed("a setting for producers is impossible")
    for _ in range(reader.count()):
        producer = reader.string()
        for _ in range(reader.count()):
            name, entry_id = reader.string(), _id(reader)
            came_ms = min(entry_id >> SEQUENCE_BITS, INT64_MAX // 2) - reader.date_ahead_ms  # only the ID tells it
            producers.put(producer, name, entry_id, came_ms)
    producers.added, producers.duplicates = _counter(reader), _counter(reader)
    return None if producers is unused and not (producers.added or len(producers)) else producers


def _id(reader: FieldReader) -> int:
    return reader.number() << SEQUENCE_BITS | reader.number()


def _entries_max(reader: FieldReader) -> int:
    """XSETID can set the number of added entries to INT64_MAX, and XADD goes on counting."""
    return INT64_MAX if reader.machine_version < REDIS_8_REPLIES_SINCE else INT64_MAX + 2**62


def _counter(reader: FieldReader, highest: int = INT64_MAX) -> int:
    """Read a number that the next commands may increase. A snapshot has room for 64 bits, so it must not be near that
    limit."""
    number = reader.length()
    if number > highest:
        raise Malformed("a counter of a stream is too high")
    return number


def _time(reader: FieldReader) -> int:
    """Read a date, and return it as running time."""
    time_ms = reader.date()
    if abs(time_ms) > INT64_MAX // 2:
        raise Malformed("a date of a stream is impossible")
    return time_ms


def _active_time(reader: FieldReader, seen_ms: int) -> int | None:
    """Read the time of a consumer's last delivery. Older versions ignore it."""
    if reader.machine_version < REDIS_7_4_SINCE:
        reader.date()
        return seen_ms
    time_ms = _time(reader)
    return None if time_ms + reader.date_ahead_ms == _NEVER else time_ms


def _node_from(first: int, packed: bytes, reader: FieldReader) -> StreamNode:
    elements = iter(reader.members_of(listpack.unpack, packed))

    def integer(element: bytes) -> int:
        found = parse_integer(element)
        if found is None:
            raise Malformed("a node of a stream has a text where a number belongs")
        return found

    def number() -> int:
        return integer(next(elements))

    def take(count: int) -> list[bytes]:
        if count < 0 or count > len(packed):
            raise Malformed("a node of a stream has an impossible number of fields")
        return [next(elements) for _ in range(count)]

    last, deleted_found = first - 1, 0
    try:
        count, deleted = number(), number()
        names = take(number())
        if number() != 0:
            raise Malformed("the first entry of a node has a wrong end")
        rows = list(elements)
        if entries := _alike_entries(first, names, rows):
            last, rows = entries[-1][0], []
        elements = iter(rows)
        for element in elements:
            flags, time_ms, sequence = integer(element), number(), number()
            [entry_id] = absolute_ids(first, [time_ms], [sequence])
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


def _alike_entries(first: int, names: list[bytes], rows: list[bytes]) -> list[Entry]:
    """Read the entries of a node by columns, which is faster. The result is empty unless all of them are well-formed,
    exist, and have the fields `names`. rows: the elements behind the node's head."""
    step = len(names) + 4
    count, rest = divmod(len(rows), step)
    flags, widths = rows[::step].count(b"%d" % _SAME_FIELDS), rows[step - 1 :: step].count(b"%d" % (step - 1))
    if rest or not names or not 0 < count == flags == widths:
        return []
    try:
        ids = absolute_ids(first, *([*map(arguments.integer, rows[at::step])] for at in (1, 2)))
    except Refused:
        return []
    if not all(map(lt, [first - 1, *ids], ids, strict=False)):
        return []
    columns = [column for at, name in enumerate(names, 3) for column in (repeat(name), rows[at::step])]
    return list(zip(ids, map(list, zip(*columns, strict=False)), strict=True))


def _group_from(reader: FieldReader, stream: Stream, type_number: int) -> ConsumerGroup:
    last_id = _id(reader)
    if type_number == type_numbers.STREAM:
        entries_read = stream.entries_up_to(last_id)
    else:
        number = reader.number()
        if _entries_max(reader) < number < _NOT_KNOWN:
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
        active_ms = _active_time(reader, seen_ms) if type_number >= type_numbers.STREAM_3 else seen_ms
        if name in group.consumers:
            raise Malformed("a consumer comes twice")
        consumer = group.consumers[name] = Consumer(seen_ms, active_ms)
        for entry_id, delivered_ms, deliveries in _read_pending(reader, waiting):
            pending = Pending(name, delivered_ms, deliveries)
            consumer.pending.put(entry_id, pending)
            group.pending.put(entry_id, pending)
    if type_number >= type_numbers.STREAM_5:
        for entry_id, _, deliveries in _read_pending(reader, waiting):
            group.give_back(entry_id, deliveries)
    if waiting:
        raise Malformed("a pending entry belongs to no consumer")
    return group


def _read_pending(reader: FieldReader, waiting: dict[bytes, tuple[int, int]]) -> Iterator[tuple[int, int, int]]:
    """Read a list of IDs, and take these entries out of `waiting`. Yield the ID, time and deliveries of each."""
    for _ in range(reader.count()):
        id_bytes = reader.take(_ID_BYTES)
        if id_bytes not in waiting:
            raise Malformed("a consumer has an entry that is not pending")
        yield int.from_bytes(id_bytes, "big"), *waiting.pop(id_bytes)


# Skip


def _skip_stream(walk: ValueWalk, type_number: int) -> None:
    walk.skip_strings(2 * walk.length())
    walk.skip_lengths(3 if type_number == type_numbers.STREAM else 8)
    for _ in range(walk.length()):
        walk.skip_strings(1)
        walk.skip_lengths(2 if type_number == type_numbers.STREAM else 3)
        for _ in range(walk.length()):
            walk.at += _ID_BYTES + DATE_BYTES
            walk.skip_lengths(1)
        for _ in range(walk.length()):
            walk.skip_strings(1)
            walk.at += DATE_BYTES * (2 if type_number >= type_numbers.STREAM_3 else 1)
            _skip_ids(walk)
        if type_number >= type_numbers.STREAM_5:
            _skip_ids(walk)
    if type_number >= type_numbers.STREAM_4:
        walk.skip_lengths(2)
        for _ in range(walk.length()):
            walk.skip_strings(1)
            for _ in range(walk.length()):
                walk.skip_strings(1)
                walk.skip_lengths(2)
        walk.skip_lengths(2)


def _skip_ids(walk: ValueWalk) -> None:
    count = walk.length()
    walk.at += _ID_BYTES * count
