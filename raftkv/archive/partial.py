"""A partial backup: the groups that answer, as one snapshot that says what it lacks (`SnapshotMeta.partial`).

The keys of the other groups are left out, or come from an earlier moment (`lost_keys.py`). Any group may be missing:
each one has a copy of the users, the settings and the libraries. An open transaction counts as committed if any group
has committed it.
"""

from collections.abc import Callable, Iterator, Mapping
from functools import partial

from msgspec.structs import replace

from raftkv.addresses import FIRST_GROUP
from raftkv.archive.dates import shown_date
from raftkv.archive.lost_keys import LostGroup, LostKeys
from raftkv.archive.merging import GroupSnapshot, merge_found
from raftkv.commands.shares import Share
from raftkv.redis.snapshot import ShortStrings, ValuePieces, records_in
from raftkv.replica.snapshots.slices import MACHINE, Slices
from raftkv.sharding.table import GroupTable, superseding
from raftkv.storage.interface import SnapshotMeta

RestoreLost = Callable[[LostGroup], LostKeys]


def merge_survivors(restore: RestoreLost | None, survivors: Mapping[int, GroupSnapshot]) -> tuple[SnapshotMeta, Slices]:
    """Merge the surviving groups' snapshots. `restore`, if given, supplies the keys of the other groups.

    Raises DoNotFit, and as `restore`.
    """
    table = _newest_table([each.table for each in survivors.values() if each.table is not None])
    found = {table.number: survivors[table.number], **survivors}
    with_keys = {FIRST_GROUP, *(group for owner in table.owners.values() for group in owner.groups)}
    committed = {id_: left_out for each in survivors.values() for id_, left_out in each.transactions.decisions.items()}
    gaps = []
    for number in sorted(with_keys - survivors.keys()):
        if restore is None:
            gaps.append(f"the keys of shard {number} are missing")
            continue
        keys = restore(LostGroup(number, table.groups[number].cluster_id, partial(_share_of, table, number), committed))
        committed.update(keys.decisions)
        found[number] = keys.replay.snapshot()._replace(table=GroupTable(number, table.groups, table.owners))
        gaps.append(f"the writes of shard {number} after {shown_date(keys.date_ms)} are missing")
    meta, slices = merge_found(survivors[table.number], found, table.owners, committed)
    return replace(meta, partial=", and ".join(gaps)), slices


def _newest_table(tables: list[GroupTable]) -> GroupTable:
    """Return the table with the newest shared state and the newest owners. A portion on its way to a missing group
    stays with its source."""
    newest = max(tables, key=lambda each: (each.shared_index, -each.number))
    survivors = {each.number for each in tables}
    for table in tables:
        newest = newest.with_owners(table.owners)
    for table in tables:
        if table.given is not None and (move := table.move) is not None and move.target not in survivors:
            owner = table.owner_of(move.database).after_move(table.in_transit, table.number)
            newest = newest.with_owners({move.database: superseding(owner)})
    return newest


def _share_of(table: GroupTable, group: int, database: int) -> Share:
    return table.owner_of(database).share_of(group)


def keys_in(snapshot: GroupSnapshot) -> Iterator[tuple[int, bytes]]:
    """Yield the database and the name of each key."""
    for kind, data in snapshot.slices():
        for record in records_in(data) if kind == MACHINE else ():
            if isinstance(record, ShortStrings):
                yield from ((record.database, name) for name in record.names)
            elif isinstance(record, ValuePieces) and not record.more:
                yield record.database, record.name
