"""Imports the extensions that are on by default."""

import pkgutil
from functools import cache

from raftkv.extensions import DEFAULTS
from raftkv.redis.extensions.extension import Extension


@cache
def default_extensions() -> tuple[Extension, ...]:
    return tuple(map(pkgutil.resolve_name, DEFAULTS))
