"""Keys on their way to another group: the source cuts them into chunks, and the target applies these.

A chunk is a few milliseconds of work at both ends. It has many small values, or a part of a large one. The codec of
each type splits and joins its values (`redis/types/codec.py`).

Each group has a running time of its own. A chunk names the source's, and the target takes this for the time of its own
entry. That entry is later, so a TTL grows by the transfer time, and never shrinks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import Final

import msgspec

from raftkv.redis.engine.database import Database
from raftkv.redis.engine.values import Stored, later
from raftkv.redis.types.codec import PIECE_OVERHEAD_BYTES, ChunkSize, ValueChunk
from raftkv.redis.types.string.rope import Rope

_KEY_OVERHEAD_BYTES: Final = 4 * PIECE_OVERHEAD_BYTES

_COLLECTION_PIECES: Final = 4
"""To make a collection is as much work as so many pieces."""


class ValuePart(msgspec.Struct, array_like=True, gc=False):
    """A key and a `ValueChunk`. The part at 0 replaces the key."""

    name: bytes
    type_name: str
    deadline_ms: int | None
    content: list[bytes]
    at: int = 0
    is_last: bool = True


class MoveChunk(msgspec.Struct, array_like=True):
    """time_ms: the source's running time, or less. gone: keys that do not exist."""

    time_ms: int = 0
    gone: list[bytes] = []
    parts: list[ValuePart] = []


def chunks_of(
    database: Database, names: Iterable[bytes], size: ChunkSize, now_ms: Callable[[], int]
) -> Iterator[MoveChunk]:
    """Yield these keys, each as it is when its turn comes. Commands may change the database between two chunks."""
    chunk, pieces, size_bytes = MoveChunk(), 0, 0
    for name in names:
        value = database.values.get(name)
        for part in (None,) if value is None else _parts_of(database, name, value, size):
            size_bytes += len(name) + _KEY_OVERHEAD_BYTES
            if part is None:
                chunk.gone.append(name)
                pieces += 1
            else:
                chunk.parts.append(part)
                pieces += 1 if part.type_name == Rope.type_name else _COLLECTION_PIECES + len(part.content)
                size_bytes += sum(map(len, part.content)) + PIECE_OVERHEAD_BYTES * len(part.content)
            if pieces >= size.pieces or size_bytes >= size.size_bytes:
                chunk.time_ms = now_ms()
                yield chunk
                chunk, pieces, size_bytes = MoveChunk(), 0, 0
    if pieces:
        chunk.time_ms = now_ms()
        yield chunk


def _parts_of(database: Database, name: bytes, value: Stored, size: ChunkSize) -> Iterator[ValuePart]:
    keyspace, deadline_ms = database.keyspace, database.expires.get(name)
    codec = keyspace.registry.type_of(value).codec
    for each in codec.split(value, size, keyspace.frozen_copy):
        yield ValuePart(name, codec.type_name, deadline_ms, each.pieces, each.at, each.is_last)


def unpack(chunk: MoveChunk, hidden: Database, time_ms: int) -> None:
    """Put the keys of a chunk into the hidden database. `time_ms`: the running time of this entry."""
    shift_ms = time_ms - chunk.time_ms
    for name in chunk.gone:
        hidden.take_out(name)
    for part in chunk.parts:
        if part.at:
            partial = hidden.fetch(part.name)
            assert partial is not None
            deadline_ms = hidden.expires.get(part.name)
        else:
            partial = None
            deadline_ms = None if part.deadline_ms is None else later(part.deadline_ms, shift_ms)
        codec = hidden.keyspace.registry.type_named(part.type_name).codec
        value = codec.join(partial, ValueChunk(part.content, part.at, part.is_last), shift_ms)
        hidden.put_in(part.name, value, deadline_ms)
