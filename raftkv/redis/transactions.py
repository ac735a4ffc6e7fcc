"""Execute transactions inside the Redis machine.

A client's connection queues the commands after MULTI. At EXEC it sends them as one internal command. Its argument
contains the commands, their databases, and the watched keys with their stamps (watches.py). So a transaction is one
command in one log entry. Nothing comes in between, and either everything is executed or nothing.

Clients cannot send the two internal commands EXEC and WATCH themselves: no command table has them, and the connection
handles its own commands of the same names first.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Final

import msgspec

from raftkv.commands.command import WRITE
from raftkv.commands.refusals import WRONG_TYPE, Refused
from raftkv.commands.replies import NULL_ARRAY, Error, NullArray, Reply, unknown_command
from raftkv.machine.envelope import unwrap
from raftkv.machine.internal_commands import MALFORMED, KeyCondition, WatchedTransaction, WatchStamp, decode_transaction
from raftkv.redis.admission.check import admits, granted_units, is_bounded, is_light, needs_admission
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.limits import HALT_UNITS, TRANSACTION_TOO_LONG, Budget, admitted_budgets, are_unspent
from raftkv.redis.engine.values import Stored
from raftkv.redis.engine.versions import (
    COUNTED_WORK_SINCE,
    KEPT_WATCHES_SINCE,
    PROVISIONAL_WATCHES_SINCE,
    WHOLE_TRANSACTIONS_SINCE,
)
from raftkv.redis.engine.watches import REUSE_MS
from raftkv.redis.pinning import pinned
from raftkv.redis.types.module.value import MODULE
from raftkv.redis.types.string.comparing import equals
from raftkv.redis.types.string.rope import String
from raftkv.redis.undoing import end_attempt, refuse_undone

_RUNNING_SCRIPTS: Final = ("eval", "evalsha", "fcall")

Run = Callable[[Keyspace, list[list[bytes]], Mapping[int, int]], list[Reply]]
"""(keyspace, commands, their databases) -> their replies"""

CheckWork = Callable[[Sequence[Database], list[list[bytes]], Mapping[int, int]], None]
"""(databases, commands, their databases). Raises Refused if their estimate is too high. Only older entries ask."""


def execute(keyspace: Keyspace, argv: list[bytes], run: Run, check_work: CheckWork, *, is_read: bool) -> Reply:
    """Execute a whole transaction, if no watched key has changed and its conditions hold.

    is_read: the transaction must not change the state. So its watches stay, too.
    """
    try:
        transaction = decode_transaction(argv[1])
    except msgspec.DecodeError:
        return MALFORMED
    if not transaction.commands and keyspace.meter.counts(argv) and not keyspace.meter.is_part(argv):
        keyspace.meter.add_calls([argv], -1)  # a member releases watches
    if transaction.watched:
        failure = failure_of(keyspace, transaction.watched)
        if not is_read:
            unwatch(keyspace, transaction.watched)
        if failure is not None:
            return failure
    attempt = 0
    if not is_read:
        attempt = keyspace.attempts = keyspace.attempts + 1
        if attempt == keyspace.undone_attempt:
            return refuse_undone(keyspace)
    whole, whole_reading = keyspace.budget, keyspace.reading_budget
    if whole.units:
        whole.spend(0)
    try:
        budget, reading_budget = _admit(keyspace, transaction, check_work, is_read)
    except Refused:
        return TRANSACTION_TOO_LONG
    keyspace.budget, keyspace.reading_budget = budget, reading_budget
    try:
        if transaction.pin is None:
            replies = run(keyspace, transaction.commands, transaction.databases)
        else:
            with pinned(keyspace, transaction.pin):
                replies = run(keyspace, transaction.commands, transaction.databases)
    finally:
        if not are_unspent(keyspace.budget, reading_budget):
            if budget.units > HALT_UNITS:
                budget.units -= HALT_UNITS + 1
            budget.earnings = None  # they can be large, and the runner still refers to the budget
            whole.include(keyspace.budget)
            whole_reading.include(reading_budget)
            keyspace.bounded_budgets = admitted_budgets(is_bounded=True)
        keyspace.budget, keyspace.reading_budget = whole, whole_reading
    if budget.stop is not None:
        stop = budget.stop._replace(subject=f"{budget.stop.subject} in a transaction")
        has_written = budget.has_written or _has_written(keyspace, transaction.commands, replies)
        error = end_attempt(keyspace, attempt, stop, has_written=has_written)
        return error if keyspace.can_undo else replies
    return TRANSACTION_TOO_LONG if is_read and budget.has_refused else replies


def _has_written(keyspace: Keyspace, commands: list[list[bytes]], replies: list[Reply]) -> bool:
    """Whether a built-in write has succeeded. During a commit, other groups execute theirs."""
    for command, reply in zip(commands, replies, strict=False):
        spec = keyspace.registry.keys.spec_of(unwrap(command)) if command else None
        if spec is None or spec.kind is not WRITE or type(reply) is Error:
            continue
        if spec.name not in _RUNNING_SCRIPTS and MODULE not in spec.flags:
            return True
    return keyspace.is_committing


def _admit(
    keyspace: Keyspace, transaction: WatchedTransaction, check_work: CheckWork, is_read: bool
) -> tuple[Budget, Budget]:
    """Return the budgets for the writes and the reads of a transaction. Raises Refused.

    A read-only transaction needs no admission, because it can be refused at any point.
    """
    commands, databases = transaction.commands, transaction.databases
    runs_whole = not is_read and not keyspace.is_before(WHOLE_TRANSACTIONS_SINCE)
    if runs_whole and is_light(keyspace, commands):
        return keyspace.bounded_budgets
    may_refuse = not keyspace.is_committing  # otherwise this group has voted, and other groups execute their parts
    if may_refuse and keyspace.is_before(COUNTED_WORK_SINCE):
        check_work(keyspace.databases, commands, databases)
    if not runs_whole:
        return keyspace.budget.of_transaction(), keyspace.reading_budget.of_transaction()
    if not needs_admission(keyspace.registry.commands, commands) or is_bounded(keyspace, commands, databases):
        return keyspace.bounded_budgets
    if may_refuse and not admits(keyspace, commands, databases):
        raise Refused(TRANSACTION_TOO_LONG)
    writes, reads = admitted_budgets(is_bounded=False)
    writes.units_max += granted_units(keyspace, commands, databases)
    return writes, reads


def failure_of(keyspace: Keyspace, watched: list[WatchStamp]) -> Error | NullArray | None:
    """Return the reply of a transaction whose watches or conditions keep it from running. None: it may run."""
    databases = keyspace.databases
    for number, key, stamp in watched:
        if not 0 <= number < len(databases):
            return NULL_ARRAY
        if not isinstance(stamp, int):
            if (failure := _condition_failure(databases[number].peek_stored(key), stamp)) is not None:
                return failure
            continue
        if stamp < 0 and not keyspace.is_before(KEPT_WATCHES_SINCE):
            stamp = -stamp  # see `keeping_watches`
        if not databases[number].is_unchanged(key, stamp):
            return NULL_ARRAY
    return None


def _condition_failure(value: Stored | None, condition: KeyCondition) -> Error | NullArray | None:
    """A missing key equals nothing."""
    if value is None:
        holds = condition.option in (b"NX", b"IFNE")
    elif condition.option in (b"NX", b"XX"):
        holds = condition.option == b"XX"
    elif isinstance(value, String):
        holds = equals(value, condition.text) == (condition.option == b"IFEQ")
    else:
        return WRONG_TYPE
    return None if holds else NULL_ARRAY


def unwatch(keyspace: Keyspace, watched: list[WatchStamp]) -> None:
    for number, key, stamp in watched:
        if isinstance(stamp, int) and stamp > 0 and 0 <= number < len(keyspace.databases):
            keyspace.databases[number].unwatch(key, stamp)


def watch(db: Database, argv: list[bytes]) -> Reply:
    """Execute the internal command WATCH. Reply the stamp."""
    for key in argv[1:]:
        db.watch(key)
    return db.keyspace.watches.version


def rewatch(db: Database, argv: list[bytes]) -> Reply:
    """Execute the internal command REWATCH in a log entry."""
    if db.keyspace.is_before(KEPT_WATCHES_SINCE):
        return unknown_command(argv)
    for key in argv[3:]:
        db.watch(key, REUSE_MS)
    return db.keyspace.watches.version


def provisional_watch(db: Database, argv: list[bytes]) -> Reply:
    """In a log entry, the internal command PROVISIONAL is an ordinary WATCH."""
    return unknown_command(argv) if db.keyspace.is_before(PROVISIONAL_WATCHES_SINCE) else watch(db, argv[2:])
