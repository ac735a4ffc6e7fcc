"""A machine's local attributes: those that are no fields, so that no snapshot holds them.

A write that assigns to one fails. A write that changes one in place succeeds, because its entry must replay, and causes
a warning if the size of a built-in collection shows the change. The check calls no code of the user.
"""

from __future__ import annotations

from array import array
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final

from raftkv.machine.declared.losses import warn_once
from raftkv.machine.declared.state import StateError

NO_SNAPSHOT_HOLDS: Final = "which no snapshot holds"
"""Part of each warning."""

_COLLECTIONS: Final = (dict, list, set, deque, bytearray, array)
_OF_RAFTKV: Final = frozenset({"commands", "replicated_options"})
_OPTIONS: Final = "docs/guides/state-machines.md#options"
_ADVICE: Final = "raftkv_advice"


def class_collections(cls: type, root: type) -> dict[str, type]:
    """Return the name of each collection in the body of `cls` or a base -> that class. `root`: the class `Machine`."""
    bases = [base for base in reversed(cls.__mro__) if base not in root.__mro__]
    owners = {name: base for base in bases for name in vars(base) if not _is_reserved(name)}
    return {name: base for name, base in owners.items() if _size(vars(base)[name]) is not None}


def _is_reserved(name: str) -> bool:
    return name in _OF_RAFTKV or (name.startswith("__") and name.endswith("__"))


def _size(value: Any) -> int | None:
    """None: the value is no built-in collection. A subclass may override `__len__`, so this calls that of its base."""
    for kind in _COLLECTIONS:
        if issubclass(type(value), kind):
            size: int = vars(kind)["__len__"](value)
            return size
    return None


class LocalCollections:
    """Watches the built-in collections in the local attributes of one machine.

    It keeps their names, and not the collections, because a change of options replaces attributes (`options.py`).
    """

    def __init__(self, cls: type, of_class: Mapping[str, type]) -> None:
        self.owners: dict[str, type | None] = dict(of_class)
        """The name of an attribute -> the class that has it. None: the machine has it. Empty for most machines."""

        self._cls = cls
        self._warnings: set[str] = set()

    def on_assigned(self, name: str, value: Any) -> None:
        if _size(value) is not None:
            self.owners[name] = None

    def watch(self, write: Callable[..., Any], machine: Any, /, *arguments: Any, **options: Any) -> Any:
        """Call `write`, and warn of each collection whose size it changes. That includes a write that fails, because
        nothing undoes such a change."""
        before = []
        for name, owner in list(self.owners.items()):  # another thread may assign an attribute
            collection = vars(machine if owner is None else owner).get(name)
            before.append((name, collection, _size(collection)))
        try:
            return write(machine, *arguments, **options)
        finally:
            for name, collection, size in before:
                if _size(collection) != size:
                    self._warn(name)

    def _warn(self, name: str) -> None:
        written = _as_written(self._cls, name)
        text = (
            f"A write has changed {self._cls.__name__}.{written}, {NO_SNAPSHOT_HOLDS}, so a restart can lose its"
            f" content. {_how_to_declare(written, is_collection=True)}"
        )
        with suppress(Exception):  # this member's log must not change the result
            warn_once(text, self._warnings)


def _as_written(cls: type, name: str) -> str:
    """Undo Python's name mangling: _Store__data -> __data."""
    for base in cls.__mro__:
        prefix = f"_{base.__name__.lstrip('_')}"
        if name.startswith(f"{prefix}__"):
            return name.removeprefix(prefix)
    return name


def _how_to_declare(name: str, *, is_collection: bool) -> str:
    kind = "raftkv.Map[str, int]" if is_collection else "int = 0"
    return f"Keep data in a field that the class body declares, such as {name.lstrip('_').lower()}: {kind}"


def refused_assignment(cls: type, name: str, value: Any, *, is_in_write: bool) -> StateError:
    """Return the error for an assignment to a name that is no field.

    A write may catch the error, and store its text or reply with it. So there, the text is the same in all releases,
    until `add_advice` replaces it.
    """
    written = _as_written(cls, name)
    declare = _how_to_declare(written, is_collection=_size(value) is not None)
    if name.startswith("_"):
        advice = f"{cls.__name__}.{written} is private, so no snapshot holds it, and a write cannot set it. {declare}"
    else:
        advice = f"{cls.__name__}.{name} is not declared. {declare}. For an option or a connection, see {_OPTIONS}"
    if not is_in_write:
        return StateError(advice)
    error = StateError(
        f"{cls.__name__}.{name} is not declared. If it is part of the state, annotate it in the class"
        f" body ({name}: int = 0). If not, give it a name with an underscore and set it in __init__"
    )
    setattr(error, _ADVICE, advice)
    return error


def add_advice(error: Exception) -> None:
    """Give an error of `refused_assignment` its final text, once it has left the write. Others stay as they are."""
    if type(error) is StateError and hasattr(error, _ADVICE):
        error.args = (getattr(error, _ADVICE),)
