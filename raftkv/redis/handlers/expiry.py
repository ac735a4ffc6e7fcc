"""Commands on the time to live of keys: EXPIRE, TTL, PERSIST and their variants.

EXPIRE gives a relative deadline, and EXPIREAT an absolute one (raftkv/redis/engine/deadlines.py).
raftkv/redis/engine/database.py tells when a key is removed.

EXPIRE counts from the time of the log entry, because all members must set the same deadline. TTL counts from the time
of the reply.
"""

from typing import Final

from raftkv.commands.numbers import INT64_MIN
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.deadlines import date_of
from raftkv.redis.handlers.arguments import deadline

command: Final = Specs("generic", acl="keyspace")

NOT_THERE: Final = -2
NO_DEADLINE: Final = -1
_NX_WITH_OTHERS: Final = Error("ERR NX and XX, GT or LT options at the same time are not compatible")
_GT_WITH_LT: Final = Error("ERR GT and LT options at the same time are not compatible")


@command("expire", -3, "write fast", keys="RW update", replaces=True)
def expire(db: Database, argv: list[bytes]) -> Reply:
    return _expire(db, argv, b"EX", "expire")


@command("pexpire", -3, "write fast", keys="RW update", event="expire", replaces=True)
def pexpire(db: Database, argv: list[bytes]) -> Reply:
    return _expire(db, argv, b"PX", "pexpire")


@command("expireat", -3, "write fast", keys="RW update", event="expire", replaces=True)
def expireat(db: Database, argv: list[bytes]) -> Reply:
    return _expire(db, argv, b"EXAT", "expireat")


@command("pexpireat", -3, "write fast", keys="RW update", event="expire", replaces=True)
def pexpireat(db: Database, argv: list[bytes]) -> Reply:
    return _expire(db, argv, b"PXAT", "pexpireat")


def _expire(db: Database, argv: list[bytes], unit: bytes, name: str) -> Reply:
    conditions = _conditions(argv) if len(argv) > 3 else None
    deadline_ms = deadline(argv[2], unit, db.keyspace, name, INT64_MIN)
    if db.fetch_stored(argv[1]) is None:
        return 0
    if conditions and not allow(db.keyspace, conditions, db.expires.get(argv[1]), deadline_ms):
        return 0
    db.expire_at(argv[1], deadline_ms)
    return 1


def _conditions(argv: list[bytes]) -> set[bytes]:
    """Read the options NX, XX, GT and LT. Raises Refused."""
    conditions = set()
    for argument_ in argv[3:]:
        arg = argument_.upper()
        if arg not in {b"NX", b"XX", b"GT", b"LT"}:
            shown = argument_.split(b"\0", 1)[0].decode(errors="replace")
            raise Refused(Error(f"ERR Unsupported option {shown}"))
        conditions.add(arg)
    if b"NX" in conditions and len(conditions) > 1:
        raise Refused(_NX_WITH_OTHERS)
    if {b"GT", b"LT"} <= conditions:
        raise Refused(_GT_WITH_LT)
    return conditions


def allow(keyspace: Keyspace, conditions: set[bytes], old_deadline_ms: int | None, deadline_ms: int) -> bool:
    """Whether the conditions allow the new deadline. A key without a deadline counts as if it had an infinitely late
    one."""
    if b"NX" in conditions and old_deadline_ms is not None:
        return False
    if b"XX" in conditions and old_deadline_ms is None:
        return False
    if old_deadline_ms is None:
        return b"GT" not in conditions
    later_ms = date_of(deadline_ms, keyspace.date_ahead_ms) - date_of(old_deadline_ms, keyspace.date_ahead_ms)
    return later_ms > 0 if b"GT" in conditions else later_ms < 0 or b"LT" not in conditions


@command("persist", 2, "write fast", keys="RW update", replaces=True)
def persist(db: Database, argv: list[bytes]) -> Reply:
    return int(db.fetch_stored(argv[1]) is not None and db.persist(argv[1]))


@command("ttl", 2, "readonly fast", keys="RO access")
def ttl(db: Database, argv: list[bytes]) -> Reply:
    return _seconds(_expiry_ms(db, argv[1], as_date=False))


@command("pttl", 2, "readonly fast", keys="RO access")
def pttl(db: Database, argv: list[bytes]) -> Reply:
    return _expiry_ms(db, argv[1], as_date=False)


@command("expiretime", 2, "readonly fast", keys="RO access")
def expiretime(db: Database, argv: list[bytes]) -> Reply:
    return _seconds(_expiry_ms(db, argv[1], as_date=True))


@command("pexpiretime", 2, "readonly fast", keys="RO access")
def pexpiretime(db: Database, argv: list[bytes]) -> Reply:
    return _expiry_ms(db, argv[1], as_date=True)


def _expiry_ms(db: Database, name: bytes, *, as_date: bool) -> int:
    """The deadline as a date, or the time until then. At least 0, because negative numbers mean that there is no key or
    no deadline."""
    if db.peek_stored(name) is None:
        return NOT_THERE
    deadline_ms = db.expires.get(name)
    if deadline_ms is None:
        return NO_DEADLINE
    time_ms = date_of(deadline_ms, db.keyspace.date_ahead_ms) if as_date else db.keyspace.time_left_ms(deadline_ms)
    return max(0, time_ms)


def _seconds(milliseconds: int) -> int:
    """Round to the nearest second, as Redis does. Negative numbers have a special meaning and stay as they are."""
    return milliseconds if milliseconds < 0 else (milliseconds + 500) // 1000
