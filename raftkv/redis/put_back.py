"""Executes the internal command PUTBACK, which requeues what was popped for a client that is gone."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftkv.commands.replies import Error, Reply
from raftkv.redis.engine.database import Database

PURGED: Final = Error("ERR its queue was deleted or has expired meanwhile")
MAYBE_PURGED: Final = Error("ERR its queue does not exist, and may have been deleted meanwhile")


def put_back(db: Database, ticket: int, key: bytes, push: Callable[[], Reply]) -> Reply:
    """Call `push`, unless that would undo a purge. A queue that pops have emptied gets its TTL back."""
    exists = db.fetch_stored(key) is not None
    delivery = db.keyspace.deliveries.pop(ticket)
    if delivery is not None and delivery.is_purged:
        return PURGED
    if exists:
        return push()
    if delivery is None:
        return MAYBE_PURGED
    if delivery.deadline_ms is None:
        return push()
    if delivery.deadline_ms <= db.keyspace.log_time_ms:
        return PURGED
    reply = push()
    if key in db.values:
        db.expire_at(key, delivery.deadline_ms)
    return reply
