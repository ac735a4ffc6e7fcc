"""Write the state of the Redis machine as slices of bytes, while commands go on changing it.

All slices together are the state at the first call of `next`. This works in four steps:

1. The first `next` calls `Database.begin_snapshot`, which takes the same short time for any number of keys. From now
on, the first change of a key saves its old contents in `old_contents`.
2. The next slices are empty. They only list the keys. Meanwhile these do not change (overlay.py, tables.py).
3. The snapshot goes through the listed keys. If a key is in `old_contents`, its old value is taken from there.
Otherwise the key has not changed, and its value is taken from the database.
4. At the end, or when the generator is closed, the databases stop saving old contents.

The snapshot follows the contents of a database and not its number. So SWAPDB and FLUSHALL need no extra work.
SLICE_LISTED_MAX, SLICE_KEYS_MAX and SLICE_BYTES_MAX limit the work for one slice.

Memory is freed on the way, so that the last slice does not have to free everything at once. This is true for old
contents that are written out, and for databases that were flushed. The list of keys is kept as packed bytes. Otherwise
the garbage collector would walk through it, which takes 12 ms for a million keys. If a key changes after it was written
out, its old value is saved for nothing. To avoid this, the snapshot would need an order of keys. So it keeps at most
one old value for each key that changes in the meantime.

A type of values must provide the methods of `Collection` in values.py: `frozen_copy` for a write that comes before the
key's slice, `__len__` to fill the slices, and `pieces` and `from_pieces`. Its codec reads them (types/codec.py).
Long collections and long strings are spread over several slices.

Some members may hold a long string as bytes while others hold it as a rope (rope.py). The pieces in the snapshot are
the same. A piece of zeros is written as an empty one. So a string of 512 MB with one byte in it takes little room in a
snapshot, and little memory after it is restored.

Scripts and function libraries come before the keys. A snapshot without any has no record of them, as in older versions.
The same holds for `StreamSetting` while it has its default, for empty catalogs, for subscriber counts, and for the
names of protected keys.

A slice is MessagePack: a list of records. Each record is an array that starts with its tag. The first record is a
`SnapshotHead`, and the last one is a `SnapshotEnd`. The order of the keys has no meaning. There is no checksum;
the code that stores the snapshot adds one.

Three things are not in a snapshot:

- The key index. SCAN uses the order of a hash of the keys, so cursors also work on a restored member.
- The order of the deadlines, which follows from them.
- The random generator for reads, which differs between members anyway.

KEYS replies in the order of the dict, which may differ between members.
"""

from collections.abc import Callable, Generator, Iterable, Iterator, MutableMapping
from contextlib import closing
from itertools import chain, islice
from typing import Final

import msgspec

from raftkv.errors import BrokenInvariant, ConfigError, StorageCorrupt
from raftkv.machine.digests import hash_number, new_hash, part_hash
from raftkv.machine.subscribers import NameKind, SubscriberUpdate
from raftkv.redis.engine.catalog import EMPTY_CATALOG, Catalog, CatalogEntries
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.deadlines import Dates
from raftkv.redis.engine.deliveries import Delivery
from raftkv.redis.engine.extension_settings import ExtensionSettings
from raftkv.redis.engine.notifier import StreamSetting
from raftkv.redis.engine.script_store import FIRST_STEPS_MAX, StoredScript
from raftkv.redis.engine.tables import grown
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Packed, Stored, type_name
from raftkv.redis.engine.watches import WatchEntry
from raftkv.redis.types.expiring import Expiring
from raftkv.redis.types.registry import Registry
from raftkv.redis.types.set.value import Set
from raftkv.redis.types.string.codec import pieces_of_string
from raftkv.redis.types.string.rope import ROPE_BYTES_MIN, Rope, String

FORMAT: Final = 2
"""Format 1 had no empty pieces of strings. It can still be read."""

SLICE_LISTED_MAX: Final = 2048
"""How many keys one slice lists: a tenth of a millisecond of work, or up to 2 ms if the memory is not in the
processor's cache."""

SLICE_KEYS_MAX: Final = 512
"""How many keys and members one slice has: about half a millisecond of work if the memory is not in the processor's
cache. A write usually waits for two or three slices. The median write during a snapshot takes 2.9 ms. With 1,024 keys
it would take 4.3 ms, and the whole snapshot only a tenth less."""

SLICE_BYTES_MAX: Final = 256 * 1024
"""A slice ends after the value with which it grows beyond this size."""

