"""Shallow copies of the mutable objects outside of a machine's fields that one write may reach.

The search begins at the write's method. It enters built-in collections, and the user's own functions, classes, modules
and objects. Of their attributes, it takes only those that the code names, so it leaves the data of effects alone.
A library's collection or queue counts only while it is empty, because only then can a change be undone.
"""

import inspect
import queue
import sys
from abc import ABC, abstractmethod
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Iterable, Mapping, MutableMapping, MutableSequence, MutableSet
from contextlib import suppress
from functools import cached_property, partial
from itertools import count
from operator import is_
from types import CellType, FunctionType, LazyImportType, MemberDescriptorType, MethodType, ModuleType, SimpleNamespace
from typing import Any, Final

from raftkv.machine.bytecode import global_variables, names_in
from raftkv.machine.declared.machine import Machine
from raftkv.machine.declared.state import Map
from raftkv.machine.determinism.own_code import OwnCode

ITEMS_MAX: Final = 250_000
"""How many items one search copies, in some milliseconds. Any further data is not watched."""

_ITEMS_PER_OBJECT: Final = 50
_BASES: Final[dict[type, type]] = {
    **{each: each for each in (dict, OrderedDict, list, set, deque, bytearray)},
    **dict.fromkeys((defaultdict, Counter), dict),
}
_SCALARS: Final = frozenset({bool, bytes, float, int, str, type(None)})
_MISSING: Final = object()
_ABSTRACT_MODULES: Final = ("builtins", "collections.abc", "typing", "abc")


def collection_base(value: object, own: OwnCode) -> Any:
    """Return the built-in class whose methods copy and restore a mutable collection. None for any other value, and for
    a library's subclass, which may keep more than its items."""
    if not issubclass(type(value), tuple(_BASES)):
        return None
    return _BASES.get(next(kind for kind in type(value).__mro__ if not own.has(kind)))


def is_empty_of_library(value: Any, own: OwnCode) -> bool:
    """Whether this is a library's mutable collection or queue, without items."""
    if issubclass(type(value), queue.Queue | queue.SimpleQueue):
        return bool(value.empty())
    is_collection = issubclass(type(value), MutableMapping | MutableSequence | MutableSet)
    if not is_collection or issubclass(type(value), Map | memoryview) or collection_base(value, own):
        return False
    is_own = all(own.has(kind) or kind.__module__ in _ABSTRACT_MODULES for kind in type(value).__mro__)
    return not is_own and not len(value)


class ShallowCopy(ABC):
    """The content of one object at the time of the copy. `name`: the last attribute or variable on the way to it."""

    def __init__(self, name: str) -> None:
        self.name = name
        self._content = self._read()

    def put_back(self) -> Any:
        """Undo the changes since the copy. Return the changed content, or None if there are none."""
        changed = self._read()
        if self._is_unchanged(changed):
            return None
        self.write(self._content)
        self._content = self._read()  # a set may have another order
        return changed

    @abstractmethod
    def write(self, content: Any) -> None: ...

    @abstractmethod
    def _read(self) -> Any: ...

    @abstractmethod
    def _is_unchanged(self, content: Any) -> bool: ...

    @property
    def values(self) -> Iterable[Any]:
        content: Iterable[Any] = self._content
        return content.values() if isinstance(content, dict) else content


class _Items(ShallowCopy):
    def __init__(self, name: str, collection: Any, base: Any) -> None:
        self._collection, self._base = collection, base
        super().__init__(name)

    def _read(self) -> Any:
        if self._base is OrderedDict:
            return dict(OrderedDict.items(self._collection))
        return dict.copy(self._collection) if self._base is dict else list(self._base.__iter__(self._collection))

    def _is_unchanged(self, content: Any) -> bool:
        if len(content) != len(self._content) or not all(map(is_, content, self._content, strict=False)):
            return False
        return not isinstance(content, dict) or all(map(is_, content.values(), self.values, strict=False))

    def write(self, content: Any) -> None:
        self._base.clear(self._collection)
        (getattr(self._base, "extend", None) or self._base.update)(self._collection, content)


