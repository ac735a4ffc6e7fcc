"""Read an RDB file: the file in which Redis saves all keys.

    "REDIS" and the version in four digits, or "VALKEY" and three digits
    records: an operation code or the type of a value, and what belongs to it
    FF, checksum of everything before it (8 bytes, 0 if the server was told not to compute it)

More may stand behind the end: commands in an append-only file (`append_only.py`), or the mark with which a server ends
a copy for redis-cli. redis-server ignores such a mark, and so does raftkv.

The record of a key is: type, key, value. Other records may come before it, with the time at which the key expires, and
with how much it was used. The value has the same bytes as in the payload of DUMP. So most values are not decoded here.
The reader only finds out where they end (`ValueWalk`).

A number means what the writer of the file means by it: Redis and Valkey have given some numbers different meanings.
Redis Enterprise and KeyDB add records of their own.

Valkey may compress the whole file (`compressed_file.py`). The file is mapped into memory. So it may be larger than the
memory, and a long value can be read piece by piece.
"""

import re
from collections.abc import Callable, Container, Iterator
from contextlib import suppress
from struct import Struct, error
from typing import Any, Final, Literal, NamedTuple, Self, cast

import msgspec

from raftkv.commands.numbers import parse_integer
from raftkv.errors import InvalidRequest
from raftkv.import_export.compressed_file import is_compressed, unpack_file
from raftkv.import_export.registry import REGISTRY
from raftkv.import_export.source_file import damaged_file, end_of_command, map_file, no_redis_file
from raftkv.redis.engine.catalog import CatalogEntries
from raftkv.redis.rdb import Malformed, listpack, type_numbers
from raftkv.redis.rdb.crc64 import crc64
from raftkv.redis.rdb.fields import FieldReader, string_at
from raftkv.redis.rdb.importing import DeadlineOf
from raftkv.redis.rdb.listpack import UNPADDED_SINCE, LengthForm
from raftkv.redis.rdb.walk import DOUBLE_BYTES, ValueWalk, length_at
from raftkv.redis.types.hash.template_rdb import COUNTED_NAMES
from raftkv.redis.types.module.rdb import module_name
from raftkv.redis.types.registry import Registry

_HEADER_BYTES: Final = 9
_HEADER: Final = re.compile(rb"(REDIS|VALKEY)([0-9]+)")

WITHOUT_COPY: Final = (
    "let the server write commands (CONFIG SET aof-use-rdb-preamble no, CONFIG SET appendonly yes), and import its"
    " folder appendonlydir"
)
"""What to do if raftkv cannot read a copy."""

_FINGERPRINT_BYTES: Final = 4096

CATALOG_MARK: Final = b"raftkv-catalog"
"""The auxiliary field that has an `RdbCatalog`, as MessagePack."""

EXPORT_MARK: Final = b"raftkv-export"
"""The auxiliary field of every file that raftkv writes. Redis ignores it, and does not write it again."""

_CHECKSUM_SINCE: Final = 5
_CHECKSUM_BYTES: Final = 8
_CHECKED_BYTES: Final = 1 << 20
_MARK_BYTES: Final = 40
_MARK: Final = re.compile(rb"[0-9a-f]{%d}" % _MARK_BYTES)
"""What redis-cli leaves behind the end."""


_MEMORY_USED: Final = 107
"""Redis Enterprise writes it before each key."""

NO_EVICT: Final = 241
"""Redis 8.12 writes it before each key that is protected from eviction."""

_TEMPLATE = _INLINE_COMMAND = 242
"""In Redis, the field names that some hashes share. In Valkey, a write that came while it was sending the file."""

_SLOT_IMPORT = _KEY_METADATA = 243
"""In Valkey, the slots that a server is taking over. In Redis, what modules have attached to the next key."""

_SLOT_INFO, _FUNCTION, _MODULE_DATA, _IDLE, _FREQUENCY = 244, 245, 247, 248, 249
_AUXILIARY, _SIZES, _EXPIRES_MS, _EXPIRES_S, _DATABASE, _END = 250, 251, 252, 253, 254, 255
_LENGTHS_AFTER: Final = {_SLOT_INFO: 3, _SIZES: 2, _IDLE: 1, _MEMORY_USED: 1}
"""Operation code -> how many lengths follow. They tell nothing that is needed here."""

