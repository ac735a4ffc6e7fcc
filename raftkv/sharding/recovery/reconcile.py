"""Makes a group's keys match a newer slot map that comes from another group.

Normally a group's slots change only by its own `Give` and `Take`, and there is nothing to do. The exceptions:

- A move was abandoned with a portion in transit. The source takes it back, unless the target has it.
- The group was recovered from a member that had missed a move. It drops the keys of the slots that it had given away.
  The slots that it had taken are empty. It reports both.
"""

from collections.abc import Mapping

from msgspec.structs import replace

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.slots import DatabaseOwner
from raftkv.machine.interface import Context
from raftkv.redis.engine.versions import LOST_GROUPS_SINCE
from raftkv.sharding.moves import hidden_keys
from raftkv.sharding.state import MissedMove, ShardState, keyspace_of
from raftkv.sharding.table import GroupTable, superseding
from raftkv.wording import counted


def missed_owners(table: GroupTable, announced: Mapping[int, DatabaseOwner]) -> dict[int, DatabaseOwner]:
    """Return those of the `announced` owners that cannot exist if the log with this table is complete."""
    return {database: owner for database, owner in announced.items() if _is_missed(table, database, owner)}


def _is_missed(table: GroupTable, database: int, owner: DatabaseOwner) -> bool:
    known = table.owner_of(database)
    if owner.version <= known.version:
        return False
    if table.number == FIRST_GROUP and (table.move is None or table.move.database != database):
        return True  # every move begins and ends in this log
    return bool(known.share_of(table.number) - owner.share_of(table.number))


def reconcile(state: ShardState, table: GroupTable, context: Context) -> GroupTable:
    """Drop the keys that `table` gives to other groups, and settle a portion in transit whose move is over. `table` is
    about to replace that of `state`. Return the table to use."""
    if context.version < LOST_GROUPS_SINCE:
        return table
    before = state.groups or GroupTable(table.number, {})
    if before.given is not None and (move := before.move) is not None:
        known = before.owner_of(move.database)
        returned = known.after_move(before.in_transit, table.number)
        if table.last_move_id < move.id:  # a recovered group 1 has forgotten the move
            table = table.with_owners({move.database: superseding(returned)})
        owner = table.owner_of(move.database)
        if table.move is None or table.move.id != move.id or owner != known:
            if owner.share_of(table.number) & before.in_transit:
                hidden_keys.take_over(keyspace_of(state), context, move.database, 0)
                before = before.with_owners({move.database: returned})
            keyspace_of(state).hidden.clear()
            table = replace(table, given=None)
    _follow_missed_moves(state, before, table, context.time_ms)
    return table


def note_missed_portions(state: ShardState, before: GroupTable, taken: DatabaseOwner, time_ms: int) -> None:
    """The target of a move has applied `Take`. Each portion raises the version by one."""
    assert before.move is not None
    database = before.move.database
    if taken.version > before.owner_of(database).version + 1:
        state.missed_moves.append(MissedMove(time_ms, f"has lost the keys in some slots of database {database}"))


def _follow_missed_moves(state: ShardState, before: GroupTable, after: GroupTable, time_ms: int) -> None:
    number = after.number
    for database, owner in after.owners.items():
        known = before.owner_of(database)
        if known == owner:
            continue
        held, owned = known.share_of(number), owner.share_of(number)
        if gone := held - owned:
            hidden_keys.drop(keyspace_of(state), database, gone)
            slots = counted(gone.slot_count, "slot", grouped=True)
            effect = f"has dropped its outdated keys in {slots} of database {database}"
            state.missed_moves.append(MissedMove(time_ms, effect))
        if empty := owned - held:
            slots = counted(empty.slot_count, "slot", grouped=True)
            state.missed_moves.append(MissedMove(time_ms, f"has lost the keys in {slots} of database {database}"))
