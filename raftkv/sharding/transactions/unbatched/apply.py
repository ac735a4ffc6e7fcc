"""Executes the entries of an unbatched transaction. The caller locks and unlocks its keys."""

from raftkv.commands.failures import LOCKED
from raftkv.commands.replies import NULL_ARRAY, OK, Reply
from raftkv.machine.interface import Context
from raftkv.redis import transactions
from raftkv.redis.engine.limits import ENTRY_COST_MAX, TRANSACTION_COST_MAX, TRANSACTION_TOO_LONG
from raftkv.redis.machine import RedisMachine
from raftkv.sharding.transactions.entries import Abort, Commit, Prepared, TransactionTable
from raftkv.sharding.transactions.unbatched.entries import Branch, Decide, Prepare


def _refusal(machine: RedisMachine, branch: Branch) -> Reply:
    """Return the reply that refuses a branch. None: the branch can be executed now, and later if its keys are
    locked."""
    keyspace = machine.keyspace
    if branch.used.database not in keyspace.sharded or keyspace.is_locked(branch.used):
        return LOCKED
    if transactions.failure_of(keyspace, branch.watched) is not None:
        transactions.unwatch(keyspace, branch.watched)
        return NULL_ARRAY
    units_max = ENTRY_COST_MAX if branch.is_pipeline else TRANSACTION_COST_MAX
    return TRANSACTION_TOO_LONG if machine.is_too_long(branch.command, units_max) else None


def _run(machine: RedisMachine, context: Context, branch: Branch) -> Reply:
    transactions.unwatch(machine.keyspace, branch.watched)
    context.memory_is_full = False  # the branch was admitted, and other groups execute theirs
    return machine.handle_write(context, [branch.command])[0]


def prepare(table: TransactionTable, machine: RedisMachine, change: Prepare) -> Reply:
    """A watched key must not expire after its check. A client might take a lock for renewed that has ended."""
    keyspace, branch = machine.keyspace, change.branch
    if (refusal := _refusal(machine, branch)) is not None:
        return refusal
    database = keyspace.databases[branch.used.database]
    deadlines = {
        key: database.expires[key] for _, key, _ in branch.watched if branch.writes and key in database.expires
    }
    for key in deadlines:
        database.put_in(key, database.values[key], None)
    table.prepared[change.id] = Prepared(change, keyspace.log_time_ms, deadlines)
    return OK


def decide(table: TransactionTable, machine: RedisMachine, context: Context, change: Decide) -> Reply:
    if change.fence < table.fence:
        return table.fence
    if (refusal := _refusal(machine, change.branch)) is not None:
        return refusal
    table.committed[change.id] = change.others
    return _run(machine, context, change.branch)


def finish(
    machine: RedisMachine, context: Context, branch: Branch, deadlines: dict[bytes, int], change: Commit | Abort
) -> Reply:
    keyspace = machine.keyspace
    database = keyspace.databases[branch.used.database]
    for key, deadline_ms in deadlines.items():
        if key in database.values:  # a hash goes with its last field
            database.put_in(key, database.values[key], keyspace.now.postponed(deadline_ms))
    return _run(machine, context, branch) if isinstance(change, Commit) else OK
