"""Commands that compare a string before they change it: DELEX, DELIFEQ, and the conditions of SET. Also DIGEST.

A condition is an option and a text. IFEQ and IFNE compare the string with the text. IFDEQ and IFDNE compare its
digest, so that a client need not send a long value again.
"""

from typing import Final

from xxhash import xxh3_64

from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error, Reply, wrong_arity
from raftkv.commands.specs import Specs
from raftkv.redis.engine.database import Database
from raftkv.redis.handlers import costs
from raftkv.redis.handlers.arguments import COMPARISONS
from raftkv.redis.types.string.rope import String
from raftkv.redis.types.string.value import string_at, string_for_write

command: Final = Specs("string", acl="string", version=11, in_redis=False)

_DIGEST_LENGTH: Final = 16
_PIECE_BYTES: Final = 256 * 1024
"""A long string is read in pieces. Joining a rope could copy 512 MB."""

_NOT_A_DIGEST: Final = Error(f"ERR must be exactly {_DIGEST_LENGTH} hexadecimal characters")
_NOT_A_STRING: Final = Error("ERR Key should be of string type if conditions are specified")
_NOT_A_CONDITION: Final = Error("ERR Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE")


def holds(db: Database, name: bytes, condition: bytes, text: bytes) -> bool:
    """Whether the key meets one of the `COMPARISONS`. A missing key equals nothing. Raises Refused."""
    value = string_for_write(db, name)
    if value is None:
        is_equal = False
    elif condition in (b"IFEQ", b"IFNE"):
        is_equal = equals(value, text)
    elif len(text) != _DIGEST_LENGTH:
        raise Refused(_NOT_A_DIGEST)
    else:
        db.keyspace.budget.spend(len(value) // costs.STRING_BYTES_PER_UNIT)
        is_equal = _digest_of(value) == text.lower()
    return is_equal == condition.endswith(b"EQ")


def equals(value: String, text: bytes) -> bool:
    return len(value) == len(text) and value[:] == text


def _digest_of(value: String) -> bytes:
    digest = xxh3_64()
    for at in range(0, len(value), _PIECE_BYTES):
        digest.update(value[at : at + _PIECE_BYTES])
    return digest.hexdigest().encode()


@command("digest", 2, "readonly fast", keys="RO access", cost=costs.read_string)
def digest(db: Database, argv: list[bytes]) -> Reply:
    value = string_at(db, argv[1])
    return None if value is None else _digest_of(value)


@command("delifeq", 3, "write fast", keys="RM access delete", replaces=True)
def delifeq(db: Database, argv: list[bytes]) -> Reply:
    return int(holds(db, argv[1], b"IFEQ", argv[2]) and db.remove(argv[1]))


@command("delex", -2, "write fast", keys="RW delete variable_flags", replaces=True)
def delex(db: Database, argv: list[bytes]) -> Reply:
    """``DELEX key [condition text]``. Without a condition, the key may have any type."""
    if len(argv) not in (2, 4):
        return wrong_arity("delex")
    value = db.fetch_stored(argv[1])
    if value is None:
        return 0
    if len(argv) == 4:
        if not isinstance(value, String):
            return _NOT_A_STRING
        if argv[2].upper() not in COMPARISONS:
            return _NOT_A_CONDITION
        if not holds(db, argv[1], argv[2].upper(), argv[3]):
            return 0
    return int(db.remove(argv[1]))
