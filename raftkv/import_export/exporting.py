"""Write a backup as an RDB file, which a Redis 7.0 or newer can load.

The file depends on the server only if fields of hashes have deadlines, for which Redis and Valkey have their own forms,
or if a stream has a string of a length on which servers disagree (`redis/rdb/listpack.py`). Deadlines of the members of
sets need Redis 8.12, and so do protected keys.

The backup is read slice by slice, so the memory for one slice is enough. The value of a large key is spread over many
slices, but its record in an RDB file begins with the number of its members. So it is first collected in a temporary
file (`_PendingValue`). Only types without a `ChunkEncoder`, such as JSON documents, are put together in memory.
"""

import tempfile
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from io import BytesIO
from itertools import compress
from typing import IO, Any, Final, NamedTuple

import msgspec

from raftkv.commands.numbers import INT64_MAX
from raftkv.errors import InvalidRequest, StorageCorrupt
from raftkv.import_export.carrier import STATE_KEY
from raftkv.import_export.own_keys import left_by_import
from raftkv.import_export.rdb_file import CATALOG_MARK, EXPORT_MARK, NO_EVICT, RdbCatalog
from raftkv.import_export.registry import REGISTRY
from raftkv.redis.engine.deadlines import date_of
from raftkv.redis.machine import RedisMachine
from raftkv.redis.rdb import type_numbers
from raftkv.redis.rdb.crc64 import crc64
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget, TargetServer
from raftkv.redis.rdb.fields import FieldWriter, encoded_length, encoded_string
from raftkv.redis.rdb.listpack import LengthForm
from raftkv.redis.snapshot import (
    ProtectedKeys,
    Record,
    Scripts,
    ShortStrings,
    SnapshotEnd,
    StoredCatalog,
    ValuePieces,
    records_in,
)
from raftkv.redis.types.data_type import DataType
from raftkv.redis.types.hash.expiring import FIRST_PIECES, ExpiringHash
from raftkv.redis.types.hash.record import HASH
from raftkv.redis.types.registry import Registry
from raftkv.redis.types.set.expiring import FIRST_PIECE, ExpiringSet
from raftkv.redis.types.set.record import SET
from raftkv.replica.snapshots.slices import MACHINE
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta
from raftkv.storage.snapshot_format import SnapshotFile
from raftkv.wording import counted

_HEADERS: Final = {"redis": b"REDIS0012", "valkey": b"VALKEY080", "older": b"REDIS0010"}
_HEADER_OF_REDIS_8_12: Final = b"REDIS0017"
_FIRST_PIECES: Final = frozenset({*FIRST_PIECES.values(), FIRST_PIECE})
_PIECES_PER_MEMBER: Final = {kind.type_name: kind.pieces_per_member for kind in (ExpiringHash, ExpiringSet)}
_PROTECTED: Final = str(ProtectedKeys.__struct_config__.tag)
_NEEDS: Final = {"redis": "Redis 7.4", "valkey": "Valkey 9"}

AUXILIARY, LIBRARY, EXPIRES_MS, DATABASE, END = b"\xfa", b"\xf5", b"\xfc", b"\xfe", b"\xff"
_BYTES: Final = [bytes((number,)) for number in range(256)]
_STRING: Final = _BYTES[type_numbers.STRING]
TAKE_ANOTHER: Final = "take another backup"

WARNED_KEYS_MAX: Final = 10
_SHOWN_NAME_BYTES_MAX: Final = 256
"""These keep the warnings from filling the pipe of a member's export process, or its log."""

WRITTEN_BYTES: Final = 1 << 20
"""How much is collected before it is written."""

IN_MEMORY_BYTES_MAX: Final = 8 << 20
"""A large value needs a temporary file from this size on."""


class Exported(NamedTuple):
    """The result of an export.

    keys: how many the file has. is_safe: whether no value is known to crash a server that may load the file.
    """

    keys: int
    is_safe: bool


