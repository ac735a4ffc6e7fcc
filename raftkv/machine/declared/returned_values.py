"""Turn the return value of a handler into a reply that can be sent. Only values that `wire/resp_encode.py` can encode
are allowed.

The check happens right after the handler, while its changes can still be undone. If the encoder found the problem
later, the command would keep its effect, and the connection would have to be closed.

A `Push` is not allowed, because a RESP3 client does not take it for a reply and would wait for one.
"""

import enum
from collections.abc import Callable, ItemsView, Iterator, KeysView, Mapping, ValuesView
from typing import Any, Final

from raftkv.commands.numbers import INT64_MAX, INT64_MIN
from raftkv.commands.replies import OK, ByProtocol, Error, NullArray, Reply, SetReply, Simple, Verbatim
from raftkv.machine.declared.pydantic_models import is_model, reply_fields
from raftkv.machine.declared.standard_types import TEXT_TYPES, as_text, cached_by_class, field_names
from raftkv.machine.user_code import is_user_module

DEPTH_MAX: Final = 16
"""How deep lists may be nested. This is far from the end of Python's stack, and more than clients can read (hiredis:
9)."""

_READY: Final = frozenset({bytes, bool, float, type(None), NullArray})
_STANDARD: Final = (enum.Enum, *TEXT_TYPES.values())
_PLAIN: Final[dict[type, Callable[[Any], Any]]] = {
    int: int.__int__,
    str: str.__str__,
    bytes: bytes.__bytes__,
    float: float.__float__,
}
"""Plain type -> how to convert an instance of a subclass, such as an IntEnum, to it."""


class ReplyTypes(enum.IntEnum):
    """What a command may return. An old entry must fail again if its reply made it fail."""

    PLAIN = 0
    RECORDS = 1
    """A dataclass or a Struct becomes a map of its fields."""
    STANDARD = 2
    """Enums and the types of `standard_types.py`."""
    ITERATORS = 3
    """A Map becomes a map. Its keys, values and items, and any iterator, become a list."""
    ALL = 4
    """A Pydantic model becomes a map of its fields."""


def reply_of(result: Any, depth: int = 0, allowed: ReplyTypes = ReplyTypes.ALL) -> Reply:
    """Return `result` as a reply. Raises TypeError or ValueError if it cannot be one."""
    kind = type(result)
    if kind in _READY or result is OK:
        return result  # type: ignore[no-any-return]
    if kind is int:
        if INT64_MIN <= result <= INT64_MAX:
            return result  # type: ignore[no-any-return]
        raise ValueError("an integer of more than 64 bits cannot be a reply: return it as text")
    if kind is str:
        result.encode()  # raises for lone surrogates
        return result  # type: ignore[no-any-return]
    if allowed >= ReplyTypes.STANDARD and issubclass(kind, _STANDARD):
        if issubclass(kind, enum.Enum):
            return reply_of(result.value, depth, ReplyTypes.ITERATORS)
        return as_text(result)
    if depth == DEPTH_MAX:
        raise ValueError(f"a reply must not be nested more than {DEPTH_MAX} deep")
    if allowed and (fields := _record_fields(kind)):
        return {key: reply_of(getattr(result, name), depth + 1, allowed) for key, name in fields}
    if isinstance(result, tuple | list):
        return [reply_of(item, depth + 1, allowed) for item in result]
    if isinstance(result, dict):
        return {_key(key, allowed): reply_of(value, depth + 1, allowed) for key, value in result.items()}
    inner = allowed if allowed >= ReplyTypes.STANDARD else ReplyTypes.PLAIN
    if kind is ByProtocol:
        return ByProtocol(reply_of(result.resp2, depth + 1, inner), reply_of(result.resp3, depth + 1, inner))
    if kind is SetReply:
        return SetReply([reply_of(item, depth + 1, inner) for item in result.items])
    if kind in (Simple, Error) and type(result.text) is str:
        result.text.encode()
        return result  # type: ignore[no-any-return]
    if kind is Verbatim and type(result.text) is bytes and len(result.format.encode("ascii")) == 3:
        return result  # type: ignore[no-any-return]
    for plain, convert in _PLAIN.items():
        if isinstance(result, plain):
            return reply_of(convert(result), depth)
    if allowed >= ReplyTypes.ITERATORS and isinstance(result, Mapping | KeysView | ValuesView | ItemsView | Iterator):
        return reply_of(dict(result.items()) if isinstance(result, Mapping) else list(result), depth, allowed)
    if is_model(kind):
        return _reply_of_model(result, depth, allowed)
    raise TypeError(f"a {kind.__name__} cannot be a reply: return a list, a dict, or a single value")


def _reply_of_model(model: Any, depth: int, allowed: ReplyTypes) -> Reply:
    if allowed < ReplyTypes.ALL:
        raise TypeError(f"a {type(model).__name__} cannot be a reply until the upgrade of raftkv is finalized")
    if model.model_extra:
        raise TypeError(f"a reply would lose the extra fields of {type(model).__name__}: declare them")
    return {name.encode(): reply_of(getattr(model, name), depth + 1, allowed) for name in reply_fields(type(model))}


@cached_by_class
def _record_fields(kind: type) -> list[tuple[bytes, str]]:
    """Return (key in the reply, attribute) for each field of a user's dataclass or Struct."""
    if not is_user_module(kind.__module__) or issubclass(kind, (tuple, list, dict, *_PLAIN)):
        return []
    return [(name.encode(), name) for name in field_names(kind)]


def _key(key: Any, allowed: ReplyTypes) -> Any:
    plain = reply_of(key, DEPTH_MAX, allowed)
    return plain.encode() if type(plain) is str else plain
