"""Tells a `default_factory` such as `list` from one such as `uuid4`, whose result differs between members."""

import sys
from collections.abc import Callable
from functools import cache
from types import FrameType
from typing import Any

import msgspec
from msgspec import inspect

from raftkv.errors import NonDeterministic
from raftkv.machine.strict import forbidden_call


def has_constant_default(field: inspect.Field) -> bool:
    return not field.required and (field.default_factory is msgspec.NODEFAULT or is_constant(field.default_factory))


@cache
def is_constant(factory: Callable[[], Any]) -> bool:
    """Two calls reveal a counter. Only the rules of strict mode reveal `date.today`."""

    def on_call(frame: FrameType, event: str, called: Any) -> None:
        if forbidden := forbidden_call(frame, event, called):
            raise NonDeterministic("a default factory", *forbidden)

    if isinstance(factory, type) and issubclass(factory, msgspec.Struct):  # the hook misses calls from C
        inner = [each.default_factory for each in msgspec.structs.fields(factory)]
        if not all(each is msgspec.NODEFAULT or is_constant(each) for each in inner):
            return False
    before = sys.getprofile()
    sys.setprofile(on_call)
    try:
        return msgspec.msgpack.encode(factory()) == msgspec.msgpack.encode(factory())
    except Exception:
        return False
    finally:
        sys.setprofile(before)
