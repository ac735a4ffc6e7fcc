"""Commands on the time to live of hash fields: HGETEX, HSETEX, HGETDEL, and those of types/expiry_commands.py."""

from typing import Any, Final

from raftkv.commands.refusals import SYNTAX
from raftkv.commands.replies import Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.handlers.arguments import EXPIRY_UNITS
from raftkv.redis.handlers.expiry import NOT_THERE
from raftkv.redis.types.dict_collection import DictCollection
from raftkv.redis.types.expiry_commands import TTL_OPTIONS, ExpiryCommands, member_deadline, only_one_of
from raftkv.redis.types.hash.expiring import ExpiringHash
from raftkv.redis.types.hash.value import Hash

command: Final = Specs("hash", acl="hash", version=11, in_redis=False)

_GET_OPTIONS: Final = only_one_of(*EXPIRY_UNITS, b"PERSIST", listed="EX, PX, EXAT, PXAT or PERSIST")
_SET_OPTIONS: Final = (
    TTL_OPTIONS | only_one_of(b"FNX", b"FXX", listed="FXX or FNX") | dict.fromkeys((b"NX", b"XX"), SYNTAX)
)


class _FieldCommands(ExpiryCommands):
    def before_deadlines(self, db: Database, key: bytes, target: DictCollection[Any]) -> DictCollection[Any]:
        """Convert the hash into one that can hold deadlines. As in Redis, the encoding changes even if no field gets a
        deadline."""
        return db.with_deadlines(key, target)


_fields: Final = _FieldCommands(Hash, ExpiringHash.letter, "field", removed=b"hdel")
_fields.add_to(command)


@command("hgetdel", -5, "write fast", keys="RW access delete")
def hgetdel(db: Database, argv: list[bytes]) -> Reply:
    found = db.fetch_to_remove(argv[1], Hash)
    fields = _fields.only_members(argv)
    if found is None:
        return [None] * len(fields)
    db.remove_expired(argv[1], found, fields)
    before, values = len(found), list[Reply]()
    for field in fields:
        values.append(found.members.get(field))
        found.discard(field)
    if len(found) < before:
        _fields.changed(
            db, argv[1], found, b"hdel", (each for each, old in zip(fields, values, strict=True) if old is not None)
        )
    return values


@command("hgetex", -5, "write fast", keys="RW access update: it may change the time to live")
def hgetex(db: Database, argv: list[bytes]) -> Reply:
    name = argv[1]
    found = db.fetch_to_remove(name, Hash)
    fields, options, deadline_ms = _fields.members_and_options(db.keyspace, argv, _GET_OPTIONS, 1)
    if found is None:
        return [None] * len(fields)
    db.remove_expired(name, found, fields)
    values: list[Reply] = [found.members.get(field) for field in fields]
    if deadline_ms is not None:
        results = _fields.expire_members(db, name, db.with_deadlines(name, found), fields, deadline_ms)
        # A field that is named twice may be gone the second time.
        return [None if result == NOT_THERE else value for value, result in zip(values, results, strict=True)]
    if options:
        _fields.persist_members(db, name, db.with_deadlines(name, found), fields)
    return values


@command("hsetex", -6, "write denyoom fast", keys="RW update")
def hsetex(db: Database, argv: list[bytes]) -> Reply:
    """Sets all fields or none. NX and XX ask whether the key exists, FNX and FXX whether the fields do."""
    if len(argv) == 8 and not db.has_observers and argv[1] not in db.watched and _set_one_field(db, argv):
        return 1
    name, thresholds = argv[1], db.keyspace.thresholds
    args, options, deadline_ms = _fields.members_and_options(db.keyspace, argv, _SET_OPTIONS, 2)
    fields = args[::2]
    target = db.fetch_to_remove(name, Hash)
    if target is not None:
        db.remove_expired(name, target, fields)
    if not _may_set(options, target, fields):
        return 0
    is_new = target is None
    target = ExpiringHash() if is_new and deadline_ms is not None else db.fetch_to_add(name, Hash, args)
    if is_new:
        db.put(name, target)
    target.set_all(args, thresholds)
    _fields.changed(db, name, target, b"hset", fields)
    if deadline_ms is not None:
        _fields.expire_members(db, name, db.with_deadlines(name, target), fields, deadline_ms, are_set=True)
    elif target.deadlines and b"KEEPTTL" not in options:
        for field in fields:
            target.persist(field)
    return 1


def _set_one_field(db: Database, argv: list[bytes]) -> bool:
    """The most frequent form of HSETEX, in half of the time. Return False, and change nothing, for any other."""
    _, name, unit, text, arg, count, field, value = argv
    target, keyspace = db.values.get(name), db.keyspace
    if type(target) is not ExpiringHash or unit not in EXPIRY_UNITS or arg != b"FIELDS" or count != b"1":
        return False
    deadline_ms = member_deadline(keyspace, argv, text, unit)
    if keyspace.has_reached(deadline_ms):
        return False
    target.set_all([field, value], keyspace.thresholds)
    target.expire_at(field, deadline_ms)
    db.note_deadlines(name)
    return True


def _may_set(options: list[bytes], found: Hash | None, fields: list[bytes]) -> bool:
    if found is None:
        return b"XX" not in options and b"FXX" not in options
    if b"NX" in options:
        return False
    if b"FXX" in options:
        return all(field in found.members for field in fields)
    return b"FNX" not in options or not any(field in found.members for field in fields)
