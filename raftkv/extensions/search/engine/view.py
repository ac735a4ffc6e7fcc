"""An index as the server sees it. The server reports changed keys and schedules the slices."""

from typing import Final

from msgspec import msgpack
from msgspec.structs import replace

from raftkv import KeyReader, Steps, View
from raftkv.extensions.search.commands.altering import is_altered_from, may_use
from raftkv.extensions.search.commands.catalog import decode_definition
from raftkv.extensions.search.commands.expiry import IndexExpiry
from raftkv.extensions.search.engine.columns import TermColumn
from raftkv.extensions.search.engine.index import SearchIndex
from raftkv.extensions.search.engine.search import search
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.model import IndexDefinition, SearchRequest

_decode_request: Final = msgpack.Decoder(SearchRequest).decode


def _advanced(steps: Steps[None]) -> Steps[None] | None:
    """Run one slice, and return the rest, if any."""
    for _ in steps:
        return steps
    return None


class IndexView(View):
    def __init__(self, keys: KeyReader, definition: IndexDefinition, expiry: IndexExpiry | None = None) -> None:
        self.prefixes = definition.prefixes
        self.on_timer = None if expiry is None else expiry.advance
        self._expiry = expiry
        self._keys = keys
        self._index = SearchIndex(keys, definition)
        self._compaction: Steps[None] | None = None

    def update(self, key: bytes) -> Steps[None] | None:
        return _advanced(self._update(key))

    def _update(self, key: bytes) -> Steps[None]:
        yield from self._index.update(key, SlicePace())
        if self._expiry is not None and self._index.locate(key) is not None:
            self._expiry.is_used = True

    def query(self, request: bytes) -> Steps[bytes | list[bytes]]:
        """Answer a `SearchRequest` with a `Result`, and an empty request with `Statistics`, all in MessagePack."""
        decoded = _decode_request(request) if request else None
        if self._expiry is not None and (decoded is None or decoded.counts_as_use):
            self._expiry.is_used = True
        if decoded is None:
            return (yield from self._statistics())
        return (yield from search(self._index, decoded, self._keys.query_memory))

    def precedes(self, definition: bytes) -> bool:
        return is_altered_from(decode_definition(definition), self._index.schema.definition)

    def can_answer_for(self, definition: bytes, request: bytes) -> bool:
        added = decode_definition(definition).fields[len(self._index.schema.fields) :]
        return not request or not may_use(_decode_request(request), added)

    def maintain(self) -> bool:
        if self._compaction is None and not self._index.needs_compaction():
            return False
        self._compaction = _advanced(self._compaction or self._index.compact(SlicePace()))
        return True

    def size_bytes(self) -> int:
        return sum(segment.size - segment.dead_size for segment in self._index.segments.values())

    def close(self) -> Steps[None]:
        self._compaction = None
        return self._index.free(SlicePace())

    def _statistics(self) -> Steps[bytes]:
        progress = self._keys.progress
        statistics = replace(
            self._index.counters, is_out_of_memory=self._keys.is_out_of_memory, fraction_indexed=progress
        )
        statistics.is_indexing = progress < 1 and not statistics.is_out_of_memory
        pace = SlicePace()
        for segment in list(self._index.segments.values()):
            statistics.total_bytes += segment.size
            for column in segment.columns.values():
                statistics.records += len(column.owners)
                if column.field.kind == "VECTOR":
                    statistics.vector_bytes += column.size
                else:
                    statistics.inverted_bytes += column.size
                if isinstance(column, TermColumn) and column.field.kind == "TEXT":
                    statistics.terms += sum(len(page.postings) for page in column.terms.pages)
            if pace.spend(len(segment.columns)):
                yield
        return msgpack.encode(statistics)
