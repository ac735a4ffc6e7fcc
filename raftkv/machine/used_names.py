"""Finds the attributes and global variables that the methods of a machine use, by the names in their bytecode.

The search does not enter the standard library, so that its result is the same on every version of Python.
"""

import inspect
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cached_property, partial, partialmethod
from types import FunctionType, ModuleType
from typing import Any

from raftkv.machine.bytecode import names_in
from raftkv.machine.declared.decorators import EFFECT_METHOD
from raftkv.machine.declared.machine import Machine
from raftkv.machine.user_code import is_user_module

Methods = dict[str, list[FunctionType]]
"""Name of a method or property -> its functions, in the class and in its bases."""


def methods_of(kind: type) -> Methods:
    """Return all methods but `__init__` and those of `Machine`."""
    methods: Methods = {}
    for owner in kind.__mro__:
        for name, member in vars(owner).items():
            for function in _functions_in(member):
                if name != "__init__" and function.__module__ != Machine.__module__:
                    methods.setdefault(name, []).append(function)
    return methods


def names_reached(callers: Iterable[str], methods: Methods) -> set[str]:
    """Return the names that the methods `callers` use, also through other methods and global functions."""
    return {name for function in _functions_reached(callers, methods) for name in names_in(function.__code__)}


def _functions_reached(callers: Iterable[str], methods: Methods) -> set[FunctionType]:
    """Return the methods `callers`, and the methods and global functions that they may call."""
    pending = {function for name in callers for function in methods.get(name, ())}
    seen = set()
    while pending:
        function = pending.pop()
        seen.add(function)
        used = set(names_in(function.__code__))
        pending.update(each for name in used for each in methods.get(name, ()))
        pending.update(functions_named(used, function), _enclosed_functions(function))
        pending -= seen
    return seen


def functions_named(names: set[str], caller: FunctionType) -> list[FunctionType]:
    """Return the user's functions that `caller` may mean by these names, as in `tax`, `prices.tax` or `Prices.tax`."""
    values = [caller.__globals__.get(name) for name in names]
    entered = set()
    for value in values:  # the list grows, as for `shop.prices.tax`
        if is_namespace(value) and id(value) not in entered:
            entered.add(id(value))
            values.extend(vars(value).get(name) for name in (*names, "__init__"))
    return [each for value in values for each in _functions_in(value) if is_user_module(each.__module__ or "")]


def is_namespace(value: object) -> bool:
    return issubclass(type(value), ModuleType | type)


def _enclosed_functions(function: FunctionType) -> Iterator[FunctionType]:
    """A decorator without `functools.wraps` has the decorated function only in its closure."""
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # the cell is empty
            yield from _functions_in(cell.cell_contents)


def _functions_in(value: Any) -> Iterator[FunctionType]:
    """Yield the functions behind a descriptor or a decorator. `value` may be a lazy proxy, so no code of it runs."""
    kind = type(value)
    if issubclass(kind, property):
        inner = [value.fget, value.fset]
    elif issubclass(kind, staticmethod | classmethod):
        inner = [value.__func__]
    elif issubclass(kind, cached_property | partial | partialmethod):
        inner = [value.func]
    elif callable(value):
        inner = [inspect.getattr_static(value, name, None) for name in (EFFECT_METHOD, "__wrapped__")]
    else:
        return
    if kind is FunctionType and not _is_from_library(value, is_wrapper=any(inner)):
        yield value
    for each in inner:
        yield from _functions_in(each)


def _is_from_library(function: FunctionType, *, is_wrapper: bool) -> bool:
    """Whether the standard library defines a function, or raftkv a wrapper. `wraps` overwrites `__module__`."""
    package = function.__globals__.get("__name__", "").partition(".")[0]
    return package in sys.stdlib_module_names or (is_wrapper and package == "raftkv")
