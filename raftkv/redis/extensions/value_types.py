"""Converts between instances of an extension's class and the chunks that the keyspace stores."""

import dataclasses
from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

import msgspec
from msgspec import inspect

from raftkv.commands.refusals import Refused
from raftkv.errors import ONE_MEMBER_ALONE
from raftkv.machine.declared.losses import Earlier, require_whole
from raftkv.machine.declared.mutable_values import RowCheck
from raftkv.machine.declared.pydantic_models import is_model
from raftkv.machine.declared.records import adapter_for, from_record, record_type
from raftkv.machine.declared.signatures import DeclarationError
from raftkv.machine.declared.standard_types import check_offsets, contains, require_encodable
from raftkv.machine.schemas.codec import ClassChanges, Codec
from raftkv.redis.rdb import Malformed
from raftkv.redis.types.module.rdb import ModuleFields, RedisForm
from raftkv.redis.types.module.value import ModuleValue

_encode: Final = msgspec.msgpack.Encoder().encode


class ExtensionFailed(Exception):
    """Replaces an exception that would stop all members at the same entry, again after each restart."""


class ValueType(NamedTuple):
    """How one class of an extension is encoded and decoded.

    version: the newest version of the extension in which this class implements the type.
    subclass: the class that has replaced this one, if it is a subclass. It decodes the values instead.
    depends_on_data: the class fits the recorded schemas only if `from_chunks` accepts all stored values.
    to_whole_chunks: like `to_chunks`, but raises TypeError if they would lack a part. None: the class encodes itself.
    """

    name: str
    version: int
    to_chunks: Callable[[Any], Iterable[bytes]]
    from_chunks: Callable[[list[bytes], int], Any]
    subclass: type | None = None
    has_times: bool = False
    depends_on_data: bool = False
    to_whole_chunks: Callable[[Any, Earlier], Iterable[bytes]] | None = None


def value_type(cls: Any, name: str, version: int, changed: ClassChanges | None = None) -> ValueType:
    """Return the encoding of a class: its own methods, or one derived from its declaration. `changed`: see
    `Comparison.changed`. Raises DeclarationError."""
    methods = [getattr(cls, each) for each in ("to_chunks", "from_chunks") if hasattr(cls, each)]
    if len(methods) == 2:
        return ValueType(name, version, *methods)
    if methods:
        raise DeclarationError(f"{cls.__name__} needs both to_chunks and from_chunks, or neither")
    decode, info = _decoder(cls), stored_type(cls)
    codec, adapter = Codec([info], changed), adapter_for(cls, "value")
    has_times = contains(record_type(cls, "value"), inspect.TimeType)
    check_row = RowCheck(record_type(cls, "value")).check

    def to_chunks(value: Any, earlier: Earlier | None = None) -> list[bytes]:
        record = value if adapter is None else adapter.to_record(value)
        encoded = _encode(record)
        decoded = copy = decode(encoded)  # a field of the wrong type would make the key unreadable
        if adapter is not None:
            check_row(record)
            if has_times:
                check_offsets(record)
            copy = from_record(decoded)
        if earlier is not None:
            require_whole(value, copy, f"a value of {name}", earlier)
        if codec.converts_writes:
            encoded = _encode(codec.stored(decoded if codec.converts_names else record))
        return [bytes(memoryview(encoded))]  # without the encoder's spare memory

    def from_chunks(chunks: list[bytes], _version: int) -> Any:
        encoded = b"".join(chunks)
        if codec.converts_reads:
            encoded = _encode(codec.loaded(msgspec.msgpack.decode(encoded), info))
        return decode(encoded) if adapter is None else from_record(decode(encoded))

    return ValueType(name, version, to_chunks, from_chunks, has_times=has_times, to_whole_chunks=to_chunks)


def stored_type(cls: type) -> inspect.Type:
    return inspect.type_info(record_type(cls, "value"))


def redis_form(cls: Any, kind: ValueType, *, reads_files: bool) -> RedisForm:
    """Return the RDB form of a class with `to_rdb` and `from_rdb`. `reads_files`: outside a member, where
    `from_rdb_file` may run."""
    from_rdb = getattr(cls, "from_rdb_file", cls.from_rdb) if reads_files else cls.from_rdb

    def write(stored: ModuleValue) -> Any:
        try:
            return kind.from_chunks(list(stored.chunks), stored.version).to_rdb()
        except ONE_MEMBER_ALONE as error:
            raise ExtensionFailed(type(error).__name__) from error

    def read(fields: ModuleFields, version: int) -> ModuleValue:
        try:
            return ModuleValue(kind.name, kind.version, tuple(kind.to_chunks(from_rdb(fields, version))))
        except Refused as refused:
            raise Malformed(refused.reply.text.removeprefix("ERR ")) from refused
        except ONE_MEMBER_ALONE as error:
            raise ExtensionFailed(type(error).__name__) from error

    return RedisForm(write, read)


def _decoder(cls: Any) -> Callable[[bytes], Any]:
    if not (dataclasses.is_dataclass(cls) or issubclass(cls, msgspec.Struct) or is_model(cls)):
        raise DeclarationError(
            f"{cls.__name__} must be a dataclass (put @dataclass directly above the class), a Pydantic model or a"
            " msgspec.Struct, or have the methods to_chunks and from_chunks"
        )
    try:
        require_encodable(stored_type(cls))
        return msgspec.msgpack.Decoder(record_type(cls, "value")).decode
    except (NameError, TypeError) as error:
        raise DeclarationError(
            f"{cls.__name__} cannot be stored: {error}, or write to_chunks and from_chunks"
        ) from error
