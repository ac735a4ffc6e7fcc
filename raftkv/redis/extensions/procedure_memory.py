"""What the procedures of one member share, and when it is freed. It is no part of the replicated state."""

from collections import defaultdict
from collections.abc import Hashable, Mapping
from math import inf
from random import Random
from typing import Any, NamedTuple

from raftkv.machine.query_memory import QueryMemory
from raftkv.redis.engine.catalog import Catalog

LocalKey = tuple[str, Hashable]
"""An extension, and a key of its `ClientHandle.local`."""


class Lifetime(NamedTuple):
    """When an item of `ProcedureMemory.local` ends, and how much memory it reserves.

    entry: the item also ends with this entry of the database's catalog.
    """

    ends_ms: int
    database: int
    entry: bytes | None
    size_bytes: int


class ProcedureMemory:
    """The data that procedures keep on this member.

    local: by extension. catalogs: by database, as they were last read.
    """

    def __init__(self, random: Random, budget: QueryMemory) -> None:
        self.budget = budget
        self.random = random
        self.local: defaultdict[str, dict[Any, Any]] = defaultdict(dict)
        self.catalogs: dict[int, Catalog] = {}
        self._lifetimes: dict[LocalKey, Lifetime] = {}
        self._next_end_ms = inf

    def set_lifetime(self, key: LocalKey, lifetime: Lifetime) -> None:
        self._forget(key)
        self._lifetimes[key] = lifetime
        self.budget.reserved_bytes += lifetime.size_bytes
        self._next_end_ms = min(self._next_end_ms, lifetime.ends_ms)

    def expire(self, now_ms: int) -> None:
        if now_ms <= self._next_end_ms:
            return
        for key, lifetime in list(self._lifetimes.items()):
            if lifetime.ends_ms < now_ms:
                self._delete(key)
        self._next_end_ms = min((each.ends_ms for each in self._lifetimes.values()), default=inf)

    def make_room(self) -> None:
        """Delete the largest item if the data need its memory."""
        if not self._lifetimes or not self.budget.is_overdrawn():
            return
        self.forget_deleted()
        sizes = {key: lifetime.size_bytes for key, lifetime in self._lifetimes.items()}
        if sum(sizes.values()) > self.budget.allowance_bytes:
            self._delete(max(sizes, key=sizes.__getitem__))

    def forget_deleted(self) -> None:
        """Drop the lifetimes of items that procedures have deleted themselves."""
        for extension, name in list(self._lifetimes):
            if name not in self.local[extension]:
                self._forget((extension, name))

    def bound_to_catalogs(self) -> dict[int, dict[LocalKey, Lifetime]]:
        """Return the items that end with a catalog entry, by database."""
        bound: dict[int, dict[LocalKey, Lifetime]] = {}
        for key, lifetime in self._lifetimes.items():
            if lifetime.entry is not None:
                bound.setdefault(lifetime.database, {})[key] = lifetime
        return bound

    def delete_orphans(self, items: Mapping[LocalKey, Lifetime], catalog: Catalog) -> None:
        """Delete the items whose catalog entry is gone. `catalog` was read after `items`. An item that was renewed
        meanwhile may belong to a newer catalog."""
        for key, lifetime in items.items():
            if self._lifetimes.get(key) is lifetime and lifetime.entry not in catalog.of(key[0]):
                self._delete(key)

    def _forget(self, key: LocalKey) -> None:
        if key in self._lifetimes:
            self.budget.reserved_bytes -= self._lifetimes.pop(key).size_bytes

    def _delete(self, key: LocalKey) -> None:
        extension, name = key
        self._forget(key)
        self.local[extension].pop(name, None)
