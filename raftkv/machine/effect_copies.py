"""Copies the arguments of a durable effect. User code may change them, but a retry and the outbox need them again."""

import copy
from typing import Any

import msgspec

from raftkv.machine.declared.decimals import encode
from raftkv.machine.declared.standard_types import SCALAR_TYPES
from raftkv.machine.interface import Effect


def with_own_arguments(effect: Effect) -> Effect:
    if not effect.durable or SCALAR_TYPES.issuperset(map(type, effect.arguments)):
        return effect
    return msgspec.structs.replace(effect, arguments=tuple(map(_copied, effect.arguments)))


def _copied(argument: Any) -> Any:
    """Effects rely on getting their unannotated tuples and objects at the first leader. So the stored form, which any
    later leader passes, is only for what cannot be copied, such as a memoryview."""
    try:
        return copy.deepcopy(argument)
    except Exception:
        return msgspec.msgpack.decode(encode(argument))
