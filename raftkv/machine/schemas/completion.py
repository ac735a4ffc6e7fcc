"""Completes decoded dataclasses.

msgspec leaves a missing default off a decoded instance, because the class has it, and then omits the field when it
encodes the instance. Without completion, the bytes of a row would depend on when its member has loaded it.
"""

from collections.abc import Callable
from functools import cache
from typing import Any, Final

import msgspec
from msgspec import inspect

from raftkv.machine.schemas.codec import SCALARS
from raftkv.machine.schemas.layouts import classes_in, layout_of, types_in

type Complete = Callable[[Any], None]
"""Gives each dataclass in a value all its fields, in place."""

_CONTAINERS: Final = (tuple, list, dict)


@cache
def completer_of(kind: Any) -> Complete | None:
    """Return None if all values of this type are complete."""
    info = inspect.type_info(kind)
    if not _may_be_incomplete(info):
        return None
    classes = {
        layout_of(each).cls: (_defaults_of(each), [own.name for own in each.fields if _may_be_incomplete(own.type)])
        for each in classes_in(info)
    }

    def complete(value: Any) -> None:
        """Fill in the missing defaults of `value`, and of the dataclasses inside it."""
        if (found := classes.get(type(value))) is not None and not isinstance(value, dict):
            defaults, nested = found
            for name in defaults:
                if name not in value.__dict__:
                    value.__dict__.update(defaults | value.__dict__)
            for name in nested:
                complete(getattr(value, name))
        elif isinstance(value, _CONTAINERS):
            for each in value.values() if isinstance(value, dict) else value:
                if type(each) not in SCALARS:
                    complete(each)

    return complete


def _may_be_incomplete(info: inspect.Type) -> bool:
    return any(map(_defaults_of, types_in(info)))


def _defaults_of(info: inspect.Type) -> dict[str, Any]:
    """Return the defaults that an instance may leave to its class."""
    if not isinstance(info, inspect.DataclassType) or not (cls := layout_of(info).cls).__dictoffset__:
        return {}
    optional = (each for each in info.fields if each.default is not msgspec.NODEFAULT)
    return {each.name: each.default for each in optional if getattr(cls, each.name, None) is each.default}
