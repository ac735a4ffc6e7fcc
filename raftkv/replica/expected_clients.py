"""Which clients a batch waits for in a closed loop (`pace.py`), and for how long.

A client that has got a reply is *absent* until its next request. Clients are only counted, because they may come back
on another connection of a pool, or through another member. A batch is complete when none of its clients is absent.

A client may also *switch* from reads to writes, or back. This is recognized by its connection, so that unrelated
readers and writers never wait for each other. Its old batch stops expecting it, and its new batch also waits for the
clients that were answered with it, which may switch as well.

An entry costs several read rounds. So while each round turns several readers into writers, the writers wait for the
next round, until they outnumber the readers. Reads never wait for an entry in flight.
"""

from collections.abc import Iterable, Sequence
from typing import Final

from raftkv.replica.pace import Pace

WAIT_MS_MAX: Final = 4
FORWARDED_WAIT_MS_MAX: Final = 1
"""The longest wait after unexpected requests of followers. It is short, because `Pace` may keep waiting for their
clients even if they arrive at random."""

LARGE_BATCH_CLIENTS: Final = 16
"""After a batch with this many clients the leader is busy, and FORWARDED_WAIT_MS_MAX would cost it CPU time."""


class ExpectedClients:
    def __init__(self, pace: Pace, *, waits_for_rounds: bool = False) -> None:
        self.other: ExpectedClients | None = None
        """The tracker of the other kind of batch. A client that switches between reads and writes moves there."""

        self.absent = 0
        self._pace = pace
        self._waits_for_rounds = waits_for_rounds
        self._connections: set[int] = set()
        """The `id` of each connection that was answered with the absent clients."""

        self._returned = 0
        self._departed = 0
        """How many clients have come here, and how many have switched to `other`, since the last answers."""

        self._unexpected = 0
        self._switched = 0
        """How many clients have come although nobody was absent, and how many of this batch come from `other`."""

        self._wait_ms = WAIT_MS_MAX
        self._due_ms = 0
        self._is_overdue = False

    @property
    def is_complete(self) -> bool:
        """Whether the batch should wait no longer."""
        if not (self.absent or self._switched) or self._is_overdue or not self._pace.waits:
            return True
        return not (self._misses_clients or self._awaits_round)

    @property
    def _misses_clients(self) -> bool:
        return bool(self.absent or (self._switched and self.other and self.other.absent))

    @property
    def _awaits_round(self) -> bool:
        reads = self.other
        if reads is None or not self._waits_for_rounds:
            return False
        return reads._departed > 1 and 0 < self._switched <= reads._returned

    def on_arrived(self, clients: int, connections: Sequence[object]) -> None:
        """A request of these clients has joined the batch."""
        self._returned += clients
        other = self.other
        if other is not None and other.absent and (switched := other._release(connections)):
            self._switched += switched
            clients -= switched
        if clients > self.absent:
            self._unexpected += clients - self.absent
            self.absent = 0
        else:
            self.absent -= clients

    def _release(self, connections: Sequence[object]) -> int:
        """Stop expecting these connections. Returns how many were expected."""
        found = self._connections.intersection(map(id, connections))
        self._connections -= found
        count = min(len(found), self.absent)
        self.absent -= count
        self._departed += count
        return count

    def on_taken(self, clients: int) -> None:
        """The batch goes, with or without its absent clients."""
        if self._is_overdue and self.absent:
            self._pace.was_in_vain = True
            self.absent = 0
        if self._waits_for_rounds and self._switched and self.other is not None:
            self.other._pace.probe_with(self._pace)
        if clients == 1:  # a lone client that has paused is no sign of random arrivals
            self._unexpected = 0
        self._switched = self._due_ms = 0
        self._is_overdue = False

    def on_answered(self, clients: int, connections: Iterable[object], *, is_forwarded: bool) -> None:
        if not (self.absent and self._pace.counts_clients):
            self.absent = 0
            self._connections.clear()
        self.absent += clients
        self._connections.update(map(id, connections))
        self._pace.on_answered(clients, self._unexpected, is_forwarded=is_forwarded)
        waits_briefly = is_forwarded and self._unexpected and clients < LARGE_BATCH_CLIENTS
        self._wait_ms = FORWARDED_WAIT_MS_MAX if waits_briefly else WAIT_MS_MAX
        self._returned = self._departed = self._unexpected = self._due_ms = 0
        self._is_overdue = False

    def on_clock(self, now_ms: int, clients: int) -> None:
        """The wait counts from the first call after the answers, which leaves out the time for sending them."""
        if not (clients or self.absent):
            self._due_ms = 0
        elif not self._due_ms:
            self._due_ms = now_ms + self._wait_ms
        elif now_ms >= self._due_ms:
            self._stop_waiting(clients)

    def on_quiet(self, clients: int) -> None:
        if clients and self._misses_clients:
            self._pace.was_in_vain = True
        self._stop_waiting(clients)

    def _stop_waiting(self, clients: int) -> None:
        if clients:
            self._is_overdue = True
        else:
            self.absent = 0
