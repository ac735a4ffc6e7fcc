"""The Redis machine's answers to the questions of `machine/inspection.py`."""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

from raftkv.machine.inspection import Inspection, KeySize
from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.sizes import block_bytes
from raftkv.redis.engine.tables import HashTable
from raftkv.redis.engine.values import type_name
from raftkv.redis.handlers.functions import preparing_restore
from raftkv.redis.read_deadlines import ReadDeadlines
from raftkv.redis.rewinding import KeyspaceUndoing
from raftkv.redis.scripting.growth import has_no_writes_flag

PAGE_KEYS: Final = 256
SAMPLED_MEMBERS: Final = 5
"""The size of a collection is estimated from this many members, as in MEMORY USAGE."""


class KeyspaceInspection(Inspection, KeyspaceUndoing):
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

    def key_sizes(self) -> Iterator[list[KeySize]]:
        for number in range(len(self._keyspace().databases)):
            for keys in self._pages(number):
                yield _sizes_of(self._keyspace().databases[number], keys)

    def _pages(self, number: int) -> Iterator[list[bytes]]:
        """A table is read by cursor, because a frozen view would keep every overwritten value until the scan ends."""
        cursor = 0
        while type(values := self._keyspace().databases[number].values) is HashTable:
            cursor, keys = values.page(cursor, PAGE_KEYS)
            yield keys
            if not cursor:
                return
        keys = list(values)
        for start in range(0, len(keys), PAGE_KEYS):
            yield keys[start : start + PAGE_KEYS]


def _sizes_of(db: Database, keys: list[bytes]) -> list[KeySize]:
    sizes = []
    for key in keys:
        value = db.values.get(key)
        if value is not None:
            value_bytes = block_bytes(value) if isinstance(value, bytes) else value.size_bytes(SAMPLED_MEMBERS)
            sizes.append((db.number, key, type_name(value), len(key) + value_bytes))
    return sizes
