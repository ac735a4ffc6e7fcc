"""A machine's local attributes: those that are no fields, so that no snapshot holds them.

A write that assigns to one fails. `machine/determinism/` refuses a write that changes one in place.
"""

from array import array
from collections import deque
from typing import Any, Final

from raftkv.machine.declared.state import StateError

_COLLECTIONS: Final = (dict, list, set, deque, bytearray, array)
_OPTIONS: Final = "docs/guides/state-machines.md#options"
_ADVICE: Final = "raftkv_advice"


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
    declare = _how_to_declare(written, is_collection=issubclass(type(value), _COLLECTIONS))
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
