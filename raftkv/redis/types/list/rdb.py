"""Lists in RDB.

A list is cut into nodes as if its elements had been pushed at the right end. In Redis the cuts depend on its history.
"""

from collections.abc import Callable, Iterator, Mapping
from itertools import chain
from typing import Final

from raftkv.redis.engine.thresholds import Thresholds
from raftkv.redis.engine.values import Value
from raftkv.redis.rdb import Malformed, listpack, type_numbers, ziplist
from raftkv.redis.rdb.exporting import ChunkEncoder, ExportTarget, MemberEncoder
from raftkv.redis.rdb.fields import FieldReader, FieldWriter
from raftkv.redis.rdb.forms import RdbCodec, RdbForm
from raftkv.redis.rdb.importing import added_by
from raftkv.redis.rdb.walk import ValueWalk, skip_counted_strings, skip_string
from raftkv.redis.types.list.chunked_list import ChunkedList
from raftkv.redis.types.list.value import List

_NODE_BYTES_MAX: Final = 8192
"""The largest size of a list node with Redis's default list-max-listpack-size (-2)."""

_EMPTY_BYTES: Final = len(listpack.join([]))

_ENTRY_OVERHEAD: Final = 8
"""When Redis checks whether a node has room for an element, it adds this many bytes to the element's length."""


class ListRdb(RdbCodec):
    def forms(self) -> Mapping[int, RdbForm]:
        return {
            type_numbers.LIST: RdbForm(
                _list, skip_counted_strings, added_by(b"RPUSH", lambda reader: [reader.string()])
            ),
            type_numbers.LIST_ZIPLIST: RdbForm(_list_of_one_ziplist, skip_string),
            type_numbers.LIST_QUICKLIST: RdbForm(_list_of_ziplists, skip_counted_strings, added_by(b"RPUSH", _ziplist)),
            type_numbers.LIST_QUICKLIST_2: RdbForm(_list_of_nodes, _skip_nodes, added_by(b"RPUSH", _node)),
        }

    def write(self, writer: FieldWriter, value: List) -> int:
        if not writer.may_pack(value.elements):
            writer.put_length(len(value))
            writer.put_strings(value.elements)
            return type_numbers.LIST
        return _write_nodes(writer, list(_nodes(iter(value.elements))))

    def export_pieces(self, writer: FieldWriter, pieces: list[bytes], decode: Callable[[list[bytes]], Value]) -> int:
        if len(node := listpack.pack(pieces)) <= _NODE_BYTES_MAX // 2:  # then `_nodes` would certainly make one node
            return _write_nodes(writer, [node])
        return super().export_pieces(writer, pieces, decode)

    def encoder(self, first_pieces: list[bytes], target: ExportTarget, *, is_large: bool) -> ChunkEncoder | None:
        return MemberEncoder(type_numbers.LIST, List) if is_large else None


def _write_nodes(writer: FieldWriter, nodes: list[bytes]) -> int:
    writer.put_length(len(nodes))
    for node in nodes:
        writer.put_length(type_numbers.PACKED)
        writer.put_string(node)
    return type_numbers.LIST_QUICKLIST_2


def _nodes(elements: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the listpacks of a list, each of at most about _NODE_BYTES_MAX bytes."""
    entries: list[bytes] = []
    size = _EMPTY_BYTES
    for element in elements:
        if entries and size + len(element) + _ENTRY_OVERHEAD > _NODE_BYTES_MAX:
            yield listpack.join(entries)
            entries, size = [], _EMPTY_BYTES
        entries.append(listpack.entry(element))
        size += len(entries[-1])
    yield listpack.join(entries)


def _list(reader: FieldReader, thresholds: Thresholds) -> List:
    return List(ChunkedList(reader.string() for _ in range(reader.count())))


def _list_of_one_ziplist(reader: FieldReader, thresholds: Thresholds) -> List:
    return List(ChunkedList(_ziplist(reader)))


def _list_of_ziplists(reader: FieldReader, thresholds: Thresholds) -> List:
    return List(ChunkedList(element for _ in range(reader.count()) for element in _ziplist(reader)))


def _ziplist(reader: FieldReader) -> list[bytes]:
    return reader.members(ziplist.unpack)


def _list_of_nodes(reader: FieldReader, thresholds: Thresholds) -> List:
    return List(ChunkedList(chain.from_iterable(_node(reader) for _ in range(reader.count()))))


def _node(reader: FieldReader) -> list[bytes]:
    container, content = reader.length(), reader.string()
    if container == type_numbers.PACKED:
        return reader.members_of(listpack.unpack, content)
    if container != type_numbers.PLAIN or not content:
        raise Malformed("a node of a list has an unknown form")
    return [content]


def _skip_nodes(walk: ValueWalk) -> None:
    for _ in range(walk.length()):
        walk.skip_lengths(1)
        walk.skip_strings(1)
