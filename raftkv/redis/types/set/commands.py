"""Commands on single sets: SADD, SPOP, SMEMBERS and others. Those that combine several sets are in set/algebra.py.

A set has one of two encodings, as in Redis. A small set of integers is an "intset", and is listed in ascending order.
It becomes a "hashtable" with the first member that is no integer, or when it has too many members. It never changes
back.
"""

from typing import Final

from raftkv.commands.refusals import SYNTAX
from raftkv.commands.replies import LazyItems, Reply, SetReply, as_replies
from raftkv.commands.specs import Specs
from raftkv.compiled import has_compiled
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.values import LISTED_MAX
from raftkv.redis.engine.versions import DRAWN_PLACES_SINCE, VALKEY_9_2_OPTIONS_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import at_least, has_last_option, signed_count
from raftkv.redis.handlers.scan import scan_members
from raftkv.redis.lookups import missing_key
from raftkv.redis.types.set.value import Set

command: Final = Specs("set", acl="set")


# Write


@command("sadd", -3, "write denyoom fast", keys="RW insert")
@has_compiled
def sadd(db: Database, argv: list[bytes]) -> Reply:
    name, members = argv[1], argv[2:]
    target = db.fetch_to_add(name, Set, members)
    if db.overdue:
        db.remove_expired(name, target, members)
    added = target.add_all(members, db.keyspace.thresholds)
    if added:
        db.put_or_touch(name, target)
    return added


@command("srem", -3, "write fast", keys="RW delete")
def srem(db: Database, argv: list[bytes]) -> Reply:
    target = db.fetch_to_remove(argv[1], Set)
    if target is None:
        return 0
    if db.overdue:
        db.remove_expired(argv[1], target, argv[2:])
    removed = sum(map(target.discard, argv[2:]))
    if removed:
        db.touch_or_remove(argv[1], target)
    return removed


@command("smove", 4, "write fast", keys="RW access delete; RW insert at 2")
def smove(db: Database, argv: list[bytes]) -> Reply:
    """Replies 1 if the member was in the source set, even if the target set already had it. The member has the same
    deadline in the target as it had in the source."""
    _, source_name, target_name, member = argv
    if db.fetch_stored(source_name) is None:
        return 0
    source, target = db.fetch_to_remove(source_name, Set), db.fetch_to_remove(target_name, Set)
    assert source is not None
    if db.overdue:
        db.remove_expired(source_name, source, [member])
    if source is target:
        return int(member in source.members)
    deadline_ms = source.deadlines.get(member)
    if not source.discard(member):
        return 0
    db.touch_or_remove(source_name, source)
    target = db.fetch_to_add(target_name, Set, [member])
    if db.overdue:
        db.remove_expired(target_name, target, [member])
    if target.add_all([member], db.keyspace.thresholds):
        db.put_or_touch(target_name, target)
        if db.has_observers:
            db.tell(target_name, b"sadd", "s")
    if deadline_ms is not None or member in target.deadlines:
        _set_deadline(db, target_name, target, member, deadline_ms)
    return 1


def _set_deadline(db: Database, key: bytes, target: Set, member: bytes, deadline_ms: int | None) -> None:
    if deadline_ms is None:
        target.persist(member)
    else:
        db.with_deadlines(key, target).expire_at(member, deadline_ms)
        db.note_deadlines(key)
    db.touch(key)
    db.tell(key, b"spersist" if deadline_ms is None else b"sexpire", "s")


@command("spop", -2, "write fast", keys="RW access delete")
def spop(db: Database, argv: list[bytes]) -> Reply:
    """The members are drawn with the random numbers of the log entry, so they are the same on all members of the
    cluster."""
    if len(argv) > 3:
        return SYNTAX
    count = at_least(0, argv[2]) if len(argv) == 3 else None
    if db.overdue:
        db.remove_expired_members(argv)
    target = db.fetch_to_remove(argv[1], Set)
    if count is None:
        if target is None:
            return None
        if db.keyspace.is_before(DRAWN_PLACES_SINCE):
            member = target.draw(db.keyspace.entry_random)
            target.discard(member)
        else:
            member = target.pop(db.keyspace.entry_random)
        db.touch_or_remove(argv[1], target)
        return member
    if target is None or count == 0:
        return SetReply([])
    if count >= len(target):
        everything = SetReply(_members_reply(db, target, is_read=False))
        db.remove(argv[1])
        return everything
    if db.keyspace.is_before(DRAWN_PLACES_SINCE):
        draw_many = target.sample if db.keyspace.is_first_version else target.choose
        taken = draw_many(db.keyspace.entry_random, count)
        target.discard_many(taken)
    else:
        taken = target.pop_many(db.keyspace.entry_random, count)
    db.touch_or_remove(argv[1], target)
    return SetReply(as_replies(taken))


# Read


@command(
    "sismember", -3, "readonly fast", keys="RO", new_options=(VALKEY_9_2_OPTIONS_SINCE, lambda argv: len(argv) > 3)
)
def sismember(db: Database, argv: list[bytes]) -> Reply:
    """With XX, the reply for a missing key is -1."""
    needs_key = len(argv) > 3 and has_last_option(db.keyspace, argv, b"XX")
    found = db.peek_as(argv[1], Set)
    if found is None:
        return missing_key(db, argv, -1) if needs_key else 0
    return 1 if argv[2] in found.members else 0


@command("smismember", -3, "readonly fast", keys="RO access")
def smismember(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Set)
    return [int(found is not None and member in found.members) for member in argv[2:]]


@command("scard", 2, "readonly fast", keys="RO")
def scard(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Set)
    return 0 if found is None else len(found.members)


@command("smembers", 2, "readonly", keys="RO access")
def smembers(db: Database, argv: list[bytes]) -> Reply:
    found = db.peek_as(argv[1], Set)
    return SetReply([] if found is None else _members_reply(db, found))


def _members_reply(db: Database, found: Set, *, is_read: bool = True) -> list[Reply] | LazyItems:
    """All members. For a large set, the reply is made a slice at a time."""
    if len(found) <= LISTED_MAX or found.is_compact:
        return as_replies(found.listed())
    return db.keyspace.lazy_items(found, lambda frozen: frozen.members, is_read=is_read)


@command("sscan", -3, "readonly", keys="RO access", cost=costs.scan_members)
def sscan(db: Database, argv: list[bytes]) -> Reply:
    cursor, _, members = scan_members(db, argv, Set)
    return [cursor, [*members]]


@command("srandmember", -2, "readonly", keys="RO access", cost=costs.random_members)
def srandmember(db: Database, argv: list[bytes]) -> Reply:
    """With a positive count, the reply has each member at most once. With a negative count, it may repeat members."""
    if len(argv) > 3:
        return SYNTAX
    if len(argv) == 2:
        found = db.peek_as(argv[1], Set)
        return None if found is None else found.draw(db.keyspace.read_random())
    count = signed_count(argv[2])
    found = db.peek_as(argv[1], Set)
    if found is None:
        return []
    chance = db.keyspace.read_random()
    if count >= len(found):
        return _members_reply(db, found)
    return as_replies(found.choose(chance, count))
