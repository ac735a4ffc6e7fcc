"""The internal read LASTCHANGE, by which a read across groups is of one moment without an entry in any log.

The client's member reads in all groups, and each tells an entry after which none of the keys has changed. When all have
answered, it asks for this entry again. If none is later, all keys had their values between the two rounds.

A member knows such an entry only for keys that it was asked about lately (`Database.unchanged_since`). For others, it
tells the last one that it has applied. So a failover, or forgetting, only makes the reader try again.
"""

from itertools import repeat
from typing import Final

from raftkv.redis.engine.database import Database, Keyspace
from raftkv.redis.engine.locks import KeySet

KEYS_MAX: Final = 100_000
"""With more keys than this, a database forgets them all before the next first round."""

KEPT_MS: Final = 2000
"""It does so, too, when nobody has asked for so long. Until then, each write has to look at these keys."""


def last_change(db: Database, keys: list[bytes], *, is_first_round: bool) -> int | None:
    """Return an entry after which none of the keys has changed. None: a key is locked, so it may have changed in the
    eyes of other groups."""
    keyspace = db.keyspace
    if keyspace.write_locks.overlap(KeySet(db.number, keys), keyspace.sharded):
        return None
    if is_first_round and len(db.unchanged_since) > KEYS_MAX:
        db.forget_unchanged()
    db.has_observers, keyspace.asked_ms = True, keyspace.clock_ms
    return max(map(db.unchanged_since.setdefault, keys, repeat(keyspace.read_index)), default=0)


def forget_old(keyspace: Keyspace) -> None:
    if keyspace.asked_ms and keyspace.clock_ms - keyspace.asked_ms > KEPT_MS:
        keyspace.asked_ms = 0
        for database in keyspace.databases:
            database.forget_unchanged()
