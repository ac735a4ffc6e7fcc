"""Reports a script or transaction that a limit has cut short after a write.

Nothing is rolled back, and many libraries do not look for errors inside the reply to EXEC. So the operator has to learn
of it (`runtime/partial_writes.py`). Reports are no part of the state.

Limits are recognized by their error texts, because these pass through Lua values and extensions.
"""

from __future__ import annotations

import re
from typing import Final

from raftkv.commands.command import WRITE
from raftkv.commands.replies import Error, Reply, printable
from raftkv.machine.envelope import unwrap
from raftkv.machine.meter import PartialWrite
from raftkv.redis.engine.database import Keyspace

_OF_SCRIPTS: Final = (
    "the script was ended",
    "have used up their steps",
    "stack overflow",
    "reached lua stack limit",
    "too many (?:results to unpack|captures|nested data structures)",
    "excessive nesting",
    "(?:Script attempted to access a non local|The script uses the undeclared) key",
)
_OF_COMMANDS: Final = (
    "too much work",
    "steps of work",
    "proto-max-bulk-len",
    "ERR a (?:JSON [a-z]+|regular expression) can [a-z]+ at most",
    "IDs are possible at a time",
    "corners are too many",
    "too long for DUMP",
    "look up are too long",
    "ERR pattern is too long",
    "too many members for a payload",
    "compressed strings are too large",
    "cannot store a value of more than",
    "the scripts have more than",
    "the library registers more than",
    "the catalog of a database is limited",
)
_LIMIT: Final = re.compile("|".join(_OF_SCRIPTS + _OF_COMMANDS))
_TEXT_MAX: Final = 400


def _is_limit(error: Error) -> bool:
    return _LIMIT.search(error.text, 0, _TEXT_MAX) is not None


def check_script(keyspace: Keyspace, name: bytes, error: Error, *, has_written: bool) -> None:
    """Call this after a script has failed. Inside a transaction, `check_transaction` reports it."""
    budget = keyspace.budget
    if budget.script_steps is None:
        if has_written and _is_limit(error):
            report(keyspace, f"script {printable(name)}", error)
    elif budget.stopped_script is None and _is_limit(error):
        budget.stopped_script = f"script {printable(name)}", error, has_written


def check_transaction(keyspace: Keyspace, commands: list[list[bytes]], replies: list[Reply]) -> None:
    """Report the first write of a transaction that a limit has stopped, unless nothing at all was written."""
    stopped = keyspace.budget.stopped_script
    subject, error, has_written = stopped or ("", None, False)
    for command, reply in zip(commands, replies, strict=False):
        spec = keyspace.registry.keys.spec_of(unwrap(command)) if command else None
        if spec is None or spec.kind is not WRITE:
            continue
        if type(reply) is not Error:
            has_written = True
        elif error is None and _is_limit(reply):
            subject, error = spec.name.upper(), reply
    if error is not None and (has_written or keyspace.is_committing):  # other shards execute their parts
        report(keyspace, f"{subject} in a transaction", error)


def report(keyspace: Keyspace, subject: str, error: Error) -> None:
    index = 0 if keyspace.entry is None else keyspace.entry.index
    date_ms = keyspace.log_time_ms + keyspace.date_ahead_ms
    keyspace.meter.note_partial_write(PartialWrite(subject, error.text[:_TEXT_MAX], index, date_ms))
