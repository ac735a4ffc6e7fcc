"""Watched keys: how EXEC finds out whether a key has changed since WATCH. All members must come to the same answer.

WATCH goes through the log, as a command or in a guard (`redis/provisional_watches.py`).
It puts its keys into the table of their database, each with the *version* of its last
change. The version is a counter for changes of watched keys in all databases. It never goes back. The client's
connection remembers the version at the time of WATCH, its *stamp*, and sends the stamp with EXEC:

    version    7           8              8
               WATCH k     SET k          EXEC with stamp 7: k has changed at version 8

A key is unchanged if it is still in the table and its version is not above the stamp.

So keys that nobody watches cost nothing. If an entry is dropped, the transaction fails; it can never succeed by
mistake. An entry is dropped WATCH_MS after its last WATCH, and the oldest entries are dropped if there are too many. A
key that comes into the table again gets a new version, above all earlier stamps, because nobody noted its changes in
the meantime.

A transaction that writes also ends its watches (`leave`). So the table is soon empty again if clients behave well.
`watchers` counts the transactions that are still to come. The client's member releases all other watches in batches
(`frontend/parts/ended_watches.py`). Those of a member that has crashed end by time.
"""

from collections import OrderedDict
from typing import Final

import msgspec

from raftkv.machine.internal_commands import WATCHED_BYTES_MAX, WATCHED_KEYS_MAX

WATCH_MS: Final = 600_000
"""A transaction must come within this log time after its WATCH. This is enough for a person who types it."""

REUSE_MS: Final = 10_000
"""An entry of REWATCH lasts this much longer."""

ENDED_MAX: Final = 1000
"""One log entry drops at most this many entries whose time is over: less than a millisecond of work."""

_PINNED: Final = 1 << 40
"""More watchers than can ever leave."""


class WatchedKey(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """One watched key.

    since: the version when the key came into the table.
    changed: the version of its last change, or `since`.
    watchers: how many transactions are still to come.
    ends_ms: log time at which the entry ends.

    An object is never changed in place, because a snapshot may hold it.
    """

    since: int
    changed: int
    watchers: int
    ends_ms: int


WatchEntry = tuple[int, bytes, WatchedKey]
"""(database, key, its entry)"""

WatchTable = OrderedDict[bytes, WatchedKey]
"""Key -> its entry, in the order of the last WATCH. This is also the order of `ends_ms`, give or take REUSE_MS."""


class Watches:
    """The watched keys of all databases. `version` is that of the last change of a watched key."""

    def __init__(self, databases: int) -> None:
        self.version = 0
        self.tables: list[WatchTable] = [OrderedDict() for _ in range(databases)]
        self.count = 0
        self.size_bytes = 0

    def enter(self, table: WatchTable, key: bytes, now_ms: int) -> None:
        """Watch the key for one more transaction."""
        if key not in table:
            self.version += 1
        self._add_watcher(table, key, now_ms)

    def enter_together(self, keys: list[tuple[int, bytes]], now_ms: int) -> None:
        """Begin exactly one new version, and watch each (database, key) from there on."""
        self.version += 1
        for number, key in keys:
            self._add_watcher(self.tables[number], key, now_ms)

    def pin_all(self) -> None:
        """Let the present entries end only by time. A lost provisional watch was never counted, so its release would
        otherwise end the watch of another client."""
        for number, key, watch in self.entries():
            self.tables[number][key] = msgspec.structs.replace(watch, watchers=_PINNED)

    def _add_watcher(self, table: WatchTable, key: bytes, now_ms: int) -> None:
        ends_ms = now_ms + WATCH_MS
        before = table.get(key)
        if before is not None:
            table[key] = WatchedKey(before.since, before.changed, before.watchers + 1, ends_ms)
            table.move_to_end(key)
            return
        table[key] = WatchedKey(self.version, self.version, 1, ends_ms)
        self.count += 1
        self.size_bytes += len(key)
        while self.count > WATCHED_KEYS_MAX or self.size_bytes > WATCHED_BYTES_MAX:
            oldest = min(filter(None, self.tables), key=_first_end_ms)
            self._drop(oldest, next(iter(oldest)))

    def note_change(self, table: WatchTable, key: bytes) -> None:
        """Note that a key in the table has changed."""
        before = table[key]
        self.version += 1
        table[key] = WatchedKey(before.since, self.version, before.watchers, before.ends_ms)

    def leave(self, table: WatchTable, key: bytes, stamp: int) -> None:
        """End one watch that began at version `stamp`."""
        before = table.get(key)
        if before is None or before.since > stamp:  # the key came back into the table later, for other transactions
            return
        if before.watchers == 1:
            self._drop(table, key)
        else:
            table[key] = WatchedKey(before.since, before.changed, before.watchers - 1, before.ends_ms)

    def end(self, now_ms: int) -> None:
        """Drop entries whose time is over, ENDED_MAX at most."""
        budget = ENDED_MAX
        for table in self.tables:
            while table and budget and _first_end_ms(table) <= now_ms:
                self._drop(table, next(iter(table)))
                budget -= 1

    def drop(self, table: WatchTable, keys: list[bytes]) -> None:
        for key in keys:
            self._drop(table, key)

    def _drop(self, table: WatchTable, key: bytes) -> None:
        del table[key]
        self.count -= 1
        self.size_bytes -= len(key)

    def load(self, version: int, entries: list[WatchEntry]) -> None:
        """Restore the entries of a snapshot. Raises IndexError if a database does not exist."""
        self.version = version
        for number, key, watch in entries:
            self.tables[number][key] = watch
            self.count += 1
            self.size_bytes += len(key)

    def entries(self) -> list[WatchEntry]:
        """Return all entries, as `load` takes them."""
        return [(number, key, watch) for number, table in enumerate(self.tables) for key, watch in table.items()]


def _first_end_ms(table: WatchTable) -> int:
    return next(iter(table.values())).ends_ms
