"""Keys on their way to another group: the source packs them into parcels, and the target unpacks these.

A parcel is a few milliseconds of work at both ends. So a large value travels in parts, with the pieces that a snapshot
has. Each part of a collection is a small collection, which the target adds to the parts before. Only a stream is built
at once, when all its pieces are there.

Each group has a running time of its own. A parcel names the source's, and the target takes this for the time of its own
entry. That entry is later. So a key lives longer by its journey, and never shorter.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from itertools import islice
from typing import Any, Final, NamedTuple

import msgspec

from raftkv.commands.numbers import INT64_MAX
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.packed import packed_from
from raftkv.redis.engine.values import LISTED_MAX, Collection, Packed, Stored
from raftkv.redis.snapshot import STRING_TYPE, has_deadlines, value_from
from raftkv.redis.types.hash.expiring import ExpiringHash
from raftkv.redis.types.list.value import List
from raftkv.redis.types.stream.value import Stream
from raftkv.redis.types.string.rope import Rope, String, overwritten

_PIECES_OF_MEMBER: Final = {"hash": 2, "set": 1, "zset": 2}
"""For the types whose first piece is their encoding."""

_PIECE_BYTES: Final = 8
"""What a piece takes in a parcel, beside its content."""

_COLLECTION_PIECES: Final = 4
"""To make a collection is as much work as so many pieces."""


class ParcelSize(NamedTuple):
    """A parcel is full with so many keys and pieces, or so many bytes."""

    pieces: int
    size_bytes: int


class ValuePart(msgspec.Struct, array_like=True, gc=False):
    """`at`: how many pieces of the value came before, or bytes of a string. The part at 0 replaces the key."""

    name: bytes
    type_name: str
    deadline_ms: int | None
    content: list[bytes]
    at: int = 0
    is_last: bool = True


class Parcel(msgspec.Struct, array_like=True):
    """time_ms: the source's running time, or less. gone: keys that do not exist."""

    time_ms: int = 0
    gone: list[bytes] = []
    parts: list[ValuePart] = []


# ---- at the source


def parcels_of(
    database: Database, names: Iterable[bytes], size: ParcelSize, now_ms: Callable[[], int]
) -> Iterator[Parcel]:
    """Yield these keys, each as it is when its turn comes. Commands may change the database between two parcels."""
    parcel, pieces, size_bytes = Parcel(), 0, 0
    for name in names:
        value = database.values.get(name)
        for part in (None,) if value is None else _parts_of(database, name, value, size):
            size_bytes += len(name) + 4 * _PIECE_BYTES
            if part is None:
                parcel.gone.append(name)
                pieces += 1
            else:
                parcel.parts.append(part)
                pieces += 1 if part.type_name == STRING_TYPE else _COLLECTION_PIECES + len(part.content)
                size_bytes += sum(map(len, part.content)) + _PIECE_BYTES * len(part.content)
            if pieces >= size.pieces or size_bytes >= size.size_bytes:
                parcel.time_ms = now_ms()
                yield parcel
                parcel, pieces, size_bytes = Parcel(), 0, 0
    if pieces:
        parcel.time_ms = now_ms()
        yield parcel


def _parts_of(database: Database, name: bytes, value: Stored, size: ParcelSize) -> Iterable[ValuePart]:
    deadline_ms = database.expires.get(name)
    if type(value) is bytes and len(value) <= size.size_bytes:
        return [ValuePart(name, STRING_TYPE, deadline_ms, [value])]
    if isinstance(value, String):
        string = value.frozen_copy() if isinstance(value, Rope) else value
        return _parts_of_string(name, deadline_ms, string, size.size_bytes)
    if isinstance(value, Packed) or len(value) <= LISTED_MAX:
        pieces = iter(list(value.pieces()))
    else:
        pieces = _pieces_of(database.keyspace.frozen_copy(value))
    return _parts_of_collection(ValuePart(name, value.type_name, deadline_ms, []), pieces, size)


def _pieces_of(frozen_copy: Collection) -> Iterator[bytes]:
    """The copy has to exist while its pieces are read."""
    yield from frozen_copy.pieces()


