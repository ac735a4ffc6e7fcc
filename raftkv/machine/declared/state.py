"""The state of a declared machine: fields whose changes can be undone, and that a snapshot can read while they change.

    class Bank(raftkv.Machine):
        accounts: raftkv.Map[str, int]      a Map: any number of items, sorted by key
        transfers: int = 0                  a plain field

Every change goes through `UndoLog.record`. This makes three things possible:

- If a command raises an exception, the undo log restores everything that the command has changed. The cost is
  proportional to the number of changes.
- A change outside of a write handler raises an error at once. Otherwise the members' states would differ.
- A snapshot is taken in slices while writes go on. A Map keeps the old value of an item that changes before its slice.

All this works only if no value can change without its Map. So values are immutable (`values.py`).
To change a value, store a new one in its place. A Map iterates in the order of its keys, not in
the order of insertion. So the order does not depend on what was deleted, undone or restored before.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, MutableMapping
from itertools import islice
from typing import Any, Final, Generic, TypeVar, overload

import msgspec
from msgspec.inspect import DateTimeType, DecimalType, TimeType
from sortedcontainers import SortedDict, SortedList

from raftkv.machine.declared.standard_types import check_sortable, contains
from raftkv.machine.declared.values import checked

K = TypeVar("K")
V = TypeVar("V")
Default = TypeVar("Default")

Item = tuple[Any, ...]
"""(field, key) in a Map, and (field,) for a whole field."""
Undo = tuple[Any, ...]
"""A function that undoes a change, and its arguments."""

_encode: Final = msgspec.msgpack.Encoder().encode
_COMPARABLE: Final = frozenset({bytes, int, str})

MISSING: Final[object] = msgspec.msgpack.Ext(0, b"")
"""Stands for the value of a key that is not in the Map. No value has the same encoding."""
SLICE_ITEMS: Final = 1000
"""How many keys a snapshot looks at for one slice: about a millisecond of work."""


class StateError(Exception):
    """The machine uses its state in a way that could make members diverge."""


class UndoLog:
    """The changes of the present command.

    is_open: whether the state may change now.
    net_changes: item -> its new value, if that differs from its value before the command. It does not depend on the
        steps that the command took, so a refactoring keeps its change digest.
    """

    def __init__(self) -> None:
        self.is_open = False
        self.net_changes: dict[Item, Any] = {}
        self._originals: dict[Item, Any] = {}
        self._undo: list[Undo] = []
        self._has_cleared = False

    def record(self, item: Item, before: Any, after: Any, undo: Undo) -> None:
        """Call this before a change. Raises StateError if the state must not change now."""
        if not self.is_open:
            raise StateError(
                "the state was changed outside of a write: only @write handlers, setup, on_time, handle_system_write"
                " and migrations may change it"
            )
        self._undo.append(undo)
        original = self._originals.setdefault(item, before)
        if original is MISSING or after is MISSING:
            differs = original is not after
        elif type(original) is type(after) in _COMPARABLE:
            differs = original != after
        else:
            differs = _encode(original) != _encode(after)  # a Struct's own __eq__ may ignore fields, or raise
        if differs or self._has_cleared:
            self.net_changes[item] = after
        else:
            self.net_changes.pop(item, None)

    def record_clear(self, field: str, count: int, undo: Undo) -> None:
        """Like `record`, for all `count` items of a Map. Storing an original value again is a change from now on."""
        self.record((field,), 0, count, undo)
        self._has_cleared = self._has_cleared or count > 0

    @property
    def touched(self) -> Iterable[Item]:
        """The items that were assigned or deleted, even if they have their first values again."""
        return self._originals

    def forget(self) -> None:
        """Accept all changes. They cannot be undone any more."""
        if self._undo:
            self._undo.clear()
            self._originals.clear()
            self.net_changes.clear()
            self._has_cleared = False

    def roll_back(self) -> None:
        """Undo all changes, the newest first."""
        for undo, *arguments in reversed(self._undo):
            undo(*arguments)
        self.forget()


class MapWalk:
    """Iterates over a Map for a snapshot: the items as they were at the start, in slices, while the Map goes on
    changing.

    The Map calls `keep` before each change. If the walk has not reached the key yet, it keeps the old value. The walk
    then goes through two sorted sequences of keys at the same time: those of the Map and those with kept values. A Map
    that is cleared leaves its old content to the walk.

    keys, values: the content of the Map itself, which the Map goes on changing.
    """

    def __init__(self, keys: Any, values: dict[Any, Any]) -> None:
        self._keys = keys
        self._values = values
        self._passed: Any = MISSING
        self._kept: Any = SortedDict()
        """The items that have changed ahead of the walk: key -> value at the start of the walk, or MISSING if the key
        was not there."""

    def keep(self, key: Any, before: Any) -> None:
        """Keep the old value of a key that is about to change, if the walk has not reached the key yet."""
        if (self._passed is MISSING or key > self._passed) and key not in self._kept:
            self._kept[key] = before

    def slices(self) -> Iterator[list[tuple[Any, Any]]]:
        """Yield all items in slices. A slice is empty if it met only new keys."""
        while ahead := self._ahead():
            yield [(key, value) for key, value in map(self._pass, ahead) if value is not MISSING]

    def _ahead(self) -> list[Any]:
        """Return the next keys of both sequences together, each key once."""
        first = None if self._passed is MISSING else self._passed
        present = islice(self._keys.irange(first, None, (self._passed is MISSING, True)), SLICE_ITEMS)
        # Of two equal keys, such as the decimals 1.0 and 1.00, the set takes the first.
        return sorted({*islice(self._kept, SLICE_ITEMS), *present})[:SLICE_ITEMS]

    def _pass(self, key: Any) -> tuple[Any, Any]:
        self._passed = key
        return key, self._kept.pop(key) if key in self._kept else self._values[key]


class Map(MutableMapping[K, V], Generic[K, V]):
    """A mapping that is part of a machine's state. The machine creates it from its annotation ``Map[key type, value
    type]``.

    All keys have one type that can be sorted (`values.require_key`). Iteration follows the order of the keys. A look-up
    costs as much as in a dict. A new or deleted key costs O(log n). Raises TypeError for a key or value of the wrong
    type.
    """

    def __init__(self, undo_log: UndoLog, name: str, key_type: Any, value_type: Any) -> None:
        self.value_type = value_type
        self.key_type = key_type
        self._undo_log = undo_log
        self._name = name
        self._key_label, self._value_label = f"a key of {name}", f"a value of {name}"
        self._values: dict[K, V] = {}
        self._keys: Any = SortedList()
        self._changes = 0
        self._walks: list[MapWalk] = []

    # ---- reading

    def __getitem__(self, key: K) -> V:
        return self._values[key]

    @overload
    def get(self, key: K) -> V | None: ...
    @overload
    def get(self, key: K, default: V) -> V: ...
    @overload
    def get(self, key: K, default: Default) -> V | Default: ...
    def get(self, key: K, default: Any = None) -> Any:
        return self._values.get(key, default)

    def __contains__(self, key: object) -> bool:
        return key in self._values

    def __len__(self) -> int:
        return len(self._values)

    def __iter__(self) -> Iterator[K]:
        return self.between()

    def between(self, first: K | None = None, stop: K | None = None) -> Iterator[K]:
        """Iterate over the keys from `first` (inclusive) to `stop` (exclusive). Raises StateError if keys are added or
        removed meanwhile; copy them to a list first in that case."""
        changes = self._changes
        for key in self._keys.irange(first, stop, (True, False)):
            yield key
            if self._changes != changes:
                raise StateError(f"{self._name} was changed during iteration: iterate over list({self._name}) instead")

    def stored_key(self, key: K) -> K:
        """Return a key that is equal to the one under which `key` is or would be stored."""
        return key

    def __repr__(self) -> str:
        return f"Map({{{', '.join(f'{key!r}: {value!r}' for key, value in self.items())}}})"

    # ---- changing

    def __setitem__(self, key: K, value: V) -> None:
        value = checked(value, self.value_type, self._value_label)
        if type(key) is not self.key_type or (before := self._values.get(key, MISSING)) is MISSING:
            key = self._checked_key(key)
            before = self._values.get(key, MISSING)
        self._undo_log.record((self._name, key), before, value, (self._put, key, before))
        if before is MISSING or self._walks:
            self._put(key, value)
        else:
            self._values[key] = value

    def __delitem__(self, key: K) -> None:
        if type(key) is not self.key_type and key in self._values:
            key = self._checked_key(key)
        before = self._values[key]
        self._undo_log.record((self._name, key), before, MISSING, (self._put, key, before))
        self._put(key, MISSING)

    def clear(self) -> None:
        """Remove all items. This costs as much as one change."""
        self._undo_log.record_clear(self._name, len(self), (self._hold, self._values, self._keys, self._walks))
        self._hold({}, SortedList(), [])

    def _checked_key(self, key: K) -> K:
        """Return the key as an instance of exactly the declared type. A bool in place of an equal int, or a subclass
        with its own order, would destroy the order of the keys."""
        return checked(key, self.key_type, self._key_label)  # type: ignore[no-any-return]

    def _put(self, key: K, value: Any) -> None:
        """Set or remove one item. MISSING as the value removes it. All changes of single keys happen here.

        The sorted keys change first. Only they compare keys, so if a comparison raises, nothing has changed yet.
        """
        before = self._values.get(key, MISSING)
        for walk in self._walks:
            walk.keep(key, before)
        if value is MISSING:
            if before is not MISSING:
                self._keys.remove(key)
                del self._values[key]
                self._changes += 1
            return
        if before is MISSING:
            self._keys.add(key)
            self._changes += 1
        self._values[key] = value

    def _hold(self, values: dict[K, V], keys: Any, walks: list[MapWalk]) -> None:
        """Replace the whole content. Walks stay with the content that they read. Nobody changes this content while it
        is put aside. If `roll_back` puts it back, its walks hear of changes again."""
        self._values, self._keys, self._walks = values, keys, walks
        self._changes += 1

    # ---- the whole

    def begin_walk(self) -> MapWalk:
        """Start an incremental, point-in-time iteration. Until `end_walk`, each change costs O(log n)."""
        walk = MapWalk(self._keys, self._values)
        self._walks.append(walk)
        return walk

    def end_walk(self, walk: MapWalk) -> None:
        """Release the old values kept for this iteration. Idempotent."""
        if walk in self._walks:
            self._walks.remove(walk)

    def load(self, items: list[tuple[K, V]]) -> None:
        """Add items from a snapshot."""
        self._values.update(items)
        self._keys.update(key for key, _ in items)

    def empty(self) -> None:
        """Remove everything, without a way to undo it. Only for `restore`."""
        self._hold({}, SortedList(), [])


class _NormalizingMap(Map[K, V]):
    """A Map whose keys have several forms. The decimals 1.0 and 1.00 are equal, but are encoded differently. A local
    time in the hour that repeats in autumn is not equal to the same time in UTC, which is its stored form."""

    def __getitem__(self, key: K) -> V:
        return self._values[self._checked_key(key)]

    def get(self, key: K, default: Any = None) -> Any:
        return self._values.get(self._checked_key(key), default)

    def __contains__(self, key: Any) -> bool:
        return self._checked_key(key) in self._values

    def __setitem__(self, key: K, value: V) -> None:
        super().__setitem__(self._checked_key(key), value)

    def __delitem__(self, key: K) -> None:
        super().__delitem__(self._checked_key(key))

    def stored_key(self, key: K) -> K:
        return self._checked_key(key)

    def _checked_key(self, key: K) -> K:
        key = super()._checked_key(key)
        check_sortable(key, self._key_label)
        return next(self.between(key)) if key in self._values else key


def new_map(undo_log: UndoLog, name: str, key_type: Any, value_type: Any) -> Map[Any, Any]:
    cls = _NormalizingMap if contains(key_type, DecimalType, DateTimeType, TimeType) else Map
    return cls(undo_log, name, key_type, value_type)
