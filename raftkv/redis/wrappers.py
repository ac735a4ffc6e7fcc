"""What happens around the handler of a command: the list of wrappers, and their order.

A command is wrapped only in what it needs, once for each `Use`. So nothing is decided while a command runs, and GET and
SET are called directly unless somebody listens to notifications. Scripts have their own list (`scripting/calls.py`).
"""

from __future__ import annotations

from typing import Final, NamedTuple

from raftkv.commands.command import Command, Kind
from raftkv.commands.replies import Reply, unknown_command
from raftkv.redis.commands.costs import spending
from raftkv.redis.engine.database import Database, Handler
from raftkv.redis.engine.versions import SECOND_RELEASE
from raftkv.redis.lookups import counting
from raftkv.redis.notifications import notifying

_MEASURED_STEPS_MIN: Final = 250
"""A command with fewer steps takes less than a quarter of a millisecond, and is measured together with the others."""


class Use(NamedTuple):
    """What a table of handlers is for."""

    is_entry: bool
    """Whether the commands are in a log entry. Reads of all kinds may be there, too: no command may stop a member."""

    wants_replies: bool = True
    """Whether their clients wait for the replies on this member."""

    notifies: bool = False
    """Whether somebody listens to notifications, or a stream records the changes of keys."""


def wrapped(row: Command, use: Use) -> Handler:
    """Return the handler of a command for this use."""
    is_read = row.kind is not Kind.WRITE
    if is_read and not use.wants_replies:
        return _skip
    handler: Handler = row.handler
    for wrap, is_needed in (  # from the inside to the outside
        (counting, True),  # inside the cost: a command that is too much work has looked up no key
        (_measured, use.wants_replies),  # it takes a microsecond, so members do it only for their own clients
        (spending, not use.wants_replies),  # `_measured` includes it
        (_on_reading_budget, use.is_entry and is_read),  # outside the cost, which is taken from this budget
        (_known_since, use.is_entry and any(each.version > SECOND_RELEASE for each in (row, *row.subcommands))),
        (notifying, use.notifies),  # last: only some members publish, so that is neither measured nor counted
    ):
        if is_needed:
            handler = wrap(row, handler)
    return handler


def _skip(db: Database, argv: list[bytes]) -> Reply:  # noqa: ARG001
    """Carry out a read that nobody waits for: do nothing."""
    return None


def _known_since(row: Command, handler: Handler) -> Handler:
    """An entry of an older version does not know a new command or subcommand, whoever has put it there."""

    def carry_out(db: Database, argv: list[bytes]) -> Reply:
        meant = row.meant(argv)
        if meant.version > SECOND_RELEASE and db.keyspace.is_before(meant.version):
            return unknown_command(argv) if meant is row else row.unknown_subcommand(argv[1])
        return handler(db, argv)

    return carry_out


def _measured(row: Command, handler: Handler) -> Handler:
    """Like `spending`. The time of a command that is much work is also measured."""
    cost = row.cost
    if cost is None or row.cost_use == "spent by handler":
        return handler
    spends = row.cost_use == "spent first"

    def measure(db: Database, argv: list[bytes]) -> Reply:
        keyspace = db.keyspace
        if spends:
            needed = cost(db, argv)
            keyspace.budget.spend(needed.steps, needed.repeated)
            if needed.steps < _MEASURED_STEPS_MIN:
                return handler(db, argv)
        meter = keyspace.meter
        began_ns = meter.begin_long()
        try:
            return handler(db, argv)
        finally:
            meter.end_long(began_ns, argv)

    return measure


def _on_reading_budget(row: Command, handler: Handler) -> Handler:
    """Only the member that sends the replies carries out the reads of a log entry, so they have their own budget."""
    if row.cost is None:
        return handler

    def read(db: Database, argv: list[bytes]) -> Reply:
        keyspace = db.keyspace
        writing, keyspace.budget = keyspace.budget, keyspace.reading_budget
        try:
            return handler(db, argv)
        finally:
            keyspace.budget = writing

    return read
