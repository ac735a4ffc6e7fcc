"""The stages of a pipeline. Each turns a stream of rows into another one."""

from abc import ABC, abstractmethod
from collections import deque
from collections.abc import Iterator, Sequence
from itertools import product
from typing import Any, Final

from raftkv.extensions.search.aggregation.expressions import Expression
from raftkv.extensions.search.aggregation.reducers import Accumulator, Reducer
from raftkv.extensions.search.aggregation.values import Memory, Row, Scalar, scalar, size_of
from raftkv.extensions.search.commands.arguments import error
from raftkv.extensions.search.commands.batches import Batches, batched, best, sort_key, window

_ROW_OVERHEAD_BYTES: Final = 300
_ACCUMULATOR_BYTES: Final = 300


class Stage(ABC):
    inputs: Sequence[bytes] = ()
    """The properties that the stage reads."""
    outputs: Sequence[bytes] = ()
    cost = 1
    """Roughly the microseconds that one row takes."""

    @abstractmethod
    def run(self, rows: Batches[Row], memory: Memory, batch_size: int, /) -> Batches[Row]: ...


class Apply(Stage):
    def __init__(self, expression: Expression, name: bytes) -> None:
        self._evaluate, self.inputs, self.cost = expression
        self.outputs = [name]

    def run(self, rows: Batches[Row], memory: Memory, _batch_size: int) -> Batches[Row]:
        [name] = self.outputs
        for batch in rows:
            batch_bytes = 0
            for row in batch:
                row[name] = self._evaluate(row)
                batch_bytes += size_of([row[name]])
                memory.check(batch_bytes)
            memory.reserve(batch_bytes)
            yield batch
            memory.release(batch_bytes)


class Filter(Stage):
    def __init__(self, expression: Expression) -> None:
        self._evaluate, self.inputs, self.cost = expression

    def run(self, rows: Batches[Row], _memory: Memory, _batch_size: int) -> Batches[Row]:
        for batch in rows:
            yield [row for row in batch if self._evaluate(row)]


class Limit(Stage):
    def __init__(self, places: range) -> None:
        self.places = places

    def run(self, rows: Batches[Row], _memory: Memory, _batch_size: int) -> Batches[Row]:
        return window(rows, self.places)


class Count(Stage):
    """Counts the rows for the total of the reply."""

    total = 0

    def run(self, rows: Batches[Row], _memory: Memory, _batch_size: int) -> Batches[Row]:
        for batch in rows:
            self.total += len(batch)
            yield batch


class Sort(Stage):
    def __init__(self, keys: list[tuple[bytes, bool]], count: int | None) -> None:
        """`keys`: properties, each with whether its order is descending."""
        self._keys = keys
        self._count = count
        self.inputs = [name for name, _ in keys]
        self.cost = 4 + len(keys)

    def keep(self, count: int) -> None:
        self._count = count

    def keep_at_most(self, count: int) -> None:
        self._count = count if self._count is None else min(self._count, count)

    def run(self, rows: Batches[Row], memory: Memory, _batch_size: int) -> Batches[Row]:
        def admit(row: Row) -> tuple[Any, ...]:
            memory.reserve(self._size(row))
            return sum((sort_key(scalar(row.get(name)), descending) for name, descending in self._keys), ())

        for batch in best(rows, admit, self._count, lambda row: memory.release(self._size(row))):
            memory.release(sum(map(self._size, batch)))
            yield batch

    def _size(self, row: Row) -> int:
        return _ROW_OVERHEAD_BYTES + size_of(row.values()) + size_of(map(row.get, self.inputs))


class GroupBy(Stage):
    def __init__(self, properties: list[bytes], reducers: list[Reducer]) -> None:
        self._properties = properties
        self._reducers = reducers
        self.inputs = [*properties, *(name for reducer in reducers for name in reducer.properties)]
        self.outputs = [*properties, *(reducer.name for reducer in reducers)]
        self.cost = 2 + 2 * len(self.outputs)
        if len(set(self.outputs)) < len(self.outputs):
            raise error("GROUPBY has two properties or reducers with the same name")

    def run(self, rows: Batches[Row], memory: Memory, batch_size: int) -> Batches[Row]:
        groups: dict[tuple[Scalar, ...], list[Accumulator]] = {}
        order: deque[tuple[Scalar, ...]] = deque()
        for batch in rows:
            for memberships in batched(self._memberships(batch), batch_size):
                for key, row in memberships:
                    if key not in groups:
                        memory.reserve(_ROW_OVERHEAD_BYTES + size_of(key) + _ACCUMULATOR_BYTES * len(self._reducers))
                        groups[key] = [reducer.start() for reducer in self._reducers]
                        order.append(key)
                    for accumulator in groups[key]:
                        memory.reserve(accumulator.add(row))
                yield []
            if not batch:
                yield []
        while order:  # one group at a time, because a group may have long lists
            key = order.popleft()
            results = [accumulator.result() for accumulator in groups.pop(key)]
            yield [dict(zip(self.outputs, [*key, *results], strict=True))]

    def _memberships(self, batch: list[Row]) -> Iterator[tuple[tuple[Scalar, ...], Row]]:
        """A row with a list belongs to the group of each item."""
        for row in batch:
            values = map(row.get, self._properties)
            choices = [(value or [None]) if isinstance(value, list) else [value] for value in values]
            for key in product(*choices):
                yield key, row
