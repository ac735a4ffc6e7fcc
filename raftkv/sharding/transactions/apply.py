"""Executes the entries of transactions across groups. `entries.py` has their order.

The leader sees to it that no other entry uses keys while they are locked (`locking.py`).
"""

from collections.abc import Mapping
from itertools import chain
from math import inf

import msgspec
from msgspec.structs import replace

from raftkv.commands.failures import LOCKED
from raftkv.commands.replies import OK, Reply
from raftkv.machine.interface import DEFERRED, Context
from raftkv.redis import transactions
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import ENTRY_COST_MAX
from raftkv.redis.engine.locks import EVERYTHING, Locks
from raftkv.redis.engine.versions import UNDO_SINCE, WHOLE_TRANSACTIONS_SINCE
from raftkv.redis.machine import RedisMachine
from raftkv.redis.sharing import Libraries, libraries_of
from raftkv.sharding.state import BatchResults, ShardState, keyspace_of
from raftkv.sharding.transactions import voting
from raftkv.sharding.transactions.dry_run import dry_run
from raftkv.sharding.transactions.entries import (
    NOT_PREPARED,
    Abort,
    Commit,
    DecideRound,
    ExecutedRound,
    Forget,
    Inquire,
    Prepared,
    PrepareRound,
    Resolve,
    StoreEffects,
    SubmitBatch,
    TransactionChange,
    TransactionTable,
    Verdict,
)
from raftkv.sharding.transactions.unbatched import apply as unbatched
from raftkv.sharding.transactions.unbatched.entries import Decide, Prepare


def execute(state: ShardState, machine: RedisMachine, context: Context, change: TransactionChange) -> Reply:
    """Execute one change of the transaction table. `context`: that of this command alone."""
    table = state.transactions
    if isinstance(change, SubmitBatch):
        return NOT_PREPARED
    if isinstance(change, Verdict | Resolve | Inquire | Forget):
        return _use_commit_records(table, change)
    if isinstance(change, StoreEffects):
        reply = _store_effects(table, change)
        return _vote_on_effects(table, machine, context, change) if reply is OK else reply
    if isinstance(change, DecideRound):
        return int(_decide(state, machine, context, change))
    machine.handle_write(context, [])  # this tells the time, so keys may expire
    if machine.keyspace.budget.units > machine.keyspace.budget.defer_after:
        return DEFERRED
    if isinstance(change, Commit | Abort):
        return _finish(state, machine, context, change)
    if isinstance(change, Decide):
        return unbatched.decide(table, machine, context, change)
    if change.id in table.prepared:
        return LOCKED
    if isinstance(change, Prepare):
        reply = unbatched.prepare(table, machine, change)
    else:
        reply = _prepare(state, machine, change)
    if change.id in table.prepared:
        lock(machine.keyspace, table.prepared[change.id])
    return reply


def _use_commit_records(table: TransactionTable, change: Verdict | Resolve | Inquire | Forget) -> Reply:
    match change:
        case Verdict():
            return msgspec.msgpack.encode(change.refusals) if change.id in table.committed else NOT_PREPARED
        case Resolve() if change.id in table.committed:
            return [*table.left_out[change.id]] if change.id in table.left_out else 1
        case Resolve():
            table.fence = max(table.fence, change.fence + 1)
            return 0
        case Inquire():
            return [each for each in change.ids if each in table.prepared]
        case Forget():
            for each in change.ids:
                table.committed.pop(each, None)
                table.left_out.pop(each, None)
            return OK


def lock(keyspace: Keyspace, prepared: Prepared) -> None:
    prepare = prepared.prepare
    used = prepared.prepare.used
    keyspace.locks.add(used)
    keyspace.write_locks.add(prepare.written)
    if prepare.writes:
        keyspace.prepared_writes[prepare.id] = used.database
    if prepare.stops_clocks and used != EVERYTHING:
        keyspace.stopped_clocks[prepare.id] = Locks([used]), prepared.time_ms


def _unlock(state: ShardState, id_: int) -> None:
    keyspace = keyspace_of(state)
    prepare = state.transactions.prepared.pop(id_).prepare
    state.transactions.libraries.pop(id_, None)
    keyspace.locks.remove(prepare.used)
    keyspace.write_locks.remove(prepare.written)
    keyspace.stopped_clocks.pop(id_, None)
    keyspace.prepared_writes.pop(id_, None)


def _prepare(state: ShardState, machine: RedisMachine, change: PrepareRound) -> Reply:
    table = state.transactions
    keyspace = machine.keyspace
    assert state.groups is not None
    if keyspace.is_locked(change.used):
        return LOCKED
    refusals = voting.vote(state.groups, keyspace, change)
    has_dry_run = not change.copy_bytes_max and not all(each.is_plain for each in change.work.sub_batches)
    if has_dry_run and not keyspace.is_before(UNDO_SINCE):
        result = dry_run(keyspace, change.database, [*change.work.branches(refusals)], None, units_max=ENTRY_COST_MAX)
        refusals |= result.refusals
        change = _with_commands(change, result.pinned)
    accepted = voting.without(change, refusals, keyspace) if refusals else change
    sub_batches = accepted.work.sub_batches
    if sub_batches:
        table.prepared[change.id] = Prepared(accepted, keyspace.log_time_ms)
    if any(branch.libraries for each in sub_batches if not each.is_plain for branch in each.branches()):
        table.libraries[change.id] = libraries_of(keyspace)
    vote = msgspec.msgpack.encode(refusals)
    return [vote, msgspec.msgpack.encode(voting.copies_for(keyspace, accepted))] if change.copy_bytes_max else vote


