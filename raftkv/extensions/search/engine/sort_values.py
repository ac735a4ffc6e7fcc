"""The values by which one search sorts.

A column keeps only the first SORTED_BYTES_MAX bytes of a string. The rest is read from the document, and only for rows
that may become hits. Like the values of hits, it is lost if the key changes first, and the search then starts again.
"""

from bisect import bisect_left

from raftkv import Steps
from raftkv.extensions.search.engine.columns import SORTED_BYTES_MAX, TermColumn
from raftkv.extensions.search.engine.index import SearchIndex
from raftkv.extensions.search.engine.segment import IndexSegment
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.model import Reserve


class SortValues:
    """Reads the value by which each row is sorted.

    has_lost: whether only the beginning of a string could be returned. The search resets it.
    """

    def __init__(self, index: SearchIndex, field: bytes | None, pace: SlicePace, reserve: Reserve) -> None:
        self.has_lost = False
        self._index = index
        self._field = field
        self._pace = pace
        self._reserve = reserve
        self._strings: dict[tuple[int, int], bytes] = {}  # by segment and row

    def _stored(self, segment: IndexSegment, row: int) -> float | bytes | None:
        column = None if self._field is None else segment.columns.get(self._field)
        if column is None:
            return None
        slot = bisect_left(column.present, row)
        has_value = slot < len(column.present) and column.present[slot] == row
        return column.sort_values[slot] if has_value else None

    def of(self, segment: IndexSegment, row: int) -> Steps[float | bytes | None]:
        value = self._stored(segment, row)
        if isinstance(value, bytes) and len(value) == SORTED_BYTES_MAX:
            return (yield from self.completed(segment, row, value))
        return value

    def completed(self, segment: IndexSegment, row: int, beginning: bytes) -> Steps[bytes]:
        """Return the whole string of a row."""
        if (whole := self._strings.get((segment.number, row))) is not None:
            return whole
        if not segment.alive[row]:
            self.has_lost = True
            return beginning
        assert self._field is not None
        column = segment.columns[self._field]
        document = yield from self._index.documents.extract(segment.keys[row], self._pace)
        assert document is not None
        assert isinstance(column, TermColumn)
        first = document.values[self._index.schema.definition.fields.index(column.field)][0]
        whole = column.sort_string(first)
        self._reserve(len(whole) + SORTED_BYTES_MAX)
        self._strings[segment.number, row] = whole
        if self._pace.spend(5 + len(whole) / 200):
            yield
        return whole
