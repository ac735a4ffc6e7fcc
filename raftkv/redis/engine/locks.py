"""Keys that a transaction across groups has locked (`sharding/transactions/`). Only sharded databases have any."""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import msgspec

from raftkv.commands.slots import DatabaseOwner


class KeySet(msgspec.Struct, array_like=True):
    """Some keys of a database, and all keys of some slots (`DatabaseOwner.slot_of`)."""

    database: int
    keys: list[bytes] = []
    slots: list[int] = []


EVERYTHING: Final = KeySet(-1)
"""All keys of all databases. A flush locks this."""

_WITHOUT_PREFIXES: Final = DatabaseOwner(1, 0)


def union(parts: Sequence[KeySet]) -> KeySet:
    """There is at least one part, and all have the same database."""
    joined = KeySet(parts[0].database)
    for each in parts:
        if each.database == EVERYTHING.database:
            return EVERYTHING
        joined.keys += each.keys
        joined.slots += each.slots
    return joined


class _OfDatabase:
    __slots__ = ("keys", "owner", "slots", "slots_of_keys")

    def __init__(self) -> None:
        self.keys: set[bytes] = set()
        self.slots: set[int] = set()
        self.slots_of_keys: set[int] = set()
        self.owner: DatabaseOwner | None = None
        """By which `slots_of_keys` was computed. None: nobody has asked for them."""


class Locks:
    """A union of key sets. It is false while it has none."""

    __slots__ = ("_databases", "has_everything")

    def __init__(self, locked: Iterable[KeySet] = ()) -> None:
        self._databases: dict[int, _OfDatabase] = {}
        self.has_everything = False
        for each in locked:
            self.add(each)

    def __bool__(self) -> bool:
        return self.has_everything or bool(self._databases)

    def __contains__(self, database: int) -> bool:
        return database in self._databases

    def add(self, locked: KeySet) -> None:
        if not locked.keys and not locked.slots:
            self.has_everything = self.has_everything or locked == EVERYTHING
            return
        own = self._databases.get(locked.database) or self._databases.setdefault(locked.database, _OfDatabase())
        own.keys.update(locked.keys)
        own.slots.update(locked.slots)
        if own.owner is not None:
            own.slots_of_keys.update(map(own.owner.slot_of, locked.keys))

    def remove(self, locked: KeySet) -> None:
        """Unlock a set of keys, which must overlap no other locked set."""
        if locked == EVERYTHING:
            self.has_everything = False
        elif (own := self._databases.get(locked.database)) is not None:
            own.keys.difference_update(locked.keys)
            own.slots.difference_update(locked.slots)
            own.owner = None
            if not own.keys and not own.slots:
                del self._databases[locked.database]

    def of(self, database: int) -> KeySet:
        """Return what is locked in a database, in no fixed order."""
        own = self._databases.get(database)
        return KeySet(database) if own is None else KeySet(database, [*own.keys], [*own.slots])

    def overlap(self, used: KeySet, sharded: Mapping[int, DatabaseOwner]) -> bool:
        """Whether any of the `used` keys or slots is locked. `sharded`: see `Keyspace`."""
        if self.has_everything or used.database == EVERYTHING.database:
            return bool(self)
        own = self._databases.get(used.database)
        if own is None:
            return False
        if not own.keys.isdisjoint(used.keys):
            return True
        owner = sharded.get(used.database, _WITHOUT_PREFIXES)
        if own.slots and not own.slots.isdisjoint(map(owner.slot_of, used.keys)):
            return True
        if not used.slots:
            return False
        if own.owner is not owner:
            own.owner, own.slots_of_keys = owner, {*map(owner.slot_of, own.keys)}
        return not (own.slots.isdisjoint(used.slots) and own.slots_of_keys.isdisjoint(used.slots))
