"""Commands on the time to live of hash fields: HEXPIRE, HTTL, HPERSIST, HGETEX, HSETEX, their variants, and HGETDEL.

All of them name their fields as ``FIELDS count field ...``. Times count as those of keys do (expiry.py). One command
may set some fields and delete others, so the handlers tell their events themselves.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from functools import partial
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import SYNTAX, Refused, invalid_expire_time
from raftkv.commands.replies import Error, Reply, wrong_arity
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.deadlines import date_of
from raftkv.redis.handlers.arguments import EXPIRY_UNITS, at_least, integer
from raftkv.redis.handlers.expiry import NO_DEADLINE, NOT_THERE, allow
from raftkv.redis.types.hash.expiring import DATE_MS_MAX, ExpiringHash
from raftkv.redis.types.hash.value import Hash

command: Final = Specs("hash", acl="hash", version=11, in_redis=False)

_NOT_ALLOWED, _DONE, _DELETED = 0, 1, 2
"""What has happened to a field."""

_COUNT_MAX: Final = 2**31 - 1

_NEGATIVE_TIME: Final = Error("ERR invalid expire time, must be >= 0")
_NO_TIME: Final = Error("ERR missing expire time")
_NO_FIELDS: Final = Error("ERR missing FIELDS argument")
_FIELDS_TWICE: Final = Error("ERR FIELDS keyword specified multiple times")
_FIELDS_ELSEWHERE: Final = Error("ERR Mandatory argument FIELDS is missing or not at the right position")
_NOTHING_AFTER_COUNT: Final = Error("ERR FIELDS requires at least numfields and one field argument")
_COUNT_NOT_ABOVE_0: Final = Error("ERR Parameter `numFields` should be greater than 0")
_COUNT_NOT_POSITIVE: Final = Error("ERR Number of fields must be a positive integer")
_COUNT_INVALID: Final = Error("ERR invalid number of fields")
_COUNT_DIFFERS: Final = Error("ERR The `numfields` parameter must match the number of arguments")
_TOO_FEW_FIELDS: Final = Error("ERR wrong number of arguments")
_TWO_CONDITIONS: Final = Error("ERR Multiple condition flags specified")

_CONDITIONS: Final = frozenset({b"NX", b"XX", b"GT", b"LT"})


def _only_one_of(*args: bytes, listed: str) -> dict[bytes, Error]:
    return dict.fromkeys(args, Error(f"ERR Only one of {listed} arguments can be specified"))


_GET_OPTIONS: Final = _only_one_of(*EXPIRY_UNITS, b"PERSIST", listed="EX, PX, EXAT, PXAT or PERSIST")
_SET_OPTIONS: Final = (
    _only_one_of(*EXPIRY_UNITS, b"KEEPTTL", listed="EX, PX, EXAT, PXAT or KEEPTTL")
    | _only_one_of(b"FNX", b"FXX", listed="FXX or FNX")
    | dict.fromkeys((b"NX", b"XX"), SYNTAX)
)
"""Option -> the error for a second option with the same error."""


# Write


def _expire(db: Database, argv: list[bytes], unit: bytes) -> Reply:
    name = argv[1]
    found = db.fetch_to_remove(name, Hash)
    deadline_ms = _deadline(db.keyspace, argv, argv[2], unit)
    fields, conditions = _fields_and_conditions(argv)
    if found is None:
        return [NOT_THERE] * len(fields)
    db.remove_expired(name, found, fields)
    return _expire_fields(db, name, db.with_deadlines(name, found), fields, deadline_ms, conditions)


for _name, _unit in (("hexpire", b"EX"), ("hpexpire", b"PX"), ("hexpireat", b"EXAT"), ("hpexpireat", b"PXAT")):
    command(_name, -6, "write fast", keys="RW update")(partial(_expire, unit=_unit))


def _expire_fields(
    db: Database,
    name: bytes,
    target: ExpiringHash,
    fields: list[bytes],
    deadline_ms: int,
    conditions: set[bytes] | None = None,
    *,
    are_set: bool = False,
) -> list[Reply]:
    """Give fields a deadline, or delete them if it has passed. Return what has happened to each. `are_set`: the command
    has just set them. Then Redis names a repeated field again when it is deleted."""
    is_over = db.keyspace.has_reached(deadline_ms)
    members, results = target.members, list[Reply]()
    for field in fields:
        if field not in members:
            results.append(NOT_THERE)
        elif conditions and not allow(db.keyspace, conditions, target.deadlines.get(field), deadline_ms):
            results.append(_NOT_ALLOWED)
        elif is_over:
            target.discard(field)
            results.append(_DELETED)
        else:
            target.expire_at(field, deadline_ms)
            results.append(_DONE)
    if _DONE in results:
        db.note_deadlines(name)
        _changed(db, name, target, b"hexpire", _with_result(_DONE, fields, results))
    elif _DELETED in results:
        _changed(db, name, target, b"hdel", fields if are_set else _with_result(_DELETED, fields, results))
    return results


def _with_result(wanted: int, fields: list[bytes], results: list[Reply]) -> Iterator[bytes]:
    return (field for field, result in zip(fields, results, strict=True) if result == wanted)


def _changed(db: Database, name: bytes, target: Hash, event: bytes, fields: Iterable[bytes]) -> None:
    """Note a change of these fields of the hash, and remove its key if no field is left."""
    if db.has_observers or name in db.watched:
        db.touch(name)
        db.tell(name, event, "h", list(fields))
    if not target.members:
        db.remove(name)
        db.tell(name, b"del", "g")


@command("hpersist", -5, "write fast", keys="RW update")
def hpersist(db: Database, argv: list[bytes]) -> Reply:
    found = db.fetch_to_remove(argv[1], Hash)
    fields = _only_fields(argv)
    if found is None:
        return [NOT_THERE] * len(fields)
    db.remove_expired(argv[1], found, fields)
    return _persist_fields(db, argv[1], found, fields)


def _persist_fields(db: Database, name: bytes, target: Hash, fields: list[bytes]) -> list[Reply]:
    results: list[Reply] = [
        NOT_THERE if field not in target.members else _DONE if target.persist(field) else NO_DEADLINE
        for field in fields
    ]
    if _DONE in results:
        _changed(db, name, target, b"hpersist", _with_result(_DONE, fields, results))
    return results


@command("hgetdel", -5, "write fast", keys="RW access delete")
def hgetdel(db: Database, argv: list[bytes]) -> Reply:
    found = db.fetch_to_remove(argv[1], Hash)
    fields = _only_fields(argv)
    if found is None:
        return [None] * len(fields)
    db.remove_expired(argv[1], found, fields)
    before, values = len(found), list[Reply]()
    for field in fields:
        values.append(found.members.get(field))
        found.discard(field)
    if len(found) < before:
        _changed(
            db, argv[1], found, b"hdel", (each for each, old in zip(fields, values, strict=True) if old is not None)
        )
    return values


@command("hgetex", -5, "write fast", keys="RW access update: it may change the time to live")
def hgetex(db: Database, argv: list[bytes]) -> Reply:
    name = argv[1]
    found = db.fetch_to_remove(name, Hash)
    fields, options, deadline_ms = _fields_and_options(db.keyspace, argv, _GET_OPTIONS, 1)
    if found is None:
        return [None] * len(fields)
    db.remove_expired(name, found, fields)
    values: list[Reply] = [found.members.get(field) for field in fields]
    if deadline_ms is not None:
        results = _expire_fields(db, name, db.with_deadlines(name, found), fields, deadline_ms)
        # A field that is named twice may be gone the second time.
        return [None if result == NOT_THERE else value for value, result in zip(values, results, strict=True)]
    if options:
        _persist_fields(db, name, db.with_deadlines(name, found), fields)
    return values


@command("hsetex", -6, "write denyoom fast", keys="RW update")
def hsetex(db: Database, argv: list[bytes]) -> Reply:
    """Sets all fields or none. NX and XX ask whether the key exists, FNX and FXX whether the fields do."""
    if len(argv) == 8 and not db.has_observers and argv[1] not in db.watched and _set_one_field(db, argv):
        return 1
    name, thresholds = argv[1], db.keyspace.thresholds
    args, options, deadline_ms = _fields_and_options(db.keyspace, argv, _SET_OPTIONS, 2)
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
    _changed(db, name, target, b"hset", fields)
    if deadline_ms is not None:
        _expire_fields(db, name, db.with_deadlines(name, target), fields, deadline_ms, are_set=True)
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
    deadline_ms = _deadline(keyspace, argv, text, unit)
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


# Read


def _remaining(db: Database, argv: list[bytes], unit: bytes) -> Reply:
    """Seconds are rounded up."""
    found = db.peek_as(argv[1], Hash)
    fields = _only_fields(argv)
    if found is None:
        return [NOT_THERE] * len(fields)
    unit_ms, counts_from_now = EXPIRY_UNITS[unit]
    keyspace = db.keyspace

    def remaining(field: bytes) -> int:
        if field not in found.members:
            return NOT_THERE
        if (deadline_ms := found.deadlines.get(field)) is None:
            return NO_DEADLINE
        time_ms = (
            keyspace.time_left_ms(deadline_ms) if counts_from_now else date_of(deadline_ms, keyspace.date_ahead_ms)
        )
        return max(0, time_ms + unit_ms - 1) // unit_ms

    return [remaining(field) for field in fields]


for _name, _unit in (("httl", b"EX"), ("hpttl", b"PX"), ("hexpiretime", b"EXAT"), ("hpexpiretime", b"PXAT")):
    command(_name, -5, "readonly fast", keys="RO access")(partial(_remaining, unit=_unit))


# Arguments. All these functions raise Refused.


def _deadline(keyspace: Keyspace, argv: list[bytes], text: bytes, unit: bytes) -> int:
    """Convert a number in `unit` to a deadline."""
    unit_ms, counts_from_now = EXPIRY_UNITS[unit]
    amount_ms = integer(text) * unit_ms
    if amount_ms < 0:
        raise Refused(_NEGATIVE_TIME)
    deadline_ms = amount_ms + (keyspace.log_time_ms if counts_from_now else -keyspace.date_ahead_ms)
    if deadline_ms + keyspace.date_ahead_ms > DATE_MS_MAX:
        raise Refused(invalid_expire_time(argv[0].lower().decode()))
    return deadline_ms if counts_from_now else keyspace.deadline_at(amount_ms)


def _only_fields(argv: list[bytes]) -> list[bytes]:
    """Return the fields of a command without options."""
    if argv[2].upper() != b"FIELDS":
        raise Refused(_FIELDS_ELSEWHERE)
    if at_least(1, argv[3], _COUNT_NOT_POSITIVE) != len(argv) - 4:
        raise Refused(_COUNT_DIFFERS)
    return argv[4:]


def _fields_and_conditions(argv: list[bytes]) -> tuple[list[bytes], set[bytes]]:
    """Read the arguments after the time of HEXPIRE. A condition may stand before or after the fields."""
    fields: list[bytes] = []
    conditions: set[bytes] = set()
    at = 3
    while at < len(argv):
        arg = argv[at].upper()
        if arg == b"FIELDS":
            if fields:
                raise Refused(_FIELDS_TWICE)
            if at + 2 >= len(argv):
                raise Refused(_NOTHING_AFTER_COUNT)
            fields = _counted(argv, at, 1, _COUNT_NOT_ABOVE_0)
            at += 1 + len(fields)
        elif arg in _CONDITIONS:
            conditions.add(arg)
        else:
            raise Refused(_unknown(argv[at]))
        at += 1
    if not fields:
        raise Refused(_NO_FIELDS)
    if len(conditions) > 1:
        raise Refused(_TWO_CONDITIONS)
    return fields, conditions


def _fields_and_options(
    keyspace: Keyspace, argv: list[bytes], allowed: Mapping[bytes, Error], width: int
) -> tuple[list[bytes], list[bytes], int | None]:
    """Read the arguments after the key of HGETEX and HSETEX. Return the `width` arguments of each field, the options,
    and the deadline. An option may stand before or after the fields."""
    args: list[bytes] = []
    options: list[bytes] = []
    deadline_ms = None
    at, end = 2, len(argv)
    while at < end:
        arg = argv[at].upper()
        if arg == b"FIELDS":
            if args:
                raise Refused(_FIELDS_TWICE)
            args = _counted(argv, at, width, _COUNT_INVALID)
            at += 1 + len(args)
        elif arg in allowed:
            if options and allowed[arg] in map(allowed.get, options):
                raise Refused(allowed[arg])
            options.append(arg)
            if arg in EXPIRY_UNITS:
                at += 1
                if at == end:
                    raise Refused(_NO_TIME)
                deadline_ms = _deadline(keyspace, argv, argv[at], arg)
        else:
            raise Refused(_unknown(argv[at]))
        at += 1
    if not args:
        raise Refused(_NO_FIELDS)
    return args, options, deadline_ms


def _counted(argv: list[bytes], at: int, width: int, bad_count: Error) -> list[bytes]:
    """Return the arguments of the fields. `at`: the position of FIELDS."""
    if at + 1 == len(argv):
        raise Refused(wrong_arity(argv[0].lower().decode()))
    count = parse_integer(argv[at + 1])
    if count is None or not 0 < count <= _COUNT_MAX:
        raise Refused(bad_count)
    end = at + 2 + count * width
    if end > len(argv):
        raise Refused(_TOO_FEW_FIELDS)
    return argv[at + 2 : end]


def _unknown(arg: bytes) -> Error:
    return Error("ERR unknown argument: " + arg.split(b"\0", 1)[0].decode(errors="replace"))
