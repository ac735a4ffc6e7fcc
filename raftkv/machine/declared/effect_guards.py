"""Refuses an effect that would be lost, or would lose what it does."""

import functools
import inspect
from collections.abc import Callable, Container
from contextvars import ContextVar
from typing import Any, Final

from raftkv.machine.bytecode import attributes_of_self
from raftkv.machine.declared.caches import function_of
from raftkv.machine.declared.declaration_error import DeclarationError
from raftkv.machine.declared.state import StateError

IS_WRITING: Final = ContextVar("raftkv.is_writing", default=False)
"""Whether a write of a `Machine` is being executed. False in entries before data format 13."""


def refused_in_writes(effect: Callable[..., Any]) -> Callable[..., Any]:
    """Return a wrapper that raises in a write. A write calls only the request that replaces an effect in its class, so
    it reaches the effect itself only if that is no plain method."""

    @functools.wraps(effect)
    def guarded(*arguments: Any, **options: Any) -> Any:
        if IS_WRITING.get():
            raise StateError(
                f"{effect.__qualname__} is an effect, but no plain method of the machine, so a write cannot request it."
                " Define it in the class, without staticmethod or classmethod, and call it through self"
            )
        return effect(*arguments, **options)

    return inspect.markcoroutinefunction(guarded) if inspect.iscoroutinefunction(effect) else guarded


def refuse_context(cls: type, effect: Callable[..., Any], marked: Container[str], where: str) -> None:
    """Raise DeclarationError if an effect or one of its helper methods uses `self.context`, which is that of an
    unrelated command by then. `marked`: the commands, which an effect only names for `then`."""
    names, methods = set[str](), [effect]
    for method in methods:  # the list grows
        if not isinstance(method, staticmethod | classmethod) and (function := function_of(method)) is not None:
            further = attributes_of_self(function.__code__) - names
            names |= further
            methods += (inspect.getattr_static(cls, name, None) for name in further if name not in marked)
    if "context" in names:
        raise DeclarationError(
            f"{where} uses self.context, but an effect runs outside of any command. Pass it the values as arguments,"
            " and publish in the write that it returns with raftkv.then"
        )
