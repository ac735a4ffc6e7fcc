"""A segment has a bounded number of rows. A row is one version of a document: it never changes, but it can die.

So a copy of the `alive` flags is a snapshot, which a search can read while writes go on.
"""

from array import array
from typing import Final

import numpy as np

from raftkv import Steps
from raftkv.extensions.search.engine.columns import Mask, NewRow, PointColumn, TermColumn
from raftkv.extensions.search.engine.key_order import KeyOrder
from raftkv.extensions.search.language.pace import SlicePace
from raftkv.extensions.search.language.schema import Schema
from raftkv.extensions.search.model import Field

ROWS_MAX = 65_535
"""Columns store row numbers in 16 bits."""
BYTES_MAX: Final = 64 << 20

LENGTH_SCALE: Final = 2.0**160
"""Makes every weighted length an integer. A sum of floats would depend on the order in which a member has indexed."""

_ROW_OVERHEAD_BYTES: Final = 130


class IndexSegment:
    def __init__(self, number: int) -> None:
        self.number = number
        self.columns: dict[bytes, TermColumn | PointColumn] = {}
        self.keys: list[bytes] = []
        self.alive = bytearray()
        self.key_order = KeyOrder(self.keys)
        self.fingerprints = array("Q")
        self.lengths = array("d")
        self.scaled_length = 0  # of the live rows
        self.highest_frequencies = array("d")
        self._sizes = array("q")
        self.size = 0
        self.dead_size = 0
        self.readers = 0

    def is_full(self) -> bool:
        return len(self.keys) >= ROWS_MAX or self.size >= BYTES_MAX

    def add_column(self, field: Field, schema: Schema) -> TermColumn | PointColumn:
        column = TermColumn(field, schema) if field.kind in ("TEXT", "TAG") else PointColumn(field)
        self.columns[field.name] = column
        return column

    def commit(self, row: NewRow, key: bytes, fingerprint: int) -> None:
        """Make the row visible to later snapshots."""
        size = row.size + _ROW_OVERHEAD_BYTES
        self.keys.append(key)
        self.alive.append(True)
        self.key_order.on_row_added()
        self.fingerprints.append(fingerprint)
        self.lengths.append(row.length)
        self.scaled_length += int(row.length * LENGTH_SCALE)
        self.highest_frequencies.append(row.highest_frequency or 1)
        self._sizes.append(size)
        self.size += size

    def kill(self, row: int) -> None:
        self.alive[row] = False
        self.scaled_length -= int(self.lengths[row] * LENGTH_SCALE)
        self.dead_size += self._sizes[row]

    def snapshot(self) -> Mask:
        return np.frombuffer(bytes(self.alive), np.bool_)

    def free(self, pace: SlicePace) -> Steps[None]:
        while self.columns:
            _, column = self.columns.popitem()
            while isinstance(column, TermColumn) and column.terms.pages:
                if pace.spend(len(column.terms.pages.pop().postings) / 5):
                    yield
            if pace.spend(5 + len(column.present) / 20 + column.size / 10_000):
                yield
        self.keys.clear()
        yield


Snapshot = dict[IndexSegment, Mask]
"""The live rows of an index at one moment."""
