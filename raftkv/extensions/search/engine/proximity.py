"""Phrases, SLOP and INORDER: finds the rows in which words lie close together in one field.

Each occurrence of a possible first word starts a candidate. The candidate's end moves to the next occurrence of each
other word, and the candidate is dropped when it gets too long or leaves its row.
"""

from bisect import bisect_right
from typing import Final

import numpy as np

from raftkv import Steps
from raftkv.extensions.search.engine.columns import Mask, TermColumn
from raftkv.extensions.search.engine.segment import IndexSegment
from raftkv.extensions.search.engine.terms import Integers
from raftkv.extensions.search.language import tree
from raftkv.extensions.search.language.pace import SlicePace

WINDOW_POSITIONS = 1 << 18

_NOWHERE: Final = 1 << 40

Operand = list[tree.Word]
"""Alternatives for one word."""


def close_together(node: tree.Intersection, segment: IndexSegment, within: Mask, pace: SlicePace) -> Steps[Mask]:
    """Return the rows of `within` whose words satisfy the node's SLOP and INORDER.

    Only children that are words, or unions of words, have positions.
    """
    slop = _NOWHERE if node.slop is None or node.slop < 0 else min(node.slop, _NOWHERE)
    if slop == _NOWHERE and not node.in_order:
        return within
    operands = [words for child in node.children if (words := _alternatives(child))]
    if len(operands) < 2:
        return within
    found = np.zeros(len(within), np.bool_)
    for column in list(segment.columns.values()):
        if isinstance(column, TermColumn) and column.field.kind == "TEXT":
            finder = _Finder(column, operands, slop, node.in_order, pace)
            for window in _windows(0, column.span(len(within)).stop):
                found[(yield from finder.rows_starting_in(window, within))] = True
    return found


def _alternatives(node: tree.Node) -> Operand:
    if isinstance(node, tree.Weighted):
        return _alternatives(node.child)
    if isinstance(node, tree.Union):
        parts = list(map(_alternatives, node.children))
        return [word for part in parts for word in part] if all(parts) else []
    return [node] if isinstance(node, tree.Word) else []


def _windows(start: int, stop: int) -> list[range]:
    return [range(at, min(at + WINDOW_POSITIONS, stop)) for at in range(start, stop, WINDOW_POSITIONS)]


class _Finder:
    def __init__(self, column: TermColumn, operands: list[Operand], slop: int, in_order: bool, pace: SlicePace) -> None:
        self._column = column
        self._first = operands[0] if in_order else [word for operand in operands for word in operand]
        self._others = operands[1:] if in_order else operands
        self._reach = len(operands) - 1 + slop
        self._in_order = in_order
        self._pace = pace

    def rows_starting_in(self, window: range, within: Mask) -> Steps[Integers]:
        column = self._column
        starts = yield from self._positions(self._first, window)
        ends = starts = starts[within[column.owners_of(starts)]]
        for operand in self._others:
            if not len(starts):
                break
            last = int(starts[-1])
            stop = min(last + self._reach + 1, bisect_right(column.owners, column.owners[last]))
            ends = yield from self._next(operand, ends + 1 if self._in_order else starts, stop)
            is_near = (ends < stop) & (ends - starts <= self._reach)
            starts, ends = starts[is_near], ends[is_near]
            is_in_row = column.owners_of(starts) == column.owners_of(ends)
            starts, ends = starts[is_in_row], ends[is_in_row]
        return column.owners_of(starts)

    def _next(self, operand: Operand, earliest: Integers, stop: int) -> Steps[Integers]:
        """Return the operand's first position at or after each of the ascending positions `earliest`."""
        found = np.full(len(earliest), _NOWHERE)
        for window in _windows(int(earliest[0]), stop):
            positions = np.append((yield from self._positions(operand, window)), _NOWHERE)
            found = np.minimum(found, positions[positions.searchsorted(earliest)])
            if self._pace.spend(30 + len(earliest) / 20):
                yield
            if found[-1] != _NOWHERE:
                break
        return found

    def _positions(self, operand: Operand, window: range) -> Steps[Integers]:
        occurs = np.zeros(len(window), np.bool_)

        def take(positions: Integers) -> None:
            occurs[positions - window.start] = True

        for word in operand:
            if self._column.field.name in word.fields:
                yield from self._column.terms.find(word.pattern, window, take, self._pace)
            if self._pace.spend(10 + len(window) / 5000):
                yield
        return occurs.nonzero()[0] + window.start
