"""CLUSTER COUNTKEYSINSLOT and GETKEYSINSLOT: the keys of a slot, from this member's memory.

Redis keeps an index by slot, which every write pays for. Here the keys are looked for when somebody asks, which is
rare. A walk over all keys takes one slice of some milliseconds in each tick, and a member does one walk at a time. So
nobody is delayed by more than a slice. A million keys take about a second and a half.

The walk covers the keys that existed when it began, and leaves out those that are gone when it reaches them. Writing
the list of keys is one pause of about 20 ms for a million. The index of SCAN needs no list, but its first user would
wait thirty times as long for the index to be made.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from raftkv.clients.member import MUST_NOT_WAIT, ClientState
from raftkv.clients.no_reply import NO_REPLY, NoReply
from raftkv.commands.keys import SLOTS, hash_slot
from raftkv.commands.replies import Error, Reply
from raftkv.redis.commands.arguments import integer
from raftkv.redis.engine.database import Database
from raftkv.redis.machine import RedisMachine

SLICE_KEYS: Final = 8192
"""About three milliseconds."""

INVALID_SLOT: Final = Error("ERR Invalid slot")
INVALID_SLOT_OR_COUNT: Final = Error("ERR Invalid slot or number of keys")


def count_keys_in_slot(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    slot = integer(argv[2])
    if not 0 <= slot < SLOTS:
        return INVALID_SLOT
    walk = KeyWalk(client, slot, None)
    return walk.begin(lambda: len(walk.found))


def get_keys_in_slot(client: ClientState, argv: list[bytes]) -> Reply | NoReply:
    slot, count = integer(argv[2]), integer(argv[3])
    if not 0 <= slot < SLOTS or count < 0:
        return INVALID_SLOT_OR_COUNT
    walk = KeyWalk(client, slot, count)
    return walk.begin(lambda: list(walk.found))


class KeyWalk:
    """Looks for the keys of `slot`, at most `limit` of them. None: all."""

    def __init__(self, client: ClientState, slot: int, limit: int | None) -> None:
        self.client = client
        self.found: list[bytes] = []
        self._slot = slot
        self._limit = limit
        self._left: list[bytes] = []

    def begin(self, answer: Callable[[], Reply]) -> Reply | NoReply:
        """Reply with `answer()` when the walk is over. Return the result from a handler."""
        reply = self.client.answer_when(lambda: answer() if self._go_on() else NO_REPLY)
        if reply is MUST_NOT_WAIT and self.client.server.key_walker is self.client:
            # Nobody continues this walk, and the next one would wait until the client is gone.
            self.client.server.key_walker = None
        return reply

    def _go_on(self) -> bool:
        """Look through one slice. Returns whether it was the last."""
        server = self.client.server
        if not isinstance(server.replica.machine, RedisMachine):
            return True
        database = server.replica.machine.keyspace.databases[0]  # the only one of a Redis Cluster
        if server.key_walker is not self.client:
            if server.key_walker is not None and not server.key_walker.closed:
                return False
            server.key_walker = self.client
            self._left = list(database.values)
        # The walk goes from the end to the beginning, so that the list is freed in slices, too.
        self._look_at(database, self._left[-SLICE_KEYS:])
        del self._left[-SLICE_KEYS:]
        is_over = not self._left or len(self.found) == self._limit
        if is_over:
            server.key_walker = None
        return is_over

    def _look_at(self, database: Database, keys: list[bytes]) -> None:
        slot = self._slot
        for key in keys:
            if hash_slot(key) == slot and database.peek_stored(key) is not None:
                if len(self.found) == self._limit:
                    return
                self.found.append(key)
