"""BLESS protects keys from eviction, so that locks and jobs can share a server with a cache.

Commands are routed by their first word, so GET and SCAN take a log entry, like SET and CLEAR.
"""

from typing import Final

from raftkv.commands.command import Kind
from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import NO_SUCH_KEY, SYNTAX, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.versions import PROTECTED_KEYS_SINCE
from raftkv.redis.handlers.arguments import integer
from raftkv.redis.handlers.costs import Cost
from raftkv.redis.handlers.scan import read_cursor

command: Final = Specs("generic", version=20, in_redis=False)

_FLAG: Final = b"NO-EVICT"
_PAGE_SIZE_DEFAULT: Final = 1024
_COUNT_OUT_OF_RANGE: Final = Error("ERR value is out of range, value must between 1 and 9223372036854775807")


@command("bless|set", 4, "write denyoom fast", acl="dangerous", keys="RW at 2")
def bless_set(db: Database, argv: list[bytes]) -> Reply:
    db.keyspace.require_in_all_groups(PROTECTED_KEYS_SINCE)
    return _change(db, argv, is_protected=True)


@command("bless|clear", 4, "write fast", acl="dangerous", keys="RW at 2")
def bless_clear(db: Database, argv: list[bytes]) -> Reply:
    return _change(db, argv, is_protected=False)


def _change(db: Database, argv: list[bytes], *, is_protected: bool) -> Reply:
    """Replies 1 if the key has changed."""
    _check_flag(argv[3])
    key = argv[2]
    if db.fetch_stored(key) is None:
        return NO_SUCH_KEY
    if (key in db.protected.members) == is_protected:
        return 0
    db.set_protected(key, is_protected)
    db.touch(key)
    return 1


@command("bless|get", 3, "fast", acl="keyspace", keys="RO at 2")
def bless_get(db: Database, argv: list[bytes]) -> Reply:
    if db.peek_stored(argv[2]) is None:
        return NO_SUCH_KEY
    return [_FLAG] if argv[2] in db.protected.members else []


@command("bless|scan", -4, acl="keyspace", scope="database", merge="pages")
def bless_scan(db: Database, argv: list[bytes]) -> Reply:
    cursor, count = read_cursor(db, argv[2]), _PAGE_SIZE_DEFAULT
    _check_flag(argv[3])
    if len(argv) > 4:
        if len(argv) != 6 or argv[4].upper() != b"COUNT":
            return SYNTAX
        if (count := integer(argv[5])) < 1:
            return _COUNT_OUT_OF_RANGE
    if not db.protected:
        return [b"0", []]
    cursor, keys = db.protected.page(cursor, count)
    db.keyspace.budget.add(max(0, len(keys) - count))  # all keys with the same hash come at once
    return [b"%d" % cursor, [key for key in keys if not (db.overdue and db.is_due(key))]]


def _check_flag(arg: bytes) -> None:
    if arg.upper() != _FLAG:
        raise Refused(SYNTAX)


def _cost(db: Database, argv: list[bytes]) -> Cost:
    if argv[1].lower() != b"scan":
        return Cost()
    count = (parse_integer(argv[5]) or 0) if len(argv) == 6 else _PAGE_SIZE_DEFAULT
    return Cost(max(0, min(count, len(db.protected))))


_HELP: Final = (
    "CLEAR <key> NO-EVICT",
    "    Lets the key be evicted again.",
    "GET <key>",
    "    Lists the flags of the key.",
    "SCAN <cursor> NO-EVICT [COUNT <count>]",
    "    Walks over the protected keys in steps.",
    "SET <key> NO-EVICT",
    "    Protects the key from eviction.",
)

command.container("bless", help_lines=_HELP, help_acl="keyspace", kind=Kind.WRITE, cost=_cost)
