"""Executes the entries of transactions across groups. `entries.py` has their order.

The leader has seen to it that the keys of a branch are here, and that no other entry uses them while they are locked.
"""

from __future__ import annotations

from raftkv.commands.failures import LOCKED
from raftkv.commands.replies import NULL_ARRAY, OK, Reply
from raftkv.machine.interface import DEFERRED, Context
from raftkv.redis import transactions
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import ENTRY_COST_MAX, TRANSACTION_COST_MAX, TRANSACTION_TOO_LONG
from raftkv.redis.machine import RedisMachine
from raftkv.sharding.transactions.entries import (
    NOT_PREPARED,
    Abort,
    Branch,
    Commit,
    Decide,
    Forget,
    Inquire,
    Prepare,
    Prepared,
    Resolve,
    TransactionChange,
    TransactionTable,
)


def execute(table: TransactionTable, machine: RedisMachine, context: Context, change: TransactionChange) -> Reply:
    """`context`: that of this command alone."""
    if isinstance(change, Resolve):
        if change.id not in table.committed:
            table.fence = max(table.fence, change.fence + 1)
        return int(change.id in table.committed)
    if isinstance(change, Inquire):
        return [each for each in change.ids if each in table.prepared]
    if isinstance(change, Forget):
        for each in change.ids:
            table.committed.pop(each, None)
        return OK
    machine.handle_write(context, [])  # this tells the time, so keys may expire
    if machine.keyspace.budget.units > machine.keyspace.budget.defer_after:
        return DEFERRED
    if isinstance(change, Prepare):
        return _prepare(table, machine, change)
    if isinstance(change, Decide):
        return _decide(table, machine, context, change)
    return _finish(table, machine, context, change)


def _refusal(machine: RedisMachine, branch: Branch) -> Reply:
    """None: the branch can be executed now, and later if its keys are locked."""
    keyspace = machine.keyspace
    if branch.used.database not in keyspace.spread or keyspace.locks.overlap(branch.used):
        return LOCKED
    if not transactions.are_unchanged(keyspace, branch.watched):
        transactions.unwatch(keyspace, branch.watched)
        return NULL_ARRAY
    units_max = ENTRY_COST_MAX if branch.is_pipeline else TRANSACTION_COST_MAX
    return TRANSACTION_TOO_LONG if machine.is_too_long(branch.command, units_max) else None


def _run(machine: RedisMachine, context: Context, branch: Branch) -> Reply:
    transactions.unwatch(machine.keyspace, branch.watched)
    context.memory_is_full = False  # the branch was admitted, and other groups execute theirs
    return machine.handle_write(context, [branch.command])[0]


def _prepare(table: TransactionTable, machine: RedisMachine, change: Prepare) -> Reply:
    """A watched key must not expire after its check. A client might take a lock for renewed that has ended."""
    keyspace, branch = machine.keyspace, change.branch
    if (refusal := LOCKED if change.id in table.prepared else _refusal(machine, branch)) is not None:
        return refusal
    database = keyspace.databases[branch.used.database]
    deadlines = {
        key: database.expires[key] for _, key, _ in branch.watched if branch.writes and key in database.expires
    }
    for key in deadlines:
        database.put_in(key, database.values[key], None)
    table.prepared[change.id] = Prepared(change, keyspace.log_time_ms, deadlines)
    lock(keyspace, branch)
    return OK


def lock(keyspace: Keyspace, branch: Branch) -> None:
    keyspace.locks.add(branch.used)
    if branch.writes:
        keyspace.write_locks.add(branch.used)


def _decide(table: TransactionTable, machine: RedisMachine, context: Context, change: Decide) -> Reply:
    if change.fence < table.fence:
        return table.fence
    if (refusal := _refusal(machine, change.branch)) is not None:
        return refusal
    table.committed[change.id] = change.others
    return _run(machine, context, change.branch)


def _finish(table: TransactionTable, machine: RedisMachine, context: Context, change: Commit | Abort) -> Reply:
    """The locks go last. Otherwise a waiting client could be served before the commands."""
    if (prepared := table.prepared.pop(change.id, None)) is None:
        return NOT_PREPARED
    keyspace, branch = machine.keyspace, prepared.prepare.branch
    database = keyspace.databases[branch.used.database]
    try:
        for key, deadline_ms in prepared.deadlines.items():
            if key in database.values:  # a hash goes with its last field
                database.put_in(key, database.values[key], max(deadline_ms, keyspace.log_time_ms + 1))
        return _run(machine, context, branch) if isinstance(change, Commit) else OK
    finally:
        keyspace.locks.remove(branch.used)
        keyspace.write_locks.remove(branch.used)
