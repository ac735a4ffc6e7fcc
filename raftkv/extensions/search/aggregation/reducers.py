"""The reducers of GROUPBY. Each group has one accumulator for each reducer."""

import math
from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from random import Random
from typing import Final

from sortedcontainers import SortedList

from raftkv.extensions.search.aggregation.values import (
    LIST_ITEMS_MAX,
    VALUE_OVERHEAD_BYTES,
    Row,
    Scalar,
    Value,
    number_or_none,
    scalar,
    size_of,
)
from raftkv.extensions.search.commands.arguments import Arguments, error
from raftkv.extensions.search.commands.batches import sort_key

SAMPLE_SIZE_MAX: Final = 1000
_ARGUMENTS_MAX: Final = 4


@dataclass
class Reducer:
    function: str
    name: bytes
    properties: list[bytes]
    """What is reduced, and then the property after BY."""
    random: Random
    parameter: float = 0
    """The quantile or the sample size."""
    descending: bool = False

    def start(self) -> Accumulator:
        return _ACCUMULATORS[self.function](self)

    def value(self, row: Row) -> Scalar:
        return scalar(row.get(self.properties[0]))


class Accumulator(ABC):
    def __init__(self, reducer: Reducer) -> None:
        self.reducer = reducer

    @abstractmethod
    def add(self, row: Row) -> int:
        """Return by how many bytes the accumulator has grown."""

    @abstractmethod
    def result(self) -> Value: ...


class _Count(Accumulator):
    _count = 0.0

    def add(self, _row: Row) -> int:
        self._count += 1
        return 0

    def result(self) -> Value:
        return self._count


class _Summary(Accumulator):
    """Skips what is not a number. Welford's method keeps the variance of large numbers accurate."""

    _count = 0
    _sum = _mean = _squares = 0.0
    _lowest, _highest = math.inf, -math.inf

    def add(self, row: Row) -> int:
        number = number_or_none(self.reducer.value(row))
        if number is not None:
            self._count += 1
            self._sum += number
            self._lowest = min(self._lowest, number)
            self._highest = max(self._highest, number)
            deviation = number - self._mean
            self._mean += deviation / self._count
            self._squares += abs(deviation * (number - self._mean))
        return 0

    def result(self) -> Value:
        match self.reducer.function:
            case "SUM":
                return self._sum
            case "MIN":
                return self._lowest
            case "MAX":
                return self._highest
            case "AVG":
                return self._sum / self._count if self._count else math.nan
        return math.sqrt(self._squares / (self._count - 1)) if self._count > 1 else 0.0


class _Distinct(Accumulator):
    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._seen: dict[Scalar, None] = {}

    def add(self, row: Row) -> int:
        value = self.reducer.value(row)
        if value is None or value in self._seen:
            return 0
        self._seen[value] = None
        return size_of([value])

    def result(self) -> Value:
        if self.reducer.function != "TOLIST":
            return float(len(self._seen))
        if len(self._seen) > LIST_ITEMS_MAX:
            raise error(f"TOLIST can return at most {LIST_ITEMS_MAX} items")
        return list(self._seen)


class _Quantile(Accumulator):
    """Exact, by the nearest-rank method."""

    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._numbers = SortedList()

    def add(self, row: Row) -> int:
        number = number_or_none(self.reducer.value(row))
        if number is None or math.isnan(number):
            return 0
        self._numbers.add(float(number))
        return VALUE_OVERHEAD_BYTES

    def result(self) -> Value:
        rank = max(math.ceil(self.reducer.parameter * len(self._numbers)), 1)
        return self._numbers[rank - 1] if self._numbers else math.nan


class _FirstValue(Accumulator):
    _value: Scalar = None
    _rank: tuple[int, float | bytes] | None = None
    _size = 0

    def add(self, row: Row) -> int:
        _, *by = self.reducer.properties
        order = scalar(row.get(by[0])) if by else None
        rank = sort_key(order, self.reducer.descending)
        if self._rank is not None and rank >= self._rank:
            return 0
        self._value, self._rank = self.reducer.value(row), rank
        growth = size_of([self._value, order]) - self._size
        self._size += growth
        return growth

    def result(self) -> Value:
        return self._value


class _RandomSample(Accumulator):
    """Reservoir sampling."""

    def __init__(self, reducer: Reducer) -> None:
        super().__init__(reducer)
        self._sample: list[Scalar] = []
        self._count = 0

    def add(self, row: Row) -> int:
        value = self.reducer.value(row)
        if value is None:
            return 0
        self._count += 1
        if self._count <= self.reducer.parameter:
            self._sample.append(value)
            return size_of([value])
        place = self.reducer.random.randrange(self._count)
        if place >= len(self._sample):
            return 0
        replaced, self._sample[place] = self._sample[place], value
        return size_of([value]) - size_of([replaced])

    def result(self) -> Value:
        return self._sample


_ACCUMULATORS: Final[dict[str, Callable[[Reducer], Accumulator]]] = {
    "COUNT": _Count,
    **dict.fromkeys(("SUM", "MIN", "MAX", "AVG", "STDDEV"), _Summary),
    **dict.fromkeys(("COUNT_DISTINCT", "COUNT_DISTINCTISH", "TOLIST"), _Distinct),
    "QUANTILE": _Quantile,
    "FIRST_VALUE": _FirstValue,
    "RANDOM_SAMPLE": _RandomSample,
}


def read_reducer(arguments: Arguments, random: Random) -> Reducer:
    """Read what follows the keyword REDUCE."""
    function = arguments.choice("REDUCE", _ACCUMULATORS)
    words = [word.removeprefix(b"@") for word in arguments.counted(function, _ARGUMENTS_MAX)]
    generated_name = b"__generated_alias" + function.encode() + b",".join(words)
    own = Arguments(words)
    properties = [] if function == "COUNT" else [own.word(function)]
    reducer = Reducer(function, arguments.alias(generated_name.lower()), properties, random)
    if function == "QUANTILE":
        reducer.parameter = own.number(function, 0, 1)
    elif function == "RANDOM_SAMPLE":
        reducer.parameter = own.integer(function, 0, SAMPLE_SIZE_MAX)
    elif function == "FIRST_VALUE" and own.accept("BY"):
        properties.append(own.word("BY"))
        reducer.descending = own.is_descending()
    own.end()
    return reducer
