"""The types and commands that import and export know: the built-in ones, and those of the default extensions."""

from typing import Final

from raftkv.redis.extensions.defaults import default_extensions
from raftkv.redis.extensions.loading import file_registry
from raftkv.redis.registry import BUILT_IN

REGISTRY: Final = file_registry(BUILT_IN, default_extensions())
