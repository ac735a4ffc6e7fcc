"""Executes the entries of `entries.py`. Each function returns the group's next table, or raises Refused."""

from typing import Final

from msgspec.structs import replace

from raftkv.addresses import FIRST_GROUP
from raftkv.commands.failures import NOT_NOW
from raftkv.commands.refusals import DATABASE_OUT_OF_RANGE, Refused
from raftkv.commands.replies import Error
from raftkv.commands.slots import slots_in
from raftkv.machine.interface import Context
from raftkv.redis.engine.catalog import Catalog
from raftkv.redis.engine.database import Keyspace
from raftkv.sharding.moves import chunks, hidden_keys
from raftkv.sharding.moves.apply import check_may_take
from raftkv.sharding.recovery.entries import Abandon, Adopt, BeginRefill, Claim, LoseGroup, RecoveryChange, Refill
from raftkv.sharding.recovery.reconcile import missed_owners, reconcile
from raftkv.sharding.state import ShardState, keyspace_of
from raftkv.sharding.table import Arrival, GroupTable, Move, MoveEnd, superseding

WATCH_VERSION_GAP: Final = 2**40
"""Nobody knows the `Watches.version` of a lost group. Its stamps must not fit watches that begin at the target."""

FIRST_IS_NEEDED: Final = Error(
    "ERR group 1 cannot be declared lost: it has the users, the settings and the list of groups. Build a new cluster"
    " with `raftkv backup --partial` (docs/operations/lost-shard.md)"
)
NOT_REFILLING: Final = Error("ERR this refill has ended, or another one is under way; nothing was changed")


def execute(state: ShardState, table: GroupTable, context: Context, change: RecoveryChange) -> GroupTable:
    keyspace = keyspace_of(state)
    match change:
        case LoseGroup():
            changed = _lose(table, change.number)
        case BeginRefill():
            changed = _begin_refill(table, change, context.index, len(keyspace.databases))
        case Adopt():
            owners = table.owners | missed_owners(table, change.owners)
            changed = reconcile(state, replace(table, owners=owners), context)
        case Abandon():
            return _abandon(table, keyspace, change.move_id)
        case Refill() | Claim():
            return _refill(table, keyspace, context, change)
    if table.number == FIRST_GROUP and changed != table:
        return replace(changed, shared_index=context.index)
    return changed


# ---- group 1


def _lose(table: GroupTable, number: int) -> GroupTable:
    if number == FIRST_GROUP:
        raise Refused(FIRST_IS_NEEDED)
    if number not in table.groups:
        raise Refused(Error(f"ERR there is no group {number}"))
    table, move = table.with_members(number, {}), table.move
    if move is None or number not in (move.source, move.target):
        return table
    if move.source in table.present or move.target in table.present:
        return replace(table, move=replace(move, is_stopping=True))
    ended = MoveEnd(move.id, superseding(move.before), "both of its groups are lost")
    return replace(table, owners=table.owners | {move.database: ended.owner}, move=None, ended=ended)


def _begin_refill(table: GroupTable, change: BeginRefill, index: int, databases: int) -> GroupTable:
    if change.database >= databases:
        raise Refused(DATABASE_OUT_OF_RANGE)
    if change.lost in table.present:
        raise Refused(Error(f"ERR group {change.lost} was not declared lost"))
    if change.target not in table.present:
        raise Refused(Error(f"ERR there is no group {change.target}"))
    if (move := table.move) is not None:
        if change != BeginRefill(move.source, move.database, move.target, move.prefix) or move.is_stopping:
            raise Refused(move.conflict)
        return table
    owner = table.owner_of(change.database)
    if not (slots := owner.slots_of(change.lost, change.prefix)):
        raise Refused(Error(f"ERR group {change.lost} has no slot of database {change.database}"))
    move = Move(index, change.database, change.lost, change.target, slots, owner, prefix=change.prefix)
    return replace(table, move=move)


# ---- the surviving group of a move


def _abandon(table: GroupTable, keyspace: Keyspace, move_id: int) -> GroupTable:
    """The new owners count only when group 1 has accepted them: the source may report an `End` first."""
    move = table.move
    if move is None or move.id != move_id or table.has_ended:
        raise Refused(NOT_NOW)
    owner = table.owner_of(move.database)
    if table.given is not None:
        owner = owner.after_move(table.in_transit, table.number)
    else:
        keyspace.hidden.clear()
    other = move.source if table.number == move.target else move.target
    reason = "an operator has stopped it" if other in table.present else f"group {other} is lost"
    return replace(table, arrival=None, ended=MoveEnd(move.id, superseding(owner), reason))


def _refill(table: GroupTable, keyspace: Keyspace, context: Context, change: Refill | Claim) -> GroupTable:
    move_id, sender, count = change.step
    if table.shared_index < move_id:
        raise Refused(NOT_NOW)
    move = table.move
    if move is None or (move.id, move.target) != (move_id, table.number):
        raise Refused(NOT_REFILLING)
    if move.source in table.present or move.is_stopping or table.has_ended:
        raise Refused(NOT_REFILLING)
    _, last_sender, last_count = (move_id, sender, 0) if table.arrival is None else table.arrival.attempt
    if sender != last_sender or count > last_count + 1:
        raise Refused(NOT_REFILLING)
    if count <= last_count:
        return table
    table = replace(table, arrival=Arrival(0, change.step, change.step))
    if isinstance(change, Claim):
        return _claim(table, keyspace, context, move, change)
    try:
        chunks.unpack(change.chunk, keyspace.hidden, context.time_ms)
    except MemoryError:
        raise
    except Exception:  # the chunk comes from a client, and must not stop the members
        return _abandon(table, keyspace, move_id)
    return table


def _claim(table: GroupTable, keyspace: Keyspace, context: Context, move: Move, change: Claim) -> GroupTable:
    before = table.owner_of(move.database)
    unclaimed = {*slots_in(before.slots_of(move.source, move.prefix))}
    for slot in slots_in(change.slots):
        if slot not in unclaimed:
            raise Refused(Error(f"ERR group {move.source} does not have slot {slot}; nothing was changed"))
        unclaimed.remove(slot)
    owner = before.after_move(move.keys_in(change.slots), table.number)
    check_may_take(keyspace, move, owner)
    keyspace.hidden.catalog = Catalog(change.catalog)
    hidden_keys.take_over(keyspace, context, move.database, keyspace.watches.version + WATCH_VERSION_GAP)
    return replace(table, owners=table.owners | {move.database: owner}, has_had_keys=True)