class _EmptyCollection(ShallowCopy):
    """Watches a library's collection that was empty (`is_empty_of_library`). Any item in it is a change."""

    def __init__(self, name: str, collection: Any) -> None:
        self._collection = collection
        super().__init__(name)

    def _read(self) -> Any:
        return dict(self._collection) if isinstance(self._collection, Mapping) else list(self._collection)

    def _is_unchanged(self, content: Any) -> bool:
        return not content

    def write(self, content: Any) -> None:
        self._collection.clear()
        if content:
            add = getattr(self._collection, "update", None) or getattr(self._collection, "extend", None)
            (add or self._collection.__ior__)(content)


class _EmptyQueue(ShallowCopy):
    """The items of a queue can be read only by taking them."""

    def __init__(self, name: str, items: Any) -> None:
        self._queue = items
        super().__init__(name)

    def put_back(self) -> Any:
        taken = []
        with suppress(queue.Empty):
            while True:
                taken.append(self._queue.get_nowait())
                if isinstance(self._queue, queue.Queue):
                    self._queue.task_done()
        return taken or None

    def _read(self) -> Any:
        return []

    def _is_unchanged(self, content: Any) -> bool:
        return not content

    def write(self, content: Any) -> None:
        for each in content:
            self._queue.put_nowait(each)


class _Count(ShallowCopy):
    """An `itertools.count` cannot be set back. So its change is reported, and stays."""

    def __init__(self, name: str, counter: object) -> None:
        self._counter = counter
        super().__init__(name)

    def _read(self) -> Any:
        return [repr(self._counter)]

    def _is_unchanged(self, content: Any) -> bool:
        return bool(content == self._content)

    def write(self, content: Any) -> None:
        return


class _Attributes(ShallowCopy):
    """Some entries of the `__dict__` of an object, a class or a module."""

    def __init__(self, owner: Any, namespace: Mapping[str, Any], names: set[str]) -> None:
        self._owner, self._namespace, self._names = owner, namespace, names
        super().__init__("")

    @property
    def items(self) -> Iterable[tuple[str, Any]]:
        return dict(self._content).items()

    def _read(self) -> dict[str, Any]:
        return {name: value for name in self._names if (value := self._namespace.get(name, _MISSING)) is not _MISSING}

    def _is_unchanged(self, content: Any) -> bool:
        for name in sorted(content.keys() | self._content.keys()):
            value = content.get(name, _MISSING)
            if value is not self._content.get(name, _MISSING) and not self._is_first_use(name, value):
                self.name = name
                return False
        return True

    def _is_first_use(self, name: str, value: object) -> bool:
        """Whether an import or a `cached_property` has set the attribute."""
        is_cached = type(inspect.getattr_static(type(self._owner), name, None)) is cached_property
        was_lazy = type(self._content.get(name)) is LazyImportType
        return issubclass(type(value), ModuleType) or was_lazy or (is_cached and name not in self._content)

    def write(self, content: Any) -> None:
        namespace = self._namespace
        if isinstance(namespace, dict):
            put, remove = namespace.__setitem__, namespace.__delitem__
        else:
            put, remove = partial(type.__setattr__, self._owner), partial(type.__delattr__, self._owner)
        for name in self._read().keys() - content.keys():
            remove(name)
        for name, value in content.items():
            if namespace.get(name, _MISSING) is not value:
                put(name, value)


class _Slot(ShallowCopy):
    """A slot of an object, or the content of a closure's cell. It holds a list with one value or none."""

    def __init__(self, name: str, owner: object, descriptor: Any) -> None:
        self._owner, self._descriptor = owner, descriptor
        super().__init__(name)

    def _read(self) -> list[Any]:
        try:
            return [self._descriptor.__get__(self._owner)]
        except AttributeError, ValueError:
            return []

    def _is_unchanged(self, content: Any) -> bool:
        return list(map(id, content)) == list(map(id, self._content))

    def write(self, content: Any) -> None:
        if content:
            self._descriptor.__set__(self._owner, *content)
        else:
            self._descriptor.__delete__(self._owner)


