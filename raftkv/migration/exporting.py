"""Write a backup as an RDB file, which a Redis 7.0 or newer can load.

Only if fields of hashes have deadlines does the file depend on the server: Redis and Valkey have their own forms.

The backup is read slice by slice, so the memory for one slice is enough. The value of a large key is spread over many
slices, but its record in an RDB file begins with the number of its members. So it is first collected in a temporary
file (`_LargeValue`). Only streams are put together in memory.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing
from typing import IO, Final, Literal

from raftkv.commands.numbers import INT64_MAX
from raftkv.errors import StorageCorrupt, YourFault
from raftkv.group.snapshots.slices import MACHINE
from raftkv.migration.carrier import STATE_KEY
from raftkv.migration.own_keys import left_by_import
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import type_numbers
from raftkv.redis.rdb.crc64 import crc64
from raftkv.redis.rdb.fields import FieldWriter, encoded_length, encoded_string
from raftkv.redis.rdb.write import write_value
from raftkv.redis.snapshot import (
    STRING_TYPE,
    ZERO_PIECE,
    Record,
    Scripts,
    ShortStrings,
    SnapshotEnd,
    ValuePieces,
    has_deadlines,
    records_in,
    value_from,
)
from raftkv.redis.types.hash.expiring import DATE_MS_MAX, FIRST_PIECES
from raftkv.redis.types.stream.rdb import simplify
from raftkv.redis.types.stream.value import Stream
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta
from raftkv.storage.snapshot_format import SnapshotFile
from raftkv.wording import counted

Server = Literal["redis", "valkey", "older"]
"""Who loads the file: Redis 7.4 or newer, Valkey 9 or newer, or a server without times to live for fields."""

_FORMS: Final[dict[Server, tuple[bytes, int]]] = {
    "redis": (b"REDIS0012", type_numbers.HASH_WITH_TIMES),
    "valkey": (b"VALKEY080", type_numbers.HASH_WITH_DATES),
    "older": (b"REDIS0010", type_numbers.HASH),
}
"""Server -> (the header of the file, the type of hashes with deadlines). All of them read the last form."""

_NEEDS: Final = {"redis": "Redis 7.4", "valkey": "Valkey 9"}

AUXILIARY, LIBRARY, EXPIRES_MS, DATABASE, END = b"\xfa", b"\xf5", b"\xfc", b"\xfe", b"\xff"
TAKE_ANOTHER: Final = "take another backup"

WRITTEN_BYTES: Final = 1 << 20
"""How much is collected before it is written."""

IN_MEMORY_BYTES_MAX: Final = 8 << 20
"""A large value needs a temporary file from this size on."""


def export(
    backup: str,
    output: IO[bytes],
    on_bytes: Callable[[int], object],
    *,
    only_functions: bool = False,
    server: Server = "redis",
    warn: Callable[[str], object] = lambda _: None,
) -> int:
    """Write the backup with this path as an RDB file. Return how many keys the file has.

    `on_bytes` is called with the number of bytes of the backup that were read since the last call. `warn` is told
    what is lost, or which servers cannot load the file. Raises YourFault if the backup has no Redis data,
    StorageCorrupt if it is damaged, and OSError.
    """
    with closing(SnapshotFile(Files(), backup, TAKE_ANOTHER)) as file:
        if file.meta.machine != RedisMachine.name:
            raise YourFault(f"{backup} has the data of the machine {file.meta.machine!r}, and not of Redis commands")
        if server != "older" and (only_functions or not _has_field_deadlines(file)):
            server = "older"
        left_out, warning = left_by_import({} if only_functions else dict(_import_states(file)))
        if warning:
            warn(warning)
        with closing(_RdbWriter(output, file.meta, server, left_out)) as writer:
            for kind, data in file.slices():
                on_bytes(len(data))
                if kind == MACHINE:
                    for record in records_in(data):
                        if not only_functions or isinstance(record, Scripts):
                            writer.take(record)
                        elif isinstance(record, SnapshotEnd):
                            writer.take(SnapshotEnd(keys=0))
            keys = writer.finish()
    if writer.dated_fields and server == "older":
        warn(f"{counted(writer.dated_fields, 'field')} of hashes will never expire: the file cannot say when")
    elif server != "older":
        warn(f"fields of hashes have times to live, so the file needs {_NEEDS[server]} or newer. For others, see --for")
    return keys


def _import_states(file: SnapshotFile) -> Iterator[tuple[int, bytes]]:
    """Yield each database that has a STATE_KEY, and its value."""
    for kind, data in file.slices():
        for record in records_in(data) if kind == MACHINE and STATE_KEY in data else ():
            if isinstance(record, ShortStrings) and STATE_KEY in record.names:
                yield record.database, record.values[record.names.index(STATE_KEY)]
            if isinstance(record, ValuePieces) and record.name == STATE_KEY:
                yield record.database, b"".join(record.content)


def _has_field_deadlines(file: SnapshotFile) -> bool:
    """The header of the file depends on this, and cannot be changed afterwards. A large hash counts even if it has lost
    all its deadlines."""
    for kind, data in file.slices():
        if kind == MACHINE and any(piece in data for piece in FIRST_PIECES.values()):
            for record in (each for each in records_in(data) if isinstance(each, ValuePieces)):
                if has_deadlines(record.type_name, record.content) and (record.more or any(record.content[3::3])):
                    return True
    return False


class _RdbWriter:
    """Writes the records of a snapshot as records of an RDB file. `left_out`: (database, name) of keys to skip."""

    def __init__(self, output: IO[bytes], meta: SnapshotMeta, server: Server, left_out: set[tuple[int, bytes]]) -> None:
        header, self._hash_type = _FORMS[server]
        self.dated_fields = 0
        """How many fields had a deadline."""

        self._meta, self._left_out = meta, left_out
        self._output = output
        self._date_ahead_ms = meta.taken_ms - meta.time_ms
        self._parts: list[bytes] = [header]
        self._size = self._checksum = 0
        self._database = -1
        self._keys = self._keys_left_out = 0
        self._keys_told: int | None = None
        self._large: dict[tuple[int, bytes], _LargeValue] = {}
        self._streams: dict[tuple[int, bytes], list[bytes]] = {}
        """The pieces that have come so far."""

        for name, text in ((b"redis-ver", b"7.0.0"), (b"ctime", b"%d" % (meta.taken_ms // 1000))):
            self._put(AUXILIARY, encoded_string(name), encoded_string(text))

    def take(self, record: Record) -> None:
        """Write the next record."""
        if isinstance(record, ShortStrings):
            deadlines_ms = record.deadlines_ms
            for place, (name, text) in enumerate(zip(record.names, record.values, strict=True)):
                if self._left_out and (record.database, name) in self._left_out:
                    self._keys_left_out += 1
                    continue
                self._put_key(record.database, name, deadlines_ms.get(place), type_numbers.STRING, encoded_string(text))
        elif isinstance(record, ValuePieces) and (record.database, record.name) in self._left_out:
            self._keys_left_out += not record.more
        elif isinstance(record, ValuePieces):
            self._take_pieces(record)
        elif isinstance(record, Scripts):
            for script in record.scripts:
                if script.origin == "function":
                    self._put(LIBRARY, encoded_string(script.text))
        elif isinstance(record, SnapshotEnd):
            self._keys_told = record.keys

    def finish(self) -> int:
        """Write the end. Return the number of keys. Raises StorageCorrupt if the snapshot was incomplete."""
        if self._keys_told != self._keys + self._keys_left_out:
            told = "no end" if self._keys_told is None else f"{self._keys} of {counted(self._keys_told, 'key')}"
            raise StorageCorrupt(f"the backup is incomplete: it has {told}")
        self._put(END)
        self._flush()
        self._output.write(self._checksum.to_bytes(8, "little"))
        return self._keys

    def close(self) -> None:
        """Delete all temporary files."""
        for large in self._large.values():
            large.body.close()

    def _take_pieces(self, record: ValuePieces) -> None:
        place = (record.database, record.name)
        is_stream = record.type_name == Stream.type_name
        if place not in self._large and has_deadlines(record.type_name, record.content):
            self._large[place] = _ExpiringHash(self._hash_type, self._meta)
        if is_stream or (not record.more and place not in self._large):
            pieces = self._streams.pop(place, [])
            pieces += record.content
            if record.more:
                self._streams[place] = pieces
            else:
                writer = FieldWriter(self._date_ahead_ms)
                value = value_from(record.type_name, pieces)
                if isinstance(value, Stream):
                    simplify(value, self._date_ahead_ms)
                type_number = write_value(writer, value)
                self._put_key(*place, record.deadline_ms, type_number, *writer.parts)
            return
        if place not in self._large:
            self._large[place] = _LargeValue(record.type_name)
        large = self._large[place]
        large.add(record.content)
        if not record.more:
            self.dated_fields += large.dated_fields
            if large.count:
                self._put_key(*place, record.deadline_ms, large.type_number, large.head, encoded_length(large.count))
            else:
                self._keys_left_out += 1
            large.body.seek(0)
            while data := large.body.read(WRITTEN_BYTES):
                self._put(data)
            self._large.pop(place).body.close()

    def _put_key(self, database: int, name: bytes, deadline_ms: int | None, type_number: int, *value: bytes) -> None:
        if database != self._database:
            self._put(DATABASE, encoded_length(database))
            self._database = database
        if deadline_ms is not None:
            self._put(EXPIRES_MS, min(deadline_ms + self._date_ahead_ms, INT64_MAX).to_bytes(8, "little", signed=True))
        self._put(bytes((type_number,)), encoded_string(name), *value)
        self._keys += 1

    def _put(self, *parts: bytes) -> None:
        self._parts += parts
        self._size += sum(map(len, parts))
        if self._size >= WRITTEN_BYTES:
            self._flush()

    def _flush(self) -> None:
        data = b"".join(self._parts)
        self._parts, self._size = [], 0
        self._checksum = crc64(data, self._checksum)
        self._output.write(data)


class _LargeValue:
    """A value that comes in several records, but no stream.

    body: its members in the format of RDB. count: how many members it has, or how many bytes if it is a string.
    """

    head = b""
    """What stands before the count."""

    dated_fields = 0

    def __init__(self, type_name: str) -> None:
        self.type_number, self._pieces_for_each = _PLAIN_TYPES[type_name]
        self._has_encoding = self.type_number not in (type_numbers.STRING, type_numbers.LIST)
        """Whether the first piece is the name of the encoding."""

        self.body: IO[bytes] = tempfile.SpooledTemporaryFile(IN_MEMORY_BYTES_MAX)  # noqa: SIM115
        self._taken = self._bytes = 0

    @property
    def count(self) -> int:
        return self._bytes if self.type_number == type_numbers.STRING else self._taken // self._pieces_for_each

    def add(self, pieces: list[bytes]) -> None:
        if self._has_encoding:
            self._has_encoding, pieces = False, pieces[1:]
        self.body.writelines(self._encoded(pieces))
        self._taken += len(pieces)

    def _encoded(self, pieces: list[bytes]) -> Iterator[bytes]:
        if self.type_number == type_numbers.STRING:
            for piece in pieces:
                self._bytes += len(piece or ZERO_PIECE)
                yield piece or ZERO_PIECE
        else:
            for place, piece in enumerate(pieces, self._taken):
                is_score = self.type_number == type_numbers.ZSET_2 and place % 2
                yield piece[::-1] if is_score else encoded_string(piece)  # a snapshot has the highest byte first


class _ExpiringHash(_LargeValue):
    """A hash of any size whose fields may have deadlines (types/hash/expiring_rdb.py). Expired fields are left out."""

    def __init__(self, type_number: int, meta: SnapshotMeta) -> None:
        super().__init__("hash")
        self.type_number, self._meta = type_number, meta
        self._fields = 0
        self._rest: list[bytes] = []
        """The pieces of a field that the next record completes."""

        if type_number == type_numbers.HASH_WITH_TIMES:
            self.head = (1).to_bytes(8, "little")  # with this first date, each time is a date

    @property
    def count(self) -> int:
        return self._fields

    def _encoded(self, pieces: list[bytes]) -> Iterator[bytes]:
        pieces, meta = self._rest + pieces, self._meta
        self._rest = pieces[len(pieces) // 3 * 3 :]
        for field, value, deadline in zip(pieces[::3], pieces[1::3], pieces[2::3], strict=False):
            if deadline and int(deadline) <= meta.time_ms:
                continue
            date_ms = min(int(deadline) + meta.taken_ms - meta.time_ms, DATE_MS_MAX) if deadline else 0
            self._fields += 1
            self.dated_fields += bool(deadline)
            if self.type_number == type_numbers.HASH_WITH_TIMES:
                yield encoded_length(date_ms)
            yield encoded_string(field) + encoded_string(value)
            if self.type_number == type_numbers.HASH_WITH_DATES:
                yield (date_ms or -1).to_bytes(8, "little", signed=True)


_PLAIN_TYPES: Final = {
    STRING_TYPE: (type_numbers.STRING, 1),
    "list": (type_numbers.LIST, 1),
    "set": (type_numbers.SET, 1),
    "hash": (type_numbers.HASH, 2),
    "zset": (type_numbers.ZSET_2, 2),
}
"""Type name -> (its number if members are written one by one, pieces for each member)"""
