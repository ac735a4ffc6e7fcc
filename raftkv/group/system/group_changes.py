"""Executes the changes of the groups. `groups.py` has the state, the changes and their rules."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

import msgspec
from msgspec.structs import replace

from raftkv.commands.refusals import DATABASE_OUT_OF_RANGE
from raftkv.commands.replies import OK, Error, Reply, unknown_command
from raftkv.commands.slots import SPREAD, DatabaseOwner
from raftkv.group.system.groups import (
    AddGroup,
    BeginMove,
    Change,
    CopyShared,
    Give,
    GroupMembers,
    GroupReport,
    GroupTable,
    Keep,
    Move,
    OpenSession,
    RemoveGroup,
    Shared,
    Take,
)
from raftkv.group.system.state import SystemState
from raftkv.machine.interface import Context
from raftkv.redis import sharing
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.versions import GROUPS_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.settings import FIRST_GROUP, GROUPS_MAX
from raftkv.wording import counted

MALFORMED: Final = Error("ERR malformed change of the groups; nothing was changed")

_decode: Final[msgspec.msgpack.Decoder[Change]] = msgspec.msgpack.Decoder(Change)


def keyspace_of(state: SystemState) -> Keyspace:
    """Only the Redis machine can have several groups: raftkv does not know the keys of others."""
    assert isinstance(state.machine, RedisMachine)
    return state.machine.keyspace


def shared_of(state: SystemState, table: GroupTable) -> Shared:
    keyspace, users = keyspace_of(state), state.users
    settings, libraries = sharing.settings_of(keyspace), sharing.libraries_of(keyspace)
    return Shared(table, dict(state.settings), users.index, dict(users.texts), settings, libraries)


def versions_of(state: SystemState) -> tuple[object, object]:
    """Return two values to compare: one for the libraries, and one for the rest of `Shared`. This takes no time while
    they are unchanged."""
    keyspace = keyspace_of(state)
    return sharing.libraries_of(keyspace), (state.settings, state.users.index, sharing.settings_of(keyspace))


def note_changes(state: SystemState, index: int, before: tuple[object, object]) -> None:
    """Group 1 has applied the entry `index`. `before`: see `versions_of`."""
    after = versions_of(state)
    if after != before and (table := state.groups) is not None:
        libraries_index = table.libraries_index if after[0] == before[0] else index
        state.groups = replace(table, shared_index=index, libraries_index=libraries_index)


def tell_machine(state: SystemState) -> None:
    """Call this when the owners may have changed, or the machine has been restored."""
    if (table := state.groups) is not None:
        keyspace = keyspace_of(state)
        owners = {number: table.owner_of(number) for number in range(len(keyspace.databases))}
        keyspace.group, keyspace.stream_database = table.number, table.stream_database or 0
        keyspace.elsewhere = {
            number: owner.group for number, owner in owners.items() if owner.group not in (table.number, SPREAD)
        }
        keyspace.spread = {number: owner for number, owner in owners.items() if owner.is_spread}


def execute(state: SystemState, context: Context, _position: int, argv: list[bytes]) -> Reply:
    """Execute RAFT.GROUPS."""
    if context.version < GROUPS_SINCE or not isinstance(state.machine, RedisMachine):
        return unknown_command(argv)  # as older members do
    try:
        change = _decode.decode(b"".join(argv[1:]))
    except (msgspec.DecodeError, UnicodeDecodeError):
        return MALFORMED
    table = state.groups
    if isinstance(change, CopyShared):
        return _copy(state, change, context.time_ms)
    if isinstance(change, OpenSession):
        return state.sessions.open(context.time_ms, change.ttl_ms, change.session_id)
    if isinstance(change, Give | Keep | Take):
        return MALFORMED if table is None else _move(state, table, context, change)
    if table is None:
        first = change.first if isinstance(change, AddGroup) else GroupMembers("", {0: ""})
        table = GroupTable(FIRST_GROUP, {FIRST_GROUP: first}, libraries_index=context.index, stream_database=0)
    changed = _in_first_group(table, change, len(keyspace_of(state).databases))
    if isinstance(changed, Error):
        return changed
    if changed != table:
        _use(state, replace(changed, shared_index=context.index))
    if isinstance(change, BeginMove):
        return changed.move.version if changed.move else changed.owner_of(change.database).version
    return OK


def _use(state: SystemState, table: GroupTable) -> None:
    """The stream of changes stays in its database as long as the group has it."""
    numbers = range(len(keyspace_of(state).databases))
    own = [number for number in numbers if table.owner_of(number).group == table.number]
    state.groups = replace(table, stream_database=own[0]) if own and table.stream_database not in own else table
    tell_machine(state)


def _with_owners(table: GroupTable, owners: Mapping[int, DatabaseOwner]) -> GroupTable:
    """The higher version wins."""
    newer = {number: owner for number, owner in owners.items() if owner.version > table.owner_of(number).version}
    return replace(table, owners=table.owners | newer)


# ---- group 1


def _in_first_group(
    table: GroupTable, change: AddGroup | RemoveGroup | BeginMove | GroupReport, databases: int
) -> GroupTable | Error:
    if table.number != FIRST_GROUP:
        return MALFORMED
    if isinstance(change, AddGroup):
        return _add(table, change.number, change.members)
    if isinstance(change, RemoveGroup):
        return _remove(table, change.number, databases)
    number = change.target if isinstance(change, BeginMove) else change.number
    if number not in table.present:
        return Error(f"ERR there is no group {number}")
    if isinstance(change, BeginMove):
        return _begin_move(table, change.database, number) if change.database < databases else DATABASE_OUT_OF_RANGE
    if change.addresses:
        table = _with_members(table, number, change.addresses)
    if (move := table.move) is not None and change.ended == move:
        table = replace(_with_owners(table, {move.database: DatabaseOwner(number, move.version)}), move=None)
    return table


def _with_members(table: GroupTable, number: int, addresses: dict[int, str]) -> GroupTable:
    return replace(table, groups=table.groups | {number: replace(table.groups[number], addresses=addresses)})


def _add(table: GroupTable, number: int, members: GroupMembers) -> GroupTable | Error:
    listed = table.groups.get(number)
    if listed is not None and not listed.addresses:
        return Error(f"ERR group {number} was removed once, and its number is never used again")
    if listed is not None:
        return table if listed.cluster_id == members.cluster_id else Error(f"BUSYGROUP group {number} exists already")
    if not FIRST_GROUP < number <= GROUPS_MAX or not members.addresses:
        return Error(f"ERR a new group has a number from 2 to {GROUPS_MAX}, and a member")
    for member in members.addresses:
        if (other := table.group_of_member(member)) is not None:
            return Error(f"ERR member {member} is in group {other}: a member's number is unique in the whole cluster")
    return replace(table, groups=table.groups | {number: members})


def _remove(table: GroupTable, number: int, databases: int) -> GroupTable | Error:
    if number == FIRST_GROUP:
        return Error("ERR group 1 cannot be removed: it has the users, the settings and the list of groups")
    if number not in table.groups:
        return Error(f"ERR there is no group {number}")
    if table.move is not None and number in (table.move.source, table.move.target):
        return _is_moving(table.move)
    own = [each for each in range(databases) if table.owner_of(each).group == number]
    if own:
        listed = ", ".join(map(str, own[:20]))
        return Error(f"ERR group {number} has {counted(len(own), 'database')} ({listed}): move them first")
    return _with_members(table, number, {})


def _begin_move(table: GroupTable, database: int, target: int) -> GroupTable | Error:
    if table.move is not None:
        return table if (table.move.database, table.move.target) == (database, target) else _is_moving(table.move)
    owner = table.owner_of(database)
    if owner.group == target:
        return table
    return replace(table, move=Move(database, owner.group, target, owner.version + 1))


def _is_moving(move: Move) -> Error:
    return Error(
        f"TRYAGAIN Database {move.database} is on its way from group {move.source} to group {move.target}; nothing was"
        " changed"
    )


# ---- the other groups


def _copy(state: SystemState, change: CopyShared, time_ms: int) -> Reply:
    shared, keyspace = change.shared, keyspace_of(state)
    first, before = shared.table, state.groups or GroupTable(change.number, {})
    # Only `Take` ends a move here: the sessions must come first.
    owners = {number: each for number, each in first.owners.items() if not first.move or number != first.move.database}
    table = replace(before, groups=first.groups, move=first.move, shared_index=first.shared_index)
    if shared.libraries is not None:
        sharing.use_libraries(keyspace, shared.libraries)
        table = replace(table, libraries_index=first.libraries_index)
    if shared.settings != state.settings:
        state.settings, state.settings_time_ms = shared.settings, time_ms if state.groups else 0
    _use(state, _with_owners(table, owners))
    sharing.use_settings(keyspace, shared.machine_settings)
    if (shared.users_index, shared.users) != (state.users.index, state.users.texts):
        state.users.index, state.users.texts = shared.users_index, shared.users
    return OK


# ---- the two groups of a move


def _move(state: SystemState, table: GroupTable, context: Context, change: Give | Keep | Take) -> Reply:
    move, keyspace = change.move, keyspace_of(state)
    is_ours = table.number == (move.source if isinstance(change, Give) else move.target)
    if not is_ours or not 0 <= move.database < len(keyspace.databases):
        return MALFORMED
    if table.owner_of(move.database).version >= move.version:
        return OK
    if isinstance(change, Keep):
        is_new = table.stream_database is None
        state.sessions.merge(change.sessions, range(change.first, change.last + 1), context.time_ms, adopts=is_new)
        sharing.keep_scripts(keyspace, change.scripts)
        return OK
    if isinstance(change, Take):
        sharing.take_over(keyspace, change.watch_version)
    has_moved = isinstance(change, Take) or sharing.give_up(keyspace, move.database)
    _use(
        state,
        _with_owners(table, {move.database: DatabaseOwner(move.target if has_moved else move.source, move.version)}),
    )
    return OK
