"""Passes the reads in a log entry to `handle_read` of a user's `StateMachine`.

A read that follows a write on its connection joins that write's entry, so that it needs no round trip of its own::

    entry           PUT a | PUT b | GET a | PUT c
    handle_write    PUT a,  PUT b           PUT c
    handle_read                     GET a

`Machine` and the Redis machine tell the two kinds apart themselves.
"""

from itertools import groupby

from raftkv.commands.command import Kind
from raftkv.commands.replies import Reply
from raftkv.errors import Fatal
from raftkv.machine.interface import DEFERRED, Context, ReadContext, StateMachine
from raftkv.machine.meter import Meter
from raftkv.machine.return_values import checked_replies, execute_writes, internal_error


def is_read(machine: StateMachine, argv: list[bytes]) -> bool:
    spec = machine.commands.get(argv[0].lower()) if argv else None
    return spec is not None and spec.meant(argv).kind is not Kind.WRITE


def execute_by_kind(machine: StateMachine, meter: Meter, context: Context, commands: list[list[bytes]]) -> list[Reply]:
    """Like `execute_writes`, but only the writes go to `handle_write`."""
    kinds = [is_read(machine, argv) for argv in commands]
    if not any(kinds):
        return execute_writes(machine, meter, context, commands)
    runs = [(are_reads, len(list(run))) for are_reads, run in groupby(kinds)]
    if kinds[0]:
        runs.insert(0, (False, 0))  # tells the machine the time, so that the read sees nothing that has expired
    replies: list[Reply] = []
    for are_reads, count in runs:
        first, stop = len(replies), len(replies) + count
        if are_reads:
            replies += [_read(machine, meter, context, at, commands[at]) for at in range(first, stop)]
            continue
        # Only the replies tell which commands are deferred, so every member needs them.
        replies += execute_writes(machine, meter, context.part(first, stop, wants_replies=True), commands[first:stop])
        if replies and replies[-1] is DEFERRED:
            break
    return replies + [DEFERRED] * (len(commands) - len(replies))


def _read(machine: StateMachine, meter: Meter, context: Context, position: int, argv: list[bytes]) -> Reply:
    if not context.wants_replies:
        return None
    databases = {0: context.databases[position]} if position in context.databases else {}
    reading = ReadContext(
        context.time_ms, databases, context.date_ms - context.time_ms, context.index, context.date_lag_ms
    )
    try:
        return checked_replies("handle_read", meter.run_client_read(machine.handle_read, reading, [argv]), 1)[0]
    except Fatal, MemoryError:
        raise
    except Exception as error:
        meter.on_raised("read", error)
        return internal_error(argv, error)