DIGEST_MEMBERS_MAX: Final = 512
"""How many keys and members make one part of a digest: less than a millisecond of work."""


STRING_PIECES_MAX: Final = 16
"""How many pieces of a string are in one slice. Pieces of zeros take no room, but they must be compared with zeros:
half a millisecond of work."""


class SnapshotHead(msgspec.Struct, array_like=True, tag="head"):
    """The first record. `databases`: how many there are. This is also the number of the hidden one."""

    format: int
    log_time_ms: int
    databases: int
    thresholds: Thresholds = Thresholds()
    watch_version: int = 0


class WatchedKeys(msgspec.Struct, array_like=True, tag="watched"):
    """Watched keys, in the order of their tables."""

    entries: list[WatchEntry]


class ShortStrings(msgspec.Struct, array_like=True, tag="strings"):
    """Short strings of one database. `deadlines_ms`: position in `names` -> deadline, for keys that expire."""

    database: int
    names: list[bytes]
    values: list[bytes]
    deadlines_ms: dict[int, int]


class ValuePieces(msgspec.Struct, array_like=True, tag="pieces", gc=False):
    """A value of any type, or a part of it. If `more` is true, a later record continues the same value."""

    database: int
    name: bytes
    type_name: str
    deadline_ms: int | None
    content: list[bytes]
    more: bool


class Scripts(msgspec.Struct, array_like=True, tag="scripts"):
    """Scripts and function libraries, and the limit of their steps. Members with version 1 of the machine cannot
    read this record. So a snapshot has it only if there is something to tell, which is impossible in that version."""

    steps_max: int
    scripts: list[StoredScript]


class ScriptTime(msgspec.Struct, array_like=True, tag="script time"):
    """The record of `Keyspace.script_time_us`. It is left out if that is 0, as it is before SCRIPT_TIME_SINCE."""

    time_us: int


class StoredSubscribers(msgspec.Struct, array_like=True, tag="subscribers"):
    """A part of `Keyspace.subscribers`, in its order. That table is empty before SUBSCRIBER_COUNTS_SINCE."""

    kind: NameKind
    counts: dict[bytes, int]


class StoredCatalog(msgspec.Struct, array_like=True, tag="catalog"):
    database: int
    entries: CatalogEntries


class ProtectedKeys(msgspec.Struct, array_like=True, tag="protected"):
    """A part of `Database.protected`, which is empty before PROTECTED_KEYS_SINCE."""

    database: int
    names: list[bytes]


class SnapshotEnd(msgspec.Struct, array_like=True, tag="end"):
    """The last record. `keys`: how many keys the snapshot has."""

    keys: int


Record = (
    SnapshotHead
    | StreamSetting
    | ExtensionSettings
    | WatchedKeys
    | Delivery
    | Scripts
    | ScriptTime
    | Dates
    | StoredSubscribers
    | StoredCatalog
    | ProtectedKeys
    | ShortStrings
    | ValuePieces
    | SnapshotEnd
)
_encode: Final = msgspec.msgpack.Encoder().encode
_NOTHING: Final = _encode([])
_unpack_names: Final = msgspec.msgpack.Decoder(list[bytes]).decode
_decode: Final = msgspec.msgpack.Decoder(list[Record]).decode


class _SourceDatabase:
    """One database as it was at the start of the snapshot.

    values, expires: the live dicts. If a key is in `old_contents`, its value there counts, and not the one in these
        dicts.
    names: the keys that are listed but not written out yet. Each item is a packed list of at most SLICE_KEYS_MAX keys.
    """

    def __init__(self, keyspace: Keyspace, number: int) -> None:
        database = keyspace.with_hidden[number]
        self.number = number
        self.names: list[bytes] = []
        self.expires = database.expires
        self.values, self.keys, self.old_contents = database.begin_snapshot()
        self.keyspace = keyspace

    def owner(self) -> Database | None:
        """Return the database that has these contents now, or None if they were flushed."""
        databases = self.keyspace.with_hidden
        likely = databases[self.number]  # SWAPDB is rare, and there may be 10,000 databases
        return next((each for each in chain([likely], databases) if each.old_contents is self.old_contents), None)

    def take_names(self) -> Iterator[bytes]:
        # Start with the last ones. Memory that is freed from its end shrinks little by little, and not by 75 MB at the
        # end.
        return chain.from_iterable(_unpack_names(self.names.pop()) for _ in range(len(self.names)))