def export(
    backup: str,
    output: IO[bytes],
    on_bytes: Callable[[int], object],
    *,
    only_functions: bool = False,
    server: TargetServer = "redis",
    length_form: LengthForm | None = None,
    warn: Callable[[str], object] = lambda _: None,
    registry: Registry = REGISTRY,
) -> Exported:
    """Write the backup with this path as an RDB file. `length_form`: see `FieldWriter`.

    `on_bytes` is called with the number of bytes of the backup that were read since the last call. `warn` is told
    what is lost, or which servers cannot load the file. Raises InvalidRequest if the backup has no Redis data,
    StorageCorrupt if it is damaged, and OSError.
    """
    with closing(SnapshotFile(Files(), backup, TAKE_ANOTHER)) as file:
        if file.meta.machine != RedisMachine.name:
            raise InvalidRequest(
                f"{backup} has the data of the machine {file.meta.machine!r}, and not of Redis commands"
            )
        newer = set() if server == "older" or only_functions else _newer_data(file)
        is_redis_8_12 = server == "redis" and not newer.isdisjoint((SET.name, _PROTECTED))
        if HASH.name not in newer:
            server = "older"
        left_out, warning = left_by_import({} if only_functions else dict(_import_states(file)))
        if warning:
            warn(warning)
        with closing(
            _RdbWriter(output, file.meta, server, is_redis_8_12, length_form, left_out, registry, warn, on_bytes)
        ) as writer:
            for kind, data in file.slices():
                on_bytes(len(data))
                if kind == MACHINE:
                    for record in records_in(data):
                        if not only_functions or isinstance(record, Scripts):
                            writer.take(record)
                        elif isinstance(record, SnapshotEnd):
                            writer.take(SnapshotEnd(keys=0))
            keys = writer.finish()
    if writer.warned_keys > WARNED_KEYS_MAX:
        warn(f"the same holds for {counted(writer.warned_keys - WARNED_KEYS_MAX, 'more key')}")
    if writer.has_catalog:
        warn("only raftkv-server loads the index definitions of this file. Elsewhere, create the indexes again")
    if is_redis_8_12:
        reason = "members of sets have times to live" if SET.name in newer else "keys are protected from eviction"
        warn(f"{reason}, so the file needs Redis 8.12 or newer. For others, see raftkv export --for")
    else:
        if members := writer.dated[SET.name]:
            warn(f"{counted(members, 'member')} of sets will never expire: the file cannot say when")
        if writer.protected_keys:
            warn(f"{counted(writer.protected_keys, 'key')} will lose the protection from eviction")
    if (fields := writer.dated[HASH.name]) and server == "older":
        warn(f"{counted(fields, 'field')} of hashes will never expire: the file cannot say when")
    elif server != "older" and not is_redis_8_12:
        warn(
            f"fields of hashes have times to live, so the file needs {_NEEDS[server]} or newer. For others, see"
            " raftkv export --for"
        )
    return Exported(keys, is_safe=not writer.warned_keys)


def _import_states(file: SnapshotFile) -> Iterator[tuple[int, bytes]]:
    """Yield each database that has a STATE_KEY, and its value."""
    for kind, data in file.slices():
        for record in records_in(data) if kind == MACHINE and STATE_KEY in data else ():
            if isinstance(record, ShortStrings) and STATE_KEY in record.names:
                yield record.database, record.values[record.names.index(STATE_KEY)]
            if isinstance(record, ValuePieces) and record.name == STATE_KEY:
                yield record.database, b"".join(record.content)


def _newer_data(file: SnapshotFile) -> set[str]:
    """Return the types in which a member has a deadline, and `_PROTECTED` if a key is protected. The header of the file
    depends on this, and cannot be changed afterwards."""
    found: set[str] = set()
    continued: dict[tuple[int, bytes], int] = {}  # key -> how many of its pieces have been read
    for kind, data in file.slices():
        if kind != MACHINE or not (continued or any(mark in data for mark in (*_FIRST_PIECES, _PROTECTED.encode()))):
            continue
        records = records_in(data)
        if any(isinstance(each, ProtectedKeys) for each in records):
            found.add(_PROTECTED)
        for record in (each for each in records if isinstance(each, ValuePieces)):
            width, before = _PIECES_PER_MEMBER.get(record.type_name), continued.pop((record.database, record.name), 0)
            if width is not None and (before or not _FIRST_PIECES.isdisjoint(record.content[:1])):
                if any(record.content[-before % width if before else width :: width]):  # a member's last piece
                    found.add(record.type_name)
                elif record.more:
                    continued[record.database, record.name] = before + len(record.content)
    return found


