"""The fields of a table whose elements are moved: `table.insert` and `table.remove` at the front of a long array.

In a dict, each element has to get another key. A list moves them a hundred times faster. But it takes longer to read a
field of a `ListFields`, so a table gets one only when many of its elements are moved.
"""

from __future__ import annotations

from collections.abc import ItemsView, Iterator, MutableMapping
from itertools import chain
from typing import Any


class ListFields(MutableMapping[Any, Any]):
    """Takes the place of the dict in `Table.hash`. As there, a removed field stays as None.

    elements: the values of the keys 1, 2, 3 ... They come first in a walk.
    """

    __slots__ = ("_others", "elements")

    def __init__(self, fields: MutableMapping[Any, Any]) -> None:
        others = dict(fields.items())
        self.elements: list[Any] = []
        while (key := len(self.elements) + 1) in others:
            self.elements.append(others.pop(key))
        self._others = dict(others.items())  # a dict keeps the room of deleted keys, and each walk would pass it

    def get(self, key: Any, default: Any = None) -> Any:
        if (key.__class__ is float or key.__class__ is int) and 1 <= key <= len(self.elements) and not key % 1:
            return self.elements[int(key) - 1]
        return self._others.get(key, default)

    def __getitem__(self, key: Any) -> Any:
        value = self.get(key, self)
        if value is self:
            raise KeyError(key)
        return value

    def __contains__(self, key: Any) -> bool:
        return self.get(key, self) is not self

    def __setitem__(self, key: Any, value: Any) -> None:
        size = len(self.elements)
        if key.__class__ is not float or not 1 <= key <= size + 1 or key % 1 or key in self._others:
            self._others[key] = value
        elif key > size:
            self.elements.append(value)
        else:
            self.elements[int(key) - 1] = value

    def __delitem__(self, key: Any) -> None:
        raise TypeError("a field is removed by setting it to None")

    def __len__(self) -> int:
        return len(self.elements) + len(self._others)

    def __iter__(self) -> Iterator[Any]:
        return chain(map(float, range(1, len(self.elements) + 1)), self._others)

    def items(self) -> ItemsView[Any, Any]:
        return _Items(self)

    def pairs(self) -> Iterator[tuple[Any, Any]]:
        return zip(self, chain(self.elements, self._others.values()), strict=True)

    def move(self, start: int, end: int, way: int) -> None:
        """Copy the elements from `start` to `end` one place up or down, where other elements are."""
        elements = self.elements
        left_behind = elements[start - 1 if way > 0 else end - 1]
        del elements[end if way > 0 else start - 2]
        elements.insert(start - 1 if way > 0 else end - 1, left_behind)


class _Items(ItemsView[Any, Any]):
    """Walks without looking up each key."""

    _mapping: ListFields

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        return self._mapping.pairs()
