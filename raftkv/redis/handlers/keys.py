"""Commands on keys whatever their type, such as DEL, RENAME and COPY, and on whole databases, such as FLUSHDB.

The commands that search for keys are in scan.py, and those for the time to live are in expiry.py.
"""

from typing import Final

from raftkv.commands.refusals import DATABASE_OUT_OF_RANGE, NO_SUCH_KEY, SAME_OBJECT, SYNTAX, Refused, across_groups
from raftkv.commands.replies import OK, Error, Reply, Simple
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.values import Stored, type_name
from raftkv.redis.engine.versions import VALKEY_9_2_OPTIONS_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import database_number, has_last_option, integer32

command: Final = Specs("generic", acl="keyspace")

_INVALID_FIRST_DATABASE: Final = Error("ERR invalid first DB index")
_INVALID_SECOND_DATABASE: Final = Error("ERR invalid second DB index")


# Keys: read


@command("exists", -2, "readonly fast", keys="RO at 1 to -1", scope="each key", merge="sum")
@command("touch", -2, "readonly fast", keys="RO at 1 to -1", scope="each key", merge="sum")
def exists(db: Database, argv: list[bytes]) -> Reply:
    """Counts a key as often as the client names it."""
    return sum(db.peek_stored(name) is not None for name in argv[1:])


@command("type", 2, "readonly fast", keys="RO")
def type_(db: Database, argv: list[bytes]) -> Reply:
    return Simple(type_name(db.peek_stored(argv[1])))


# Keys: write


@command("del", -2, "write", keys="RM delete at 1 to -1", replaces=True, scope="each key", merge="sum")
@command(
    "unlink", -2, "write fast", keys="RM delete at 1 to -1", event="del", replaces=True, scope="each key", merge="sum"
)
def del_(db: Database, argv: list[bytes]) -> Reply:
    removed = 0
    for name in argv[1:]:
        if db.fetch_stored(name) is not None:
            db.remove(name)
            removed += 1
        else:  # a queue whose last element may still be put back
            db.keyspace.deliveries.purge(db.number, name)
    return removed


@command("rename", 3, "write", keys="RW access delete; OW update at 2")
def rename(db: Database, argv: list[bytes]) -> Reply:
    return OK if _rename(db, argv[1], argv[2], replace=True) else NO_SUCH_KEY


@command("renamenx", 3, "write fast", keys="RW access delete; OW insert at 2")
def renamenx(db: Database, argv: list[bytes]) -> Reply:
    """Replies 0 if the new name exists. That is also the reply if both names are the same."""
    if db.fetch_stored(argv[1]) is None:
        return NO_SUCH_KEY
    return int(argv[1] != argv[2] and _rename(db, argv[1], argv[2], replace=False))


def _rename(db: Database, source: bytes, target: bytes, *, replace: bool) -> bool:
    """Return False if the source does not exist, or if the target exists and `replace` is False."""
    value = db.fetch_stored(source)
    if value is None:
        return False
    if source == target:
        return True
    if not _store_like(db, target, value, db, source, replace=replace):
        return False
    db.remove(source)
    return True


@command(
    "move",
    -3,
    "write fast",
    keys="RW access update",
    new_options=(VALKEY_9_2_OPTIONS_SINCE, lambda argv: len(argv) > 3),
)
def move(db: Database, argv: list[bytes]) -> Reply:
    """Move a key to another database. Without REPLACE, it replies 0 and moves nothing if the other database has a key
    of this name."""
    replace = len(argv) > 3 and has_last_option(db.keyspace, argv, b"REPLACE")
    target = _named(db, argv[2])
    if target is db:
        return SAME_OBJECT
    name = argv[1]
    value = db.fetch_stored(name)
    if value is None or not _store_like(target, name, value, db, name, replace=replace):
        return 0
    db.remove(name)
    return 1


@command(
    "copy", -3, "write denyoom", keys="RO access; OW update at 2", cost=costs.copy, script_steps=5, script_walk=2000
)
def copy(db: Database, argv: list[bytes]) -> Reply:
    target, replace = _copy_options(db, argv)
    source_name, target_name = argv[1], argv[2]
    if target is db and source_name == target_name:
        return SAME_OBJECT
    value = db.fetch_stored(source_name)
    if value is None:
        return 0
    copied = value if isinstance(value, bytes) else value.copy()
    return int(_store_like(target, target_name, copied, db, source_name, replace=replace))