class _RdbWriter:
    """Writes the records of a snapshot as records of an RDB file. `left_out`: (database, name) of keys to skip."""

    def __init__(
        self,
        output: IO[bytes],
        meta: SnapshotMeta,
        server: TargetServer,
        is_redis_8_12: bool,
        length_form: LengthForm | None,
        left_out: set[tuple[int, bytes]],
        registry: Registry,
        warn: Callable[[str], object],
        on_bytes: Callable[[int], object],
    ) -> None:
        self.has_catalog = False
        self.warned_keys = self.protected_keys = 0
        self.dated = Counter[str]()
        """Type -> how many members had a deadline."""

        self._registry, self._left_out, self._length_form = registry, left_out, length_form
        self._output, self._warn, self._on_bytes = output, warn, on_bytes
        self._date_ahead_ms = meta.taken_ms - meta.time_ms
        self._target = ExportTarget(server, meta.time_ms, self._date_ahead_ms, _TemporaryFile, is_redis_8_12)
        self._parts: list[bytes] = [_HEADER_OF_REDIS_8_12 if is_redis_8_12 else _HEADERS[server]]
        self._size = self._checksum = 0
        self._database = -1
        self._protected: set[tuple[int, bytes]] = set()
        self._keys = self._keys_left_out = 0
        self._keys_told: int | None = None
        self._pending: dict[tuple[int, bytes], _PendingValue] = {}
        for name, text in ((b"redis-ver", b"7.0.0"), (b"ctime", b"%d" % (meta.taken_ms // 1000)), (EXPORT_MARK, b"1")):
            self._put(AUXILIARY + encoded_string(name) + encoded_string(text))

    def take(self, record: Record) -> None:
        """Write the next record."""
        if type(record) is ValuePieces:
            self._take_pieces(record)
        elif isinstance(record, ShortStrings):
            self._take_strings(record)
        elif isinstance(record, Scripts):
            for script in record.scripts:
                if script.origin == "function":
                    self._put(LIBRARY + encoded_string(script.text))
        elif isinstance(record, StoredCatalog):
            self.has_catalog = True
            catalog = msgspec.msgpack.encode(RdbCatalog(record.database, record.entries))
            self._put(AUXILIARY + encoded_string(CATALOG_MARK) + encoded_string(catalog))
        elif isinstance(record, ProtectedKeys):  # it comes before its keys
            self.protected_keys += len(record.names)
            if self._target.is_redis_8_12:
                self._protected.update((record.database, name) for name in record.names)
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
        for pending in self._pending.values():
            pending.body.close()

    def _take_strings(self, record: ShortStrings) -> None:
        """Write many short strings at once. For speed, there is no Python call for a key without a TTL."""
        heads = [_STRING] * len(record.names)
        for place, deadline_ms in record.deadlines_ms.items():
            heads[place] = self._encoded_deadline(deadline_ms) + _STRING
        for place, name in enumerate(record.names) if self._protected else ():
            if (record.database, name) in self._protected:
                heads[place] = heads[place][:-1] + _BYTES[NO_EVICT] + _STRING
        names, texts = map(encoded_string, record.names), map(encoded_string, record.values)
        keys = list(map(b"".join, zip(heads, names, texts, strict=True)))
        if self._left_out:
            keys = list(compress(keys, ((record.database, name) not in self._left_out for name in record.names)))
            self._keys_left_out += len(record.names) - len(keys)
        if keys:
            self._select(record.database)
            self._put(b"".join(keys))
            self._keys += len(keys)

    def _take_pieces(self, record: ValuePieces) -> None:
        place = (record.database, record.name)
        if self._left_out and place in self._left_out:
            self._keys_left_out += not record.more
            return
        data_type = self._registry.type_named(record.type_name)
        if not self._pending or place not in self._pending:
            encoder = data_type.rdb.encoder(record.content, self._target, is_large=record.more)
            if encoder is None and not record.more:  # hot
                self._put_whole(record, data_type, record.content)
                return
            self._pending[place] = _PendingValue(encoder)
        self._pending[place].add(record.content)
        if record.more:
            return
        complete = self._pending.pop(place)
        if complete.encoder is None:
            self._put_whole(record, data_type, complete.pieces)
        else:
            with complete.body as body:
                self._put_encoded(record, data_type, complete.encoder, body)

    def _put_whole(self, last: ValuePieces, data_type: DataType, pieces: list[bytes]) -> None:
        writer = FieldWriter(self._date_ahead_ms, length_form=self._length_form)
        type_number = data_type.rdb.export_pieces(writer, pieces, data_type.codec.decode)
        self._put_key(last, type_number, b"".join(writer.parts))
        if writer.warning:
            self._warn_of_key(last, data_type, writer.warning)

    def _put_encoded(self, last: ValuePieces, data_type: DataType, encoder: ChunkEncoder, body: IO[bytes]) -> None:
        self.dated[data_type.name] += encoder.dated_fields
        if not encoder.count and not data_type.rdb.may_be_empty:
            self._keys_left_out += 1
            return
        self._put_key(last, encoder.type_number, b"")
        writer = _FlushingWriter(self._date_ahead_ms, self._length_form, self._put)
        body.seek(0)
        encoder.write(writer, body)
        writer.flush()
        if writer.warning:
            self._warn_of_key(last, data_type, writer.warning)

    def _warn_of_key(self, last: ValuePieces, data_type: DataType, warning: str) -> None:
        self.warned_keys += 1
        if self.warned_keys <= WARNED_KEYS_MAX:
            name = repr(last.name[:_SHOWN_NAME_BYTES_MAX]).removeprefix("b")
            self._warn(f"the {data_type.name} {name} in database {last.database} {warning}")

    def _put_key(self, last: ValuePieces, type_number: int, value: bytes) -> None:
        """Write one key with its encoded value, after its database, deadline and protection from eviction."""
        if last.database != self._database:
            self._select(last.database)
        if last.deadline_ms is not None:
            self._put(self._encoded_deadline(last.deadline_ms))
        if self._protected and (last.database, last.name) in self._protected:
            self._put(_BYTES[NO_EVICT])
        self._put(_BYTES[type_number] + encoded_string(last.name) + value)
        self._keys += 1

    def _select(self, database: int) -> None:
        if database != self._database:
            self._put(DATABASE + encoded_length(database))
            self._database = database

    def _encoded_deadline(self, deadline_ms: int) -> bytes:
        return EXPIRES_MS + min(date_of(deadline_ms, self._date_ahead_ms), INT64_MAX).to_bytes(8, "little", signed=True)

    def _put(self, data: bytes) -> None:
        self._parts.append(data)
        self._size += len(data)
        if self._size >= WRITTEN_BYTES:
            self._flush()

    def _flush(self) -> None:
        data = b"".join(self._parts)
        self._parts, self._size = [], 0
        self._checksum = crc64(data, self._checksum)
        self._output.write(data)
        self._on_bytes(0)  # the caller can end the export here, although a large value reads no slices


class _FlushingWriter(FieldWriter):
    """A writer that passes its bytes on to `put`, instead of collecting a whole value."""

    def __init__(self, date_ahead_ms: int, length_form: LengthForm | None, put: Callable[[bytes], None]) -> None:
        super().__init__(date_ahead_ms, length_form=length_form)
        self._put = put

    def flush(self) -> None:
        self._put(b"".join(self.parts))
        self.parts.clear()


class _TemporaryFile(tempfile.SpooledTemporaryFile[bytes]):
    """A temporary file whose write errors name its directory, which may be on another disk than the output."""

    def __init__(self) -> None:
        super().__init__(IN_MEMORY_BYTES_MAX)

    def write(self, data: Any) -> int:
        with _naming_directory():
            return super().write(data)

    def writelines(self, lines: Iterable[Any]) -> None:
        with _naming_directory():
            super().writelines(lines)

    def seek(self, *position: int) -> int:
        with _naming_directory():  # it writes the buffer
            return super().seek(*position)

    def close(self) -> None:
        with suppress(OSError):  # nobody needs the buffer, and this error would hide the first one
            super().close()

    def __exit__(self, *_: object) -> None:
        self.close()


@contextmanager
def _naming_directory() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        reason = f"{error.strerror} for a temporary file (TMPDIR chooses its directory)"
        raise OSError(error.errno, reason, tempfile.gettempdir()) from error


class _PendingValue:
    """A value whose last record has not come yet. Its encoder writes to `body`. Without one, its `pieces` are kept."""

    def __init__(self, encoder: ChunkEncoder | None) -> None:
        self.encoder = encoder
        self.pieces: list[bytes] = []
        self.body: IO[bytes] = BytesIO() if encoder is None else _TemporaryFile()

    def add(self, pieces: list[bytes]) -> None:
        if self.encoder is None:
            self.pieces += pieces
        else:
            self.body.writelines(self.encoder.encode(pieces))