def slices_of(keyspace: Keyspace) -> Iterator[bytes]:
    """Yield the slices of a snapshot of the state at the first `next`. Only one snapshot or digest at a time can read a
    keyspace."""
    head, keys = (
        _encode([_head(keyspace), *_optional_records(keyspace)]),
        sum(len(database.values) for database in keyspace.with_hidden),
    )
    watched, scripts = keyspace.watches.entries(), _ScriptTexts(keyspace)
    catalogs = catalog_records(keyspace)
    deliveries = _delivery_records(keyspace)
    subscribers = subscriber_records(keyspace)
    protected = _protected_records(keyspace)
    with closing(_walk(keyspace, _slices_of, _NOTHING)) as walk:
        next(walk)
        yield head
        yield from map(_encode, _watched_records(watched))
        yield from map(_encode, scripts.records())
        yield from map(_encode, deliveries)
        yield from (_encode([record]) for record in chain(catalogs, subscribers, protected))
        yield from walk
    yield _encode([SnapshotEnd(keys)])


def digests_of(keyspace: Keyspace) -> Iterator[int]:
    """Yield numbers whose sum stands for the state at the first `next` (`StateMachine.digests`)."""
    head = sum(part_hash(_encode(record)) for record in (_head(keyspace), *_optional_records(keyspace)))
    watched, scripts = keyspace.watches.entries(), _ScriptTexts(keyspace)
    catalogs = catalog_records(keyspace)
    deliveries = _delivery_records(keyspace)
    subscribers = subscriber_records(keyspace)
    protected = _protected_records(keyspace)
    with closing(_walk(keyspace, _digests_of, 0)) as walk:
        next(walk)
        yield head
        yield from (part_hash(_encode(records)) for records in _watched_records(watched))
        yield from (part_hash(_encode(records)) for records in scripts.records())
        yield from (part_hash(_encode(records)) for records in deliveries)
        yield from (part_hash(_encode(record)) for record in chain(catalogs, subscribers))
        yield from (sum(part_hash(_encode((each.database, name))) for name in each.names) for each in protected)
        yield from walk


def _head(keyspace: Keyspace) -> SnapshotHead:
    return SnapshotHead(
        FORMAT, keyspace.log_time_ms, len(keyspace.databases), keyspace.configured_thresholds, keyspace.watches.version
    )


def _optional_records(keyspace: Keyspace) -> list[Record]:
    records: list[Record] = [] if keyspace.stream_setting == StreamSetting() else [keyspace.stream_setting]
    if keyspace.extension_settings:
        records.append(ExtensionSettings(keyspace.extension_settings))
    if keyspace.script_time_us:
        records.append(ScriptTime(keyspace.script_time_us))
    if keyspace.dates != Dates():  # never before ABSOLUTE_DEADLINES_SINCE
        records.append(keyspace.dates)
    return records


def catalog_records(keyspace: Keyspace) -> list[StoredCatalog]:
    return [StoredCatalog(each.number, each.catalog.entries) for each in keyspace.with_hidden if each.catalog.entries]


def subscriber_records(keyspace: Keyspace) -> Iterator[StoredSubscribers]:
    """Return the records of the table as it is at this call."""
    copies = [iter(counts.copy().items()) for counts in keyspace.subscribers.of]

    def records() -> Iterator[StoredSubscribers]:
        for kind in NameKind:
            while counts := dict(islice(copies[kind], SLICE_KEYS_MAX)):
                yield StoredSubscribers(kind, counts)

    return records()


def _protected_records(keyspace: Keyspace) -> Iterator[ProtectedKeys]:
    """Return the records of the protected keys as they are at this call. Their order differs between members."""
    copies = [(each.number, keyspace.frozen_copy(each.protected)) for each in keyspace.with_hidden if each.protected]

    def records() -> Iterator[ProtectedKeys]:
        while copies:
            number, protected = copies.pop()
            names, size = list[bytes](), 0
            for name in protected.members:
                if len(names) >= SLICE_KEYS_MAX or size >= SLICE_BYTES_MAX:
                    yield ProtectedKeys(number, names)
                    names, size = [], 0
                names.append(name)
                size += len(name)
            yield ProtectedKeys(number, names)

    return records()


def _watched_records(entries: list[WatchEntry]) -> Iterator[list[WatchedKeys]]:
    for at in range(0, len(entries), SLICE_KEYS_MAX):
        yield [WatchedKeys(entries[at : at + SLICE_KEYS_MAX])]


