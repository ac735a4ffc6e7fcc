"""The values of all extensions have one module type in RDB. Its fields are the pieces of the value, as strings."""

from __future__ import annotations

from base64 import urlsafe_b64decode
from collections.abc import Mapping
from typing import Final

from raftkv.commands.numbers import parse_integer
from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.rdb import Malformed, type_numbers
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.rdb.forms import RdbCodec, RdbForm
from raftkv.redis.rdb.walk import ValueWalk
from raftkv.redis.types.module.value import ModuleValue

MODULE_ID: Final = int.from_bytes(urlsafe_b64decode("raftkvextAA="), "big")
"""The name "raftkvext" in six bits for each letter, and the format version 0 in ten bits."""

_END, _STRING = 0, 5


class ModuleRdb(RdbCodec):
    def forms(self) -> Mapping[int, RdbForm]:
        return {type_numbers.MODULE: RdbForm(_read, _skip)}

    def write(self, writer: FieldWriter, value: ModuleValue) -> int:
        writer.put_length(MODULE_ID)
        for piece in value.pieces():
            writer.put_length(_STRING)
            writer.put_string(piece)
        writer.put_length(_END)
        return type_numbers.MODULE


def _read(reader: FieldReader, _thresholds: Thresholds) -> ModuleValue:
    if reader.length() != MODULE_ID:
        raise Malformed("a value of a Redis module")
    pieces = []
    while (form := reader.length()) == _STRING:
        pieces += reader.members(lambda string, _room: [string])
    if form != _END or len(pieces) < 2 or not pieces[0].isascii() or parse_integer(pieces[1]) is None:
        raise Malformed("not a value of an extension")
    return ModuleValue.from_pieces(pieces)


def _skip(walk: ValueWalk) -> None:
    walk.skip_lengths(1)
    walk.skip_module_fields()
