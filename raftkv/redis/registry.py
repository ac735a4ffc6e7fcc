"""The table of all commands of the Redis machine.

Each file in raftkv/redis/commands/ has the handlers of some commands, each with its row as a decorator. All files are
found by themselves. CONTRIBUTING.md has the recipe for a new command.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from raftkv.commands.command import command_table
from raftkv.commands.rows import Row, rows_in
from raftkv.redis import commands

ROWS: Final = rows_in(commands)

ONLY_HERE: Final = frozenset(row.name for row in ROWS if not row.in_redis)
"""Commands that Redis does not have. Tests that compare with a redis-server leave them out."""

COMMANDS: Final[Mapping[bytes, Row]] = command_table(ROWS)
"""Name, in lower and in upper case -> row."""
