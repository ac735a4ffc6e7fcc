"""DUMP and RESTORE: copy a value to another key or server, also from and to Redis.

The format of the copied value is in raftkv/redis/rdb/.
"""

from typing import Final

from raftkv.commands.numbers import INT64_MAX
from raftkv.commands.refusals import SYNTAX, WRONG_FOOTER, Refused, invalid_expire_time
from raftkv.commands.replies import OK, Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.packed import packed
from raftkv.redis.engine.versions import MEMBER_DEADLINES_SINCE, REDIS_8_12_REPLIES_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import integer
from raftkv.redis.rdb import TOO_LARGE_UNPACKED, TOO_MANY_MEMBERS, UNCONVERTED_BITMAP, Malformed
from raftkv.redis.rdb.payload import WrongFooter, check_footer, payload_of, value_of
from raftkv.redis.types.expiring import Expiring
from raftkv.redis.types.module.value import ModuleValue
from raftkv.redis.types.set.expiring import ExpiringSet
from raftkv.redis.types.stream.value import Stream
from raftkv.redis.types.string.rope import String

command: Final = Specs("generic")

_BUSY_KEY: Final = Error("BUSYKEY Target key name already exists.")
_NEGATIVE_TTL: Final = Error("ERR Invalid TTL value, must be >= 0")
_MALFORMED: Final = Error("ERR Bad data format")
_BITMAP: Final = Error(
    "ERR a Roaring bitmap cannot be restored by a script, or if its string is too large for a command (64 MB by"
    " default). Send RESTORE directly, or use raftkv import"
)

DUMPED_BYTES_MAX: Final = 64 * 1024 * 1024
"""DUMP refuses a longer string. RESTORE could not take it, because a command cannot be longer (raftkv/wire/limits.py).
The checksum of 64 MB already takes a second."""

_TOO_LONG: Final = Error("ERR the string is too long for DUMP: at most 64 MB. Read it piece by piece, with GETRANGE")
_EVICTION_OPTIONS: Final = {
    b"IDLETIME": (INT64_MAX, Error("ERR Invalid IDLETIME value, must be >= 0")),
    b"FREQ": (255, Error("ERR Invalid FREQ value, must be >= 0 and <= 255")),
}
"""Option -> (its largest value, the refusal of other values). A command may have only one of these options. They
tell Redis how much the key was used. raftkv only checks them, and the key counts as new."""


@command("dump", 2, "readonly", acl="keyspace", keys="RO access", cost=costs.dump, script_steps=10)
def dump(db: Database, argv: list[bytes]) -> Reply:
    value = db.peek(argv[1])
    if isinstance(value, String) and len(value) > DUMPED_BYTES_MAX:
        raise Refused(_TOO_LONG, is_limit=True)
    if value is None:
        return None
    payload = payload_of(db.keyspace.registry, value, db.keyspace.date_ahead_ms, db.keyspace.version)
    if not db.keyspace.is_first_version:
        db.keyspace.budget.add(len(payload) // costs.PAYLOAD_BYTES_PER_UNIT)
    return payload


@command("restore", -4, "write denyoom", acl="keyspace dangerous", keys="OW update", cost=costs.restore)
def restore(db: Database, argv: list[bytes]) -> Reply:
    """``RESTORE key ttl value [REPLACE] [ABSTTL] ...``. A `ttl` of 0 means that the key does not expire."""
    _, name, ttl, payload, *args = argv
    options = _options(args)
    replace = b"REPLACE" in options
    if not replace and db.fetch_stored(name) is not None:
        return _BUSY_KEY
    ttl_ms = integer(ttl)
    if ttl_ms < 0:
        return _NEGATIVE_TTL
    is_too_far = b"ABSTTL" not in options and ttl_ms + db.keyspace.log_time_ms + db.keyspace.date_ahead_ms > INT64_MAX
    try:
        if is_too_far and not db.keyspace.is_before(REDIS_8_12_REPLIES_SINCE):
            check_footer(payload, db.keyspace.version)  # Redis checks the footer first
            return invalid_expire_time("restore")
        members_max = db.keyspace.budget.members_max(len(payload))
        on_members = None if db.keyspace.is_first_version else db.keyspace.budget.add
        value = value_of(
            db.keyspace.registry,
            payload,
            db.keyspace.thresholds,
            members_max,
            db.keyspace.date_ahead_ms,
            on_members,
            costs.counting_unpacked(db, db.keyspace.budget.add),
            db.keyspace.version,
        )
    except WrongFooter:
        return WRONG_FOOTER
    except Malformed as error:
        if str(error) in (TOO_MANY_MEMBERS, TOO_LARGE_UNPACKED):
            raise Refused(_MALFORMED.text, is_limit=True) from None
        return _BITMAP if str(error) == UNCONVERTED_BITMAP else _MALFORMED
    keyspace = db.keyspace
    if isinstance(value, ModuleValue):
        _check_extension(db, value)
    if isinstance(value, Stream):
        value.cut_long_nodes()
    deadline_ms = keyspace.deadline_at(ttl_ms) if b"ABSTTL" in options else ttl_ms + keyspace.log_time_ms
    # Older entries also treat a deadline that does not fit into 64 bits as one that has passed.
    is_over = ttl_ms and (keyspace.has_reached(deadline_ms) or deadline_ms + keyspace.date_ahead_ms > INT64_MAX)
    if isinstance(value, ExpiringSet):
        keyspace.require_in_all_groups(MEMBER_DEADLINES_SINCE)
    if isinstance(value, Expiring):
        value.convert_deadlines(lambda each: keyspace.deadline_at(each + keyspace.date_ahead_ms))  # a payload has dates
        value.remove_expired(keyspace.now, len(value))
        is_over = is_over or not value
    if is_over:
        db.remove(name)
        return OK
    db.replace(name, packed(value))
    db.note_deadlines(name)
    if ttl_ms:
        db.expire_at(name, deadline_ms)
    return OK


def _check_extension(db: Database, value: ModuleValue) -> None:
    if not 1 <= value.version <= db.keyspace.registry.type_versions.get(value.type_name, 0):
        raise Refused(
            f"ERR the type {value.type_name[:100]!r} needs version {value.version} of its extension, which is not"
            " active in this cluster"
        )


def _options(args: list[bytes]) -> set[bytes]:
    """Return the names of the options. Raises Refused."""
    options: set[bytes] = set()
    rest = iter(args)
    for arg in rest:
        option = arg.upper()
        options.add(option)
        if option in _EVICTION_OPTIONS:
            _check_eviction_option(option, next(rest, None), options)
        elif option not in (b"REPLACE", b"ABSTTL"):
            raise Refused(SYNTAX)
    return options


def _check_eviction_option(option: bytes, text: bytes | None, options: set[bytes]) -> None:
    value_max, refusal = _EVICTION_OPTIONS[option]
    if text is None or options.issuperset(_EVICTION_OPTIONS):
        raise Refused(SYNTAX)
    if not 0 <= integer(text) <= value_max:
        raise Refused(refusal)
