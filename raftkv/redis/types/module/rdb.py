"""The values of extensions in RDB.

They share one module type, whose fields are the pieces of the value. A type with a `RedisForm` is written as the Redis
module of that name writes it.
"""

from base64 import urlsafe_b64decode, urlsafe_b64encode
from collections.abc import Callable, Mapping
from typing import Final, NamedTuple

from raftkv.commands.numbers import parse_integer
from raftkv.errors import InvalidRequest
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.rdb import Malformed, type_numbers
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.rdb.forms import RdbCodec, RdbForm
from raftkv.redis.rdb.walk import ValueWalk
from raftkv.redis.types.module.value import ModuleValue, is_redis_name

ModuleFields = list[bytes | int]

_SHARED_NAME: Final = "raftkvext"
_VERSIONS: Final = 1024
_END, _UNSIGNED, _STRING = 0, 2, 5


def module_id(name: str, version: int) -> int:
    """An ID has nine letters of six bits each, and an encoding version of ten bits."""
    return int.from_bytes(urlsafe_b64decode(name + "AA="), "big") + version


def module_name(number: int) -> str:
    return urlsafe_b64encode(number.to_bytes(8, "big"))[:9].decode()


MODULE_ID: Final = module_id(_SHARED_NAME, 0)


class RedisForm(NamedTuple):
    """Converts between a value, and its fields with their encoding version. `read` raises Malformed."""

    write: Callable[[ModuleValue], tuple[ModuleFields, int]]
    read: Callable[[ModuleFields, int], ModuleValue]


class ModuleRdb(RdbCodec):
    def __init__(self, redis_forms: Mapping[str, RedisForm]) -> None:
        self._redis_forms = redis_forms

    def forms(self) -> Mapping[int, RdbForm]:
        """An import encodes each value again, because a file may have a form that RESTORE does not read."""
        return {type_numbers.MODULE: RdbForm(self._read, _skip, convert=lambda value, _: value)}

    def knows(self, number: int) -> bool:
        return number == MODULE_ID or module_name(number) in self._redis_forms

    def write(self, writer: FieldWriter, value: ModuleValue) -> int:
        if (form := self._redis_forms.get(value.type_name)) is None:
            _write_fields(writer, MODULE_ID, [*value.pieces()])
        else:
            fields, version = form.write(value)
            _write_fields(writer, module_id(value.type_name, version), fields)
        return type_numbers.MODULE

    def export(self, writer: FieldWriter, value: ModuleValue) -> int:
        if is_redis_name(value.type_name) and value.type_name not in self._redis_forms:
            raise InvalidRequest(
                f"values of the type {value.type_name} cannot be exported: copy them with DUMP and RESTORE"
            )
        return self.write(writer, value)

    def _read(self, reader: FieldReader, _thresholds: Thresholds) -> ModuleValue:
        number = reader.length()
        if not self.knows(number):
            raise Malformed("a value of a Redis module")
        fields = _read_fields(reader)
        if number == MODULE_ID:
            return _shared_form(fields)
        return self._redis_forms[module_name(number)].read(fields, number % _VERSIONS)


def _write_fields(writer: FieldWriter, number: int, fields: ModuleFields) -> None:
    writer.put_length(number)
    for field in fields:
        if isinstance(field, int):
            writer.put_length(_UNSIGNED)
            writer.put_length(field)
        else:
            writer.put_length(_STRING)
            writer.put_string(field)
    writer.put_length(_END)


def _read_fields(reader: FieldReader) -> ModuleFields:
    fields: ModuleFields = []
    while (form := reader.length()) != _END:
        if form == _STRING:
            fields += reader.members(lambda string, _room: [string])
        elif form == _UNSIGNED:
            fields += reader.members_of(lambda _string, _room: [reader.number()], b"")
        else:
            raise Malformed("a field is neither a string nor an unsigned integer")
    return fields


def _shared_form(fields: ModuleFields) -> ModuleValue:
    """A name without a dot is refused, because that would bypass the checks of its `RedisForm`."""
    pieces = [field for field in fields if isinstance(field, bytes)]
    has_header = len(pieces) >= 2 and pieces[0].isascii() and b"." in pieces[0] and parse_integer(pieces[1]) is not None
    if not has_header or len(pieces) < len(fields):
        raise Malformed("not a value of an extension")
    return ModuleValue.from_pieces(pieces)


def _skip(walk: ValueWalk) -> None:
    walk.skip_lengths(1)
    walk.skip_module_fields()