def _copy_options(db: Database, argv: list[bytes]) -> tuple[Database, bool]:
    """Return (the database to copy to, whether to replace an existing key)."""
    target, replace = db, False
    rest = iter(argv[3:])
    for argument_ in rest:
        arg = argument_.upper()
        if arg == b"REPLACE":
            replace = True
        elif arg == b"DB" and (number := next(rest, None)) is not None:
            target = _named(db, number)
        else:
            raise Refused(SYNTAX)
    return target, replace


def _named(db: Database, number: bytes) -> Database:
    """Return the database that an argument names."""
    return db.keyspace.database_beside(db, database_number(number, len(db.keyspace.databases)))


def _store_like(db: Database, name: bytes, value: Stored, source_db: Database, source: bytes, *, replace: bool) -> bool:
    """Store a value with the deadline and the protection of its source. Return False, and store nothing, if the key
    exists and `replace` is False."""
    deadline_ms = source_db.expires.get(source)
    if db.fetch_stored(name) is not None and not replace:
        return False
    place(db, name, value, deadline_ms, is_protected=source in source_db.protected.members)
    return True


def place(db: Database, name: bytes, value: Stored, deadline_ms: int | None, *, is_protected: bool) -> None:
    """Store a value together with its deadline and its protection."""
    db.replace(name, value)
    db.note_deadlines(name)
    db.set_protected(name, is_protected)
    if deadline_ms is not None:
        is_locked = db.keyspace.is_committing  # so it may have outlived its deadline
        db.expire_at(name, db.keyspace.now.postponed(deadline_ms) if is_locked else deadline_ms)


# Databases


@command("dbsize", 1, "readonly fast", group="server", scope="database", merge="sum")
def dbsize(db: Database, argv: list[bytes]) -> Reply:  # noqa: ARG001
    """Counts also the keys whose deadline has passed but that are not removed yet, as Redis does."""
    return len(db.values)


@command("flushdb", -1, "write", group="server", acl="keyspace dangerous", cost=costs.watched_keys, scope="database")
def flushdb(db: Database, argv: list[bytes]) -> Reply:
    _check_mode(argv)
    db.clear()
    return OK


@command(
    "flushall", -1, "write", group="server", acl="keyspace dangerous", cost=costs.all_databases, scope="all databases"
)
def flushall(db: Database, argv: list[bytes]) -> Reply:
    """Empty all databases. With several groups, the client's member sends FLUSHALL to each of them. A script cannot do
    that."""
    _check_mode(argv)
    keyspace = db.keyspace
    if (keyspace.elsewhere or keyspace.sharded) and keyspace.is_scripting:
        with_slots = (group for owner in keyspace.sharded.values() for group in owner.groups)
        raise Refused(across_groups([keyspace.group, *keyspace.elsewhere.values(), *with_slots]), is_limit=True)
    for database in keyspace.databases:
        database.clear()
    return OK


def _check_mode(argv: list[bytes]) -> None:
    """Accept SYNC and ASYNC, which mean the same here: the memory is always freed later. Raises Refused."""
    if len(argv) > 2 or (len(argv) == 2 and argv[1].upper() not in {b"SYNC", b"ASYNC"}):
        raise Refused(SYNTAX)


@command(
    "swapdb", 3, "write fast", group="server", acl="keyspace dangerous", cost=costs.watched_keys, scope="named database"
)
def swapdb(db: Database, argv: list[bytes]) -> Reply:
    first, second = integer32(argv[1], _INVALID_FIRST_DATABASE), integer32(argv[2], _INVALID_SECOND_DATABASE)
    databases = db.keyspace.databases
    if not (0 <= first < len(databases) and 0 <= second < len(databases)):
        return DATABASE_OUT_OF_RANGE
    db.keyspace.database_here(first).swap_with(db.keyspace.database_here(second))
    return OK
