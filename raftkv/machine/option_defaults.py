"""Which options are replicated if a machine has no `replicated_options`.

Numbers, booleans and choices are replicated, unless they are evidently local. Text and objects never are, because a
secret cannot be taken out of logs and archives again.
"""

from __future__ import annotations

import inspect
import typing
from collections.abc import Iterator
from decimal import Decimal
from enum import Enum
from types import CodeType, NoneType, UnionType
from typing import Any, Final, Literal

from raftkv.machine.declared.decorators import EFFECT_METHOD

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


def is_used_locally(kind: type, option: str) -> bool:
    """Whether the attribute named after an option is used, and only by effects and other callbacks outside the log."""
    attributes = {option, f"_{option}"}
    uses = [is_local for code, is_local in _methods(kind) if attributes.intersection(_names_in(code))]
    return bool(uses) and all(uses)


def _methods(kind: type) -> Iterator[tuple[CodeType, bool]]:
    """Yield the code of each method but `__init__`, and whether it runs outside the log."""
    for owner in kind.__mro__:
        for name, member in vars(owner).items():
            function = member.fget if isinstance(member, property) else member
            if name != "__init__" and inspect.isfunction(function):
                effect = getattr(function, EFFECT_METHOD, None)
                code = getattr(inspect.unwrap(effect or function), "__code__", function.__code__)
                yield code, effect is not None or name in _LOCAL_METHODS


def _names_in(code: CodeType) -> Iterator[str]:
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _names_in(constant)
