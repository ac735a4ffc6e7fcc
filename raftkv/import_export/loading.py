"""Load an RDB file into a cluster.

Small keys travel in batches, each with keys of one type (`bulk.py`, or `direct.py` for a private member). A large one
is built in parts under a temporary name, and then renamed. So each key is there whole, or not at all, and an
interrupted import can simply be repeated. That deletes the temporary key, which the state of the import names.
"""

from collections import Counter
from collections.abc import Callable, Container, Iterator
from itertools import batched
from typing import Final, NamedTuple

import msgspec

from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.commands.refusals import NO_SUCH_KEY
from raftkv.errors import CommandError
from raftkv.import_export import values
from raftkv.import_export.bulk import BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, BatchSender, KeyBatch
from raftkv.import_export.carrier import STATE_KEY, Carrier, ImportCommand, Position
from raftkv.import_export.direct import Content, GetThresholds, StoreCatalog, StoreKeys, ValueReader
from raftkv.import_export.overlap import send_overlapped
from raftkv.import_export.own_keys import STATE, STREAM, own_keys, temporary_name
from raftkv.import_export.rdb_file import (
    WITHOUT_COPY,
    Key,
    RdbCatalog,
    RdbCommand,
    RdbFile,
    RdbIndexes,
    RdbLibrary,
    RdbScript,
    Unknown,
)
from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.importing import Arguments, DeadlineOf
from raftkv.redis.rdb.type_numbers import STRING

INDEXES: Final = (
    "definitions of search indexes, with their aliases and synonyms: create the indexes with FT.CREATE, or import from"
    " the running Redis"
)
COMMANDS: Final = (
    "command that a replica of Valkey has received with its copy. Run BGSAVE there, and import the new file"
)
EXISTS: Final = "exists already"
KEPT: Final = "exists already, perhaps with another value. To overwrite it, add --replace"
EXPIRED: Final = "has expired"
_NO_LOSS: Final = {EXISTS, EXPIRED, STREAM.title, STATE.title}
"""The last two are in the export of a cluster. They mean nothing to another cluster, or at another moment."""

SAMPLES_MAX: Final = 3


class Report(msgspec.Struct):
    """What became of the records of a file.

    loaded: type -> how many keys have this type.
    skipped: reason -> how many keys were left out.
    samples: reason -> the names of some of these keys.
    slots: the hash slots of all keys.
    """

    loaded: Counter[str] = msgspec.field(default_factory=Counter)
    skipped: Counter[str] = msgspec.field(default_factory=Counter)
    samples: dict[str, list[bytes]] = msgspec.field(default_factory=dict)
    slots: set[int] = msgspec.field(default_factory=set)

    @property
    def losses(self) -> dict[str, int]:
        """The part of `skipped` that the cluster lacks."""
        return {reason: count for reason, count in self.skipped.items() if reason not in _NO_LOSS}

    @property
    def is_complete(self) -> bool:
        """Whether the cluster now has everything that the file has and that has not expired."""
        return not self.losses

    def skip(self, reason: str, name: bytes, *, names_all: bool = False) -> None:
        self.skipped[reason] += 1
        samples = self.samples.setdefault(reason, [])
        if (names_all or len(samples) < SAMPLES_MAX) and name not in samples:
            samples.append(name)


class _LargeKey(NamedTuple):
    """A key that travels in parts. data: the bytes that have its value."""

    data: bytes
    key: Key
    deadline_ms: int | None


_Work = KeyBatch | StoreKeys | _LargeKey