def _store_effects(table: TransactionTable, change: StoreEffects) -> Reply:
    prepared = table.prepared.get(change.id)
    if prepared is None or not isinstance(prepare := prepared.prepare, PrepareRound):
        return NOT_PREPARED
    table.prepared[change.id] = replace(prepared, prepare=_with_commands(prepare, change.commands))
    return OK


def _with_commands(prepare: PrepareRound, commands: Mapping[int, list[bytes]]) -> PrepareRound:
    """Return `prepare` with the commands of some branches replaced. `commands`: transaction -> the only command of its
    branch."""
    if not commands:
        return prepare
    sub_batches = []
    for each in prepare.work.sub_batches:
        branches = [replace(own, commands=[commands[own.id]]) if own.id in commands else own for own in each.branches()]
        sub_batches.append(replace(each, packed=msgspec.msgpack.encode(branches)))
    return replace(prepare, work=replace(prepare.work, sub_batches=sub_batches))


def _vote_on_effects(table: TransactionTable, machine: RedisMachine, context: Context, change: StoreEffects) -> Reply:
    """The commands after an effect may work on what it has written, which the first vote could not know."""
    prepared = table.prepared[change.id]
    prepare = prepared.prepare
    if (context.base_version or context.version) < WHOLE_TRANSACTIONS_SINCE or not isinstance(prepare, PrepareRound):
        return OK
    machine.handle_write(context, [])  # this tells the time and the version
    refusals = voting.vote_on_effects(machine.keyspace, prepare)
    if not refusals and not machine.keyspace.is_before(UNDO_SINCE):
        executed = [each for each in prepare.work.branches() if each.id in change.commands]
        # None may wait for another round, because the sequencer would leave out all of them.
        result = dry_run(machine.keyspace, prepare.database, executed, table.libraries.get(change.id), units_max=inf)
        refusals = result.refusals
        table.prepared[change.id] = replace(prepared, prepare=_with_commands(prepare, result.pinned))
    return [msgspec.msgpack.encode(refusals)] if refusals else OK


def _decide(state: ShardState, machine: RedisMachine, context: Context, change: DecideRound) -> bool:
    """A decision that a deposed sequencer forwards comes without the verdicts, so its batches are sent again."""
    table = state.transactions
    if change.term != context.term or change.fence < table.fence:
        return False
    table.committed[change.id] = change.groups
    if change.left_out:
        table.left_out[change.id] = change.left_out
    _finish(state, machine, context, Commit(change.id, change.left_out))
    return True


def _finish(state: ShardState, machine: RedisMachine, context: Context, change: Commit | Abort) -> Reply:
    """The locks go last. Otherwise a waiting client could be served before the commands."""
    if (prepared := state.transactions.prepared.get(change.id)) is None:
        return NOT_PREPARED
    reply: Reply = OK
    try:
        if isinstance(prepared.prepare, Prepare):
            reply = unbatched.finish(machine, context, prepared.prepare.branch, prepared.deadlines, change)
        elif isinstance(change, Commit):
            reply = _commit(state, machine, context, prepared.prepare, change.left_out)
    finally:
        if reply is not DEFERRED:
            _unlock(state, change.id)
    return reply


def _commit(
    state: ShardState, machine: RedisMachine, context: Context, prepare: PrepareRound, left_out: list[int]
) -> Reply:
    """Execute the commands that earlier entries have left, as far as this entry's budget goes."""
    table = state.transactions
    skipped = set(left_out)
    sub_batches = prepare.work.sub_batches
    branches = [each.branches(skipped) for each in sub_batches]
    of_batches = [[argv for branch in own for argv in branch.commands] for own in branches]
    done = table.executed[prepare.id].commands if prepare.id in table.executed else 0
    commands = [*chain.from_iterable(of_batches)][done:]
    context.databases = dict.fromkeys(range(len(commands)), prepare.database) if prepare.database else {}
    replies = _run(machine, context, commands, table.libraries.get(prepare.id))
    _note_executed(table, prepare, ExecutedRound(prepare.index, left_out, done + len(replies)))
    first = -done  # where the commands of a batch begin, among those of this entry
    for sub_batch, own in zip(sub_batches, of_batches, strict=True):
        if own_replies := replies[max(first, 0) : max(first + len(own), 0)]:
            state.results_of(context.index).append(BatchResults(sub_batch.address, max(-first, 0), own_replies))
        first += len(own)
    if len(replies) < len(commands):
        return DEFERRED
    transactions.unwatch(machine.keyspace, [stamp for own in branches for branch in own for stamp in branch.watched])
    return OK


def _note_executed(table: TransactionTable, prepare: PrepareRound, executed: ExecutedRound) -> None:
    for id_, each in list(table.executed.items()):
        if each.index < prepare.index and id_ not in prepare.unfinished and id_ not in table.prepared:
            del table.executed[id_]
    table.executed[prepare.id] = executed


def _run(
    machine: RedisMachine, context: Context, commands: list[list[bytes]], libraries: Libraries | None
) -> list[Reply]:
    """Return the replies to the commands that are not deferred. All members make them, since any may lead next.

    libraries: those to use. FUNCTION LOAD does not wait for locks, and reaches the groups at different times.
    """
    keyspace = machine.keyspace
    scripts = machine.keyspace.scripts
    current = libraries_of(machine.keyspace)
    context.wants_replies = keyspace.is_committing = True
    context.memory_is_full = False  # the commands were admitted, and other groups execute theirs
    scripts.libraries, scripts.functions = libraries or current
    mark = keyspace.meter.begin_transaction()
    try:
        replies = machine.handle_write(context, commands)
    finally:
        keyspace.is_committing = False
        scripts.libraries, scripts.functions = current
    while replies and replies[-1] is DEFERRED:
        replies.pop()
    keyspace.meter.end_transaction(mark, commands[: len(replies)], replies)
    return replies
