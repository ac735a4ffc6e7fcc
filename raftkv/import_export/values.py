"""Turn the keys of an RDB file into commands.

A value that is not large becomes one command, which creates the whole key: SET or RESTORE. RESTORE gets the bytes of
the file, but without compression: otherwise every member would have to unpack them, and again at each restart.

A large value becomes many commands, each with a part of it. So the members can serve other clients in between, and no
limit of size matters.
"""

from collections.abc import Iterator
from typing import Final, cast

import msgspec

from raftkv.import_export.rdb_file import Key, Value
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.rdb import type_numbers
from raftkv.redis.rdb.fields import FieldReader, encoded_length, encoded_string, string_at
from raftkv.redis.rdb.importing import Arguments, DeadlineOf, LargeValue
from raftkv.redis.rdb.payload import payload_of, read_value, with_footer
from raftkv.redis.rdb.roaring import RoaringBitmap, joined
from raftkv.redis.types.expiring import DATE_MS_MAX
from raftkv.redis.types.hash.expiring_rdb import CUT_DEADLINES
from raftkv.redis.types.hash.value import Hash
from raftkv.redis.types.registry import Registry

PART_BYTES: Final = 256 * 1024
PART_ARGS: Final = 2000
"""A command with a part of a value has about this size at most. So it takes each member a few milliseconds."""


def with_member_deadlines(registry: Registry, data: bytes, key: Key) -> tuple[bytes, Key]:
    """Return a key whose value includes its `member_deadlines`, and the bytes that have this value. `data`: the file.
    Raises Malformed."""
    deadlines, number = key.member_deadlines, key.value.type_number
    if not deadlines:
        return data, key
    if (type_name := registry.rdb_types[number].name) != Hash.type_name:
        loss = f"times to live of the members of a {type_name}: they never expire"
        return data, msgspec.structs.replace(key, value=msgspec.structs.replace(key.value, loss=loss))
    members = cast(Hash, read_value(registry, number, FieldReader(data, at=key.value.start), Thresholds())).members
    data = encoded_length(len(members)) + b"".join(
        encoded_string(field) + encoded_string(text) + deadlines.get(field, -1).to_bytes(8, "little", signed=True)
        for field, text in members.items()
    )
    loss = CUT_DEADLINES if max(deadlines.values()) > DATE_MS_MAX else ""
    value = Value(type_numbers.HASH_WITH_DATES, 0, len(data), [], len(data), loss=loss)
    return data, msgspec.structs.replace(key, value=value)


def is_large(registry: Registry, value: Value) -> bool:
    """Whether the value needs several commands."""
    return value.plain_bytes > PART_BYTES and registry.rdb_forms[value.type_number].import_commands is not None


def whole(
    registry: Registry, data: bytes, key: Key, deadline_ms: int | None, deadline_of: DeadlineOf, *, replace: bool
) -> Arguments | None:
    """Return the command that creates a key with its value. `data`: the file. None: all its fields have expired.

    If the key exists and `replace` is false, the command changes nothing, and replies null or BUSYKEY.
    """
    if key.value.type_number in (type_numbers.STRING, type_numbers.BITMAP):
        args = [b"SET", key.name, _string(data, key.value)]
        if deadline_ms is not None:
            args += [b"PXAT", b"%d" % deadline_ms]
        return args if replace else [*args, b"NX"]
    payload = _payload(registry, data, key.value, deadline_of)
    if payload is None:
        return None
    args = [b"RESTORE", key.name, b"%d" % (deadline_ms or 0), payload, b"ABSTTL"]
    return [*args, b"REPLACE"] if replace else args


def _string(data: bytes, value: Value) -> bytes:
    if value.type_number == type_numbers.STRING:
        return string_at(data, value.start)[0]
    bitmap = RoaringBitmap(FieldReader(data, at=value.start))
    return joined(bitmap.pieces(), bitmap.length)


def _payload(registry: Registry, data: bytes, value: Value, deadline_of: DeadlineOf) -> bytes | None:
    number = value.type_number
    if (convert := registry.rdb_forms[number].convert) is not None:
        decoded = read_value(registry, number, FieldReader(data, at=value.start), Thresholds())
        converted = convert(decoded, deadline_of)
        return None if converted is None else payload_of(registry, converted)
    parts, at = [bytes((number,))], value.start
    for start, end in value.compressed:
        text = FieldReader(data, at=start).string()
        parts += [data[at:start], encoded_length(len(text)), text]
        at = end
    return with_footer(b"".join([*parts, data[at : value.end]]))


def parts(
    registry: Registry, data: bytes, key: Key, deadline_ms: int | None, deadline_of: DeadlineOf
) -> Iterator[Arguments]:
    """Yield commands that together create a key with a large value. The key must not exist. `data`: the file."""
    number = key.value.type_number
    import_commands = registry.rdb_forms[number].import_commands
    assert import_commands is not None
    yield from import_commands(LargeValue(key.name, data, key.value.start, number, deadline_of, PART_BYTES, PART_ARGS))
    if deadline_ms is not None:  # at the end, so that no half of a value can expire
        yield [b"PEXPIREAT", key.name, b"%d" % deadline_ms]
