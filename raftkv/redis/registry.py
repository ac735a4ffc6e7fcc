"""The built-in data types and commands: the registry of a `RedisMachine` that is given no other.

The commands that belong to no data type are in raftkv/redis/handlers/, whose files are discovered automatically. Code
that has a machine uses `Keyspace.registry`. The names here are for tools that have none, and for tests.
"""

from typing import Final

from raftkv.commands.specs import specs_in
from raftkv.portable.interpreter import require_eager_imports
from raftkv.redis import handlers
from raftkv.redis.types.hash.record import HASH
from raftkv.redis.types.list.record import LIST
from raftkv.redis.types.registry import Registry
from raftkv.redis.types.set.record import SET
from raftkv.redis.types.stream.record import STREAM
from raftkv.redis.types.string.record import STRING
from raftkv.redis.types.zset.record import ZSET

require_eager_imports()

BUILT_IN: Final = Registry(specs_in(handlers), (STRING, LIST, SET, HASH, ZSET, STREAM))

SPECS: Final = BUILT_IN.specs

ONLY_HERE: Final = frozenset(spec.name for spec in SPECS if not spec.in_redis)
"""Commands that Redis does not have. Tests that compare with a redis-server leave them out."""

COMMANDS: Final = BUILT_IN.commands
"""Name, in lower and in upper case -> spec."""
