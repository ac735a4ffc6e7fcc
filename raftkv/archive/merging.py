"""Makes one snapshot of those of several groups. It is that of a cluster with one group, which has all databases.

Each slot comes from the group that owns it in the highest version. A portion that the source of a move has given and
the target has not taken comes from the source's hidden database. The target's one is incomplete, and never used.

Transactions across groups that are open are finished first (`settling.py`).

Users, settings and libraries come from the first snapshot. The list of groups is left out, so a restored cluster knows
no address of the old one. So are the sessions: each group knows only the numbers that it has applied itself.

Each group has a running time of its own. So the times in keys are shifted, and keep their dates.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, suppress
from itertools import islice, takewhile
from typing import Final, NamedTuple

import msgspec
from msgspec.structs import replace

from raftkv.addresses import FIRST_GROUP
from raftkv.archive.settling import settled
from raftkv.commands.shares import EMPTY_SHARE, Share
from raftkv.commands.slots import DatabaseOwner
from raftkv.datadir.backup import TAKE_ANOTHER
from raftkv.errors import InvalidRequest
from raftkv.redis.engine.catalog import CATALOG_KEY
from raftkv.redis.engine.values import later
from raftkv.redis.engine.versions import ROUNDS_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.registry import BUILT_IN
from raftkv.redis.snapshot import (
    ProtectedKeys,
    Record,
    ShortStrings,
    SnapshotEnd,
    SnapshotHead,
    StoredCatalog,
    ValuePieces,
    WatchedKeys,
    records_in,
)
from raftkv.redis.types.registry import Registry
from raftkv.replica.snapshots.slices import MACHINE, SYSTEM_MACHINE, Slices
from raftkv.replica.system.state import SystemState
from raftkv.sharding.state import groups_in, shard_state, transactions_in
from raftkv.sharding.state_hook import with_sharding
from raftkv.sharding.table import GroupMembers, GroupTable
from raftkv.sharding.transactions.entries import Decisions, TransactionTable
from raftkv.storage.files import Files
from raftkv.storage.interface import SnapshotMeta
from raftkv.storage.snapshot_format import SnapshotFile
from raftkv.wording import counted

_NOT_SHARED: Final = (ShortStrings, ValuePieces, StoredCatalog, ProtectedKeys, WatchedKeys, SnapshotEnd)
_HIDDEN: Final = -1


class DoNotFit(InvalidRequest):
    """No group has some slots. Its text does not say what to do."""


class GroupSnapshot(NamedTuple):
    """The state of one group. table: None if it knows of no other group. slices: may be called several times.
    registry: has the types of its values, and the commands of its prepared transactions."""

    meta: SnapshotMeta
    table: GroupTable | None
    transactions: TransactionTable
    slices: Callable[[], Slices]
    registry: Registry = BUILT_IN

    @property
    def date_ahead_ms(self) -> int:
        return self.meta.taken_ms - self.meta.time_ms

    def deciders(self, listed: Mapping[int, GroupMembers]) -> dict[int, str]:
        """The groups whose notes say what becomes of the prepared writes, each with its `cluster_id` if it is listed. A
        group that was removed has no notes."""
        numbers = {each.prepare.decider for each in self.transactions.prepared.values() if each.prepare.writes}
        return {
            number: listed[number].cluster_id if number in listed else ""
            for number in sorted(numbers)
            if number not in listed or listed[number].addresses
        }


Fetch = Callable[[int, str], GroupSnapshot]
"""Takes the number of a group and its `cluster_id`."""


def snapshot_at(files: Files, path: str) -> GroupSnapshot:
    """Read a snapshot file's metadata, group table and transactions. Its keys are read on demand. Raises OSError and
    StorageCorrupt."""

    def slices() -> Slices:
        with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file:
            yield from file.slices()

    table, transactions = None, TransactionTable()
    with closing(SnapshotFile(files, path, TAKE_ANOTHER)) as file, suppress(msgspec.DecodeError):
        _, head = next(file.slices(), (0, b""))
        table, transactions = groups_in(head), transactions_in(head)
    return GroupSnapshot(file.meta, table, transactions, slices)


def is_whole(table: GroupTable | None) -> bool:
    """Whether this group has all data of its cluster."""
    return table is None or {table.number, *(owner.group for owner in table.owners.values())} == {FIRST_GROUP}


def check_whole(path: str, table: GroupTable | None, to_do: str) -> None:
    """Raise InvalidRequest if the data at `path` are only a part of their cluster."""
    if table is not None and not is_whole(table):
        raise InvalidRequest(f"{path} has only shard {table.number} of a cluster with several shards. {to_do}")


def in_transactions(table: GroupTable) -> set[int]:
    """The groups that may take part in transactions across groups. A move may have sharded a database by now."""
    moving = () if table.move is None else (table.move.source, table.move.target)
    groups = {*moving, *(group for owner in table.owners.values() if owner.is_sharded for group in owner.groups)}
    return groups | {FIRST_GROUP} if groups and table.cluster_version >= ROUNDS_SINCE else groups


def has_taken(target: GroupTable | None, source: GroupTable) -> bool:
    """Whether the target of a move has the portion that the source has given last."""
    assert source.move is not None
    database = source.move.database
    if target is None or _is_returned(source, target.owner_of(database)):
        return False
    return target.owner_of(database).version >= source.owner_of(database).version


def _is_returned(source: GroupTable, owner: DatabaseOwner) -> bool:
    """Whether the move was abandoned, so that the source has to take its last portion back."""
    assert source.move is not None
    return source.move.is_superseded_by(owner) and bool(owner.share_of(source.number) & source.in_transit)


def merge(first: GroupSnapshot, fetch: Fetch) -> tuple[SnapshotMeta, Slices]:
    """`fetch` is asked for the other groups that have keys, or have to tell their notes. Raises DoNotFit."""
    found, owners, listed = _all_groups(first, fetch)
    deciders = {number: id_ for each in found.values() for number, id_ in each.deciders(listed).items()}
    tables = ((found.get(number) or fetch(number, id_)).transactions for number, id_ in deciders.items())
    return merge_found(
        first, found, owners, {id_: left_out for table in tables for id_, left_out in table.decisions.items()}
    )


def merge_alone(snapshot: GroupSnapshot, committed: Decisions) -> tuple[SnapshotMeta, Slices]:
    """The same without the keys of other groups. `committed`: the notes of its `deciders`."""
    assert snapshot.table is not None
    return merge_found(snapshot, {snapshot.table.number: snapshot}, snapshot.table.owners, committed)


def merge_found(
    first: GroupSnapshot,
    found: Mapping[int, GroupSnapshot],
    owners: Mapping[int, DatabaseOwner],
    committed: Decisions,
) -> tuple[SnapshotMeta, Slices]:
    table = first.table
    assert table is not None
    shares = _shares({group: each.table for group, each in found.items()}, owners)
    system = with_sharding(SystemState(RedisMachine(1), only_copies=True))
    system.restore(data for _, data in takewhile(lambda each: each[0] == SYSTEM_MACHINE, first.slices()))
    shard_state(system).groups = None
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
        keys = 0
        for group, snapshot in found.items():
            own = shares[group]
            shifter = _Shifter(snapshot.date_ahead_ms - first.date_ahead_ms, snapshot.registry)
            is_open = bool(snapshot.transactions.prepared)
            for kind, data in (
                settled(snapshot.meta, snapshot.slices, committed, snapshot.registry) if is_open else snapshot.slices()
            ):
                kept: list[Record] = []
                for record in records_in(data) if kind == MACHINE else ():
                    if isinstance(record, SnapshotHead):
                        never_moved = range(record.databases) if group == FIRST_GROUP else ()
                        own |= {each: _Selection(each) for each in never_moved if each not in owners}
                        own |= {record.databases: own[_HIDDEN]} if _HIDDEN in own else {}
                        record.log_time_ms = max(record.log_time_ms, meta.time_ms)
                    if isinstance(record, ShortStrings) and record.database in own:
                        strings = shifter.strings(own[record.database].of_strings(record))
                        keys += len(strings.names)
                        kept.append(strings)
                    elif (
                        isinstance(record, ValuePieces)
                        and (share := own.get(record.database))
                        and share.has(record.name)
                    ):
                        keys += not record.more
                        for each in shifter.pieces(replace(record, database=share.database)):
                            if each.more:
                                yield MACHINE, msgspec.msgpack.encode([each])
                            else:
                                kept.append(each)
                    elif isinstance(record, StoredCatalog) and (share := own.get(record.database)):
                        kept += [replace(record, database=share.database)] if share.has(CATALOG_KEY) else []
                    elif isinstance(record, ProtectedKeys) and (share := own.get(record.database)):
                        names = [*filter(share.has, record.names)]
                        kept += [ProtectedKeys(share.database, names)] if names else []
                    elif snapshot is first and not isinstance(record, _NOT_SHARED):
                        kept.append(record)
                if kept:
                    yield MACHINE, msgspec.msgpack.encode(kept)
        yield MACHINE, msgspec.msgpack.encode([SnapshotEnd(keys)])

    return meta, slices()


def _all_groups(
    first: GroupSnapshot, fetch: Fetch
) -> tuple[dict[int, GroupSnapshot], dict[int, DatabaseOwner], dict[int, GroupMembers]]:
    """Return the groups that have keys, the owners in their highest versions, and the list of all groups."""
    table = first.table
    assert table is not None
    found, owners, listed = {table.number: first}, dict(table.owners), dict(table.groups)
    while missing := {group for owner in owners.values() for group in owner.groups} - found.keys():
        other = found[min(missing)] = fetch(min(missing), listed[min(missing)].cluster_id)
        if other.table is not None:
            listed = other.table.groups | listed
            for number, owner in other.table.owners.items():
                if number not in owners or owner.version > owners[number].version:
                    owners[number] = owner
    return found, owners, listed


class _Selection(NamedTuple):
    """The keys to take from one database of a group: these `keys`, or all. They go to `database`."""

    database: int
    keys: Share | None = None

    def has(self, name: bytes) -> bool:
        return self.keys is None or name in self.keys

    def of_strings(self, record: ShortStrings) -> ShortStrings:
        kept = [at for at, name in enumerate(record.names) if self.has(name)]
        deadlines_ms = {to: record.deadlines_ms[at] for to, at in enumerate(kept) if at in record.deadlines_ms}
        return ShortStrings(
            self.database, [record.names[at] for at in kept], [record.values[at] for at in kept], deadlines_ms
        )


def _shares(
    tables: Mapping[int, GroupTable | None], owners: Mapping[int, DatabaseOwner]
) -> dict[int, dict[int, _Selection]]:
    """Return group -> its database or _HIDDEN -> what to take there, for the databases in `owners`. Raises DoNotFit."""
    shares: dict[int, dict[int, _Selection]] = {group: {} for group in tables}
    on_the_way: dict[tuple[int, int], Share] = {}
    """(database, target) -> keys."""
    for group, table in tables.items():
        if table and table.given and (move := table.move) and not has_taken(tables.get(move.target), table):
            target = group if _is_returned(table, owners[move.database]) else move.target
            keys = table.in_transit & owners[move.database].share_of(target)
            on_the_way[move.database, target] = keys
            shares[group][_HIDDEN] = _Selection(move.database, keys)
    for database, owner in owners.items():
        for group in tables.keys() & owner.groups:
            table, wanted = tables[group], owner.share_of(group)
            held = EMPTY_SHARE if table is None else table.owner_of(database).share_of(group)
            if held == wanted and (database, group) not in on_the_way:
                shares[group][database] = _Selection(database)
                continue
            keys = wanted - on_the_way.get((database, group), EMPTY_SHARE)
            if lacking := keys - held:
                raise DoNotFit(
                    f"the data of the shards are not of one moment: {counted(lacking.slot_count, 'slot')} of database"
                    f" {database} had moved to shard {group}, whose data are older"
                )
            shares[group][database] = _Selection(database, keys)
    return shares


class _Shifter:
    """Adds `shift_ms` to all running times in the records of one snapshot."""

    def __init__(self, shift_ms: int, registry: Registry) -> None:
        self._registry = registry
        self._shift_ms = shift_ms
        self._held: dict[tuple[int, bytes], list[ValuePieces] | None] = {}
        """(database, key) of each unfinished value -> its records so far, or None if it has no times inside."""

    def strings(self, record: ShortStrings) -> ShortStrings:
        return replace(
            record, deadlines_ms={at: later(each, self._shift_ms) for at, each in record.deadlines_ms.items()}
        )

    def pieces(self, record: ValuePieces) -> Iterator[ValuePieces]:
        """Small values may come between the records of a large one."""
        if record.deadline_ms is not None:
            record.deadline_ms = later(record.deadline_ms, self._shift_ms)
        if not self._shift_ms:
            yield record
            return
        codec = self._registry.type_named(record.type_name).codec
        place = record.database, record.name
        if place not in self._held:
            self._held[place] = [] if codec.has_times(record.content) else None
        held = self._held[place] if record.more else self._held.pop(place)
        if held is None:
            yield record
            return
        held.append(record)
        if not record.more:
            shifted = iter(codec.shifted([piece for each in held for piece in each.content], self._shift_ms))
            for each in held:
                yield replace(each, content=list(islice(shifted, len(each.content) if each.more else None)))
