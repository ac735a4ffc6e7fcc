"""Transactions on a machine without `has_transactions`: raftkv unwraps them, and the machine sees ordinary commands.

A transaction enters the log as one internal EXEC. The machine gets its commands in a call of their own::

    entry           ADD a | EXEC <ADD b, GET b> | ADD c
    handle_write    ADD a   ADD b, GET b          ADD c

That call names no blocked clients, because the machine would serve them in the middle of the transaction.
See docs/decisions/state-machines.md#transactions.
"""

from collections.abc import Callable
from itertools import takewhile

from raftkv.commands.failures import ENTRY_FULL
from raftkv.commands.replies import Reply
from raftkv.machine.declared.machine import declared_machine
from raftkv.machine.envelope import transaction_in, transaction_positions
from raftkv.machine.interface import DEFERRED, Context, StateMachine
from raftkv.machine.internal_commands import WatchedTransaction
from raftkv.machine.meter import Meter

Execute = Callable[[StateMachine, Meter, Context, list[list[bytes]]], list[Reply]]
"""`execute_writes`, or a function like it."""


def commands_inside(machine: StateMachine, argv: list[bytes]) -> list[list[bytes]]:
    """Like `StateMachine.commands_in`, also for a transaction that raftkv unwraps."""
    if machine.has_transactions or (transaction := transaction_in(argv)) is None:
        return machine.commands_in(argv)
    return [inner for queued in transaction.commands for inner in machine.commands_in(queued)]


def write_unwrapped(
    execute: Execute, machine: StateMachine, meter: Meter, context: Context, commands: list[list[bytes]]
) -> list[Reply]:
    """Like `StateMachine.handle_write`, for commands that may be transactions."""
    positions = transaction_positions(commands)
    if not positions:
        return execute(machine, meter, context, commands)
    # Only the replies tell which commands are deferred, so every member needs them. A `Machine` defers none.
    wants_replies = context.wants_replies or declared_machine(machine) is None
    replies: list[Reply] = []
    for stop in (*positions, len(commands)):
        first = len(replies)
        if first < stop or context.waiters:
            part = context.part(first, stop, wants_replies=wants_replies)
            replies += execute(machine, meter, part, commands[first:stop])
        if stop < len(commands) and not _ends_deferred(replies):
            part = context.part(stop, stop + 1, wants_replies=wants_replies)
            replies.append(_write_transaction(execute, machine, meter, part, commands[stop]))
        if _ends_deferred(replies):
            return replies + [DEFERRED] * (len(commands) - len(replies))
    return replies


def _write_transaction(
    execute: Execute, machine: StateMachine, meter: Meter, context: Context, argv: list[bytes]
) -> Reply:
    """Execute the commands of one EXEC, and return its reply. `context`: that of the EXEC alone."""
    transaction = transaction_in(argv)
    assert transaction is not None
    context.waiters = ()
    effects_before, entered = len(context.effects), meter.enter(argv)
    mark = meter.begin_transaction()
    try:
        replies = _write_until_done(execute, machine, meter, context, transaction)
        meter.end_transaction(mark, transaction.commands[: len(replies)], replies)
    finally:
        meter.leave(entered)
    effects = context.effects[effects_before:]
    del context.effects[effects_before:]
    for _, effect in effects:  # `before_reply` holds the reply at the effect's position, which must be EXEC's
        context.add_effect(0, effect)
    missing = len(transaction.commands) - len(replies)
    return DEFERRED if missing and not replies else replies + [ENTRY_FULL] * missing


def _write_until_done(
    execute: Execute, machine: StateMachine, meter: Meter, context: Context, transaction: WatchedTransaction
) -> list[Reply]:
    """A transaction cannot continue in a later entry. So the machine gets the commands that it defers again at once,
    until it executes none of them. Return the replies to the executed ones."""
    replies: list[Reply] = []
    while True:
        first = len(replies)
        context.databases = {at - first: number for at, number in transaction.databases.items() if at >= first}
        more = execute(machine, meter, context, transaction.commands[first:])
        replies += takewhile(lambda reply: reply is not DEFERRED, more)
        if len(replies) == first or not _ends_deferred(more):
            return replies


def _ends_deferred(replies: list[Reply]) -> bool:
    return bool(replies) and replies[-1] is DEFERRED
