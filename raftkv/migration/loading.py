"""Load an RDB file into a cluster.

Small keys travel in batches. A large one travels in parts, and the state of the import names it meanwhile. If the
import is interrupted there, the next one deletes the half key first. All other keys are there whole, or not at all. So
an interrupted import can simply be started again.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Container
from typing import Final

import msgspec

from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.errors import CommandError
from raftkv.migration import values
from raftkv.migration.carrier import Carrier, ImportCommand, Position
from raftkv.migration.own_keys import STATE, STREAM, own_keys
from raftkv.migration.rdb_file import WITHOUT_COPY, Key, RdbFile, RdbIndexes, RdbLibrary, Record, Unknown
from raftkv.redis.rdb import Malformed
from raftkv.redis.rdb.importing import DeadlineOf

BATCH_COMMANDS_MAX: Final = 500
BATCH_BYTES_MAX: Final = 512 * 1024
"""A batch takes each member some milliseconds. Other clients wait meanwhile."""

INDEXES: Final = (
    "definitions of search indexes, with their aliases and synonyms: create the indexes with FT.CREATE, or import from"
    " the running Redis"
)
EXISTS: Final = "exists already"
EXPIRED: Final = "has expired"
_NO_LOSS: Final = {EXISTS, EXPIRED, STREAM.title, STATE.title}
"""The last two are in the export of a cluster. They mean nothing to another cluster, or at another moment."""

SAMPLES_MAX: Final = 3
_EXISTS: Final = re.compile("BUSYKEY |ERR Library '.*' already exists")
"""The errors for keys and function libraries that exist."""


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
        self._pending: list[ImportCommand] = []
        self._records: list[tuple[str, bytes]] = []
        """(type, name) for each command."""

        self._bytes = 0

    async def load(self, on_bytes: Callable[[int], object]) -> Report:
        """Load everything. `on_bytes` is called with the number of bytes that were done since the last call. Raises
        YourFault and NotDone."""
        told = 0
        for record in self._file.records():
            await self._load(record)
            if len(self._pending) >= BATCH_COMMANDS_MAX or self._bytes >= BATCH_BYTES_MAX:
                await self._flush()
                on_bytes(self._file.at - told)
                told = self._file.at
        await self._flush()
        on_bytes(self._file.at - told)
        return self.report

    async def _load(self, record: Record) -> None:
        if isinstance(record, Key):
            await self._load_key(record)
        elif isinstance(record, Unknown):
            lost = f"{record.title}, and all keys behind it in the file"
            self.report.skip(f"{lost}. To get them, {WITHOUT_COPY}", record.name)
        elif isinstance(record, RdbIndexes):
            self.report.skip(INDEXES, b"")
        elif isinstance(record, RdbLibrary):
            options = [b"REPLACE"] if self._replace else []
            self._add("function library", b"", 0, [b"FUNCTION", b"LOAD", *options, record.text])
        else:
            self._add("script", b"", 0, [b"SCRIPT", b"LOAD", record.text])

    async def _load_key(self, key: Key) -> None:
        deadline_ms = None if key.deadline_ms is None else self._deadline_of(key.deadline_ms)
        self.report.slots.add(slot := hash_slot(key.name))
        if slot not in self._slots:
            self.report.skip("is in the slot of another master", key.name)
        elif key.value.reason:
            self.report.skip(key.value.reason, key.name)
        elif own := own_keys(self._carrier, key.database).get(key.name):
            is_exported = self._type_name(key) == own.type_name and not self._position.source
            self.report.skip(own.title if is_exported else f"has the name of {own.title}", key.name)
        elif key.deadline_ms is not None and deadline_ms is None:
            self.report.skip(EXPIRED, key.name)
        else:
            try:
                await self._load_value(*values.with_member_deadlines(self._registry, self._file.data, key), deadline_ms)
            except Malformed as error:
                number = key.value.type_number % 256
                self.report.skip(f"value of the type {number} that raftkv cannot read: {error}", key.name)

    async def _load_value(self, data: bytes, key: Key, deadline_ms: int | None) -> None:
        """Raises Malformed."""
        if values.is_large(self._registry, key.value):
            await self._flush()
            await self._load_in_parts(data, key, deadline_ms)
        elif args := values.whole(self._registry, data, key, deadline_ms, self._deadline_of, replace=self._replace):
            self._add(self._type_name(key), key.name, key.database, args)
        else:
            self.report.skip(EXPIRED, key.name)
        if key.value.loss:
            self.report.skip(key.value.loss, key.name)

    def _type_name(self, key: Key) -> str:
        return self._registry.rdb_types[key.value.type_number].name

    def _add(self, type_name: str, name: bytes, database: int, args: list[bytes]) -> None:
        self._pending.append(ImportCommand(database, args, self._position))
        self._records.append((type_name, name))
        self._bytes += sum(map(len, args))

    async def _flush(self) -> None:
        batch, records = self._pending, self._records
        self._pending, self._records, self._bytes = [], [], 0
        outcomes = await self._carrier.carry(batch)
        for (type_name, name), outcome in zip(records, outcomes, strict=True):
            if outcome is None or (isinstance(outcome, CommandError) and _EXISTS.match(str(outcome))):
                self.report.skip(EXISTS, name)
            elif isinstance(outcome, CommandError):
                self.report.skip(f"{type_name} that the cluster has refused: {outcome}", name)
            else:
                self.report.loaded[type_name] += 1

    async def _load_in_parts(self, data: bytes, key: Key, deadline_ms: int | None) -> None:
        """Raises Malformed, and then leaves no part of the value."""
        if not self._replace:
            _, exists, _ = await self._carrier.ask(("SELECT", key.database), ("EXISTS", key.name), ("SELECT", 0))
            if exists:
                self.report.skip(EXISTS, key.name)
                return
        half = msgspec.structs.replace(self._position, half=(key.database, key.name))
        batch, size = [ImportCommand(key.database, [b"UNLINK", key.name], half)], 0
        try:
            for args in values.parts(self._registry, data, key, deadline_ms, self._deadline_of):
                batch.append(ImportCommand(key.database, args, half))
                size += sum(map(len, args))
                if len(batch) >= BATCH_COMMANDS_MAX or size >= BATCH_BYTES_MAX:
                    await self._carry_parts(batch)
                    batch, size = [], 0
            # The last command only tells that the key is complete.
            await self._carry_parts([*batch, ImportCommand(key.database, [b"EXISTS", key.name], self._position)])
        except Malformed:
            await self._carrier.carry([ImportCommand(key.database, [b"UNLINK", key.name], self._position)])
            raise
        self.report.loaded[self._type_name(key)] += 1

    async def _carry_parts(self, batch: list[ImportCommand]) -> None:
        """Raises Malformed if a command is refused."""
        for outcome in await self._carrier.carry(batch):
            if isinstance(outcome, CommandError):
                raise Malformed(f"the cluster has refused a part of it: {outcome}")


async def delete_half(carrier: Carrier, position: Position) -> None:
    """Delete the key that an interrupted import has left with only a part of its value."""
    if position.half is not None:
        database, name = position.half
        await carrier.carry([ImportCommand(database, [b"UNLINK", name], Position())])
