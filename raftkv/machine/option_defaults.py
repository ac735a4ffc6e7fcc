"""Which options are replicated if a machine has no `replicated_options`.

Numbers, booleans and choices are replicated, unless they are evidently local. Text and objects never are, because a
secret cannot be taken out of logs and archives again.
"""

from __future__ import annotations

import dis
import inspect
import typing
from collections.abc import Iterable, Iterator
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import CodeType, FunctionType, NoneType, UnionType
from typing import Any, Final, Literal, NamedTuple

from raftkv.commands.command import Kind
from raftkv.machine.declared.decorators import EFFECT_METHOD, CommandMark, marked_methods
from raftkv.machine.declared.machine import Machine
from raftkv.machine.interface import StateMachine

_LOCAL_WORDS: Final = frozenset({"fd", "key", "passcode", "password", "pid", "pin", "port", "salt", "secret", "token"})
_LOCAL_NAMES: Final = frozenset({"id", "member", "member_id", "node", "node_id"})
_LOCAL_METHODS: Final = frozenset({"info", "run_effect", "terminate", "transition"})
_NAMES_IN_MACHINE_0_10: Final = """
    answer append attempt call cast changed closing codec condition contain context convert deadline_ms decode digest
    effects encode enumerate exception exceptions execute fields fits forget get handlers holders is_open is_recorded
    items key_type len list load loading log lower map maps msgpack name names next object partial parts published
    record removed reply restored roll_back setup sha256 signature sleeping slices sorted stored sum time_ms touched
    tuple type typing update value_type values waiters writes
"""
"""Release 0.10.0 finds these words in the code of `Machine` itself, and so takes such an option for one that writes
use. Its records must stay in force."""


def is_replicable(annotation: Any) -> bool:
    origin = typing.get_origin(annotation)
    if origin in (typing.Union, UnionType):
        return all(is_replicable(each) for each in typing.get_args(annotation) if each is not NoneType)
    if origin is None and isinstance(annotation, type):
        return issubclass(annotation, int | float | Decimal | Enum)
    return origin is Literal


def has_local_name(option: str) -> bool:
    """`smtp_port` and `admin_pin` have one. `token_limit` and `limit_per_key` do not."""
    words = option.lower().split("_")
    return option in _LOCAL_NAMES or (words[-1] in _LOCAL_WORDS and "per" not in words)


@lru_cache
def is_used_locally(kind: type, option: str) -> bool:
    """Whether the attribute named after an option is used, and only by effects and other callbacks outside the log."""
    attributes = {option, f"_{option}"}
    uses = [each.is_local for each in _methods(kind) if attributes.intersection(_names_in(each.function.__code__))]
    return bool(uses) and all(uses) and not _counts_as_written(kind, option)


@lru_cache
def is_unused_by_writes(kind: type, option: str) -> bool:
    """Whether the attribute named after an option is used, and only by reads, local callbacks and their helpers."""
    if _counts_as_written(kind, option):
        return False
    attributes, methods = {option, f"_{option}"}, list(_methods(kind))
    kinds = {name: mark.kind for name, (mark, _) in marked_methods(kind).items() if isinstance(mark, CommandMark)}
    reads = {"handle_read", *(name for name, each in kinds.items() if each is not Kind.WRITE)}
    outside = [each for each in methods if each.is_local or each.name in reads]
    used_outside = _reached_from(outside, methods)
    helpers = used_outside - kinds.keys() - set(dir(Machine if issubclass(kind, Machine) else StateMachine))
    inside = [each for each in methods if each not in outside and each.name not in helpers]
    used_inside = _reached_from(inside, [each for each in methods if not each.is_local])
    return bool(attributes & used_outside) and not attributes & used_inside and _is_only_stored(kind, attributes)


def _counts_as_written(kind: type, option: str) -> bool:
    return issubclass(kind, Machine) and option in _NAMES_IN_MACHINE_0_10.split()


def _is_only_stored(kind: type[Any], names: set[str]) -> bool:
    """Whether no `__init__` derives a second value from an option, which a write might use."""
    constructors = (inspect.unwrap(vars(owner).get("__init__", len)) for owner in kind.__mro__)
    return all(_count_loads(each, names) <= 1 for each in constructors if inspect.isfunction(each))


def _count_loads(function: FunctionType, names: set[str]) -> int:
    loads = [each.argval for each in dis.get_instructions(function) if "LOAD" in each.opname]
    return sum(name in names for each in loads for name in (each if isinstance(each, tuple) else [each]))


class _Method(NamedTuple):
    name: str
    function: FunctionType
    is_local: bool


def _methods(kind: type) -> Iterator[_Method]:
    """Yield each method but `__init__` and those of `Machine`. A local one runs outside the log."""
    for owner in kind.__mro__:
        for name, member in vars(owner).items():
            function = member.fget if isinstance(member, property) else member
            if name != "__init__" and inspect.isfunction(function):
                effect = getattr(function, EFFECT_METHOD, None)
                inner = inspect.unwrap(effect or function)
                is_local = effect is not None or name in _LOCAL_METHODS
                inner = inner if inspect.isfunction(inner) else function
                if inner.__module__ != Machine.__module__:
                    yield _Method(name, inner, is_local)


def _reached_from(callers: Iterable[_Method], methods: list[_Method]) -> set[str]:
    """Return the names that the callers use, also through `methods` and global functions."""
    names: set[str] = set()
    pending: set[Any] = {each.function for each in callers}
    seen = set()
    while pending:
        function = pending.pop()
        seen.add(function)
        used = set(_names_in(function.__code__))
        names |= used
        pending |= {each.function for each in methods if each.name in used}
        pending |= {each for each in map(function.__globals__.get, used) if inspect.isfunction(each)}
        pending -= seen
    return names


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
