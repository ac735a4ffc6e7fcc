"""OBJECT and MEMORY: how a value is stored, and how much memory it takes.

These two commands are *containers*: their second argument names a subcommand, as in ``OBJECT ENCODING key``. The spec
of a container has a spec for each subcommand, named ``object|encoding``. The handler of the container looks up the
subcommand among these specs. So the code, the checks of arity and COMMAND DOCS always have the same subcommands.
"""

from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.commands.refusals import SYNTAX, Refused
from raftkv.commands.replies import Error, Reply
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.key_use import KeyUse, LastUses, UseCounts
from raftkv.redis.engine.versions import UNKNOWN_IDLE_TIME_SINCE
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import integer, option_pairs

command: Final = Specs("generic", acl="keyspace")

_EMBEDDED_BYTES_MAX: Final = 44
"""Redis has the encoding "embstr" for strings up to this length, and "raw" for longer ones."""

_SHARED_INTEGERS_END: Final = 10_000
_SHARED_REFERENCES: Final = 2**31 - 1
"""Redis has one object for each integer from 0 to 9999, and all keys share it. REFCOUNT replies this number for
them."""

_SAMPLES_DEFAULT: Final = 5

_AFTER_A_SWITCH: Final = (
    "Please note that when switching between policies at runtime LRU and LFU data will take some time to adjust."
)
_FREQUENCY_NOT_TRACKED: Final = Error(
    f"ERR An LFU maxmemory policy is not selected, access frequency not tracked. {_AFTER_A_SWITCH}"
)
_IDLE_TIME_NOT_TRACKED: Final = Error(
    f"ERR An LFU maxmemory policy is selected, idle time not tracked. {_AFTER_A_SWITCH}"
)
_IDLE_TIME_UNKNOWN: Final = Error(
    "ERR idle time not tracked. Select an LRU maxmemory-policy, and send OBJECT IDLETIME outside of scripts"
)


# OBJECT


@command("object|encoding", 3, "readonly", keys="RO at 2")
def encoding(db: Database, argv: list[bytes]) -> Reply:
    """The encoding of a string follows from its content. A collection remembers its own (`Collection.encoding`)."""
    value = db.peek_stored(argv[2])
    if value is None:
        return None
    if not isinstance(value, bytes):
        return value.encoding.encode()
    if parse_integer(value) is not None:
        return b"int"
    return b"embstr" if len(value) <= _EMBEDDED_BYTES_MAX else b"raw"


@command("object|refcount", 3, "readonly", keys="RO at 2")
def refcount(db: Database, argv: list[bytes]) -> Reply:
    value = db.peek_stored(argv[2])
    if value is None:
        return None
    number = parse_integer(value) if isinstance(value, bytes) else None
    return _SHARED_REFERENCES if number is not None and 0 <= number < _SHARED_INTEGERS_END else 1


def _known_use(db: Database) -> KeyUse | None:
    """Return what this member knows of the use of keys. Scripts get nothing: each member knows something else, and a
    script may store the answer."""
    keyspace = db.keyspace
    if keyspace.is_scripting:
        return None
    if keyspace.observers is not None:
        keyspace.observers.flush()
    return keyspace.use


@command("object|idletime", 3, "readonly", keys="RO at 2")
def idletime(db: Database, argv: list[bytes]) -> Reply:
    """The seconds since the last use that this member knows of."""
    use = _known_use(db)
    if db.peek_stored(argv[2]) is None:
        return None
    if isinstance(use, UseCounts):
        return _IDLE_TIME_NOT_TRACKED
    if isinstance(use, LastUses):
        return use.idle_ms(argv[2], db.keyspace.clock_ms) // 1000
    return 0 if db.keyspace.is_before(UNKNOWN_IDLE_TIME_SINCE) else _IDLE_TIME_UNKNOWN


@command("object|freq", 3, "readonly", keys="RO at 2")
def freq(db: Database, argv: list[bytes]) -> Reply:
    use = _known_use(db)
    if db.peek_stored(argv[2]) is None:
        return None
    return use.rank(argv[2]) if isinstance(use, UseCounts) else _FREQUENCY_NOT_TRACKED


# MEMORY


@command("memory|usage", -3, "readonly", group="server", acl="", keys="RO at 2")
def usage(db: Database, argv: list[bytes]) -> Reply:
    """``MEMORY USAGE key [SAMPLES count]``: an estimate in bytes, which differs from that of Redis. The count tells
    how many members to look at; 0 means all."""
    samples = _SAMPLES_DEFAULT
    for _, text in option_pairs(argv[3:], b"SAMPLES"):
        samples = integer(text)
        if samples < 0:
            raise Refused(SYNTAX)
    return db.size_bytes(argv[2], samples) or None


# HELP


_OBJECT_HELP: Final = (
    "ENCODING <key>",
    "    Return the name of the encoding that Redis would use for the value.",
    "FREQ <key>",
    "    Return how often the key is used, on a logarithmic scale. Needs an LFU maxmemory-policy.",
    "IDLETIME <key>",
    "    Return the seconds since the key was last used. Needs an LRU maxmemory-policy.",
    "REFCOUNT <key>",
    "    Return the number of references to the value: 1, except for small integers.",
)
_MEMORY_HELP: Final = (
    "USAGE <key> [SAMPLES <count>]",
    "    Return about how many bytes the key and its value take up, judged by <count> members (default: 5, 0: all).",
)


command.container("object", help_lines=_OBJECT_HELP, help_acl="keyspace")
command.container("memory", help_lines=_MEMORY_HELP, group="server", cost=costs.memory_usage, measures_member=True)
