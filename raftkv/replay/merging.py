"""Makes one snapshot of those of several groups. It is that of a cluster with one group, which has all databases.

Each database comes from the group that owns it in the highest version. Users, settings and libraries come from the
first snapshot. The list of groups is left out, so a restored cluster knows no address of the old one. So are the
sessions: each group knows only the numbers that it has applied itself.

Each group has a running time of its own. So the times in keys are shifted, and keep their dates.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Iterator
from contextlib import closing, suppress
from itertools import islice, takewhile
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from raftkv.commands.numbers import INT64_MAX
from raftkv.datadir.backup import TAKE_ANOTHER
from raftkv.errors import YourFault
from raftkv.group.snapshots.slices import MACHINE, SYSTEM_MACHINE, Slices
from raftkv.group.system.groups import GroupTable
from raftkv.group.system.state import SystemState, groups_in
from raftkv.redis.machine import RedisMachine
from raftkv.redis.snapshot import (
    Record,
    ShortStrings,
    SnapshotEnd,
    SnapshotHead,
    ValuePieces,
    WatchedKeys,
    has_deadlines,
    records_in,
)
from raftkv.redis.types.stream import Stream
from raftkv.settings import FIRST_GROUP
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta
from raftkv.storage.snapshot_format import SnapshotFile

_NOT_SHARED: Final = (ShortStrings, ValuePieces, WatchedKeys, SnapshotEnd)


class GroupSnapshot(NamedTuple):
    """The state of one group. table: None if it knows of no other group. slices: may be called several times."""

    meta: SnapshotMeta
    table: GroupTable | None
    slices: Callable[[], Slices]

    @property
    def date_ahead_ms(self) -> int:
        return self.meta.taken_ms - self.meta.time_ms


Fetch = Callable[[int, str], GroupSnapshot]
"""Takes the number of a group and its `cluster_id`."""


def snapshot_at(files: Files, path: str) -> GroupSnapshot:
    """Raises OSError and StorageCorrupt."""

    def slices() -> Slices:
        with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file:
            yield from file.slices()

    table = None
    with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file, suppress(msgspec.DecodeError):
        table = groups_in(next(file.slices(), (0, b""))[1])
    return GroupSnapshot(file.meta, table, slices)


def is_whole(table: GroupTable | None) -> bool:
    """Whether this group has all data of its cluster."""
    return table is None or {table.number, *(owner.group for owner in table.owners.values())} == {FIRST_GROUP}


def check_whole(path: str, table: GroupTable | None, to_do: str) -> None:
    """Raise YourFault if the data at `path` are only a part of their cluster."""
    if table is not None and not is_whole(table):
        raise YourFault(f"{path} has only group {table.number} of a cluster with several groups. {to_do}")


def merge(first: GroupSnapshot, fetch: Fetch | None = None) -> tuple[SnapshotMeta, Slices]:
    """`fetch` is asked for the other groups that have databases. Without it, these databases are empty."""
    table = first.table
    assert table is not None
    found, owners, listed = {table.number: first}, dict(table.owners), dict(table.groups)
    while fetch and (missing := {owner.group for owner in owners.values()} - found.keys()):
        other = found[min(missing)] = fetch(min(missing), listed[min(missing)].cluster_id)
        if other.table is not None:
            listed = other.table.groups | listed
            for number, owner in other.table.owners.items():
                if number not in owners or owner.version > owners[number].version:
                    owners[number] = owner
    system = SystemState(RedisMachine(1))
    system.restore(data for _, data in takewhile(lambda each: each[0] == SYSTEM_MACHINE, first.slices()))
    system.groups = None
    system.sessions.restore(system.sessions.limits, system.sessions.key, system.sessions.opened, {})
    date_ms = max(each.meta.taken_ms for each in found.values())
    meta = replace(
        first.meta,
        index=max(first.meta.index, system.users.index),  # which is an entry of group 1, and must never fall
        time_ms=date_ms - first.date_ahead_ms,
        date_ms=date_ms,
        moment_us=0,
        cluster_id=table.groups[FIRST_GROUP].cluster_id,
    )

    def slices() -> Slices:
        yield from ((SYSTEM_MACHINE, data) for data in system.snapshot())
        keys, merged_table = 0, replace(table, owners=owners)
        for group, snapshot in found.items():
            own: Container[int] = ()
            shifter = _Shifter(snapshot.date_ahead_ms - first.date_ahead_ms)
            for kind, data in snapshot.slices():
                kept: list[Record] = []
                for record in records_in(data) if kind == MACHINE else ():
                    if isinstance(record, SnapshotHead):
                        own = {each for each in range(record.databases) if merged_table.owner_of(each).group == group}
                        record.log_time_ms = max(record.log_time_ms, meta.time_ms)
                    if isinstance(record, ShortStrings) and record.database in own:
                        keys += len(record.names)
                        kept.append(shifter.strings(record))
                    elif isinstance(record, ValuePieces) and record.database in own:
                        keys += not record.more
                        for each in shifter.pieces(record):
                            if each.more:
                                yield MACHINE, msgspec.msgpack.encode([each])
                            else:
                                kept.append(each)
                    elif snapshot is first and not isinstance(record, _NOT_SHARED):
                        kept.append(record)
                if kept:
                    yield MACHINE, msgspec.msgpack.encode(kept)
        yield MACHINE, msgspec.msgpack.encode([SnapshotEnd(keys)])

    return meta, slices()


class _Shifter:
    """Adds `shift_ms` to all running times in the records of one snapshot."""

    def __init__(self, shift_ms: int) -> None:
        self._shift_ms = shift_ms
        self._held: list[ValuePieces] = []
        """The records so far of a value that has times inside."""

    def _later(self, time_ms: int) -> int:
        return min(time_ms + self._shift_ms, INT64_MAX)

    def strings(self, record: ShortStrings) -> ShortStrings:
        return replace(record, deadlines_ms={at: self._later(each) for at, each in record.deadlines_ms.items()})

    def pieces(self, record: ValuePieces) -> Iterator[ValuePieces]:
        """The records of a value follow each other."""
        if record.deadline_ms is not None:
            record.deadline_ms = self._later(record.deadline_ms)
        is_stream = record.type_name == Stream.type_name
        if not self._shift_ms or not (self._held or is_stream or has_deadlines(record.type_name, record.content)):
            yield record
            return
        self._held.append(record)
        if not record.more:
            held, self._held = self._held, []
            content = [piece for each in held for piece in each.content]
            shifted = iter(self._stream(content) if is_stream else self._hash(content))
            for each in held:
                yield replace(each, content=list(islice(shifted, len(each.content) if each.more else None)))

    def _hash(self, pieces: list[bytes]) -> Iterable[bytes]:
        pieces[3::3] = [text and b"%d" % self._later(int(text)) for text in pieces[3::3]]
        return pieces

    def _stream(self, pieces: list[bytes]) -> Iterable[bytes]:
        stream = Stream.from_pieces(pieces)
        if stream.producers is not None:
            stream.producers.shift(self._shift_ms)
        for group in stream.groups.values():
            for consumer in group.consumers.values():
                consumer.seen_ms += self._shift_ms
                consumer.active_ms = None if consumer.active_ms is None else consumer.active_ms + self._shift_ms
            for entry_id, pending in list(group.pending.items()):
                if pending.consumer is not None:
                    group.deliver(entry_id, pending.consumer, pending.delivered_ms + self._shift_ms, pending.deliveries)
        return stream.pieces()
