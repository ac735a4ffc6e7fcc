"""The reads of a transaction that writes.

Only the member that replies executes an ordinary read. But a transaction whose read meets a limit must write nothing,
so all members have to notice that. They therefore execute the reads that can meet one, as they do those of a script,
and count their work and their replies.
"""

from collections.abc import Mapping
from functools import cache
from math import inf
from typing import Final

from raftkv.commands.command import READ, Command
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Reply
from raftkv.redis.engine.database import Database, Handler, Keyspace
from raftkv.redis.engine.limits import FIELDS_COPIED_PER_UNIT, UNBOUNDED_COMMANDS_MAX, Budget, Stop
from raftkv.redis.engine.versions import UNDO_SINCE
from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.extensions.loading import command_names
from raftkv.redis.types.module.value import MODULE

_WITH_LONG_REPLIES: Final = frozenset(
    {"hgetall", "hkeys", "hvals", "lrange", "smembers"}
    | {f"{start}{by}" for start in ("zrange", "zrevrange") for by in ("", "bylex", "byscore")}
)
"""These have no cost, but call `Keyspace.spend_on_reply`."""

_DIFFERENT_ON_EACH_MEMBER: Final = ("memory", "randomkey")


def are_counted(keyspace: Keyspace, commands: list[list[bytes]]) -> bool:
    """Whether the reads of this transaction need these handlers. In a commit, other groups write. The loop is written
    out because this runs for each transaction."""
    entry = keyspace.entry
    if entry is None or entry.version < UNDO_SINCE:
        return False
    only_reading = keyspace.registry.keys.only_reading
    for argv in commands:  # noqa: SIM110
        if not argv or argv[0] not in only_reading or keyspace.is_committing:
            return True
    return False


def can_meet_limit(spec: Command) -> bool:
    return spec.cost is not None or spec.name in _WITH_LONG_REPLIES


def have_shared_limit(specs: Mapping[bytes, Command], commands: list[list[bytes]]) -> bool:
    """Whether a transaction has enough such reads to be refused for their sum."""
    if len(commands) <= UNBOUNDED_COMMANDS_MAX:
        return False
    known = filter(None, [specs.get(argv[0].lower()) for argv in commands])
    return sum(spec.kind is READ and can_meet_limit(spec) for spec in known) > UNBOUNDED_COMMANDS_MAX


def in_transaction(spec: Command, everywhere: Handler, ordinary: Handler) -> Handler:
    """Return the handler of a read that `can_meet_limit`. `everywhere` executes it, and `ordinary` may skip it."""
    if spec.group == "scripting":
        execute = _as_script(everywhere)
    elif spec.name in _DIFFERENT_ON_EACH_MEMBER or _is_users(spec):
        execute = _estimated(spec, ordinary)
    else:
        execute = _counted(spec, everywhere)

    def read(db: Database, argv: list[bytes]) -> Reply:
        try:
            return execute(db, argv)
        except Refused as refused:
            if refused.is_limit:
                db.keyspace.stop_transaction(Stop.of(spec.name.upper(), refused.reply))
            raise

    return read


def _is_users(spec: Command) -> bool:
    """The reads of a user's extension need not be deterministic, and may be interrupted."""
    return MODULE in spec.flags and spec.name.encode() not in _default_names()


@cache
def _default_names() -> set[bytes]:
    return command_names(default_extensions())


def _counted(spec: Command, handler: Handler) -> Handler:
    lists_keys = spec.name == "keys"

    def read(db: Database, argv: list[bytes]) -> Reply:
        keyspace = db.keyspace
        replies = Budget(inf, units=len(db.values) // FIELDS_COPIED_PER_UNIT if lists_keys else 0)
        own = Budget(inf, replies=replies)
        transaction, keyspace.budget, keyspace.is_scripting = keyspace.budget, own, True
        try:
            return handler(db, argv)
        finally:
            keyspace.budget, keyspace.is_scripting = transaction, False
            if own.units or replies.units:
                transaction.add_read(own.units, replies.units)

    return read


def _estimated(spec: Command, handler: Handler) -> Handler:
    """Wrap a read so that the transaction is charged its estimate instead of its work. Only the member that replies
    executes it, so a limit that it meets there must not stop the transaction."""
    cost = spec.cost
    assert cost is not None

    def read(db: Database, argv: list[bytes]) -> Reply:
        keyspace = db.keyspace
        keyspace.budget.add_read(cost(db, argv).estimate, 0)
        shared, keyspace.reading_budget = keyspace.reading_budget, Budget(inf)
        try:
            return handler(db, argv)
        except Refused as refused:
            return refused.reply
        finally:
            keyspace.reading_budget = shared

    return read


def _as_script(handler: Handler) -> Handler:
    """EVAL_RO and its relatives share the allowance of the transaction's scripts (`Runner.run`)."""

    def read(db: Database, argv: list[bytes]) -> Reply:
        db.keyspace.is_scripting = True
        try:
            return handler(db, argv)
        finally:
            db.keyspace.is_scripting = False

    return read