def _delivery_records(keyspace: Keyspace) -> list[list[Delivery]]:
    records = keyspace.deliveries.records()
    return [records[at : at + SLICE_KEYS_MAX] for at in range(0, len(records), SLICE_KEYS_MAX)]


class _ScriptTexts:
    """The scripts at the start of a snapshot. The texts never change, so a list of them is enough."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._steps_max = keyspace.scripts.stored_steps_max
        self._stored = list(keyspace.scripts.stored())

    def records(self) -> Iterator[list[Scripts]]:
        """Yield one record for each slice, each with at most SLICE_BYTES_MAX and one script."""
        scripts: list[StoredScript] = []
        size = 0
        for script in self._stored:
            scripts.append(script)
            size += len(script.text)
            if size >= SLICE_BYTES_MAX or len(scripts) >= SLICE_KEYS_MAX:
                yield [Scripts(self._steps_max, scripts)]
                scripts, size = [], 0
        if scripts or (self._steps_max != FIRST_STEPS_MAX and not self._stored):
            yield [Scripts(self._steps_max, scripts)]


def _walk[T](keyspace: Keyspace, parts_of: Callable[[_SourceDatabase], Iterator[T]], nothing: T) -> Generator[T]:
    """Read the state as of the first `next`: begin to save old contents, list the keys, and then yield the parts of
    each database. After a piece of work that has no result, yield `nothing`."""
    if any(database.old_contents is not None for database in keyspace.with_hidden):
        raise BrokenInvariant("a snapshot is under way already; close it before the next one begins")
    sources = [_SourceDatabase(keyspace, number) for number in range(len(keyspace.with_hidden))]
    try:
        yield nothing
        for _ in _list_keys(sources):
            yield nothing
        for each in sources:
            yield from parts_of(each)
            for _ in _free_old_contents(each):
                yield nothing
    finally:
        for database in keyspace.with_hidden:
            if database.old_contents is not None:
                database.end_snapshot()
        keyspace.merge()


def _list_keys(sources: list[_SourceDatabase]) -> Iterator[None]:
    """List all keys. Yield after each SLICE_LISTED_MAX keys, so that other work can come in between."""
    room = SLICE_LISTED_MAX
    for each in sources:
        names, each.keys = iter(each.keys), ()
        while listed := list(islice(names, min(room, SLICE_KEYS_MAX))):
            each.names.append(_encode(listed))
            room -= len(listed)
            if room == 0:
                yield
                room = SLICE_LISTED_MAX
        if owner := each.owner():
            owner.end_key_listing()


def _free_old_contents(source: _SourceDatabase) -> Iterator[None]:
    """Free the old contents of one database, some at a time."""
    if owner := source.owner():
        owner.end_snapshot()
    for left in (source.old_contents.values, source.old_contents.deadlines):
        while type(left) is dict and len(left) > SLICE_KEYS_MAX:  # a table sees to that itself
            for _ in range(SLICE_KEYS_MAX):
                left.popitem()
            yield
    source.old_contents.values, source.old_contents.deadlines = {}, {}


def _slices_of(source: _SourceDatabase) -> Iterator[bytes]:
    """Yield the slices of one database. This is hot: the loop runs once for each key, between two turns of the
    server."""
    number, old_values = source.number, source.old_contents.values
    strings, records = ShortStrings(number, [], [], {}), list[Record]()
    members = size = 0
    take: Callable[[bytes], Stored] = source.values.__getitem__
    take_deadline: Callable[[bytes, None], int | None] = source.expires.get
    for name in source.take_names():
        if name in old_values:
            value, deadline_ms = source.old_contents.take(name)
        else:
            value, deadline_ms = take(name), take_deadline(name, None)
        if type(value) is bytes and len(value) < ROPE_BYTES_MIN:
            if deadline_ms is not None:
                strings.deadlines_ms[len(strings.names)] = deadline_ms
            strings.names.append(name)
            strings.values.append(value)
            members += 1
            size += len(name) + len(value)
        elif isinstance(value, Packed) and len(content := value.pieces()) < SLICE_KEYS_MAX:
            # This is the only record that `_pieces` would yield, in half the time.
            records.append(ValuePieces(number, name, value.type_name, deadline_ms, content, more=False))
            members += 1 + len(content)
            size += sum(map(len, content))
        elif value is not None:
            for record in _pieces(source, name, value, deadline_ms):
                if record.more:
                    yield _encode([record])
                    size = SLICE_BYTES_MAX  # an export holds the value until its last record, so that must not wait
                else:
                    records.append(record)
                    members += 1 + len(record.content)
                    size += sum(map(len, record.content))
        if members >= SLICE_KEYS_MAX or size >= SLICE_BYTES_MAX:
            yield _encode([strings, *records])
            strings, records, members, size = ShortStrings(number, [], [], {}), [], 0, 0
            if source.owner() is None:
                take, take_deadline = source.values.pop, source.expires.pop
    if members:
        yield _encode([strings, *records])


def _digests_of(source: _SourceDatabase) -> Iterator[int]:
    """Yield numbers whose sum stands for one database. Each value is hashed in the form of its snapshot records, which
    are small and equal on all members."""
    number, old_values = source.number, source.old_contents.values
    total = members = size = 0
    take: Callable[[bytes], Stored] = source.values.__getitem__
    take_deadline: Callable[[bytes, None], int | None] = source.expires.get
    for name in source.take_names():
        if name in old_values:
            value, deadline_ms = source.old_contents.take(name)
        else:
            value, deadline_ms = take(name), take_deadline(name, None)
        if type(value) is bytes and len(value) < ROPE_BYTES_MIN:
            total += part_hash(_encode((number, name, deadline_ms, value)))
            members += 1
            size += len(value)
        elif value is not None:
            digest = new_hash()
            for record in _pieces(source, name, value, deadline_ms):
                digest.update(_encode(record))
                if record.more:
                    yield 0
                else:
                    members += 1 + len(record.content)
                    size += sum(map(len, record.content))
            total += hash_number(digest)
        if members >= DIGEST_MEMBERS_MAX or size >= SLICE_BYTES_MAX:
            yield total
            total = members = size = 0
            if source.owner() is None:
                take, take_deadline = source.values.pop, source.expires.pop
    if members:
        yield total


def _pieces(source: _SourceDatabase, name: bytes, value: Stored, deadline_ms: int | None) -> Iterator[ValuePieces]:
    """Yield the records of one value. Each has at most the content of one slice. The last one has `more=False`, and may
    be empty."""
    pieces_max = SLICE_KEYS_MAX
    if isinstance(value, String):
        pieces: Iterable[bytes] = pieces_of_string(value.copy() if isinstance(value, Rope) else value)
        pieces_max = STRING_PIECES_MAX
    elif isinstance(value, Packed) or name in source.old_contents.values:
        pieces = value.pieces()
    else:
        # Even a collection with few members may need several slices, because its members may be long. Writes may come
        # between these slices. They would mix old and new members, or break the iteration. So read a copy.
        source.old_contents.values[name] = None
        if len(value) > SLICE_KEYS_MAX:
            value = source.keyspace.frozen_copy(value)
            pieces = value.pieces()
        else:
            pieces = list(value.pieces())
    content: list[bytes] = []
    size = 0
    for piece in pieces:
        content.append(piece)
        size += len(piece)
        if len(content) >= pieces_max or size >= SLICE_BYTES_MAX:
            yield ValuePieces(source.number, name, type_name(value), deadline_ms, content, more=True)
            content, size = [], 0
    yield ValuePieces(source.number, name, type_name(value), deadline_ms, content, more=False)


def records_in(slice_: bytes) -> list[Record]:
    """Return the records of a slice. Raises StorageCorrupt."""
    try:
        return _decode(slice_)
    except msgspec.DecodeError as error:
        raise StorageCorrupt(f"the snapshot cannot be read: {error}") from error


def keyspace_from(slices: Iterator[bytes], databases: int, registry: Registry) -> Keyspace:
    """Return a new keyspace with the state of a snapshot.

    Raises StorageCorrupt if the snapshot is incomplete or has an unknown format. Raises ConfigError if it was made with
    another number of databases.
    """
    keyspace = Keyspace(databases, registry)
    reader = _Reader(keyspace)
    for slice_ in slices:
        try:
            for record in records_in(slice_):
                reader.take(record)
        except (IndexError, ValueError) as error:
            raise StorageCorrupt(f"the snapshot cannot be read: {error}") from error
    reader.finish()
    return keyspace


class _Reader:
    """Collects the records of a snapshot, and puts their contents into the keyspace at the end."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._space = keyspace
        self._values: list[MutableMapping[bytes, Stored]] = [{} for _ in keyspace.with_hidden]
        self._expires: list[MutableMapping[bytes, int]] = [{} for _ in keyspace.with_hidden]
        self._expiring: list[list[bytes]] = [[] for _ in keyspace.with_hidden]
        """For each database: the keys whose fields have deadlines."""

        self._catalogs = [EMPTY_CATALOG for _ in keyspace.with_hidden]
        self._protected = [Set(is_compact=False) for _ in keyspace.with_hidden]
        self._watched: list[WatchEntry] = []
        self._deliveries: list[Delivery] = []
        self._unfinished: dict[tuple[int, bytes], list[bytes]] = {}
        self._head: SnapshotHead | None = None
        self._end: SnapshotEnd | None = None

    def take(self, record: Record) -> None:
        if isinstance(record, SnapshotHead):
            self._take_head(record)
        elif self._head is None or self._end is not None:
            raise StorageCorrupt("the snapshot's slices are in the wrong order")
        elif isinstance(record, ValuePieces):
            self._take_pieces(record)
        elif isinstance(record, StreamSetting):
            self._space.stream_setting = record
        elif isinstance(record, ExtensionSettings):
            self._space.extension_settings = record.values
        elif isinstance(record, Dates):
            self._space.dates = record
        elif isinstance(record, ScriptTime):
            self._space.script_time_us = record.time_us
        elif isinstance(record, StoredSubscribers):
            self._space.subscribers.update(SubscriberUpdate(record.kind, record.counts, []))
        elif isinstance(record, WatchedKeys):
            self._watched += record.entries
        elif isinstance(record, Delivery):
            self._deliveries.append(record)
        elif isinstance(record, Scripts):
            self._space.scripts.restore_steps_max(record.steps_max)
            for script in record.scripts:
                self._space.scripts.restore(script)
        elif isinstance(record, StoredCatalog):
            self._catalogs[record.database] = Catalog(record.entries)
        elif isinstance(record, ProtectedKeys):
            self._protected[record.database].put_all(record.names)
        elif isinstance(record, ShortStrings):
            self._take_strings(record)
            self._grow(record.database)
        else:
            self._end = record

    def finish(self) -> None:
        """Check that the snapshot is complete, and fill the keyspace."""
        keys = sum(map(len, self._values))
        if self._head is None or self._end is None or self._end.keys != keys or self._unfinished:
            told = "its end is missing" if self._end is None else f"{self._end.keys} announced"
            raise StorageCorrupt(f"the snapshot is incomplete: {keys} keys, {told}")
        self._space.watches.load(self._head.watch_version, self._watched)
        for number, database in enumerate(self._space.with_hidden):
            database.load(self._values[number], self._expires[number], self._expiring[number])
            database.catalog, database.protected = self._catalogs[number], self._protected[number]
        for delivery in self._deliveries:  # last, because `Database.load` counts as a purge
            self._space.deliveries.add(delivery)

    def _grow(self, number: int) -> None:
        self._values[number] = grown(self._values[number], copies_strings=True)
        self._expires[number] = grown(self._expires[number])

    def _take_head(self, head: SnapshotHead) -> None:
        if not 1 <= head.format <= FORMAT:
            raise StorageCorrupt(f"the snapshot's format is {head.format}; this version of raftkv reads 1 to {FORMAT}")
        databases = len(self._space.databases)
        if head.databases != databases:
            reason = f"the snapshot was made with {head.databases}; all members must agree"
            raise ConfigError("settings", "redis.databases", databases, reason)
        self._head = head
        self._space.log_time_ms = self._space.clock_ms = head.log_time_ms
        self._space.configure_thresholds(head.thresholds)

    def _take_strings(self, record: ShortStrings) -> None:
        self._values[record.database].update(zip(record.names, record.values, strict=True))
        deadlines = record.deadlines_ms.items()
        self._expires[record.database].update((record.names[at], deadline_ms) for at, deadline_ms in deadlines)

    def _take_pieces(self, record: ValuePieces) -> None:
        """Load a value once its last record has arrived. Most values have only one."""
        number, name, pieces = record.database, record.name, record.content
        if record.more or self._unfinished:
            pieces = self._unfinished.setdefault((number, name), [])
            pieces += record.content
            if record.more:
                return
            del self._unfinished[number, name]
        value = self._space.registry.type_named(record.type_name).codec.decode_stored(pieces)
        if isinstance(value, Expiring):
            self._expiring[number].append(name)
        self._values[number][name] = value
        if record.deadline_ms is not None:
            self._expires[number][name] = record.deadline_ms
        if record.deadline_ms is not None or type(self._values[number]) is dict:
            self._grow(number)
