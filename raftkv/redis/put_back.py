"""Executes the internal command PUTBACK, which requeues what was popped for a client that is gone.

If BLPOP has popped a job for a client that has disconnected, the job would be lost. But returning the job must not undo
a DEL or the expiry of its queue, so pops leave records (`engine/deliveries.py`).
"""

from collections.abc import Callable
from typing import Any, Final

from raftkv.commands.replies import Error, Reply
from raftkv.redis.engine.database import Database
from raftkv.redis.engine.deliveries import KEY_BYTES_MAX, Delivery, job_ticket, queue_ticket
from raftkv.redis.engine.values import type_name
from raftkv.redis.engine.versions import ALL_POPS_SINCE
from raftkv.redis.types.list.value import List

PURGED: Final = Error("ERR its queue was deleted or has expired meanwhile")

JOBS_MAX: Final = 1000
"""A pop of more jobs gives them no records of their own. The purge of their queue is forgotten instead."""


def note_pop(db: Database, key: bytes, count: int, *, from_start: bool) -> None:
    """Record that up to `count` jobs of a list or a sorted set are about to be popped, without a ticket."""
    if db.keyspace.is_before(ALL_POPS_SINCE) or len(key) > KEY_BYTES_MAX:
        return
    deliveries, ticket, deadline_ms = db.keyspace.deliveries, queue_ticket(db.number, key), db.expires.get(key)
    shared = deliveries.get(ticket)
    if shared is None or not shared.is_purged or (jobs := _next_jobs(db, key, count, from_start)) is None:
        deliveries.renew(ticket, db.number, key, deadline_ms)
    else:
        for job in jobs:
            deliveries.renew(job_ticket(ticket, job), db.number, key, deadline_ms)


def _next_jobs(db: Database, key: bytes, count: int, from_start: bool) -> list[bytes] | None:
    """Return the elements that a pop of `count` would take, or None if they are more than JOBS_MAX."""
    queue: Any = db.peek_stored(key)
    if queue is None:
        return []
    count = min(count, len(queue))
    if count > JOBS_MAX:
        return None
    first = 0 if from_start else len(queue) - count
    if type_name(queue) == List.type_name:
        return list(queue.elements.range(first, first + count))
    return [member for _, member in queue.pairs(first, first + count)]


def _record_of(db: Database, ticket: int, key: bytes, job: bytes) -> Delivery | None:
    deliveries = db.keyspace.deliveries
    if db.keyspace.is_before(ALL_POPS_SINCE):
        return deliveries.pop(ticket)
    own = deliveries.get(ticket)  # it stays, because many jobs return in several commands
    if own is not None or len(key) > KEY_BYTES_MAX:
        return own
    queue = queue_ticket(db.number, key)
    shared = deliveries.get(queue)
    if shared is not None and not shared.is_purged:
        return shared
    return deliveries.get(job_ticket(queue, job)) or shared


def put_back(db: Database, ticket: int, command: list[bytes], push: Callable[[], Reply]) -> Reply:
    """Call `push`, which executes `command`, unless that would undo a purge. A queue that pops have emptied gets its
    TTL back.

    Without a record of the pop, the job returns, because most missing queues were only drained.
    """
    key = command[1]
    exists = db.fetch_stored(key) is not None
    delivery = _record_of(db, ticket, key, command[-1])
    if delivery is not None and delivery.is_purged:
        return PURGED
    if exists or delivery is None or delivery.deadline_ms is None:
        return push()
    if db.keyspace.has_reached(delivery.deadline_ms):
        return PURGED
    reply = push()
    if key in db.values:
        db.expire_at(key, delivery.deadline_ms)
    return reply
