"""Strings in RDB."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from raftkv.redis.rdb import type_numbers
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget
from raftkv.redis.rdb.fields import FieldWriter
from raftkv.redis.rdb.forms import RdbCodec, RdbForm
from raftkv.redis.rdb.importing import Arguments, LargeValue, Unfinished
from raftkv.redis.rdb.walk import skip_string
from raftkv.redis.types.string.codec import ZERO_PIECE
from raftkv.redis.types.string.rope import String


class StringRdb(RdbCodec):
    may_be_empty = True

    def forms(self) -> Mapping[int, RdbForm]:
        return {type_numbers.STRING: RdbForm(lambda reader, _: reader.string(), skip_string, _import_commands)}

    def write(self, writer: FieldWriter, value: String) -> int:
        writer.put_string(value[:])
        return type_numbers.STRING

    def encoder(self, first_pieces: list[bytes], target: ExportTarget, *, is_large: bool) -> ChunkEncoder | None:
        return _Encoder() if is_large else None


class _Encoder(ChunkEncoder):
    type_number = type_numbers.STRING

    def encode(self, pieces: list[bytes]) -> Iterator[bytes]:
        for piece in pieces:
            content = piece or ZERO_PIECE
            self.count += len(content)
            yield content


def _import_commands(value: LargeValue) -> Iterator[Arguments]:
    text = value.reader().string()
    for at in range(0, len(text), value.part_bytes):
        yield Unfinished([b"APPEND", value.name, text[at : at + value.part_bytes]])
