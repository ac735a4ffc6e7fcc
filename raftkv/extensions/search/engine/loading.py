"""Loads the values of hits, and remembers them for further attempts of the same search.

The index has no copy of the documents. While a row is alive, its key has the row's values. Once it is dead, only what
was loaded earlier is known.
"""

from collections import defaultdict
from collections.abc import Collection
from typing import Final

from msgspec import msgpack

from raftkv import Refused, Steps
from raftkv.extensions.search.engine.documents import RESULT_BYTES_MAX, check_result_size
from raftkv.extensions.search.engine.index import SearchIndex
from raftkv.extensions.search.engine.segment import IndexSegment
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.model import ARRAY_DIALECT, Reserve, SearchRequest

_REMEMBERED_BYTES_MAX: Final = 4 * RESULT_BYTES_MAX
_ENTRY_OVERHEAD_BYTES: Final = 100
_decode: Final = msgpack.Decoder(dict[bytes, bytes]).decode


class HitLoader:
    def __init__(
        self,
        index: SearchIndex,
        request: SearchRequest,
        distance_names: Collection[bytes],
        pace: SlicePace,
        reserve: Reserve,
    ) -> None:
        self._documents = index.documents
        self._request = request
        self._pace = pace
        self._reserve = reserve
        self._remembered: defaultdict[int, dict[int, bytes]] = defaultdict(dict)  # by segment and row
        self._remembered_bytes = 0

        fields = index.schema.fields
        is_json = index.schema.definition.on == "JSON"
        self._is_in_array = is_json and request.dialect >= ARRAY_DIALECT
        leading = list(distance_names) if request.load_all or request.count is None else []
        if request.load_all and is_json and request.sort_by is not None:
            leading.append(request.sort_by)
        sources = {name: name for name in leading} | {name: source for source, name in request.load}
        self.distances = {name: source for name, source in sources.items() if source in distance_names}
        """The values that the caller fills in: their names in a hit, and in the query."""
        self._names = list(sources)
        self._identifiers = {
            name: fields[source].identifier if source in fields else source
            for name, source in sources.items()
            if name not in self.distances
        }

    @property
    def has_room(self) -> bool:
        return self._remembered_bytes < _REMEMBERED_BYTES_MAX

    def blank(self) -> dict[bytes, bytes]:
        """Return the values of a hit for which nothing is loaded."""
        return dict.fromkeys(self.distances, b"")

    def values(self, segment: IndexSegment, row: int) -> Steps[dict[bytes, bytes] | None]:
        """Return None if the values are lost."""
        if not self._request.load_all and not self._identifiers:
            return self.blank()
        remembered = self._remembered[segment.number]
        encoded = remembered.get(row)
        if encoded is not None:
            values = _decode(encoded)
        elif segment.alive[row]:
            values = yield from self._read(segment.keys[row])
            check_result_size(sum(map(len, values.values())) + sum(map(len, values)))
            encoded = msgpack.encode(values)
            if self.has_room:
                self._reserve(len(encoded) + _ENTRY_OVERHEAD_BYTES)
                remembered[row] = encoded
                self._remembered_bytes += len(encoded) + _ENTRY_OVERHEAD_BYTES
        else:
            return None
        if self._pace.spend(5 + len(values) / 2 + len(encoded) / 200):
            yield
        return values

    def prefetch(self, segment: IndexSegment, row: int) -> Steps[bool]:
        """Load a row that may become a hit. Only then would its size be a reason to refuse the search.

        Return False if memory has run out, so that loading more rows would be in vain.
        """
        try:
            yield from self.values(segment, row)
        except Refused as refused:
            yield
            return not refused.reply.text.startswith("OOM ")
        return True

    def forget(self) -> Steps[None]:
        while self._remembered:
            if self._pace.spend(len(self._remembered.popitem()[1]) / 10):
                yield

    def _read(self, key: bytes) -> Steps[dict[bytes, bytes]]:
        # Both reads precede the first pause, so that they see the same version.
        loading_all = self._documents.load_all(key, self._pace) if self._request.load_all else None
        found = {}
        if self._identifiers:
            found = yield from self._documents.load(key, self._identifiers.values(), self._request.dialect, self._pace)
        whole = {} if loading_all is None else (yield from loading_all)
        if self._is_in_array:
            whole = {name: b"[%s]" % text for name, text in whole.items()}
        if not self._names:
            return whole
        named = {
            name: b"" if name in self.distances else found[self._identifiers[name]]
            for name in self._names
            if name in self.distances or self._identifiers[name] in found
        }
        return {**named, **whole, **named}  # named values come first, and win
