"""The range of the keys of a Map that begin with a prefix."""

import functools
from typing import Any, Final

from msgspec import inspect

_PREFIX_TYPES: Final[dict[type[inspect.Type], type]] = {
    inspect.StrType: str,
    inspect.BytesType: bytes,
    inspect.TupleType: tuple,
    inspect.VarTupleType: tuple,
    inspect.NamedTupleType: tuple,
}


class EndOfPrefix:
    """Sorts after all keys that begin with a prefix, and before all later ones."""

    def __init__(self, prefix: Any, key_type: Any, map_name: str) -> None:
        """Raises TypeError."""
        wanted = _prefix_type(key_type)
        if wanted is None:
            raise TypeError(f"only keys of type str, bytes or tuple have a prefix: use {map_name}.between()")
        if not isinstance(prefix, wanted):
            example = f", such as ({prefix!r},)" if wanted is tuple else ""
            raise TypeError(f"a prefix of the keys of {map_name} must be of type {wanted.__name__}{example}")
        self._prefix: Any = prefix

    def __gt__(self, key: Any) -> bool:
        return bool(key[: len(self._prefix)] <= self._prefix)

    def __lt__(self, key: Any) -> bool:
        return not self > key


@functools.cache
def _prefix_type(key_type: Any) -> type | None:
    return _PREFIX_TYPES.get(type(inspect.type_info(key_type)))
