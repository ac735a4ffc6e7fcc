"""Ends a command that one of raftkv's own limits has stopped, so that it has written nothing (`machine/undo.py`).

An *attempt* is a script, a transaction or an extension's command that may write. Any other command meets its limits
before its first write. Each attempt takes a number, which it compares with that of the command to be undone::

    attempt = keyspace.attempts = keyspace.attempts + 1
    if attempt == keyspace.undone_attempt:
        return refuse_undone(keyspace)

At a limit, it calls `end_attempt`. Only a limit's own code leads there, by `Refused.is_limit`, `LimitError` or
`OutOfSteps`, so a script cannot imitate one.

All members must end the same attempts in the same way. So only commands that all of them execute may take a number or
stop a transaction.
"""

from typing import Final

from raftkv.commands.replies import Error
from raftkv.machine.meter import PartialWrite
from raftkv.machine.undo import Undone, UndoNeeded
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.limits import ENTRY_COST_MAX, Stop

_REPORTED_TEXT_MAX: Final = 400


def refuse_undone(keyspace: Keyspace) -> Error:
    """Return the reply to the attempt that is undone, and defer the rest of the entry."""
    undone = keyspace.entry and keyspace.entry.undone
    assert undone
    keyspace.entry_budget.add(ENTRY_COST_MAX + 1)
    return Error(undone.error)


def end_attempt(keyspace: Keyspace, attempt: int, stop: Stop, *, has_written: bool) -> Error:
    """Return the reply to an attempt that a limit has stopped. Raises UndoNeeded.

    Inside a transaction, it stops the transaction instead, which calls this again.
    """
    if keyspace.entry is not None and keyspace.budget.script_steps is not None:
        keyspace.stop_transaction(stop)
        return stop.reply
    if not keyspace.can_undo:
        if has_written:
            _report(keyspace, stop)
        return stop.reply
    if has_written:
        raise UndoNeeded(Undone(attempt, stop.reason, stop.subject))
    _drop_messages(keyspace, attempt)
    return stop.refusal


def _drop_messages(keyspace: Keyspace, first_attempt: int) -> None:
    if (collected := keyspace.host.runner.messages) is not None:
        collected.clear()
    places = keyspace.message_places
    while keyspace.entry is not None and places and places[-1][0] >= first_attempt:
        del keyspace.entry.published[places.pop()[1]]


def _report(keyspace: Keyspace, stop: Stop) -> None:
    """Many libraries do not look for errors inside the reply to EXEC, so the operator has to learn of the write."""
    assert keyspace.entry is not None
    date_ms = keyspace.log_time_ms + keyspace.date_ahead_ms
    text = stop.reply.text[:_REPORTED_TEXT_MAX]
    keyspace.meter.note_partial_write(PartialWrite(stop.subject, text, keyspace.entry.index, date_ms))
