"""Direct access to the keyspace of a private member, which spares its small keys the way through the log.

This is safe only for the first import of raftkv-server. Its member is alone, has no other clients, and is never
restarted: only its last snapshot is kept. A snapshot that began before a direct change must not serve as the last one,
so a log entry has to follow (`Carrier.finish`).

The importer decodes each value with the reader of RESTORE, and sends the pieces that a snapshot would have. Nothing is
refused here. A value that is large, unusual or malformed goes through the log, where it gets its error.
"""

from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

import msgspec

from raftkv.commands.numbers import INT64_MAX
from raftkv.import_export.deadlines import SLEEP_MS, Sleep
from raftkv.import_export.rdb_file import Key, RdbFile, Run
from raftkv.import_export.values import PART_BYTES
from raftkv.redis.engine.catalog import Catalog, CatalogEntries
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.deadlines import date_of
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Collection, Stored
from raftkv.redis.rdb import Malformed, type_numbers
from raftkv.redis.rdb.fields import FieldReader, string_at
from raftkv.redis.rdb.payload import read_value
from raftkv.redis.types.codec import ValueChunk
from raftkv.redis.types.expiring import Expiring
from raftkv.redis.types.hash.rdb import pieces_of_listpack
from raftkv.redis.types.stream.value import Stream

BATCH_KEYS_MAX: Final = 4000
BATCH_BYTES_MAX: Final = 256 * 1024
WOKEN_KEYS_MAX: Final = 10_000
"""A request takes the member some milliseconds. It answers the questions about its memory in between."""

Content = bytes | list[bytes]
"""A string, or the pieces of a collection."""


class ValueReader:
    """Decodes the small values of a file. thresholds: those of the member."""

    def __init__(self, file: RdbFile, thresholds: Thresholds) -> None:
        self._registry, self._thresholds = file.registry, thresholds
        unconverted = {number for number, form in file.registry.rdb_forms.items() if form.convert is None}
        # A module's value needs an active extension.
        self._type_numbers = unconverted - {type_numbers.MODULE}
        self.decoders: dict[int, Callable[[bytes], Content] | None] = {
            type_numbers.STRING: None,
            type_numbers.HASH_LISTPACK: partial(pieces_of_listpack, thresholds),
        }
        """The types for `RdbFile.take_run`, which are the most frequent ones -> its argument `decode`."""

    def content_of(self, data: bytes, key: Key) -> Content | None:
        """Decode a small key's value for direct storage. Return None if the key has to go through the log. `data`: the
        bytes that have its value."""
        number, start = key.value.type_number, key.value.start
        if number not in self._type_numbers or len(key.name) + key.value.plain_bytes > PART_BYTES:
            return None
        try:
            if number == type_numbers.STRING:
                return string_at(data, start)[0]
            value = read_value(self._registry, number, FieldReader(data, at=start), self._thresholds)
        except Malformed:
            return None
        assert isinstance(value, Collection)
        if type(value) is Stream:
            value.cut_long_nodes()
        return list(value.pieces())


class GetThresholds(msgspec.Struct, tag=True):
    """Asks for the thresholds that decide the encodings."""

    def execute(self, keyspace: Keyspace) -> Thresholds:
        return keyspace.thresholds


class StoreCatalog(msgspec.Struct, tag=True):
    """The catalog of a database, from a file of raftkv. The member that loads the snapshot builds the indexes."""

    database: int
    entries: CatalogEntries

    def execute(self, keyspace: Keyspace) -> None:
        keyspace.databases[self.database].catalog = Catalog(self.entries)


class StoreKeys(msgspec.Struct, tag=True):
    """A batch of keys with one type. All its times are dates.

    replace: whether they overwrite keys that exist.
    deadlines_ms: position in `names` -> deadline, for keys that expire.
    size_bytes: about what the keys take in a file without compression.
    """

    database: int
    type_name: str
    replace: bool
    names: list[bytes] = []
    contents: list[Content] = []
    deadlines_ms: dict[int, int] = {}
    size_bytes: int = 0

    def add(self, name: bytes, content: Content, deadline_ms: int | None, value_bytes: int) -> None:
        if deadline_ms is not None:
            self.deadlines_ms[len(self.names)] = deadline_ms
        self.names.append(name)
        self.contents.append(content)
        self.size_bytes += len(name) + value_bytes

    def add_run(self, run: Run) -> None:
        before = len(self.names)
        self.deadlines_ms.update({before + at: each for at, each in run.deadlines_ms.items()})
        self.names += run.names
        self.contents += run.contents
        self.size_bytes += run.size_bytes

    @property
    def is_full(self) -> bool:
        return self.size_bytes >= BATCH_BYTES_MAX or len(self.names) >= BATCH_KEYS_MAX

    def execute(self, keyspace: Keyspace) -> list[bytes]:
        """Store the keys. Return the name of each key that was left out because it exists, or comes again in this
        batch."""
        database, shift_ms = keyspace.databases[self.database], -keyspace.date_ahead_ms
        join = keyspace.registry.type_named(self.type_name).codec.join
        places = {name: at for at, name in enumerate(self.names) if self.replace or name not in database.values}
        values: dict[bytes, Stored] = {}
        for name, at in places.items():
            if isinstance(content := self.contents[at], bytes):
                values[name] = content
            else:
                value = values[name] = join(None, ValueChunk(content, 0, is_last=True), shift_ms)
                if isinstance(value, Expiring):
                    value.convert_deadlines(lambda each: keyspace.deadline_at(each - shift_ms))
        dated = ((self.names[at], at, date_ms) for at, date_ms in self.deadlines_ms.items())
        deadlines = {name: min(keyspace.deadline_at(ms), INT64_MAX) for name, at, ms in dated if places.get(name) == at}
        database.put_all_in(values, deadlines)
        if self.replace or len(places) == len(self.names):
            return []
        return [name for at, name in enumerate(self.names) if places.get(name) != at]


class WakeKeys(msgspec.Struct, tag=True):
    """Wakes the earliest deadlines of a database that sleep (`deadlines.py`).

    passed: how many earlier ones only look as if they slept.
    """

    database: int
    far_days: tuple[int, ...]
    passed: int

    def execute(self, keyspace: Keyspace) -> int | None:
        """Return `passed` for the next request, or None if no deadline was left."""
        database, sleep, passed = keyspace.databases[self.database], Sleep(self.far_days), self.passed
        first = database.deadlines.place(keyspace.deadline_at(SLEEP_MS), b"") + passed
        names = database.deadlines.names(first, min(first + WOKEN_KEYS_MAX, len(database.expires)))
        for name in names:
            if sleep.is_asleep(date_of(deadline_ms := database.expires[name], keyspace.date_ahead_ms)):
                database.expire_at(name, deadline_ms - SLEEP_MS)
            else:
                passed += 1
        return passed if names else None


Request = GetThresholds | StoreCatalog | StoreKeys | WakeKeys

DirectAccess = Callable[[Request], Awaitable[Any]]
"""Has the member execute a request between two log entries, and returns the result. Raises NotDone."""

encode_request: Final = msgspec.msgpack.Encoder().encode
decode_request: Final = msgspec.msgpack.Decoder(Request).decode
