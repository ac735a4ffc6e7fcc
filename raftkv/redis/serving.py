"""Serve waiting clients while an entry is executed.

The leader names in the entry who waits for its keys (`Context.waiters`). Every member serves these clients at exactly
the same points, which are those of Redis:

- Before the first command: all clients that can be served at once.
- After each command. A transaction or a script counts as one command. Keys that have got a new value are *ready*
  (`Keyspace.ready`). They are looked at in the order in which they became ready, and the clients of each key in the
  order in which they began to wait. BLMOVE may make another key ready, which is then looked at, too.

Clients that find nothing go on waiting. Each client is served once, so the work is limited by the number of clients in
the entry.
"""

from collections import deque
from functools import partial
from heapq import heapify, heappop, heapreplace

from raftkv.commands.keys import slots_of_keys
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Reply
from raftkv.machine.envelope import decode_envelope
from raftkv.machine.interface import Context, Waiter
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.engine.deliveries import Delivery
from raftkv.redis.engine.locks import KeySet
from raftkv.redis.engine.values import is_same
from raftkv.redis.engine.versions import CROSS_SLOT_SINCE, OLDEST_FIRST_SINCE, PUT_BACK_SINCE
from raftkv.redis.handlers.blocking import Wait, wait_of
from raftkv.redis.notifications import publishing_events

_Queue = deque[tuple[int, Waiter, Wait]]
"""(turn, client, what it waits for). Among the queues of one key, the client with the lowest turn is served first."""


class Serving:
    """The waiting clients of one entry. Call `begin` before the first command, `serve_ready` after each command while
    `Keyspace.ready` has keys, and `end` after the last one."""

    def __init__(self, keyspace: Keyspace, context: Context) -> None:
        self._keyspace = keyspace
        self._context = context
        self._served = {ticket for ticket, _ in context.served}  # by an earlier part of the same entry
        self._queues: dict[tuple[int, bytes], dict[bytes, _Queue]] = {}
        """(database, key) -> the clients that wait for this key, in their order. Each kind of wait (`Wait.kind`) has
        its own queue."""

    def begin(self) -> None:
        databases = self._keyspace.databases
        waiting: list[tuple[Waiter, Wait]] = []
        # In older entries, all clients of a queue share one turn. So the queues are served one after another.
        is_queue_by_queue = self._keyspace.is_before(OLDEST_FIRST_SINCE)
        for turn, waiter in enumerate(self._context.waiters):
            wait = wait_of(waiter.command)
            if wait is None or waiter.ticket in self._served or not 0 <= waiter.database < len(databases):
                continue
            if is_locked(self._keyspace, waiter):
                continue
            waiting.append((waiter, wait))
            for key in dict.fromkeys(wait.keys):
                databases[waiter.database].begin_to_await(key, each_change=wait.needs_growth)
                queue = self._queues.setdefault((waiter.database, key), {}).setdefault(wait.kind, deque())
                queue.append((queue[0][0] if queue and is_queue_by_queue else turn, waiter, wait))
        for waiter, wait in waiting:
            found = first_ready_key(self._keyspace, waiter.database, wait)
            if found is not None and waiter.ticket not in self._served:
                self._serve(waiter, wait, found)
                self.serve_ready()

    def serve_ready(self) -> None:
        """Serve the clients that wait for keys that have become ready."""
        ready = self._keyspace.ready
        while ready:
            (number, key), _ = ready.popitem(last=False)
            self._serve_key(number, key)

    def _serve_key(self, number: int, key: bytes) -> None:
        database = self._keyspace.databases[number]
        value = database.fetch_stored(key)
        turns = [(queue[0][0], queue) for queue in self._queues.get((number, key), {}).values() if queue]
        heapify(turns)
        while turns and is_same(database.values.get(key), value):  # the last element takes the key with it
            queue = turns[0][1]
            _, waiter, wait = queue[0]
            if waiter.ticket not in self._served:
                if not wait.is_ready(database, key):  # so there is nothing for the others in this queue either
                    heappop(turns)
                    continue
                self._serve(waiter, wait, key)
            queue.popleft()
            if queue:
                heapreplace(turns, (queue[0][0], queue))
            else:
                heappop(turns)

    def _serve(self, waiter: Waiter, wait: Wait, key: bytes) -> None:
        self._served.add(waiter.ticket)
        if self._keyspace.observers is not None:
            self._keyspace.observers.on_command(waiter.database, waiter.command)
        if wait.gives_back and not self._keyspace.is_before(PUT_BACK_SINCE):
            deadline_ms = self._keyspace.databases[waiter.database].expires.get(key)
            self._keyspace.deliveries.add(Delivery(waiter.ticket, waiter.database, key, deadline_ms))
        self._context.serve(waiter.ticket, self._reply(waiter, wait, key))

    def _reply(self, waiter: Waiter, wait: Wait, key: bytes) -> Reply:
        try:
            take = partial(wait.take, self._keyspace.databases[waiter.database], key)
            return publishing_events(self._keyspace, waiter.command, take)
        except Refused as refused:  # for example BLMOVE, whose target is no list
            return refused.reply
        except Exception as error:
            return self._context.contain(waiter.command, error)

    def end(self) -> None:
        self._keyspace.ready.clear()
        for database in self._keyspace.databases:
            database.await_nothing()


def is_locked(keyspace: Keyspace, waiter: Waiter) -> bool:
    """Whether a transaction across groups has locked a key that this client may use."""
    if not keyspace.locks or waiter.database not in keyspace.sharded or decode_envelope(waiter.command).is_probe:
        return False
    keys = keyspace.registry.keys.named_keys(waiter.command)
    slots = [*slots_of_keys(keys)] if keyspace.is_before(CROSS_SLOT_SINCE) else []
    return keyspace.is_locked(KeySet(waiter.database, keys, slots))


def first_ready_key(keyspace: Keyspace, number: int, wait: Wait) -> bytes | None:
    """Return the first key that has what a client wants. None: there is no such key now."""
    if not 0 <= number < len(keyspace.databases):
        return None
    database = keyspace.databases[number]
    return next((key for key in wait.keys if wait.is_ready(database, key)), None)
