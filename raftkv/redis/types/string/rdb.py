"""Strings in RDB, and the Roaring bitmaps that become strings."""

from collections.abc import Iterator, Mapping

from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.rdb import UNCONVERTED_BITMAP, Malformed, type_numbers
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.rdb.forms import RdbCodec, RdbForm
from raftkv.redis.rdb.importing import Arguments, LargeValue
from raftkv.redis.rdb.roaring import RoaringBitmap
from raftkv.redis.rdb.walk import ValueWalk, skip_string
from raftkv.redis.types.string.codec import ZERO_PIECE
from raftkv.redis.types.string.rope import String


class StringRdb(RdbCodec):
    may_be_empty = True

    def forms(self) -> Mapping[int, RdbForm]:
        return {
            type_numbers.STRING: RdbForm(lambda reader, _: reader.string(), skip_string, _import_commands),
            type_numbers.BITMAP: RdbForm(_refuse_bitmap, _skip_bitmap, _import_bitmap),
        }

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
        yield [b"APPEND", value.name, text[at : at + value.part_bytes]]


def _refuse_bitmap(reader: FieldReader, thresholds: Thresholds) -> String:
    """A log entry must not run the library."""
    reader.length()
    raise Malformed(UNCONVERTED_BITMAP)


def _skip_bitmap(walk: ValueWalk) -> None:
    walk.saved_bytes += walk.length()
    walk.skip_strings(1)


def _import_bitmap(value: LargeValue) -> Iterator[Arguments]:
    return bitmap_commands(value.name, RoaringBitmap(value.reader()))


def bitmap_commands(name: bytes, bitmap: RoaringBitmap) -> Iterator[Arguments]:
    """Yield commands that replace a key by the string of a bitmap. They leave out its zeros, so it stays sparse."""
    yield [b"SET", name, b""]
    if bitmap.length:
        yield [b"SETRANGE", name, b"%d" % (bitmap.length - 1), b"\0"]
    for at, piece in bitmap.pieces():
        yield [b"SETRANGE", name, b"%d" % at, piece]