class Loader:
    """Loads one file.

    replace: whether keys of the file replace those of the cluster. Otherwise keys that exist stay as they are.
    position: what the state of the import says meanwhile.
    slots: those that the file's server has. A node of Redis Cluster may have kept keys of others, which nobody sees.
    report: that of earlier files, to which this one adds.
    """

    def __init__(
        self,
        file: RdbFile,
        carrier: Carrier,
        *,
        replace: bool,
        deadline_of: DeadlineOf,
        position: Position,
        slots: Container[int] = range(SLOTS),
        report: Report | None = None,
    ) -> None:
        self.report, self._slots = report or Report(), slots
        self._file, self._carrier, self._replace = file, carrier, replace
        self._registry = file.registry
        self._deadline_of, self._position = deadline_of, position
        self._sender = BatchSender(carrier, position, replace=replace)
        self._has_all_slots = slots == range(SLOTS)
        self._reserved_names = {STATE_KEY, carrier.stream}
        self._open_batches: dict[tuple[str, int], KeyBatch] = {}
        """The batches of the current database, by type and number of arguments, which determine the options."""

        self._direct_reader: ValueReader | None = None
        self._direct_batches: dict[str, StoreKeys] = {}
        self._direct_database = 0
        self._catalogs: list[RdbCatalog] = []
        self._protected: set[tuple[int, bytes]] = set()
        """(database, name) of the keys that are to be protected once they are created."""

    async def load(self, on_bytes: Callable[[int], object]) -> Report:
        """Load everything. `on_bytes` is called with the number of bytes that were done since the last call. Raises
        InvalidRequest and NotDone."""
        told = 0
        if self._has_all_slots and (direct := self._carrier.direct):
            await self._store_position(0)  # then the cluster has its thresholds, and `finish` makes a log entry
            self._direct_reader = ValueReader(self._file, await direct(GetThresholds()))

        async def send(work: _Work) -> None:
            nonlocal told
            read = self._file.at
            if isinstance(work, StoreKeys):
                await self._send_directly(work)
            elif isinstance(work, KeyBatch):
                await self._send_batch(work)
            else:
                await self._send_in_parts(work)
            on_bytes(read - told)
            told = read

        await send_overlapped(self._read(), send)
        for catalog in self._catalogs:
            await self._send_catalog(catalog)
        on_bytes(self._file.at - told)
        return self.report

    # ---- reading

    def _read(self) -> Iterator[_Work]:
        database = 0
        for record in self._file.records():
            if isinstance(record, Key):
                if record.database != database:
                    yield from self._close_batches()
                    database = record.database
                work = self._take_key(record)
            else:
                work = self._take_other(record)
            if work is not None:
                yield work
        yield from self._close_batches()

    def _close_batches(self) -> list[_Work]:
        batches: list[_Work] = [*self._open_batches.values(), *self._direct_batches.values()]
        self._open_batches, self._direct_batches = {}, {}
        return batches

    def _take_other(
        self, record: RdbLibrary | RdbScript | RdbCatalog | RdbIndexes | RdbCommand | Unknown
    ) -> KeyBatch | None:
        if isinstance(record, RdbLibrary):
            options = [b"REPLACE"] if self._replace else []
            return self._add("function library", b"", 0, [b"FUNCTION", b"LOAD", *options, record.text])
        if isinstance(record, RdbScript):
            return self._add("script", b"", 0, [b"SCRIPT", b"LOAD", record.text])
        if isinstance(record, Unknown):
            lost = f"{record.title}, and all keys behind it in the file"
            self.report.skip(f"{lost}. To get them, {WITHOUT_COPY}", record.name)
        elif isinstance(record, RdbCatalog):
            self._catalogs.append(record)
        elif isinstance(record, RdbCommand):
            self.report.skip(COMMANDS, b"")
        else:
            self.report.skip(INDEXES, b"")
        return None

    def _take_key(self, key: Key) -> _Work | None:
        """Import or skip one key. Return what has become ready to be sent."""
        deadline_ms = None if key.deadline_ms is None else self._deadline_of(key.deadline_ms)
        self.report.slots.add(slot := hash_slot(key.name))
        if slot not in self._slots:
            self.report.skip("is in the slot of another master", key.name)
        elif key.value.reason:
            self.report.skip(key.value.reason, key.name)
        elif key.name in self._reserved_names and (own := own_keys(self._carrier, key.database).get(key.name)):
            is_exported = self._type_name(key) == own.type_name and not self._position.source
            self.report.skip(own.title if is_exported else f"has the name of {own.title}", key.name)
        elif key.deadline_ms is not None and deadline_ms is None:
            self.report.skip(EXPIRED, key.name)
        else:
            try:
                return self._take_value(key, deadline_ms)
            except Malformed as error:
                self._skip_malformed(key, error)
        return None

    def _take_value(self, key: Key, deadline_ms: int | None) -> _Work | None:
        """Choose how a value travels: directly, in parts, or as one command. Raises Malformed."""
        data = self._file.data
        if key.is_protected:
            self._protected.add((key.database, key.name))
        if key.value.lacks_template:
            data, key = self._file.with_template(key)
        if key.member_deadlines:
            data, key = values.with_member_deadlines(self._registry, data, key)
        if key.value.loss:
            self.report.skip(key.value.loss, key.name)
        elif self._direct_reader and (content := self._direct_reader.content_of(data, key)) is not None:
            return self._add_directly(self._direct_reader, key, content, deadline_ms)
        if values.is_large(self._registry, key.value):
            return _LargeKey(data, key, deadline_ms)
        if args := values.whole(self._registry, data, key, deadline_ms, self._deadline_of, replace=self._replace):
            return self._add(self._type_name(key), key.name, key.database, args)
        self.report.skip(EXPIRED, key.name)
        return None

    def _add(self, type_name: str, name: bytes, database: int, args: Arguments) -> KeyBatch | None:
        """Add a command to its batch. Return the batch if it is full."""
        kind = type_name, len(args)
        if (batch := self._open_batches.get(kind)) is None:
            batch = self._open_batches[kind] = KeyBatch(database, type_name, args)
        is_full = batch.add(name, args)
        if batch.fits_mset and self._has_all_slots and not is_full:
            is_full = self._add_following_strings(batch)
        return self._open_batches.pop(kind) if is_full else None

    def _add_following_strings(self, batch: KeyBatch) -> bool:
        """A shortcut for the keys that `_take_key` would add unchanged. Return whether the batch is full."""
        run = self._file.take_run(STRING, self._reserved_names)
        if not run.names:
            return False
        self.report.slots.update(map(hash_slot, run.names))
        return batch.add_strings(run.names, run.contents)

    def _add_directly(self, reader: ValueReader, key: Key, content: Content, deadline_ms: int | None) -> _Work | None:
        """Add a key to its batch, with the run that follows it. Return the batch if it is full."""
        type_name, number = self._type_name(key), key.value.type_number
        if (batch := self._direct_batches.get(type_name)) is None:
            batch = self._direct_batches[type_name] = StoreKeys(key.database, type_name, self._replace)
        batch.add(key.name, content, deadline_ms, key.value.plain_bytes)
        if number in reader.decoders:
            run = self._file.take_run(number, self._reserved_names, self._deadline_of, reader.decoders[number])
            self.report.slots.update(map(hash_slot, run.names))
            batch.add_run(run)
        return self._direct_batches.pop(type_name) if batch.is_full else None

    def _type_name(self, key: Key) -> str:
        return self._registry.rdb_types[key.value.type_number].name

    def _skip_malformed(self, key: Key, error: Malformed) -> None:
        number = key.value.type_number % 256
        self.report.skip(f"value of the type {number} that raftkv cannot read: {error}", key.name)

    # ---- sending

    async def _send_batch(self, batch: KeyBatch) -> None:
        failures = await self._sender.send(batch)
        for name, error in failures:
            reason = EXISTS if error is None else f"{batch.type_name} that the cluster has refused: {error}"
            self.report.skip(reason, name)
        if created := len(batch.commands) - len(failures):
            self.report.loaded[batch.type_name] += created
        if self._protected and batch.commands[0][0] in (b"SET", b"RESTORE"):
            await self._protect(batch.database, batch.names, dict(failures))

    async def _protect(self, database: int, names: list[bytes], not_created: Container[bytes] = ()) -> None:
        """Protect those of these keys that the file protects."""
        wanted = [name for name in names if (database, name) in self._protected and name not in not_created]
        self._protected.difference_update((database, name) for name in names)
        for part in batched(wanted, BATCH_COMMANDS_MAX, strict=False):
            commands = [ImportCommand(database, [b"BLESS", b"SET", name, b"NO-EVICT"], self._position) for name in part]
            for name, outcome in zip(part, await self._carrier.carry(commands), strict=True):
                if isinstance(outcome, CommandError) and str(outcome) != NO_SUCH_KEY.text:  # otherwise it has expired
                    self.report.skip(f"protection from eviction, which the cluster has refused: {outcome}", name)

    async def _send_directly(self, batch: StoreKeys) -> None:
        assert self._carrier.direct is not None
        if batch.database != self._direct_database:
            await self._store_position(batch.database)
            self._direct_database = batch.database
        existing = await self._carrier.direct(batch)
        for name in existing:
            self.report.skip(EXISTS, name)
        if created := len(batch.names) - len(existing):
            self.report.loaded[batch.type_name] += created
        if self._protected:
            await self._protect(batch.database, batch.names, set(existing))

    async def _send_catalog(self, catalog: RdbCatalog) -> None:
        """No command stores a catalog, so only a private member can take it."""
        if (private := self._carrier.private) is None:
            self.report.skip(INDEXES, b"")
        else:
            await self._store_position(catalog.database)
            await private(StoreCatalog(catalog.database, catalog.entries))

    async def _store_position(self, database: int) -> None:
        """Store the import's position in the cluster. Raises InvalidRequest if the cluster lacks this database."""
        await self._carrier.carry([ImportCommand(database, [b"EXISTS", STATE_KEY], self._position)])

    async def _send_in_parts(self, large: _LargeKey) -> None:
        """A value that turns out to be malformed leaves no part behind."""
        key = large.key
        if not self._replace:
            _, exists, _ = await self._carrier.ask(("SELECT", key.database), ("EXISTS", key.name), ("SELECT", 0))
            if exists:
                self.report.skip(EXISTS, key.name)
                return
        temporary = temporary_name(self._carrier.layout, key.database, key.name)
        half = msgspec.structs.replace(self._position, half=(key.database, temporary))
        clean_up = ImportCommand(key.database, [b"UNLINK", temporary], self._position)
        try:
            await send_overlapped(self._batches_of_parts(large, temporary, half), self._carry_parts)
        except Malformed as error:
            await self._carrier.carry([clean_up])
            self._skip_malformed(key, error)
            return
        # This is a transaction of its own, because a refused part does not stop the commands behind it.
        rename = ImportCommand(key.database, [b"RENAME" if self._replace else b"RENAMENX", temporary, key.name], half)
        outcome, _ = await self._carrier.carry([rename, clean_up])
        if isinstance(outcome, CommandError):
            refusal = f"{self._type_name(key)} that the cluster has refused: {outcome}"
            self.report.skip(EXPIRED if str(outcome) == NO_SUCH_KEY.text else refusal, key.name)
        elif outcome == 0:
            self.report.skip(EXISTS, key.name)
        else:
            self.report.loaded[self._type_name(key)] += 1
            await self._protect(key.database, [key.name])

    def _batches_of_parts(self, large: _LargeKey, temporary: bytes, half: Position) -> Iterator[list[ImportCommand]]:
        """Yield the batches of commands that build a large value under the name `temporary`. Raises Malformed."""
        key = msgspec.structs.replace(large.key, name=temporary)
        batch, size = [ImportCommand(key.database, [b"UNLINK", temporary], half)], 0
        for args in values.parts(self._registry, large.data, key, large.deadline_ms, self._deadline_of):
            if len(batch) >= BATCH_COMMANDS_MAX or size >= BATCH_BYTES_MAX:
                yield batch
                batch, size = [], 0
            batch.append(ImportCommand(key.database, args, half))
            size += sum(map(len, args))
        yield batch

    async def _carry_parts(self, batch: list[ImportCommand]) -> None:
        """Send one batch of a large value's parts. Raises Malformed if a command is refused."""
        for outcome in await self._carrier.carry(batch):
            if isinstance(outcome, CommandError):
                raise Malformed(f"the cluster has refused a part of it: {outcome}")


async def delete_half(carrier: Carrier, position: Position) -> Position:
    """Delete the key that an interrupted import has left with only a part of its value. Return the new position."""
    cleaned = msgspec.structs.replace(position, half=None)
    if position.half is not None:
        database, name = position.half
        await carrier.carry([ImportCommand(database, [b"UNLINK", name], cleaned)])
    return cleaned