class OutsideData:
    """What one write may reach. `roots`: its method, and the classes of the values that it may get."""

    def __init__(self, machine: Machine, own: OwnCode, roots: Iterable[object]) -> None:
        self._machine, self._own, self._roots = machine, own, [machine, *roots]
        self._functions: set[object] = set()
        self.names: set[str] = set()
        """The names in the code that the write may run."""

        self._variables: set[str] = set()
        """Those of `names` that are global variables. An attribute may have the name of another variable."""

        self._copies: list[ShallowCopy] = []
        self._pending: deque[tuple[str, Any]] = deque()
        self._seen: set[object] = set()
        self._items_left = 0

    def copy(self) -> list[ShallowCopy]:
        """A search may find further code, whose names then need another search."""
        while True:
            counts = len(self.names), len(self._variables)
            self._search()
            if (len(self.names), len(self._variables)) == counts:
                copies, self._copies = self._copies, []
                return copies

    def _search(self) -> None:
        self._copies, self._items_left = [], ITEMS_MAX
        self._pending = pending = deque(("", each) for each in self._roots)
        pending.extend((name, sys.modules.get(name)) for name in self.names)  # for an import in a function
        self._seen = seen = set()
        while pending and self._items_left > 0:
            name, value = pending.popleft()
            if type(value) not in _SCALARS and id(value) not in seen:
                seen.add(id(value))
                self._items_left -= _ITEMS_PER_OBJECT
                self._visit(name, value)
        pending.clear()
        seen.clear()

    def _visit(self, name: str, value: Any) -> None:
        kind = type(value)
        if kind is FunctionType:
            self._visit_function(value)
        elif kind is MethodType:
            self._add(name, (value.__func__, value.__self__))
        elif kind in (property, cached_property, classmethod, staticmethod, partial):
            self._add(name, [getattr(value, each, None) for each in ("fget", "fset", "func", "__func__")])
        elif issubclass(kind, tuple):
            if self._affords(tuple.__len__(value)):
                self._add(name, list(tuple.__iter__(value)))
        elif kind is count:
            self._copies.append(_Count(name, value))
        else:
            if (base := collection_base(value, self._own)) and self._affords(base.__len__(value)):
                self._add_copy(_Items(name, value, base))
            elif is_empty_of_library(value, self._own):
                is_queue = isinstance(value, queue.Queue | queue.SimpleQueue)
                self._copies.append((_EmptyQueue if is_queue else _EmptyCollection)(name, value))
            if kind is SimpleNamespace or self._own.has(value):
                self._visit_own(value)

    def _visit_function(self, function: FunctionType) -> None:
        self._add("", [vars(function).get("__wrapped__")])
        if not self._own.has(function):
            return
        code = function.__code__
        if code not in self._functions:
            self._functions.add(code)
            self.names.update(names_in(code))
            self._variables.update(self.names if "globals" in code.co_names else global_variables(code))
        self._add_attributes(None, function.__globals__, self._variables)
        self._add("a default value", (*(function.__defaults__ or ()), *(function.__kwdefaults__ or {}).values()))
        for name, cell in zip(code.co_freevars, function.__closure__ or (), strict=True):
            # Annotations refer to their class's namespace, in which libraries keep caches.
            if name != "__classdict__":
                self._add_copy(_Slot(name, cell, vars(CellType)["cell_contents"]))

    def _visit_own(self, value: Any) -> None:
        kind = type(value)
        if issubclass(kind, type):
            self._add_attributes(value, vars(value), self.names - {"__init__"})
            self._add("", value.__bases__)
            if value not in type(self._machine).__mro__:  # operators and constructors have no name in the code
                self._add("", [each for name, each in vars(value).items() if name.startswith("__") and callable(each)])
            return
        self._add("", [kind])
        names = self.names
        if value is self._machine:
            names = names - self._machine.__raftkv_declaration__.fields.keys() - {"context", "time_ms"}
        with suppress(AttributeError):
            self._add_attributes(value, object.__getattribute__(value, "__dict__"), names)
        for base in filter(self._own.has, kind.__mro__):
            for name in names & vars(base).keys():
                if type(descriptor := vars(base)[name]) is MemberDescriptorType:
                    self._add_copy(_Slot(name, value, descriptor))

    def _affords(self, items: int) -> bool:
        if items > self._items_left:
            return False
        self._items_left -= items
        return True

    def _add_attributes(self, owner: object, namespace: Mapping[str, Any], names: set[str]) -> None:
        if isinstance(namespace, dict):  # the functions of a module share it
            if (key := (id(namespace), owner is None)) in self._seen:
                return
            self._seen.add(key)
        self._copies.append(attributes := _Attributes(owner, namespace, names))
        self._pending.extend(attributes.items)

    def _add_copy(self, copy: ShallowCopy) -> None:
        self._copies.append(copy)
        self._add(copy.name, copy.values)

    def _add(self, name: str, values: Iterable[Any]) -> None:
        if not _SCALARS.issuperset(map(type, values)):
            self._pending.extend((name, each) for each in values)