def _parts_of_string(name: bytes, deadline_ms: int | None, string: String, part_bytes: int) -> Iterator[ValuePart]:
    """Zeros between the first part and the last are left out. So a sparse bitmap stays small."""
    zeros = bytes(part_bytes)
    for at in range(0, len(string), part_bytes):
        piece, is_last = string[at : at + part_bytes], at + part_bytes >= len(string)
        is_needed = is_last or not at or piece != zeros
        yield ValuePart(name, STRING_TYPE, deadline_ms, [piece if is_needed else b""], at, is_last)


def _parts_of_collection(empty: ValuePart, pieces: Iterator[bytes], size: ParcelSize) -> Iterator[ValuePart]:
    head = list(islice(pieces, empty.type_name in _PIECES_OF_MEMBER))
    step = 3 if has_deadlines(empty.type_name, head) else _PIECES_OF_MEMBER.get(empty.type_name, 1)
    content: list[bytes] = []
    at = size_bytes = 0
    for piece in pieces:
        if (len(content) >= size.pieces or size_bytes >= size.size_bytes) and len(content) % step == 0:
            yield msgspec.structs.replace(empty, content=head + content, at=at, is_last=False)
            at, content, size_bytes = at + len(content), [], 0
        content.append(piece)
        size_bytes += len(piece) + _PIECE_BYTES
    yield msgspec.structs.replace(empty, content=head + content, at=at)


# ---- at the target


def unpack(parcel: Parcel, hidden: Database, time_ms: int) -> None:
    """Put the keys of a parcel into the hidden database. `time_ms`: the running time of this entry."""
    shift_ms = time_ms - parcel.time_ms
    for name in parcel.gone:
        hidden.take_out(name)
    for part in parcel.parts:
        if has_deadlines(part.type_name, part.content):
            shift_fields(part.content, shift_ms)
        if part.at:
            value, deadline_ms = _joined(hidden.fetch(part.name), part), hidden.expires.get(part.name)
        else:
            value, deadline_ms = _first(part), None if part.deadline_ms is None else later(part.deadline_ms, shift_ms)
        if part.is_last and part.type_name == Stream.type_name:
            assert isinstance(value, List)
            value = Stream.from_pieces(list(value.pieces()))
            shift_stream(value, shift_ms)
        hidden.put_in(part.name, value, deadline_ms)


def _first(part: ValuePart) -> Stored:
    """The pieces of a stream gather in a list."""
    kind, content = part.type_name, part.content
    if kind == STRING_TYPE:
        return content[0]
    if kind == Stream.type_name:
        return List.from_pieces(content)
    return packed_from(kind, content) or value_from(kind, content)


def _joined(value: Any, part: ValuePart) -> Stored:
    """Add a part to the value that has those before."""
    if part.type_name == STRING_TYPE:
        return overwritten(value, part.at, part.content[0]) if part.content[0] else value
    if isinstance(value, List):
        value.elements.extend_right(part.content)
        return value
    more: Any = value_from(part.type_name, part.content)
    for name, each in more.members.items():
        value.put(name, each)
    for name, deadline_ms in more.deadlines.items() if type(more) is ExpiringHash else ():
        value.expire_at(name, deadline_ms)
    joined: Stored = value
    return joined


# ---- the running time of another group


def later(time_ms: int, shift_ms: int) -> int:
    return min(time_ms + shift_ms, INT64_MAX)


def shift_fields(pieces: list[bytes], shift_ms: int) -> None:
    """Shift the deadlines in the pieces of an `ExpiringHash`."""
    pieces[3::3] = [text and b"%d" % later(int(text), shift_ms) for text in pieces[3::3]]


def shift_stream(stream: Stream, shift_ms: int) -> None:
    """Shift the times in a stream that has no copy."""
    if stream.producers is not None:
        stream.producers.shift(shift_ms)
    for group in stream.groups.values():
        for consumer in group.consumers.values():
            consumer.seen_ms += shift_ms
            consumer.active_ms = None if consumer.active_ms is None else consumer.active_ms + shift_ms
        for entry_id, pending in list(group.pending.items()):
            if pending.consumer is not None:
                group.deliver(entry_id, pending.consumer, pending.delivered_ms + shift_ms, pending.deliveries)
