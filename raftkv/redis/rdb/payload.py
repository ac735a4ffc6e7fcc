"""A payload of DUMP: type (1 byte), value, version of RDB (2 bytes), checksum of everything before it (8 bytes).

Nothing tells where the value ends. Bytes between the value and the version are ignored, as in Redis.
"""

from collections.abc import Callable
from math import inf
from typing import Final

from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Value
from raftkv.redis.engine.versions import (
    CANDIDATE_HASHES_SINCE,
    EXTENSIONS_SINCE,
    MEMBER_DEADLINES_SINCE,
    NEWEST,
    REDIS_8_6_PAYLOADS_SINCE,
    REDIS_8_12_PAYLOADS_SINCE,
)
from raftkv.redis.rdb import Malformed, type_numbers
from raftkv.redis.rdb.crc64 import crc64
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.types.registry import Registry

VERSION: Final = 10
"""The version of RDB in Redis 7.0. DUMP writes it, except for values that Redis 7.0 cannot have."""

VERSION_OF_REDIS_8: Final = 12
"""The first version with fields that expire. Redis 7.4 has it, too."""

_VERSION_OF_REDIS_8_8: Final = 14
_VERSION_OF_REDIS_8_12: Final = 17

_NOT_IN_VERSION_1: Final = {type_numbers.SET_LISTPACK, *type_numbers.STREAMS, *type_numbers.EXPIRING_HASHES}
_NOT_IN_VERSION_10: Final = {type_numbers.STREAM_4, type_numbers.STREAM_5, *type_numbers.EXPIRING_HASHES}
"""The types that these versions of the machine do not read."""

_VERSION_BYTES, _CHECKSUM_BYTES = 2, 8
FOOTER_BYTES: Final = _VERSION_BYTES + _CHECKSUM_BYTES


class WrongFooter(Exception):
    """The payload has a newer version of RDB, or its checksum is wrong."""


def payload_of(registry: Registry, value: Value, date_ahead_ms: int = 0, machine_version: int = NEWEST) -> bytes:
    """Return the payload of a value. For the other arguments, see `FieldWriter`."""
    writer = FieldWriter(date_ahead_ms, machine_version)
    type_number = registry.type_of(value).rdb.write(writer, value)
    version = VERSION_OF_REDIS_8 if type_number in type_numbers.EXPIRING_HASHES else VERSION
    if type_number == type_numbers.STREAM_5:
        version = _VERSION_OF_REDIS_8_8
    elif type_number in type_numbers.EXPIRING_SETS:
        version = _VERSION_OF_REDIS_8_12
    return with_footer(bytes((type_number,)) + b"".join(writer.parts), version)


def with_footer(content: bytes, version: int = VERSION) -> bytes:
    """Return the content with version and checksum."""
    content += version.to_bytes(_VERSION_BYTES, "little")
    return content + crc64(content).to_bytes(_CHECKSUM_BYTES, "little")


def value_of(
    registry: Registry,
    payload: bytes,
    thresholds: Thresholds,
    members_max: float = inf,
    date_ahead_ms: int = 0,
    on_members: Callable[[int], None] | None = None,
    on_unpacked: Callable[[int], None] | None = None,
    machine_version: int = NEWEST,
) -> Value:
    """Return the value in a payload, as this version of the machine reads it. Raises WrongFooter or Malformed."""
    check_footer(payload, machine_version)
    reader = FieldReader(payload, members_max, date_ahead_ms, 0, on_members, on_unpacked, machine_version)
    type_number = type_numbers.meant(reader.byte(), _version_of(payload))
    unknown = _NOT_IN_VERSION_1 if machine_version == 1 else _NOT_IN_VERSION_10
    if machine_version < REDIS_8_6_PAYLOADS_SINCE and type_number in unknown:
        raise Malformed("a type of a newer version")
    if type_number in type_numbers.CANDIDATE_HASHES and (
        machine_version < CANDIDATE_HASHES_SINCE or _version_of(payload) >= type_numbers.VERSION_OF_VALKEY
    ):
        raise Malformed("a type of the release candidates of Redis 7.4")
    if type_number in type_numbers.EXPIRING_SETS and machine_version < MEMBER_DEADLINES_SINCE:
        raise Malformed("a set with times to live")
    is_of_redis_8_12 = type_number == type_numbers.BITMAP or type_number in type_numbers.TEMPLATE_HASHES
    if is_of_redis_8_12 and machine_version < REDIS_8_12_PAYLOADS_SINCE:
        raise Malformed("a type of a newer version")
    if type_number == type_numbers.MODULE and machine_version < EXTENSIONS_SINCE:
        raise Malformed("a value of a module")
    return read_value(registry, type_number, reader, thresholds)


def read_value(registry: Registry, type_number: int, reader: FieldReader, thresholds: Thresholds) -> Value:
    """Read the value at the reader's position. Raises Malformed, also for an unknown type."""
    if type_number not in registry.rdb_forms:
        raise Malformed(f"unknown type: {type_number}")
    value = registry.rdb_forms[type_number].read(reader, thresholds)
    if not registry.rdb_types[type_number].rdb.may_be_empty and not value:
        raise Malformed("a collection without members")
    return value


def type_in(payload: bytes) -> int | None:
    """Return the type of a payload that has not been checked. None: it is empty."""
    return type_numbers.meant(payload[0], _version_of(payload)) if payload else None


def _version_of(payload: bytes) -> int:
    return int.from_bytes(payload[-FOOTER_BYTES:-_CHECKSUM_BYTES], "little")


def check_footer(payload: bytes, machine_version: int) -> None:
    """Raise WrongFooter if the checksum of a payload is wrong, or if this version of the machine does not read its
    version of RDB. New versions of RDB only add types, and `read_value` refuses an unknown type."""
    version_max = type_numbers.VERSION_OF_VALKEY if machine_version < REDIS_8_12_PAYLOADS_SINCE else inf
    if machine_version < REDIS_8_6_PAYLOADS_SINCE:
        version_max = VERSION if machine_version == 1 else VERSION_OF_REDIS_8
    content, checksum = payload[:-_CHECKSUM_BYTES], payload[-_CHECKSUM_BYTES:]
    if len(content) < _VERSION_BYTES or _version_of(payload) > version_max:
        raise WrongFooter
    # From version 8.10 on, Redis leaves out the checksum of hashes that it sends to replicas and append-only files.
    may_lack_checksum = machine_version >= REDIS_8_12_PAYLOADS_SINCE and _version_of(payload) > _VERSION_OF_REDIS_8_8
    if (any(checksum) or not may_lack_checksum) and crc64(content) != int.from_bytes(checksum, "little"):
        raise WrongFooter
