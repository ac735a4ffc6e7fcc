"""Fields that keep the elements of an array in a list. They take longer to read than a dict, so only two kinds of
tables get them.

`ListFields` is for `table.insert` and `table.remove` at the front of a long array. In a dict, each element has to get
another key, and a list moves them a hundred times faster. It has steps of its own.

`CompactFields` is for very long arrays. An element takes 8 bytes in a list, and about 100 in a dict. Scripts cannot
tell it from a dict: steps, counted memory and the order of `pairs` are the same. So it needs no machine version.
"""

from collections.abc import ItemsView, Iterator, MutableMapping
from itertools import chain, count
from operator import eq
from typing import Any, Final

COMPACT_LENGTH: Final = 100_000.0
"""An array of this length gets `CompactFields`. It is a float, because the key of each appended element is compared."""


class ListFields(MutableMapping[Any, Any]):
    """Takes the place of the dict in `Table.hash`. As there, a removed field stays as None.

    elements: the values of the keys 1, 2, 3 ... They come first in a walk.
    """

    __slots__ = ("_others", "elements")

    def __init__(self, fields: MutableMapping[Any, Any]) -> None:
        self.elements: list[Any] = fields.elements.copy() if isinstance(fields, ListFields) else []
        others: dict[Any, Any] = dict(fields._others if isinstance(fields, ListFields) else fields)
        while (key := len(self.elements) + 1) in others:
            self.elements.append(others.pop(key))
        self._others: dict[Any, Any] = dict(others.items())  # each walk would pass the room of deleted keys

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

    def present_keys(self) -> Iterator[Any]:
        """Like `iter`, but the table may change meanwhile."""
        return chain(map(float, range(1, len(self.elements) + 1)), list(self._others))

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


class CompactFields(ListFields):
    """Keeps all keys in the order in which they were added, as a dict does. So the list grows only until the table gets
    another key."""

    __slots__ = ()

    def __init__(self, elements: list[Any]) -> None:
        self.elements = elements
        self._others = {}

    def __setitem__(self, key: Any, value: Any) -> None:
        size = len(self.elements)
        if key.__class__ is not float or not 1 <= key <= size + (not self._others) or key % 1:
            self._others[key] = value
        elif key > size:
            self.elements.append(value)
        else:
            self.elements[int(key) - 1] = value

    def move_elements(self, start: int, end: int, way: int) -> bool:
        """Do what `tables.move_elements` does in a dict."""
        is_in_list = end + (way > 0) <= len(self.elements)
        values = self.elements[start - 1 : end] if is_in_list else [*map(self.get, range(start, end + 1))]
        if None in values:
            return False
        if is_in_list:
            self.elements[start - 1 + way : end + way] = values
        else:
            self.update(zip(count(float(start + way)), values))
        return True


def compacted(fields: Any, length: int) -> Any:
    """Return the fields for an array of `length` elements that is about to get another one.

    A replaced dict is emptied. The code for `t[f()]` may have fetched it before the call, and must look again."""
    if fields.__class__ is not dict or len(fields) != length or not all(map(eq, fields, count(1))):
        return fields
    compact = CompactFields(list(fields.values()))
    fields.clear()
    return compact


class _Items(ItemsView[Any, Any]):
    """Walks without looking up each key."""

    _mapping: ListFields

    def __iter__(self) -> Iterator[tuple[Any, Any]]:
        return self._mapping.pairs()
