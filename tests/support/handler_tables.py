"""The handler tables of all machines with the built-in registry, for tests that replace or inspect a handler."""

from raftkv.redis.machine import _table
from raftkv.redis.registry import BUILT_IN
from raftkv.redis.wrappers import Use

WRITE_HANDLERS = _table(BUILT_IN, Use(is_entry=True))
SILENT_HANDLERS = _table(BUILT_IN, Use(is_entry=True, wants_replies=False))
READ_HANDLERS = _table(BUILT_IN, Use(is_entry=False))