BEHIND, BESIDE = "behind", "beside"
_NEWER: Final = {b"aof-preamble": BEHIND, b"aof-base": BESIDE}
"""Fields that Redis writes into the copy at the beginning of an append-only file: before version 7.0, and since."""

_MEMBER, _MEMBER_DEADLINE = b"keydb-subexpire-key", b"keydb-subexpire-when"
"""Behind a key, KeyDB writes these two fields for each of its members that expires."""

_INDEXES_MODULE, _NO_INDEXES = "ft_index0", b"\x02\x00"
"""The data of this module type begin with the number of search indexes."""

_SHORT_STRING_BYTES: Final = 64
"""The first byte of a shorter string is its length."""

_LONG_LENGTH, _INTEGER, _COMPRESSED = 0x80, 0xC0, 0xC3
"""The lowest first bytes of a length from 16 KiB on, of an integer, and of a compressed string."""

_RUN_BYTES: Final = 8 * 1024
"""About how much `take_run` reads at a time."""

_date_at: Final = Struct("<q").unpack_from

_MODULE_CLASS_BYTES: Final = 4
_ARRAY, _ARRAY_STRINGS = 28, (0, 3)

_WITH_TEMPLATE: Final = {30: type_numbers.TEMPLATE_LISTPACK, 32: type_numbers.TEMPLATE_ARRAY}
"""The type of a hash that refers to a template -> its type once it contains the template."""


class Value(msgspec.Struct, frozen=True, gc=False):
    """Where a value is in the file.

    compressed: (start, end) of each compressed string in it.
    plain_bytes: its size without compression.
    reason: why raftkv cannot have this value, or empty.
    loss: what raftkv cannot have of it, or empty.
    lacks_template: whether it only has its type after `RdbFile.with_template`.
    """

    type_number: int
    start: int
    end: int
    compressed: list[tuple[int, int]]
    plain_bytes: int
    reason: str = ""
    loss: str = ""
    lacks_template: bool = False


class Key(msgspec.Struct, frozen=True, gc=False):
    """A key with its value.

    deadline_ms: the date at which it expires, or None.
    member_deadlines: member -> the date at which it expires, if these dates are no part of the value.
    is_protected: whether it is never evicted.
    """

    database: int
    name: bytes
    deadline_ms: int | None
    value: Value
    member_deadlines: dict[bytes, int] | None = None
    is_protected: bool = False


class Run(msgspec.Struct, gc=False):
    """Small keys of one type that stand side by side.

    deadlines_ms: position in `names` -> deadline, for keys that expire.
    size_bytes: about their size without compression.
    """

    names: list[bytes]
    contents: list[Any]
    deadlines_ms: dict[int, int]
    size_bytes: int


class RdbLibrary(NamedTuple):
    """A function library."""

    text: bytes


class RdbScript(NamedTuple):
    """A script that clients may call with EVALSHA. Redis saved scripts up to version 6."""

    text: bytes


class RdbCatalog(NamedTuple):
    """The catalog of a database, with the definitions of its search indexes. Only raftkv writes it."""

    database: int
    entries: CatalogEntries


class RdbIndexes:
    """Definitions of search indexes, which only the module that wrote them can read."""


class RdbCommand:
    """A command among the keys. A replica of Valkey has such a file after a forkless sync."""


class Unknown(NamedTuple):
    """A record that raftkv cannot read. Nobody can tell where it ends, and where the next record begins.

    name: of its key, or empty. title: what to call it in a message.
    """

    name: bytes
    title: str


Record = Key | RdbLibrary | RdbScript | RdbCatalog | RdbIndexes | RdbCommand | Unknown


def _catalog_in(field: bytes) -> RdbCatalog:
    try:
        return msgspec.msgpack.decode(field, type=RdbCatalog)
    except msgspec.DecodeError as error:
        raise Malformed(f"its index definitions cannot be read: {error}") from error


