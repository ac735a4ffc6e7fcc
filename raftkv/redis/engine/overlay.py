"""A dict that can be read slowly while commands go on changing it.

Python cannot iterate over a dict while keys come and go, and cannot continue an iteration later. But sometimes a dict
must stay unchanged for a while: when a snapshot lists the keys of a database, or when the members of a large collection
are sent to a client piece by piece. Then an `Overlay` takes the place of the dict:

    look-up ---> added, changes    what has changed since
                      |
                      v
                     base          the dict itself, unchanged while somebody reads it

When nobody reads the dict any more, the changes are merged into it, again some at a time. Then the dict takes its place
back. Only in the meantime do commands pay for this: about 100 nanoseconds for a look-up, and half a microsecond for a
change.

The order of keys is always that of a dict that had received the changes directly. For collections the order is part of
the state.

A large dict becomes a `HashTable` (tables.py), which needs no overlay.

Other ways are worse. A list of the keys beside the dict costs 8 bytes for each key for ever, and a part of each insert.
Reading in the order of the key index costs more of both, and finds the values scattered over the memory. A copy of the
dict at the first change stops the member for 60 milliseconds if it has a million members.
"""

from collections import OrderedDict
from collections.abc import ItemsView, Iterator, Mapping, MutableMapping
from sys import getsizeof
from typing import Any, Final, cast

from raftkv.redis.engine.tables import HashTable

_GONE: Final[Any] = sentinel("_GONE")
_UNCHANGED: Final[Any] = sentinel("_UNCHANGED")

_MERGED_MEANWHILE: Final = 2
"""Each new key merges this many changes. With only one, the merge might never end while clients write quickly."""


class LayeredView[V](Mapping[bytes, V]):
    """A mapping of `base` together with changes that are not in `base`.

    changes: key of `base` -> its new value, or _GONE.
    added: new keys, which come after those of `base`.
    """

    __slots__ = ("_added", "_changes", "_length", "base")

    def __init__(
        self, base: dict[bytes, V], changes: dict[bytes, V], added: OrderedDict[bytes, V], length: int
    ) -> None:
        self.base = base
        self._changes = changes
        self._added = added
        self._length = length

    def __getitem__(self, key: bytes) -> V:
        if key in self._added:
            return self._added[key]
        value: V = self._changes.get(key, _UNCHANGED)
        if value is _UNCHANGED:
            return self.base[key]
        if value is _GONE:
            raise KeyError(key)
        return value

    def __contains__(self, key: object) -> bool:
        return key in self._added or (key in self.base and self._changes.get(key) is not _GONE)

    def __len__(self) -> int:
        return self._length

    def __iter__(self) -> Iterator[bytes]:
        changes = self._changes
        if changes:
            yield from (key for key in self.base if key not in changes or changes[key] is not _GONE)
        else:
            yield from self.base
        yield from self._added

    def items(self) -> ItemsView[bytes, V]:
        return _Items(self)

    def __sizeof__(self) -> int:
        return getsizeof(self.base) + getsizeof(self._changes) + getsizeof(self._added)

    def pairs(self) -> Iterator[tuple[bytes, V]]:
        """Yield all (key, value), without a look-up for each."""
        changes = self._changes
        if changes:
            for key, value in self.base.items():
                present = changes.get(key, value)
                if present is not _GONE:
                    yield key, present
        else:
            yield from self.base.items()
        yield from self._added.items()


class _Items[V](ItemsView[bytes, V]):
    """Iterates without a look-up for each key."""

    _mapping: LayeredView[V]

    def __iter__(self) -> Iterator[tuple[bytes, V]]:
        return self._mapping.pairs()


class Overlay[V](LayeredView[V], MutableMapping[bytes, V]):
    """A mapping that accepts changes. Nobody else may change `base`. While `readers` is above 0, the Overlay does not
    change `base` either."""

    __slots__ = ("readers",)

    def __init__(self, base: dict[bytes, V]) -> None:
        super().__init__(base, {}, OrderedDict(), len(base))
        self.readers = 0

    def changes_aside(self) -> int:
        """Return how many changes are not in `base` yet. Each frozen view copies them."""
        return len(self._changes) + len(self._added)

    def frozen_view(self) -> LayeredView[V]:
        """Return the present content for reading. It never changes. While the view exists, it counts as a reader of
        `base`."""
        return FrozenView(self)

    def __setitem__(self, key: bytes, value: V) -> None:
        if key in self._added:
            self._added[key] = value
        elif key not in self:
            self._length += 1
            if self.readers or self._changes or self._added:
                self._added[key] = value
                if not self.readers:
                    self.merge(_MERGED_MEANWHILE)
            else:
                self.base[key] = value
        elif self.readers:
            self._changes[key] = value
        else:
            self._changes.pop(key, None)
            self.base[key] = value

    def __delitem__(self, key: bytes) -> None:
        if key in self._added:
            del self._added[key]
        elif key not in self:
            raise KeyError(key)
        elif self.readers:
            self._changes[key] = _GONE
        else:
            self._changes.pop(key, None)
            del self.base[key]
        self._length -= 1

    def merge(self, budget: int) -> int:
        """Merge at most `budget` changes into `base`. Return the rest of the budget: more than 0 only if nothing is
        left to merge. While somebody reads `base`, this does nothing."""
        if self.readers:
            return 0
        while budget and self._changes:
            key, value = self._changes.popitem()
            if value is _GONE:
                del self.base[key]
            else:
                self.base[key] = value
            budget -= 1
        while budget and self._added:
            key, value = self._added.popitem(last=False)
            self.base[key] = value
            budget -= 1
        return budget


class Layer[V](Overlay[V]):
    """An overlay that is never merged. It is a writable copy of `base` for as long as nobody changes that."""

    __slots__ = ()

    def __init__(self, base: Mapping[bytes, V]) -> None:
        super().__init__(cast(dict[bytes, V], base))
        self.readers = 1


def with_frozen_view[V](mapping: MutableMapping[bytes, V]) -> tuple[MutableMapping[bytes, V], Any]:
    """Return what takes the place of `mapping` from now on, and its present content for reading."""
    if not isinstance(mapping, HashTable | Overlay):
        mapping = Overlay(cast(dict[bytes, V], mapping))
    return mapping, mapping.frozen_view()


class FrozenView[V](LayeredView[V]):
    """The content of an Overlay at one moment. `base` stays unchanged while this object exists."""

    __slots__ = ("_overlay",)

    def __init__(self, overlay: Overlay[V]) -> None:
        super().__init__(overlay.base, overlay._changes.copy(), overlay._added.copy(), len(overlay))
        self._overlay = overlay
        overlay.readers += 1

    def __del__(self) -> None:
        self._overlay.readers -= 1
