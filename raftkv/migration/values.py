"""Turn the keys of an RDB file into commands.

A value that is not large becomes one command, which creates the whole key: SET or RESTORE. RESTORE gets the bytes of
the file, but without compression: otherwise every member would have to unpack them, and again at each restart.

A large value becomes many commands, each with a part of it. So the members can serve other clients in between, and no
limit of size matters.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import groupby
from math import inf
from operator import itemgetter
from typing import Final, cast

from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.replies import stream_id_text
from raftkv.migration.rdb_file import CUT_DEADLINES, Key, Value
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.rdb import listpack, type_numbers, ziplist
from raftkv.redis.rdb.fields import FieldReader, encoded_length, encoded_string
from raftkv.redis.rdb.payload import payload_of, with_footer
from raftkv.redis.rdb.read import read_value, text_score
from raftkv.redis.types.hash.expiring import DATE_MS_MAX, ExpiringHash
from raftkv.redis.types.hash.expiring_rdb import dated_fields
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.stream.groups import ConsumerGroup
from raftkv.redis.types.stream.rdb import read_stream
from raftkv.redis.types.stream.value import Stream

Arguments = list[bytes]

PART_BYTES: Final = 256 * 1024
PART_ARGS: Final = 2000
"""A command with a part of a value has about this size at most. So it takes each member a few milliseconds."""

DeadlineOf = Callable[[int], int | None]
"""Changes the date at which a key or a field expires. None: it has expired, and is left out."""

TYPE_NAMES: Final = {
    type_numbers.STRING: "string",
    **dict.fromkeys((1, 10, 14, 18), "list"),
    **dict.fromkeys((2, 11, 20), "set"),
    **dict.fromkeys((3, 5, 12, 17), "zset"),
    **dict.fromkeys((4, 9, 13, 16, *type_numbers.EXPIRING_HASHES), "hash"),
    **dict.fromkeys(type_numbers.STREAMS, "stream"),
}
"""Number of a type -> its name, as TYPE replies it."""


def with_member_deadlines(data: bytes, key: Key) -> tuple[bytes, Key]:
    """Return a key whose value includes its `member_deadlines`, and the bytes that have this value. `data`: the file.
    Raises Malformed."""
    deadlines, number = key.member_deadlines, key.value.type_number
    if not deadlines:
        return data, key
    if TYPE_NAMES[number] != "hash":
        loss = f"times to live of the members of a {TYPE_NAMES[number]}: they never expire"
        return data, key._replace(value=key.value._replace(loss=loss))
    members = cast(Hash, read_value(number, FieldReader(data, at=key.value.start), Thresholds())).members
    data = encoded_length(len(members)) + b"".join(
        encoded_string(field) + encoded_string(text) + deadlines.get(field, -1).to_bytes(8, "little", signed=True)
        for field, text in members.items()
    )
    loss = CUT_DEADLINES if max(deadlines.values()) > DATE_MS_MAX else ""
    return data, key._replace(value=Value(type_numbers.HASH_WITH_DATES, 0, len(data), [], len(data), loss=loss))


def is_large(value: Value) -> bool:
    """Whether the value needs several commands."""
    return value.plain_bytes > PART_BYTES and value.type_number in (
        type_numbers.STRING,
        *type_numbers.STREAMS,
        *type_numbers.EXPIRING_HASHES,
        *_READERS,
    )


def whole(
    data: bytes, key: Key, deadline_ms: int | None, deadline_of: DeadlineOf, *, replace: bool
) -> Arguments | None:
    """Return the command that creates a key with its value. `data`: the file. None: all its fields have expired.

    If the key exists and `replace` is false, the command changes nothing, and replies null or BUSYKEY.
    """
    if key.value.type_number == type_numbers.STRING:
        args = [b"SET", key.name, FieldReader(data, at=key.value.start).string()]
        if deadline_ms is not None:
            args += [b"PXAT", b"%d" % deadline_ms]
        return args if replace else [*args, b"NX"]
    payload = _payload(data, key.value, deadline_of)
    if payload is None:
        return None
    args = [b"RESTORE", key.name, b"%d" % (deadline_ms or 0), payload, b"ABSTTL"]
    return [*args, b"REPLACE"] if replace else args


def _payload(data: bytes, value: Value, deadline_of: DeadlineOf) -> bytes | None:
    """Types that are newer than Redis 7.0 become older ones if possible, which each version of raftkv reads."""
    number, reader = value.type_number, FieldReader(data, at=value.start)
    if number in type_numbers.EXPIRING_HASHES:
        return with_other_deadlines(cast(ExpiringHash, read_value(number, reader, Thresholds())), deadline_of)
    if number in (type_numbers.STREAM_4, type_numbers.STREAM_5):
        return payload_of(read_stream(reader, number))
    if number == type_numbers.SET_LISTPACK:
        members = [encoded_string(member) for member in listpack.unpack(reader.string())]
        return with_footer(b"".join([bytes((type_numbers.SET,)), encoded_length(len(members)), *members]))
    parts, at = [bytes((number,))], value.start
    for start, end in value.compressed:
        text = FieldReader(data, at=start).string()
        parts += [data[at:start], encoded_length(len(text)), text]
        at = end
    return with_footer(b"".join([*parts, data[at : value.end]]))


def with_other_deadlines(value: ExpiringHash, deadline_of: DeadlineOf) -> bytes | None:
    """Return the payload of a hash whose deadlines are dates, with each of them changed. None: no field is left."""
    for field, date_ms in list(value.deadlines.items()):
        if (changed_ms := deadline_of(date_ms)) is None:
            value.discard(field)
        else:
            value.expire_at(field, changed_ms)
    return payload_of(value) if value else None


def parts(data: bytes, key: Key, deadline_ms: int | None, deadline_of: DeadlineOf) -> Iterator[Arguments]:
    """Yield commands that together create a key with a large value. The key must not exist. `data`: the file."""
    number = key.value.type_number
    if number == type_numbers.STRING:
        text = FieldReader(data, at=key.value.start).string()
        yield from ([b"APPEND", key.name, text[at : at + PART_BYTES]] for at in range(0, len(text), PART_BYTES))
    elif number in type_numbers.STREAMS:
        yield from _parts_of_stream(key.name, read_stream(FieldReader(data, at=key.value.start), number))
    elif number in type_numbers.EXPIRING_HASHES:
        yield from _parts_of_expiring_hash(data, key, deadline_of)
    else:
        yield from _parts_of_collection(data, key)
    if deadline_ms is not None:  # at the end, so that no half of a value can expire
        yield [b"PEXPIREAT", key.name, b"%d" % deadline_ms]


def _parts_of_collection(data: bytes, key: Key) -> Iterator[Arguments]:
    command, read = _READERS[key.value.type_number]
    reader = FieldReader(data, at=key.value.start)
    left = reader.length()
    while left:
        reader = FieldReader(data, at=reader.at)  # a reader limits how much it unpacks
        args, size = [command, key.name], 0
        while left and size < PART_BYTES and len(args) < PART_ARGS:
            new = read(reader)
            args += new
            size += sum(map(len, new))
            left -= 1
        if len(args) > 2:
            yield args


def _parts_of_expiring_hash(data: bytes, key: Key, deadline_of: DeadlineOf) -> Iterator[Arguments]:
    """Neighbours with the same deadline share a command."""
    reader = FieldReader(data, at=key.value.start)
    reader.unpacking_room = inf  # only one field is in memory at a time
    for date_ms, fields in groupby(dated_fields(reader, key.value.type_number), itemgetter(2)):
        head = [b"HSETEX", key.name]
        if date_ms is not None:
            if (changed_ms := deadline_of(date_ms)) is None:
                continue
            head += [b"PXAT", b"%d" % changed_ms]
        args, size = Arguments(), 0
        for field, value, _ in fields:
            if size >= PART_BYTES or len(args) >= PART_ARGS:
                yield [*head, b"FIELDS", b"%d" % (len(args) // 2), *args]
                args, size = [], 0
            args += field, value
            size += len(field) + len(value)
        yield [*head, b"FIELDS", b"%d" % (len(args) // 2), *args]


def _pair(reader: FieldReader) -> Arguments:
    return [reader.string(), reader.string()]


def _scored(reader: FieldReader) -> Arguments:
    name = reader.string()
    return [repr(reader.double()).encode(), name]


def _scored_with_text(reader: FieldReader) -> Arguments:
    name = reader.string()
    return [repr(text_score(reader)).encode(), name]


def _node(reader: FieldReader) -> Arguments:
    container, content = reader.length(), reader.string()
    return [content] if container == type_numbers.PLAIN else listpack.unpack(content)


_READERS: Final[dict[int, tuple[bytes, Callable[[FieldReader], Arguments]]]] = {
    type_numbers.LIST: (b"RPUSH", lambda reader: [reader.string()]),
    type_numbers.LIST_QUICKLIST: (b"RPUSH", lambda reader: ziplist.unpack(reader.string())),
    type_numbers.LIST_QUICKLIST_2: (b"RPUSH", _node),
    type_numbers.SET: (b"SADD", lambda reader: [reader.string()]),
    type_numbers.HASH: (b"HSET", _pair),
    type_numbers.ZSET: (b"ZADD", _scored_with_text),
    type_numbers.ZSET_2: (b"ZADD", _scored),
}
"""Number of a type -> (command that adds members, function that reads the arguments of the next members).

