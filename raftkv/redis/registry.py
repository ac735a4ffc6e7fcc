"""The table of all commands of the Redis machine.

Each file in raftkv/redis/handlers/ has the handlers of some commands, each with its spec as a decorator. All files are
found by themselves. CONTRIBUTING.md has the recipe for a new command.
"""

from __future__ import annotations

from collections.abc import Mapping
from importlib import import_module
from typing import Final

from raftkv.commands.command import command_table
from raftkv.commands.specs import Spec, specs_in
from raftkv.redis import handlers

_FOLDERS: Final = [
    import_module(f"raftkv.redis.types.{name}") for name in ("string", "list", "set", "hash", "zset", "stream")
]

SPECS: Final = tuple(spec for folder in (handlers, *_FOLDERS) for spec in specs_in(folder))

ONLY_HERE: Final = frozenset(spec.name for spec in SPECS if not spec.in_redis)
"""Commands that Redis does not have. Tests that compare with a redis-server leave them out."""

COMMANDS: Final[Mapping[bytes, Spec]] = command_table(SPECS)
"""Name, in lower and in upper case -> spec."""
