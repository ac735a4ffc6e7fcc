"""The Redis machine's answers to the questions of `machine/inspection.py`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

from raftkv.machine.inspection import Inspection
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.handlers.functions import preparing_restore
from raftkv.redis.read_deadlines import ReadDeadlines
from raftkv.redis.scripting.growth import has_no_writes_flag


class KeyspaceInspection(Inspection):
    can_have_groups = True

    def __init__(self, keyspace: Callable[[], Keyspace], deadlines: ReadDeadlines | None) -> None:
        """`keyspace`: returns the present one. `deadlines`: None for a subclass, whose reads may use any key."""
        self._keyspace = keyspace
        self._deadlines = deadlines

    def last_deadline_ms(self, commands: list[list[bytes]], databases: Mapping[int, int], now_ms: int) -> int | None:
        if self._deadlines is None:
            return None
        return self._deadlines.last_ms(self._keyspace(), commands, databases, now_ms)

    def preparing_restore(self, argv: list[bytes], version: int) -> Iterator[list[bytes] | None]:
        return preparing_restore(self._keyspace().databases[0], argv, version)

    def has_no_writes_flag(self, argv: list[bytes]) -> bool:
        return has_no_writes_flag(self._keyspace(), argv)

    def list_keys(self, database: int) -> Iterator[bytes]:
        return self._keyspace().databases[database].key_names()

    def existing_keys(self, database: int, keys: Iterable[bytes]) -> list[bytes]:
        peek = self._keyspace().databases[database].peek_stored
        return [key for key in keys if peek(key) is not None]