The compact forms are missing, because Redis uses them only for small values."""


def _parts_of_stream(name: bytes, stream: Stream) -> Iterator[Arguments]:
    """Yield commands as Redis writes them into its AOF file. Entries that are pending but deleted are lost, and so are
    the messages that the stream remembers of its producers."""
    for _, _, entries in stream.nodes():
        for entry_id, fields in entries:
            yield [b"XADD", name, stream_id_text(entry_id), *fields]
    for group_name, group in stream.groups.items():
        yield from _parts_of_group(name, group_name, group)
    added = min(stream.entries_added, INT64_MAX)  # XSETID takes no more
    counters = [b"ENTRIESADDED", b"%d" % added, b"MAXDELETEDID", stream_id_text(stream.max_deleted_id)]
    yield [b"XSETID", name, stream_id_text(stream.last_id), *counters]
    if (producers := stream.producers) is not None:
        settings = [b"IDMP-DURATION", b"%d" % producers.duration_s, b"IDMP-MAXSIZE", b"%d" % producers.size_max]
        yield [b"XCFGSET", name, *settings]


def _parts_of_group(stream_name: bytes, name: bytes, group: ConsumerGroup) -> Iterator[Arguments]:
    entries_read = -1 if group.entries_read is None else min(group.entries_read, INT64_MAX)
    counter = [b"ENTRIESREAD", b"%d" % entries_read]
    yield [b"XGROUP", b"CREATE", stream_name, name, stream_id_text(group.last_id), b"MKSTREAM", *counter]
    for consumer in group.consumers:
        yield [b"XGROUP", b"CREATECONSUMER", stream_name, name, consumer]
    for entry_id, pending in group.without_consumer():
        options = [b"RETRYCOUNT", b"%d" % pending.deliveries, b"FORCE"]
        yield [b"XNACK", stream_name, name, b"FAIL", b"IDS", b"1", stream_id_text(entry_id), *options]
    for entry_id, pending in group.pending.items():
        if pending.consumer is None:
            continue
        options = [b"TIME", b"%d" % pending.delivered_ms, b"RETRYCOUNT", b"%d" % pending.deliveries]
        yield [
            *(b"XCLAIM", stream_name, name, pending.consumer, b"0", stream_id_text(entry_id)),
            *(*options, b"FORCE", b"JUSTID"),
        ]
