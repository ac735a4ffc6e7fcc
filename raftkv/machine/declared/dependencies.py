"""Notes what the conditions of blocked clients have read, so that a write wakes only the queues that it can affect.

The leader evaluates a condition on a *proxy* of the machine, which has the same class and attributes, and notes each
access. So commands pay nothing for this. If the condition is false, its queue sleeps until one of these changes:

    a key of a Map, present or not         `self.locks.get(name)`
    any key of a Map                       `len(self.jobs)`, a range, an iteration
    a plain field, or an option            `self.is_open`

A condition that reads the time, the context, or a local object, whose changes nobody reports, never sleeps.
The notes only save work. They are not replicated (docs/decisions/state-machines.md#blocking-commands).
"""

import enum
import types
from collections.abc import Collection, Iterable, Iterator, MutableMapping
from typing import Any, Final

from raftkv.machine.declared.standard_types import TEXT_TYPES
from raftkv.machine.declared.state import Item, Map
from raftkv.machine.declared.values import PLAIN_TYPES

_ANY_KEY: Final = object()
_VALUE: Final = object()
"""In place of a key: the attribute itself, which is no Map."""

_IMMUTABLE: Final[tuple[Any, ...]] = (*PLAIN_TYPES, *TEXT_TYPES.values(), enum.Enum)
_UNKNOWN: Final = ("", None)
"""Stands for anything whose changes are not reported."""

Read = tuple[str, Any]
"""(attribute, key)"""


class Dependencies:
    """The methods of `KeylessWaiting` have the contract. A queue is either awake, or sleeps with its notes."""

    def __init__(self, machine: Any, fields: Collection[str]) -> None:
        self.awake: dict[bytes, None] = {}
        self.sleeping: dict[bytes, set[Read]] = {}
        self._readers: dict[str, dict[Any, dict[bytes, None]]] = {}
        """Attribute -> key -> the sleeping queues that have read it."""

        self._values: dict[str, Any] = {}
        """The attributes that are no Maps, as sleeping queues have read them."""

        self._attributes = vars(machine)
        self.reads: set[Read] = set()
        """What was read through `proxy`."""

        self.proxy = _proxy_of(machine, fields, self.reads)

    def add(self, queue: bytes) -> None:
        self.remove(queue)
        self.awake[queue] = None

    def remove(self, queue: bytes) -> None:
        self.awake.pop(queue, None)
        for name, key in self.sleeping.pop(queue, ()):
            by_key = self._readers[name]
            del by_key[key][queue]
            if not by_key[key]:
                del by_key[key]

    def sleep(self, queue: bytes) -> None:
        """The condition of this queue is false, and depends on `reads`."""
        if queue not in self.awake or _UNKNOWN in self.reads:
            return
        self.check_attributes()
        del self.awake[queue]
        self.sleeping[queue] = self.reads.copy()
        for name, key in self.reads:
            self._readers.setdefault(name, {}).setdefault(key, {})[queue] = None
            if key is _VALUE:
                self._values[name] = self._attributes.get(name, _UNKNOWN)

    def on_changed(self, items: Iterable[Item]) -> None:
        for item in items:
            if by_key := self._readers.get(item[0]):
                for key in (item[1], _ANY_KEY) if len(item) > 1 else [*by_key]:
                    self._wake(by_key.get(key, ()))

    def check_attributes(self) -> None:
        """Notice changes that the undo log does not see, such as `handle_system_write` to a local attribute."""
        for name in [name for name, value in self._values.items() if self._attributes.get(name, _UNKNOWN) is not value]:
            del self._values[name]
            self.on_changed([(name,)])

    def wake_all(self) -> None:
        self._wake(self.sleeping)

    def _wake(self, queues: Iterable[bytes]) -> None:
        for queue in [*queues]:
            self.add(queue)


def _proxy_of(machine: Any, fields: Collection[str], reads: set[Read]) -> Any:
    """Return an instance of a subclass, so that methods, properties and `super()` read through it, too."""
    attributes, cls = vars(machine), type(machine)
    maps = {name: _MapProxy(each, name, reads) for name in fields if isinstance(each := attributes[name], Map)}

    class Noting:
        def __init_subclass__(cls) -> None:
            """The machine's own hooks must not see the subclass."""

        def __getattribute__(self, name: str) -> Any:
            if name in maps:
                return maps[name]
            if name in attributes:
                is_constant = name != "time_ms" and isinstance(attributes[name], _IMMUTABLE)
                reads.add((name, _VALUE) if is_constant or name in fields else _UNKNOWN)
                return attributes[name]
            if name == "__dict__" or not hasattr(cls, name) or name in slots:
                reads.add(_UNKNOWN)
                return getattr(machine, name)
            if name.startswith("_"):
                reads.add((name, _VALUE))  # the instance may get a value of its own
            return object.__getattribute__(self, name)

        def __setattr__(self, name: str, value: Any) -> None:
            setattr(machine, name, value)

    slots = {name for base in cls.__mro__ for name in vars(base).get("__slots__", ())}
    return object.__new__(types.new_class(cls.__name__, (Noting, cls)))


class _MapProxy(MutableMapping[Any, Any]):
    def __init__(self, content: Map[Any, Any], name: str, reads: set[Read]) -> None:
        self._content, self._name, self._reads = content, name, reads

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return Map

    def _at(self, key: Any) -> Map[Any, Any]:
        self._reads.add((self._name, self._content.stored_key(key)))
        return self._content

    def _whole(self) -> Map[Any, Any]:
        self._reads.add((self._name, _ANY_KEY))
        return self._content

    def __getitem__(self, key: Any) -> Any:
        return self._at(key)[key]

    def get(self, key: Any, default: Any = None) -> Any:
        return self._at(key).get(key, default)

    def __contains__(self, key: Any) -> bool:
        return key in self._at(key)

    def __len__(self) -> int:
        return len(self._whole())

    def __iter__(self) -> Iterator[Any]:
        return iter(self._whole())

    def __reversed__(self) -> Iterator[Any]:
        return self._whole().between(reverse=True)

    def __repr__(self) -> str:
        return repr(self._whole())

    def keys(self) -> Any:
        return self._whole().keys()

    def values(self) -> Any:
        return self._whole().values()

    def items(self) -> Any:
        return self._whole().items()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._whole(), name)

    def __setitem__(self, key: Any, value: Any) -> None:
        self._content[key] = value

    def __delitem__(self, key: Any) -> None:
        del self._content[key]

    def clear(self) -> None:
        self._content.clear()
