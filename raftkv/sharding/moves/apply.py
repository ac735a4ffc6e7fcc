"""Executes the entries of a move, at its source and at its target. `entries.py` has their order.

Each function returns the group's next table, or raises Refused.
"""

from typing import Final

from msgspec.structs import replace

from raftkv.commands.failures import NOT_NOW
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error
from raftkv.commands.slots import WHOLE_SLOT, DatabaseOwner
from raftkv.machine.interface import Context
from raftkv.redis import sharing
from raftkv.redis.engine.catalog import Catalog
from raftkv.redis.engine.database import Keyspace
from raftkv.replica.system.sessions import Sessions
from raftkv.sharding.moves import chunks, hidden_keys
from raftkv.sharding.moves.entries import Arrive, Done, End, Fill, Give, Keep, Take
from raftkv.sharding.table import GroupTable, Move, MoveEnd

TAKEN: Final = Error("TAKEN This group has the portion already")


def at_source(table: GroupTable, keyspace: Keyspace, change: Give | Done | End) -> GroupTable:
    move = table.move
    if move is None or (move.id, move.source) != (change.move_id, table.number) or table.has_ended:
        raise Refused(NOT_NOW)
    owner = table.owner_of(move.database)
    if isinstance(change, Done) and table.given is not None and change.version == owner.version:
        keyspace.hidden.clear()
        return replace(table, given=None)
    if isinstance(change, End) and table.given is None:
        return replace(table, ended=MoveEnd(move.id, owner, change.reason))
    if isinstance(change, Give) and table.given is None and change.version == owner.version:
        leaving = move.keys_in(change.given.slots)
        hidden_keys.give_up(keyspace, move.database, leaving, change.names)
        owners = table.owners | {move.database: owner.after_move(leaving, move.target)}
        return replace(table, owners=owners, given=change.given)
    raise Refused(NOT_NOW)


def arrive(table: GroupTable, keyspace: Keyspace, change: Arrive) -> GroupTable:
    """A copy begins, or a new leader of the source goes on with the copy that `Give` has named."""
    move, before, arrival = table.move, table.arrival, change.arrival
    if move is None or (move.id, move.target) != (change.move_id, table.number) or table.is_abandoned:
        raise Refused(NOT_NOW)
    if table.owner_of(move.database).version >= arrival.version:
        raise Refused(TAKEN)
    if before is not None and before.attempt >= arrival.attempt:
        raise Refused(NOT_NOW)
    if arrival.copy == arrival.attempt:
        keyspace.hidden.clear()
    elif before is None or before.copy != arrival.copy:
        raise Refused(NOT_NOW)
    return replace(table, arrival=arrival)


def check_may_take(keyspace: Keyspace, move: Move, owner: DatabaseOwner) -> None:
    if owner.is_sharded and _may_extend_reach(keyspace, move, owner):
        raise Refused(NOT_NOW)  # a prepared script would reach more keys than it has locked
    if not owner.is_sharded and move.database in keyspace.locks:
        raise Refused(NOT_NOW)  # commands in a whole database know no locks
    if keyspace.locks.has_everything:
        raise Refused(NOT_NOW)  # the source may have executed this flush, and taken newer keys


def _may_extend_reach(keyspace: Keyspace, move: Move, owner: DatabaseOwner) -> bool:
    """Whether keys arrive in a locked slot, or locked keys become part of a whole prefix (`redis/engine/reach.py`)."""
    locked, before = keyspace.locks.of(move.database), keyspace.sharded.get(move.database, owner)
    if owner.is_whole(move.prefix):
        return WHOLE_SLOT in locked.slots or any(owner.is_whole(key) != before.is_whole(key) for key in locked.keys)
    slots = {*locked.slots} - {WHOLE_SLOT}
    return any(before.by_slot(move.prefix)[slot] != owner.by_slot(move.prefix)[slot] == move.target for slot in slots)


def at_target(
    table: GroupTable, keyspace: Keyspace, sessions: Sessions, context: Context, change: Fill | Keep | Take
) -> GroupTable:
    if table.move is None or table.arrival is None or table.arrival.attempt != change.attempt:
        raise Refused(NOT_NOW)
    if isinstance(change, Take):
        check_may_take(keyspace, table.move, change.owner)
        keyspace.hidden.catalog = Catalog(change.catalog)
        hidden_keys.take_over(keyspace, context, table.move.database, change.watch_version)
        owners = table.owners | {table.move.database: change.owner}
        return replace(table, owners=owners, arrival=None, has_had_keys=True)
    if change.chunk is not None:
        chunks.unpack(change.chunk, keyspace.hidden, context.time_ms)
    if isinstance(change, Keep):
        sharing.keep_scripts(keyspace, change.scripts)
        if change.sessions is not None:
            sessions.merge(change.sessions, context.time_ms, adopts=not table.has_had_keys)
    return table
