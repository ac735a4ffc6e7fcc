"""Executes the internal command PUTBACK, which requeues what was popped for a client that is gone."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftkv.commands.replies import Error, Reply
from raftkv.redis.engine.database import Database

PURGED: Final = Error("ERR its queue was deleted or has expired meanwhile")


def put_back(db: Database, ticket: int, key: bytes, push: Callable[[], Reply]) -> Reply:
    """Call `push`, unless that would undo a purge. A queue that pops have emptied gets its TTL back.

    Without a record of the pop, the job returns, because most missing queues were only drained.
    """
    exists = db.fetch_stored(key) is not None
    delivery = db.keyspace.deliveries.pop(ticket)
    if delivery is not None and delivery.is_purged:
        return PURGED
    if exists or delivery is None or delivery.deadline_ms is None:
        return push()
    if delivery.deadline_ms <= db.keyspace.log_time_ms:
        return PURGED
    reply = push()
    if key in db.values:
        db.expire_at(key, delivery.deadline_ms)
    return reply
