"""Restores the keys of a lost group into memory, from its archive or from a backup.

The group's own archive is replayed to its end. If the group got slots after that, their keys are in the archives of
other groups. Then the whole cluster is restored to that moment.

A transaction that is open at the end of the archive counts as committed if any other group has committed it.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from raftkv.addresses import FIRST_GROUP
from raftkv.archive.archives import ClusterArchives
from raftkv.archive.merging import merge_alone, snapshot_at
from raftkv.archive.plan import RestoreTarget
from raftkv.archive.reader import ArchiveReader
from raftkv.archive.replay import NEVER, Moment, Replay
from raftkv.archive.restore import replayed, state_of_archive, state_of_backup
from raftkv.archive.search import Sent
from raftkv.archive.transactions import ABORT_LATER_MS_MAX, committed_between
from raftkv.commands.shares import FULL_SHARE, Share
from raftkv.errors import InvalidRequest
from raftkv.redis.engine.catalog import CATALOG_KEY, EMPTY_CATALOG
from raftkv.redis.engine.locks import KeySet
from raftkv.replica.moments import US_PER_MS
from raftkv.sharding.state import keyspace_of, shard_state
from raftkv.sharding.table import GroupTable
from raftkv.sharding.transactions.entries import Decisions


class LostGroup(NamedTuple):
    """A group whose keys are to be restored.

    share_in: database -> the keys that are lost. decisions: those that the other groups still know.
    """

    number: int
    cluster_id: str
    share_in: Callable[[int], Share]
    decisions: Decisions = {}

    def trim(self, replay: Replay) -> None:
        """Remove all other keys, except those of open transactions."""
        keyspace = keyspace_of(replay.state.system_machine)
        for database in keyspace.databases:
            share = self.share_in(database.number)
            if CATALOG_KEY not in share:
                database.catalog = EMPTY_CATALOG
            others = [] if share == FULL_SHARE else [key for key in database.values if key not in share]
            for key in others:
                if not (keyspace.locks and keyspace.is_locked(KeySet(database.number, [key]))):
                    database.take_out(key)


class LostKeys(NamedTuple):
    """The restored keys of a lost group.

    replay: has only the keys of the lost slots. date_ms: later writes are missing.
    decisions: those that the group knew then.
    torn: for later transactions with a part in this group, a write in another one, oldest first.
    """

    replay: Replay
    date_ms: int
    decisions: Decisions = {}
    torn: Sequence[Sent] = ()


def from_backup(reader: ArchiveReader, path: str, lost: LostGroup) -> LostKeys:
    """The file may also be a snapshot of the lost group. Raises InvalidRequest and StorageCorrupt."""
    table = snapshot_at(reader.files, path).table
    is_own = table is not None and table.number == lost.number
    replay = state_of_backup(reader, path, lost.number if is_own else 0, lost.trim)
    lost.trim(replay)
    return LostKeys(replay, replay.meta.taken_ms)


def from_archive(reader: ArchiveReader, directory: str, lost: LostGroup, until: Moment | None, now_ms: int) -> LostKeys:
    """Restore a lost group's keys from its archive.

    `until`: None for the end of the group's archive. Raises InvalidRequest and StorageCorrupt.
    """
    decisions: Decisions = {}
    if until is None:
        archives = reader.find_archives(directory, NEVER, NEVER)
        archive = archives.at(lost.number, NEVER, lost.cluster_id)
        if archive is None or archive.cluster_id != lost.cluster_id:
            raise InvalidRequest(
                f"{directory} has no archive of shard {lost.number}, whose id is {lost.cluster_id}. Nothing was"
                " changed. Name the backup.directory of this cluster, or a backup"
            )
        replay = replayed(reader, archive, Moment())
        decisions = shard_state(replay.state.system_machine).transactions.decisions
        if _has_all_slots(replay, lost):
            torn = [] if replay.table is None else _settle(reader, archives, replay, lost)
            lost.trim(replay)
            return LostKeys(replay, archive.safe_ms, decisions, torn)
        del replay  # its memory is needed
        until = Moment(date_ms=archive.complete_ms)
    replay = state_of_archive(reader, directory, RestoreTarget(until), now_ms=now_ms, wait=None, trim=lost.trim)
    lost.trim(replay)
    return LostKeys(replay, replay.meta.taken_ms if until.date_ms == NEVER else until.date_ms, decisions)


def _settle(reader: ArchiveReader, archives: ClusterArchives, replay: Replay, lost: LostGroup) -> list[Sent]:
    """Finish the open transactions of `replay`, and return `LostKeys.torn`."""
    snapshot = replay.snapshot()
    meta, prepared = snapshot.meta, snapshot.transactions.prepared
    open_ms = max((meta.time_ms - each.time_ms + ABORT_LATER_MS_MAX for each in prepared.values()), default=0)
    others = {number: each for number, each in archives.all_at(NEVER).items() if number != lost.number}
    committed, torn = dict(lost.decisions), list[Sent]()
    with reader.reporter.activity("reading the transactions of the other shards"):
        for each in committed_between(reader.files, others, (meta.archived_ms - open_ms) * US_PER_MS, NEVER):
            if each.decision.id in prepared:
                committed.setdefault(each.decision.id, [*each.left_out])
            elif each.involves(lost.number) and each.archived.moment_us > meta.moment_us:
                torn += each.writes(replay.machine)[:1]
    replay.replaced(*merge_alone(snapshot, committed))
    return torn[::-1]


def _has_all_slots(replay: Replay, lost: LostGroup) -> bool:
    table = replay.table or GroupTable(FIRST_GROUP, {})
    for database in keyspace_of(replay.state.system_machine).databases:
        held = table.owner_of(database.number).share_of(lost.number)
        if lost.share_in(database.number) - held:
            return False
    return True
