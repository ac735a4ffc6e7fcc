"""Refuses a cached method that depends on the state. A member stores changes without running the write that has made
them, so it would never clear such a cache."""

import inspect
from collections.abc import Collection
from functools import cached_property
from types import FunctionType
from typing import Any

from raftkv.machine.bytecode import is_passed_on, names_in
from raftkv.machine.declared.declaration_error import DeclarationError


def refuse_cached_state(cls: type, root: type, fields: Collection[str]) -> None:
    """Raise DeclarationError if a cached method of `cls` uses a field. `root`: the class `Machine`."""
    bases = (base for base in reversed(cls.__mro__) if base not in root.__mro__)
    members = {name: member for base in bases for name, member in vars(base).items()}
    cached = {f"{cls.__name__}.{name}": each for name, each in members.items() if _is_cached(each)}
    for method in filter(None, map(function_of, members.values())):
        cached |= _cached_functions_given_self(method)
    for name, member in cached.items():
        if used := sorted(_names_reached(member, members) & {*fields}):
            raise DeclarationError(
                f"{name} is cached, but uses the field {used[0]}, so members would keep outdated results. Remove the"
                " cache, or cache a function that takes the values as arguments"
            )


def _is_cached(member: Any) -> bool:
    function = member.fget if type(member) is property else member
    return type(member) is cached_property or (inspect.isroutine(function) and hasattr(function, "cache_clear"))


def function_of(member: Any) -> FunctionType | None:
    """Return the function behind a property or decorators."""
    inner = member.fget if type(member) is property else member.func if type(member) is cached_property else member
    function = inspect.unwrap(inner) if inspect.isroutine(inner) else None
    return function if type(function) is FunctionType else None


def _cached_functions_given_self(method: FunctionType) -> dict[str, Any]:
    code = method.__code__
    named = {name: method.__globals__.get(name) for name in code.co_names}
    cached = {name: each for name, each in named.items() if _is_cached(each)}
    return cached if cached and code.co_argcount and is_passed_on(code, code.co_varnames[0]) else {}


def _names_reached(first: Any, members: dict[str, Any]) -> set[str]:
    """Return the names in a function, and in the methods that it names."""
    names, pending = set[str](), [first]
    while pending:
        if (function := function_of(pending.pop())) is not None:
            further = {*names_in(function.__code__)} - names
            names |= further
            pending += map(members.get, further)
    return names
