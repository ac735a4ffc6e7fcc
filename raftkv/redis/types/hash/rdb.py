"""Hashes in RDB. Those with fields that expire are in expiring_rdb.py, and those with a template in
template_rdb.py.

A large hash is written in the order of insertion, where Redis has that of its hash table.
"""

from collections.abc import Callable, Mapping
from functools import partial
from itertools import chain

from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Value
from raftkv.redis.rdb import Malformed, listpack, type_numbers, ziplist, zipmap
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget, MemberEncoder
from raftkv.redis.rdb.fields import FieldReader, FieldWriter, Unpack
from raftkv.redis.rdb.forms import RdbCodec, RdbForm, check_count, names_of_pairs
from raftkv.redis.rdb.importing import Arguments, added_by
from raftkv.redis.rdb.walk import ValueWalk, skip_string
from raftkv.redis.types.expiring_rdb import with_other_deadlines
from raftkv.redis.types.hash.expiring import FIRST_PIECES, ExpiringHash
from raftkv.redis.types.hash.expiring_rdb import (
    ExpiringHashEncoder,
    dated_fields,
    import_expiring_hash,
    skip_expiring_hash,
    write_expiring_hash,
)
from raftkv.redis.types.hash.template_rdb import import_template_hash, skip_template_hash, template_elements
from raftkv.redis.types.hash.value import COMPACT, Hash, longest


class HashRdb(RdbCodec):
    def forms(self) -> Mapping[int, RdbForm]:
        return {
            type_numbers.HASH: RdbForm(_hash, _skip, added_by(b"HSET", _pair)),
            **{number: _template_form(number) for number in type_numbers.TEMPLATE_HASHES},
            type_numbers.HASH_ZIPMAP: RdbForm(_hash_from_zipmap, skip_string),
            type_numbers.HASH_ZIPLIST: RdbForm(_hash_from(ziplist.unpack), skip_string),
            type_numbers.HASH_LISTPACK: RdbForm(_hash_from(listpack.unpack), skip_string),
            **{number: _expiring_form(number) for number in type_numbers.EXPIRING_HASHES},
        }

    def write(self, writer: FieldWriter, value: Hash) -> int:
        if value.deadlines and (type_number := write_expiring_hash(writer, value)) is not None:
            return type_number
        if value.is_compact and writer.try_listpack([*chain.from_iterable(value.members.items())]):
            return type_numbers.HASH_LISTPACK
        writer.put_length(len(value))
        writer.put_strings(chain.from_iterable(value.members.items()))
        return type_numbers.HASH

    def export_pieces(self, writer: FieldWriter, pieces: list[bytes], decode: Callable[[list[bytes]], Value]) -> int:
        if pieces[0] == COMPACT and writer.try_listpack(pieces[1:]):
            return type_numbers.HASH_LISTPACK
        return super().export_pieces(writer, pieces, decode)

    def encoder(self, first_pieces: list[bytes], target: ExportTarget, *, is_large: bool) -> ChunkEncoder | None:
        if first_pieces[0] in FIRST_PIECES.values():
            return ExpiringHashEncoder(target)
        return MemberEncoder(type_numbers.HASH, Hash) if is_large else None


def _skip(walk: ValueWalk) -> None:
    walk.skip_strings(2 * walk.length())


def _pair(reader: FieldReader) -> Arguments:
    return [reader.string(), reader.string()]


def _hash(reader: FieldReader, thresholds: Thresholds) -> Hash:
    return _hash_of([reader.string() for _ in range(2 * reader.count())], thresholds, sees_lengths=True)


def _hash_from_zipmap(reader: FieldReader, thresholds: Thresholds) -> Hash:
    return _hash_of([*chain.from_iterable(reader.members(zipmap.unpack))], thresholds, sees_lengths=True)


def _hash_from(unpack: Unpack[bytes]) -> Callable[[FieldReader, Thresholds], Hash]:
    return lambda reader, thresholds: _hash_of(reader.members(unpack), thresholds, sees_lengths=False)


def _hash_of(elements: list[bytes], thresholds: Thresholds, *, sees_lengths: bool) -> Hash:
    return Hash.from_pieces(_pieces_of(elements, thresholds, sees_lengths=sees_lengths))


def pieces_of_listpack(thresholds: Thresholds, packed: bytes) -> list[bytes]:
    """Return the pieces of the hash that RESTORE would build from a listpack. Raises Malformed."""
    if not (elements := listpack.unpack(packed)):
        raise Malformed("an empty listpack")
    return _pieces_of(elements, thresholds, sees_lengths=False)


def _pieces_of(elements: list[bytes], thresholds: Thresholds, *, sees_lengths: bool) -> list[bytes]:
    """Return the pieces of a hash. elements: its fields and values in turn."""
    fields = names_of_pairs(elements)
    check_count(set(fields), len(fields))
    is_compact = len(fields) <= thresholds.hash_max_listpack_entries
    if is_compact and sees_lengths:
        is_compact = longest(elements) <= thresholds.hash_max_listpack_value
    return [COMPACT if is_compact else b"hashtable", *elements]


def _template_form(type_number: int) -> RdbForm:
    def read(reader: FieldReader, thresholds: Thresholds) -> Hash:
        return _hash_of(template_elements(reader, type_number), thresholds, sees_lengths=True)

    return RdbForm(read, partial(skip_template_hash, type_number=type_number), import_template_hash)


def _expiring_form(type_number: int) -> RdbForm:
    return RdbForm(
        read=partial(_expiring_hash, type_number=type_number),
        skip=partial(skip_expiring_hash, type_number=type_number),
        import_commands=import_expiring_hash,
        convert=with_other_deadlines,
    )


def _expiring_hash(reader: FieldReader, thresholds: Thresholds, type_number: int) -> Hash:
    fields = list(dated_fields(reader, type_number))
    sees_lengths = type_number not in (type_numbers.HASH_LISTPACK_WITH_DATES, type_numbers.CANDIDATE_HASH_LISTPACK)
    elements = [each for field, value, _ in fields for each in (field, value)]
    plain = _hash_of(elements, thresholds, sees_lengths=sees_lengths)
    deadlines = {field: date_ms - reader.date_ahead_ms for field, _, date_ms in fields if date_ms is not None}
    return ExpiringHash(dict(plain.members), deadlines, is_compact=plain.is_compact)
