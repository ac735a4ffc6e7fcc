"""Commands on hashes: HSET, HGET, HDEL and others.

Redis has two encodings for hashes: a small hash is one piece of memory that is searched from its start, and a large one
is a table. Here both are a dict in the order of insertion. The hash only remembers which encoding it would have in
Redis, because OBJECT ENCODING and DUMP show it.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from raftkv.commands.numbers import INT64_MAX, INT64_MIN, parse_integer
from raftkv.commands.refusals import NOT_FINITE, WOULD_OVERFLOW
from raftkv.commands.replies import OK, Error, LazyItems, MapReply, Pairs, Reply, as_replies, wrong_arity
from raftkv.commands.specs import Specs
from raftkv.compiled import has_compiled
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.limits import FIELDS_COPIED_PER_UNIT
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import integer, long_double, random_options
from raftkv.redis.handlers.scan import NAMES_ONLY_OPTION, scan_members
from raftkv.redis.math.long_double import add, format_long_double
from raftkv.redis.types.hash import Hash

command: Final = Specs("hash", acl="hash")

_VALUE_NOT_AN_INTEGER: Final = Error("ERR hash value is not an integer")
_VALUE_NOT_A_FLOAT: Final = Error("ERR hash value is not a float")
_INCREMENT_NOT_FINITE: Final = Error("ERR value is NaN or Infinity")


# Write


def _hash_to_write(db: Database, name: bytes, fields: Iterable[bytes]) -> Hash:
    """Return the hash at a key, or a new one that is not stored yet. `fields`: those that the command names. Raises
    Refused."""
    found = db.fetch_as(name, Hash)
    if found is None:
        return Hash()
    if db.overdue:
        db.remove_ended(name, found, fields)
    return found


def _store(db: Database, name: bytes, changed: Hash) -> None:
    """Store a hash that `_hash_to_write` has returned and that was changed."""
    if name in db.values:
        db.touch(name)
    else:
        db.put(name, changed)


@command("hset", -4, "write denyoom fast", keys="RW update")
@has_compiled
def hset(db: Database, argv: list[bytes]) -> Reply:
    if len(argv) % 2:
        return wrong_arity(argv[0].lower().decode())
    return _set_fields(db, argv)


@command("hmset", -4, "write denyoom fast", keys="RW update", event="hset")
@has_compiled
def hmset(db: Database, argv: list[bytes]) -> Reply:
    if len(argv) % 2:
        return wrong_arity("hmset")
    _set_fields(db, argv)
    return OK


def _set_fields(db: Database, argv: list[bytes]) -> int:
    """Return how many of the fields are new."""
    name, thresholds = argv[1], db.keyspace.thresholds
    fields = argv[2::2]
    target = _hash_to_write(db, name, fields)
    created = 0
    for at in range(2, len(argv), 2):
        created += target.set(argv[at], argv[at + 1], thresholds)
    if target.deadlines:
        for field in fields:
            target.persist(field)
    _store(db, name, target)
    return created


@command("hsetnx", 4, "write denyoom fast", keys="RW insert", event="hset")
def hsetnx(db: Database, argv: list[bytes]) -> Reply:
    _, name, field, value = argv
    target = _hash_to_write(db, name, (field,))
    if field in target.members:
        return 0
    _set_field(db, name, target, field, value)
    return 1


def _set_field(db: Database, name: bytes, target: Hash, field: bytes, value: bytes) -> None:
    target.set(field, value, db.keyspace.thresholds)
    _store(db, name, target)


@command("hdel", -3, "write fast", keys="RW delete")
@has_compiled
def hdel(db: Database, argv: list[bytes]) -> Reply:
    target = db.fetch_as(argv[1], Hash)
    if target is None:
        return 0
    if db.overdue:
        db.remove_ended(argv[1], target, argv[2:])
    removed = sum(target.discard(field) for field in argv[2:])
    if removed:
        db.touch_or_remove(argv[1], target)
    return removed


@command("hincrby", 4, "write denyoom fast", keys="RW access update")
@has_compiled
def hincrby(db: Database, argv: list[bytes]) -> Reply:
    _, name, field, text = argv
    increment = integer(text)
    target = _hash_to_write(db, name, (field,))
    before = parse_integer(target.members.get(field, b"0"))
    if before is None:
        return _VALUE_NOT_AN_INTEGER
    total = before + increment
    if not INT64_MIN <= total <= INT64_MAX:
        return WOULD_OVERFLOW
    _set_field(db, name, target, field, b"%d" % total)
    return total


@command("hincrbyfloat", 4, "write denyoom fast", keys="RW access update", script_steps=16)
def hincrbyfloat(db: Database, argv: list[bytes]) -> Reply:
    _, name, field, text = argv
    increment = long_double(text)
    if isinstance(increment, float):
        return _INCREMENT_NOT_FINITE
    target = _hash_to_write(db, name, (field,))
    total = add(long_double(target.members.get(field, b"0"), _VALUE_NOT_A_FLOAT), increment)
    if total is None or isinstance(total, float):
        return NOT_FINITE
    sum_text = format_long_double(total)
    costs.add_digits(db, sum_text)
    _set_field(db, name, target, field, sum_text)
    return sum_text


# Read


@command("hget", 3, "readonly fast", keys="RO access")
@has_compiled
def hget(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Hash)
    return None if found is None else found.members.get(argv[2])


@command("hmget", -3, "readonly fast", keys="RO access")
@has_compiled
def hmget(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Hash)
    if found is None:
        return [None] * (len(argv) - 2)
    find = found.members.get
    return [find(field) for field in argv[2:]]


@command("hlen", 2, "readonly fast", keys="RO")
@has_compiled
def hlen(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Hash)
    return 0 if found is None else len(found.members)


@command("hstrlen", 3, "readonly fast", keys="RO")
@has_compiled
def hstrlen(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Hash)
    return 0 if found is None else len(found.members.get(argv[2], b""))


@command("hexists", 3, "readonly fast", keys="RO")
@has_compiled
def hexists(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Hash)
    return int(found is not None and argv[2] in found.members)


@command("hkeys", 2, "readonly", keys="RO access")
@has_compiled
def hkeys(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Hash)
    if found is None:
        return []
    if len(found) > LISTED_MAX:
        return db.keyspace.lazy_items(found, lambda frozen: frozen.members)
    return list(found.members)


@command("hvals", 2, "readonly", keys="RO access")
@has_compiled
def hvals(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Hash)
    if found is None:
        return []
    if len(found) > LISTED_MAX:
        return db.keyspace.lazy_items(found, lambda frozen: (value for _, value in frozen.members.items()))
    return list(found.members.values())


@command("hgetall", 2, "readonly", keys="RO access")
@has_compiled
def hgetall(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Hash)
    if found is None:
        return {}
    if len(found) > LISTED_MAX:
        return MapReply(_lazy_items(db, found))
    if len(found) > 100:  # others are so quick that counting would take as long
        db.keyspace.spend_on_reply(len(found) // FIELDS_COPIED_PER_UNIT)
    return dict(found.members)


def _lazy_items(db: Database, found: Hash) -> LazyItems:
    """The fields and values of a large hash, to be sent a slice at a time."""
    return db.keyspace.lazy_items(found, lambda frozen: frozen.members.items())


@command("hscan", -3, "readonly", keys="RO access", cost=costs.scan_members, new_options=NAMES_ONLY_OPTION)
@has_compiled
def hscan(db: Database, argv: list[bytes]) -> Reply:
    cursor, found, fields = scan_members(db, argv, Hash)
    if found is None:
        return [cursor, [*fields]]
    return [cursor, [arg for field in fields for arg in (field, found.members[field])]]


@command("hrandfield", -2, "readonly", keys="RO access", cost=costs.random_members)
@has_compiled
def hrandfield(db: Database, argv: list[bytes]) -> Reply:
    """With a positive count, the reply has each field at most once. With a negative count, it may repeat fields."""
    if len(argv) == 2:
        found = db.peek_as(argv[1], Hash)
        return None if found is None else found.draw(db.keyspace.read_random())
    count, with_values = random_options(argv, b"WITHVALUES")
    found = db.peek_as(argv[1], Hash)
    if found is None:
        return []
    if count >= len(found) > LISTED_MAX:
        if with_values:
            return Pairs(_lazy_items(db, found))
        return db.keyspace.lazy_items(found, lambda frozen: frozen.members)
    fields = found.choose(db.keyspace.read_random(), count)
    if not with_values:
        return as_replies(fields)
    return Pairs([(field, found.members[field]) for field in fields])