class RdbFile:
    """An open RDB file. Raises InvalidRequest if the file is no RDB file, or is damaged.

    registry: the data types of the cluster that gets the keys.
    data: the whole file. It behaves like bytes, but its parts are read from the disk when they are needed.
    frame_end: if the file is compressed, where the compressed part ends. `data` then has the unpacked bytes.
    at: where the next record begins.
    newer: where the commands are that came after this copy, if it begins an append-only file: BEHIND or BESIDE it.
        Known once the records are read.
    stream_database: the database for which the commands behind a copy are, until a SELECT comes. Known once the records
        are read. It is not 0 if the source is a replica itself: it passes on its master's commands as they are.
    """

    def __init__(self, path: str, registry: Registry = REGISTRY) -> None:
        self.path = path
        self.registry = registry
        self.stream_database = 0
        self.newer = ""
        self.at = _HEADER_BYTES
        self._templates: dict[int, tuple[int, int]] = {}
        """The ID of a template -> where the count of its names begins, and where the names end."""

        self._mapped = map_file(path)
        self.frame_end: int | None = None
        if is_compressed(self._mapped):
            with self._mapped as packed:
                self._mapped, self.frame_end = unpack_file(path, packed)
        self.data = cast(bytes, self._mapped)  # indices and slices of a mapping give the same as those of bytes
        header = _HEADER.fullmatch(self.data[:_HEADER_BYTES])
        if header is None or len(header[0]) < _HEADER_BYTES:
            raise no_redis_file(path, self.data)
        self.version = int(header[2])
        self._is_of_valkey = self.version >= type_numbers.VERSION_OF_VALKEY
        self._checked_bytes = 0
        """Where the RDB file ends, once `verify` has found a right checksum there. Such a file is not damaged."""

        self._record_at = self.at

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._mapped.close()

    @property
    def size_bytes(self) -> int:
        return len(self.data)

    @property
    def auxiliary_fields(self) -> dict[bytes, bytes]:
        """Those at the start of the file, by name."""
        fields, reader = {}, FieldReader(self.data, at=_HEADER_BYTES)
        with suppress(IndexError, Malformed):  # `verify` reports damage
            while reader.byte() == _AUXILIARY:
                name = reader.string()
                fields[name] = reader.string()
        return fields

    @property
    def used_bytes(self) -> int:
        """The memory that the server used when it wrote the file. 0: unknown."""
        return parse_integer(self.auxiliary_fields.get(b"used-mem", b"")) or 0

    @property
    def fingerprint(self) -> bytes:
        """Tells this file from other dumps: the start has the date, and the end the checksum."""
        return b"%d %b %b" % (self.size_bytes, self.data[:_FINGERPRINT_BYTES], self.data[-_FINGERPRINT_BYTES:])

    @property
    def written_by(self) -> Literal["raftkv", "valkey", "redis"]:
        """The server that the auxiliary fields name. Before version 9, Valkey writes the header of Redis."""
        names = self.auxiliary_fields
        if EXPORT_MARK in names:
            return "raftkv"
        return "valkey" if self._is_of_valkey or b"valkey-ver" in names else "redis"

    @property
    def length_form(self) -> LengthForm | None:
        """The form of listpacks that the file's server needs. None: it is raftkv, or has not named its version."""
        server = self.written_by
        version = re.match(rb"(\d{1,9})\.(\d{1,9})\.", self.auxiliary_fields.get(f"{server}-ver".encode(), b""))
        if server == "raftkv" or version is None:
            return None
        return "unpadded" if (int(version[1]), int(version[2])) >= UNPADDED_SINCE[server] else "padded"

    def verify(self, on_bytes: Callable[[int], object]) -> int:
        """Compare the checksum, and return where the RDB file ends. Raises InvalidRequest. `on_bytes` is called with
        the number of bytes that were read since the last call."""
        if self.frame_end is not None:  # the checksum of the frame was right
            if not self._is_sound(self.size_bytes, lambda _: None):
                raise self._damaged("its end is missing")
            on_bytes(self.frame_end)
            return self.frame_end
        if self.version < _CHECKSUM_SINCE or self._is_sound(self.size_bytes, on_bytes):
            return self.size_bytes
        if _MARK.fullmatch(self.data[-_MARK_BYTES:]) and self._is_sound(self.size_bytes - _MARK_BYTES, on_bytes):
            return self.size_bytes - _MARK_BYTES
        end = self.find_end()
        if not self._is_sound(end, lambda _: None):
            raise self._damaged("its checksum is wrong")
        return end

    def find_end(self) -> int:
        """Read all records, and return where they end: something may stand behind them. Raises InvalidRequest, also if
        there is a record that raftkv cannot read."""
        for record in self.records():
            if isinstance(record, Unknown):
                doubt = "" if self._checked_bytes else ", or the file is damaged"
                raise InvalidRequest(
                    f"{self.path} has a {record.title}: its server is newer than this raftkv or of another kind{doubt}."
                    f" To get its keys, {WITHOUT_COPY}"
                )
        end, self.at = self.at, _HEADER_BYTES
        if end > self.size_bytes:
            raise self._damaged("its end is missing")
        return end

    def _is_sound(self, size_bytes: int, on_bytes: Callable[[int], object]) -> bool:
        """Return whether the file ends after `size_bytes`, with the right checksum."""
        end = size_bytes - _CHECKSUM_BYTES
        if end <= _HEADER_BYTES or self.data[end - 1] != _END:
            return False
        told, checksum = int.from_bytes(self.data[end:size_bytes], "little"), 0
        if told == 0:
            return True
        for at in range(0, end, _CHECKED_BYTES):
            piece = self.data[at : min(at + _CHECKED_BYTES, end)]
            checksum = crc64(piece, checksum)
            on_bytes(len(piece))
        if checksum == told:
            self._checked_bytes = size_bytes
        return checksum == told

    def records(self) -> Iterator[Record]:
        """Yield everything that the file has. Raises InvalidRequest."""
        try:
            yield from self._records()
        except (IndexError, Malformed) as error:
            problem = str(error) if isinstance(error, Malformed) else "its end is missing"
            if not self._checked_bytes:
                where = f"near byte {self.at}, " if isinstance(error, Malformed) else ""
                raise self._damaged(where + problem) from error
            at = self._record_at
            yield Unknown(b"", f"record of the type {self.data[at]} in an unknown form (at byte {at})")

    def take_run(
        self,
        type_number: int,
        stop_before: Container[bytes | None],
        deadline_of: DeadlineOf = lambda _: None,
        decode: Callable[[bytes], Any] | None = None,
    ) -> Run:
        """Read some small keys of one type that follow the key which `records` has just yielded. `records` continues
        behind them, and reports any damage. For speed, no `Key` is built.

        type_number: a type whose value is stored as one string. decode: turns this string into the key's content.
        The run ends before a key for which `deadline_of` returns None, or for whose string `decode` raises Malformed.
        """
        data, at, size_bytes = self.data, self.at, 0
        names, contents, deadlines_ms = list[bytes](), list[Any](), dict[int, int]()
        with suppress(IndexError, Malformed, error):
            code = data[at]
            while size_bytes < _RUN_BYTES:
                deadline_ms = None
                if code == _EXPIRES_MS:
                    if (deadline_ms := deadline_of(_date_at(data, at + 1)[0])) is None:
                        break
                    code = data[at := at + 9]
                if code == _FREQUENCY:
                    code = data[at := at + 2]
                elif code == _IDLE:
                    code = data[at := length_at(data, at + 1)[1]]
                if code != type_number:
                    break
                name, at = _small_string_at(data, at + 1)
                text, at = _small_string_at(data, at)
                if name in stop_before or (code := data[at]) == _AUXILIARY:  # such a field may belong to this key
                    break
                contents.append(text if decode is None else decode(text))
                if deadline_ms is not None:
                    deadlines_ms[len(names)] = deadline_ms
                names.append(name)
                size_bytes += 1 + len(name) + len(text)
                self.at = at
        return Run(names, contents, deadlines_ms, size_bytes)

    def _records(self) -> Iterator[Record]:
        data, database, deadline_ms, is_protected = self.data, 0, None, False
        while True:
            code = data[self.at]
            if code == _END:
                self.at += 1 + (_CHECKSUM_BYTES if self.version >= _CHECKSUM_SINCE else 0)
                if self.at < self._checked_bytes:
                    raise Malformed("the records end before the file")
                return
            self._record_at = self.at
            self.at += 1
            if code == NO_EVICT and not self._is_of_valkey:
                is_protected = True
            elif code < _TEMPLATE and code != _MEMORY_USED:
                record = self._key(code, database, deadline_ms, is_protected)
                yield record
                if isinstance(record, Unknown):
                    return
                deadline_ms, is_protected = None, False
            elif code == _EXPIRES_MS:
                deadline_ms = int.from_bytes(self._take(8), "little", signed=True)
            elif code == _EXPIRES_S:
                deadline_ms = int.from_bytes(self._take(4), "little", signed=True) * 1000
            elif code == _DATABASE:
                database, self.at = length_at(data, self.at)
            elif code in _LENGTHS_AFTER:
                for _ in range(_LENGTHS_AFTER[code]):
                    self.at = length_at(data, self.at)[1]
            elif code == _FREQUENCY:
                self.at += 1
            elif code == _AUXILIARY:
                name, self.at = string_at(data, self.at)
                content, self.at = string_at(data, self.at)
                if name == b"lua":
                    yield RdbScript(content)
                elif name == CATALOG_MARK:
                    yield _catalog_in(content)
                elif name == b"repl-stream-db":
                    self.stream_database = parse_integer(content) or 0
                elif name in _NEWER and content == b"1":
                    self.newer = _NEWER[name]
            elif code == _FUNCTION:
                text, self.at = string_at(data, self.at)
                yield RdbLibrary(text)
            elif code == _MODULE_DATA:
                walk = ValueWalk(data, self.at)
                module = module_name(walk.length())
                walk.skip_lengths(2)
                if module == _INDEXES_MODULE and data[walk.at : walk.at + 2] != _NO_INDEXES:
                    yield RdbIndexes()
                walk.skip_module_fields()
                self.at = walk.at
            elif code == _INLINE_COMMAND and self._is_of_valkey:
                self._skip_command()
                yield RdbCommand()
            elif code == _TEMPLATE:
                walk = ValueWalk(data, self.at)
                template_id, start = walk.length(), walk.at
                walk.skip_strings(walk.length())
                self._templates[template_id], self.at = (start, walk.at), walk.at
            elif code == _SLOT_IMPORT and self._is_of_valkey:
                walk = ValueWalk(data, string_at(data, self.at)[1])
                walk.skip_lengths(2 * walk.length())
                self.at = walk.at
            elif code == _KEY_METADATA:
                walk = ValueWalk(data, self.at)
                for _ in range(walk.length()):
                    walk.at += _MODULE_CLASS_BYTES
                    walk.skip_module_fields()
                self.at = walk.at
            else:
                raise Malformed(f"a record has the unknown kind {code}")

    def _key(self, code: int, database: int, deadline_ms: int | None, is_protected: bool) -> Key | Unknown:
        """Read the rest of a record that begins with the type of a value."""
        data = self.data
        name, start = string_at(data, self.at)
        value: Value | None
        if code == type_numbers.STRING and (length := data[start]) < _SHORT_STRING_BYTES:  # hot, and needs no walk
            value = Value(code, start, start + 1 + length, [], 1 + length)
        elif (value := self._value(type_numbers.meant(code, self.version), start)) is None:
            return Unknown(name, f"value of the unknown type {code}")
        next_code = data[value.end]  # raises IndexError if the value is cut off
        self.at = value.end
        member_deadlines = self._member_deadlines() if next_code == _AUXILIARY else None
        return Key(database, name, deadline_ms, value, member_deadlines, is_protected)

    def _value(self, type_number: int, start: int) -> Value | None:
        """Find the end of the value at `start`. None: the type is not known."""
        walk, reason = ValueWalk(self.data, start), ""
        if type_number == type_numbers.MODULE and not self.registry.module_rdb.knows(length_at(self.data, start)[0]):
            reason = f"value of the module type {module_name(walk.length())}"
            walk.skip_module_fields()
        elif (form := self.registry.rdb_forms.get(type_number)) is not None:
            form.skip(walk)
        elif type_number == _ARRAY:
            reason = "value of the type array"
            _skip_array(walk)
        elif type_number == type_numbers.PATH_HASH:
            reason = "value of the type path hash"
            _skip_path_hash(walk)
        elif type_number in _WITH_TEMPLATE:
            return self._without_template(_WITH_TEMPLATE[type_number], walk)
        else:
            return None
        plain_bytes = walk.at - start + walk.saved_bytes
        return Value(type_number, start, walk.at, walk.compressed, plain_bytes, reason, walk.loss)

    def _without_template(self, type_number: int, walk: ValueWalk) -> Value:
        """Find the end of a hash that refers to a template."""
        start, count = walk.at, 1
        if type_number == type_numbers.TEMPLATE_ARRAY:
            count, _ = length_at(self.data, self._template(walk.length())[0])
        walk.skip_strings(count)
        return Value(type_number, start, walk.at, [], walk.at - start, lacks_template=True)

    def with_template(self, key: Key) -> tuple[bytes, Key]:
        """Return a key whose value includes its template, and the bytes that have this value. Raises Malformed."""
        number, reader = key.value.type_number, FieldReader(self.data, at=key.value.start)
        template_id: int | None
        if number == type_numbers.TEMPLATE_ARRAY:
            template_id, start = reader.length(), reader.at
        else:
            template_id, start = parse_integer(b"".join(reader.members(listpack.unpack)[:1])), key.value.start
        names_start, names_end = self._template(template_id)
        data = bytes((COUNTED_NAMES,)) + self.data[names_start:names_end] + self.data[start : key.value.end]
        walk = ValueWalk(data, 0)
        self.registry.rdb_forms[number].skip(walk)
        value = Value(number, 0, len(data), walk.compressed, len(data) + walk.saved_bytes)
        return data, msgspec.structs.replace(key, value=value)

    def _template(self, template_id: int | None) -> tuple[int, int]:
        if template_id is None or template_id not in self._templates:
            raise Malformed("the template of a hash is missing")
        return self._templates[template_id]

    def _skip_command(self) -> None:
        try:
            self.at = end_of_command(self.data, self.at) or self.size_bytes
        except ValueError as error:
            raise Malformed("a command is not in the form of the protocol") from error

    def _member_deadlines(self) -> dict[bytes, int]:
        """Read the fields of KeyDB that stand at `at`."""
        found, reader = {}, FieldReader(self.data, at=self.at)
        while reader.byte() == _AUXILIARY and reader.string() == _MEMBER:
            member = reader.string()
            is_complete = reader.byte() == _AUXILIARY and reader.string() == _MEMBER_DEADLINE
            if not is_complete or (date_ms := parse_integer(reader.string())) is None:
                raise Malformed("the time to live of a member is missing")
            found[member], self.at = date_ms, reader.at
        return found

    def _take(self, count: int) -> bytes:
        self.at += count
        return self.data[self.at - count : self.at]

    def _damaged(self, problem: str) -> InvalidRequest:
        return damaged_file(self.path, problem)


