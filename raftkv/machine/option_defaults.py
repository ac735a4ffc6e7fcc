"""Which options are replicated if a machine has no `replicated_options`.

Numbers, booleans and choices are replicated, unless they are evidently local. Text and objects never are, because a
secret cannot be taken out of logs and archives again.
"""

import typing
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import NoneType, UnionType
from typing import Any, Final, Literal, NamedTuple

from raftkv.commands.command import Kind
from raftkv.machine.declared.decorators import CommandMark, EffectMark, declared_migrations, marked_methods
from raftkv.machine.declared.machine import Machine
from raftkv.machine.derived_values import ANYTHING, SHARED, derived_from
from raftkv.machine.interface import StateMachine
from raftkv.machine.used_names import Methods, methods_of, names_reached

_LOCAL_WORDS: Final = frozenset({"fd", "key", "passcode", "password", "pid", "pin", "port", "salt", "secret", "token"})
_LOCAL_NAMES: Final = frozenset({"id", "member", "member_id", "node", "node_id"})
_LOCAL_METHODS: Final = frozenset({"info", "run_effect", "terminate", "transition"})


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
def is_unused_by_writes(kind: type, option: str) -> bool:
    """Whether an option is used, and only by reads, effects, local callbacks and their helpers. A value that `__init__`
    derives from the option counts as the option."""
    uses = _uses_of(kind)
    values = derived_from(kind, option, uses.callable_by_writes)
    if SHARED in values and not values & uses.by_effects:
        return False
    return bool(values & uses.outside_log) and not values & uses.by_writes and ANYTHING not in values


class _Uses(NamedTuple):
    """What the code of a machine uses. The sets have names of attributes and global variables.

    by_effects: also by the other local callbacks.
    """

    outside_log: set[str]
    by_writes: set[str]
    by_effects: set[str]
    callable_by_writes: Methods


@lru_cache
def _uses_of(kind: type) -> _Uses:
    marks = {name: mark for name, (mark, _) in marked_methods(kind).items()}
    local = (_LOCAL_METHODS - marks.keys()) | {name for name, mark in marks.items() if isinstance(mark, EffectMark)}
    reads = {name for name, mark in marks.items() if isinstance(mark, CommandMark) and mark.kind is not Kind.WRITE}
    outside_log = local | reads | {"handle_read"}
    methods = methods_of(kind)
    used_outside = names_reached(outside_log, methods)

    helpers = used_outside - marks.keys() - _callbacks(kind)
    callable_by_writes = {name: each for name, each in methods.items() if name not in local}
    used_by_writes = names_reached(methods.keys() - outside_log - helpers, callable_by_writes)
    return _Uses(used_outside, used_by_writes, names_reached(local, methods), callable_by_writes)


def _callbacks(kind: type) -> set[str]:
    """Return the names of the methods that raftkv calls, besides commands, effects and timers."""
    if issubclass(kind, Machine):
        return {*dir(Machine), *(each.__name__ for each in declared_migrations(kind).values())}
    return set(dir(StateMachine))
