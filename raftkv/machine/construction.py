"""Remembers the arguments of each machine, so that `options.py` can call its `__init__` again.

They are kept outside the machine: they may be secrets, and a machine may put all its attributes into snapshots.
"""

import inspect
import weakref
from typing import Any, Final

from raftkv.machine.declared.annotations import bare_signature

_arguments: Final[dict[int, tuple[tuple[Any, ...], dict[str, Any]]]] = {}
"""By `id`, because a machine need not be hashable."""


def note_arguments(machine: object, positional: tuple[Any, ...], named: dict[str, Any]) -> None:
    if positional or named:
        _arguments[id(machine)] = positional, named
        weakref.finalize(machine, _arguments.pop, id(machine))


def signature_of(kind: type[Any]) -> inspect.Signature:
    """Return the parameters of `__init__`, without `self`."""
    _, *parameters = bare_signature(kind.__init__).parameters.values()
    return inspect.Signature(parameters)


def arguments_of(machine: object) -> inspect.BoundArguments:
    """Return the arguments that a machine was given. Raises TypeError if they are unknown."""
    positional, named = _arguments.get(id(machine), ((), {}))
    return signature_of(type(machine)).bind(*positional, **named)
