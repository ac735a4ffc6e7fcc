"""Pairs of a score and a name, in ascending order. The order of a large sorted set, and of a large set for SPOP.

A *place* is the number of pairs before a pair. A range of places goes from `first` up to, but not including, `behind`,
and must lie within the order. Each change and each search takes logarithmic time.

There are two forms with the same methods and the same results: `PythonOrder`, and a compiled one
(`compiled/order.pyx`), which is used if it is built. Both keep their pairs in blocks. The blocks depend on the form and
on the history, so no result may depend on them.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping
from math import ceil
from typing import TYPE_CHECKING, Any, Final, Self

from sortedcontainers import SortedList

from raftkv import compiled
from raftkv.redis.engine.lazy_free import free_later, free_parts_later

Pair = tuple[float, bytes]
"""(score, name)."""

PAIR_BYTES: Final = 74 if compiled.module("order") is None else 18
"""The memory of one pair, without its name, and including unused room."""

_SLICE_PAIRS: Final = 256


class PythonOrder(SortedList):  # type: ignore[misc]
    """Use only the methods below, and `len`. They know the private parts of SortedList: its lists of some thousand
    pairs, the last pair of each list, and its length.

    The pairs are freed little by little, like the members of a `DictCollection`.
    """

    def __init__(self, scores: Mapping[bytes, float] | None = None) -> None:
        super().__init__(None if scores is None else [(score, name) for name, score in scores.items()])
        self._shared: set[int] = set()
        """Ids of lists that another order may also use."""

    def __del__(self, free_parts_later: Callable[[list[list[Pair]]], None] = free_parts_later) -> None:
        free_parts_later(self._lists)

    def put(self, score: float, name: bytes, /) -> None:
        """Add a pair whose name is not in the order."""
        if self._shared:
            self._make_own((score, name))
        self.add((score, name))

    def take(self, score: float, name: bytes, /) -> None:
        """Remove a pair. Raises ValueError if it is not there."""
        if self._shared:
            self._make_own((score, name))
        self.remove((score, name))

    def move(self, before: float, score: float, name: bytes, /) -> None:
        """Give a name another score."""
        self.take(before, name)
        self.put(score, name)

    def pop_at(self, place: int, /) -> Pair:
        """Remove and return the pair at this place."""
        if self._shared:
            self._make_own(self[place])
        pair: Pair = self.pop(place)
        return pair

    def place(self, score: float, name: bytes, /) -> int:
        """Return how many pairs come before this one, which need not be there."""
        place: int = self.bisect_left((score, name))
        return place

    def pairs(self, first: int, behind: int, /) -> list[Pair]:
        pairs: list[Pair] = self[first:behind]
        return pairs

    def names(self, first: int, behind: int, /) -> list[bytes]:
        return [name for _, name in self[first:behind]]

    def part(self, first: int, behind: int, /) -> Self:
        """Return a copy of a range. It shares the blocks, because a full copy would touch millions of pairs. Each of
        the two orders copies a block before it changes it."""
        part = type(self)()
        if first < behind:
            number, place = self._pos(first)
            last, last_place = self._pos(behind - 1)
            lists = self._lists[number : last + 1]
            lists[-1] = lists[-1][: last_place + 1]
            lists[0] = lists[0][place:]
            part._lists, part._maxes, part._len = lists, [each[-1] for each in lists], behind - first
            part._shared = set(map(id, lists[1:-1]))
            self._shared |= part._shared
        return part

    def cut(self, first: int, behind: int, /) -> None:
        """Remove a range at once. SortedList would remove the pairs one by one, which takes 9 seconds for a million."""
        if first == behind:
            return
        # The rest of the lists at both ends is joined with their neighbours into new lists of the usual length.
        lists = self._lists
        number, place = self._pos(first)
        last, last_place = self._pos(behind - 1)
        start, stop = max(0, number - 1), last + 2
        joined = [pair for each in lists[start:number] for pair in each]
        joined += lists[number][:place] + lists[last][last_place + 1 :]
        joined += [pair for each in lists[last + 1 : stop] for pair in each]
        size = ceil(len(joined) / max(1, round(len(joined) / self._load)))
        made = [joined[at : at + size] for at in range(0, len(joined), size)] if joined else []
        gone, lists[start:stop] = lists[start:stop], made
        self._maxes[start:stop] = [each[-1] for each in made]
        self._len -= behind - first
        self._index.clear()
        self._shared.difference_update(map(id, gone))

    def _make_own(self, pair: Pair) -> None:
        """Copy the shared lists that change when `pair` comes or goes. These may include the list before, because two
        short lists are joined."""
        lists = self._lists
        place = bisect_left(self._maxes, pair)
        for number in range(max(0, place - 1), min(len(lists), place + 1)):
            if id(lists[number]) in self._shared:
                self._shared.discard(id(lists[number]))
                lists[number] = lists[number].copy()


if TYPE_CHECKING or compiled.module("order") is None:
    Order = PythonOrder
else:

    class Order(compiled.module("order").Order):
        __slots__ = ()

        def __del__(self, free_later: Callable[[Any], None] = free_later) -> None:
            free_later(self.give_up())


def in_slices[T](read: Callable[[int, int], list[T]], length: int, *, backwards: bool = False) -> Iterator[T]:
    """Yield what `read` returns for the places from 0 up to `length`, without a list of everything."""
    step = -1 if backwards else 1
    for first in range(0, length, _SLICE_PAIRS)[::step]:
        yield from read(first, min(first + _SLICE_PAIRS, length))[::step]