def _small_string_at(data: bytes, at: int) -> tuple[bytes, int]:
    """Like `string_at`, but raises Malformed from 16 KiB on. The string may be cut off by the end of the file."""
    head = data[at]
    if head < _SHORT_STRING_BYTES:
        return data[at + 1 : (end := at + 1 + head)], end
    if head < _LONG_LENGTH:
        length, at = length_at(data, at)
        return data[at : at + length], at + length
    if head < _INTEGER or (head == _COMPRESSED and data[length_at(data, at + 1)[1]] >= _LONG_LENGTH):
        raise Malformed("no small string")
    return string_at(data, at)


def _skip_path_hash(walk: ValueWalk) -> None:
    """Skip the paths, each with the fields and values of a hash."""
    for _ in range(walk.length()):
        walk.skip_strings(1)
        walk.skip_strings(2 * walk.length())


def _skip_array(walk: ValueWalk) -> None:
    """Skip the elements, each with its place and form. Before them is the place of the last insertion, if any."""
    count = walk.length()
    walk.skip_lengths(walk.length())
    for _ in range(count):
        walk.skip_lengths(1)
        form = walk.length()
        if form in _ARRAY_STRINGS:
            walk.skip_strings(1)
        else:
            walk.at += DOUBLE_BYTES  # an integer or a double
