"""Clients that wait until the machine can carry out their command, such as BLPOP on an empty list. This file has the
half of the member that they are connected to; `waiting_queue.py` has the leader's half.

The leader keeps all waiting clients of the cluster in one queue, in memory. When it puts a command into the log that
adds an element, the same entry names the clients that may get it (`Batch.waiters`). So an element reaches its client
with one commit, and a wait that leads to nothing costs no entry. Every member applies the entry, so the member with the
connection answers the client::

    member                                 leader
      │ <──────────── Greeting ────────────  │   "I lead. What do you want?"
      │ ─────────── WaitReport ───────────>  │   "These do."
      │                                      │   RPUSH arrives
      │ <──── entry: RPUSH + the client ───  │
      │ applies it, and answers the client   │

The queue is lost with its leader, and entries of a lost leader may still be committed. So reports follow the rules of
`greetings.py`. Otherwise an element could be lost, or a client served twice.

There is one more rule. When a client stops waiting, an entry on its way may still serve it. So the leader forgets the
client, and answers with the index of its newest entry. Once the member has applied this entry, it is certain whether
the client was served.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error
from raftkv.group.events import Event, WaitEnded, WaitLost
from raftkv.group.greetings import Greeted, Send
from raftkv.group.request import (
    NO_LEADER,
    OUTCOME_UNKNOWN,
    REMOVED,
    TIMED_OUT_UNKNOWN,
    refusal_to_wait,
    waiting_bytes,
)
from raftkv.group.system.versions import Check
from raftkv.machine.interface import Waiter
from raftkv.raft.node import Node
from raftkv.wire.peer import NewWaiter, WaitReport, WaitsForgotten

MEMBER_BYTES_MAX: Final = 64 * 1024 * 1024
"""The most that the waiting commands of one member may count together."""

REPORT_BYTES_MAX: Final = 64 * 1024
"""A report has no further clients once their commands count this much. So it fits into the smallest frame."""


class _Client(msgspec.Struct, eq=False, gc=False):
    """One waiting client.

    since_ms: when it began to wait.
    is_reported: whether any leader was told. Only then may an entry serve the client.
    """

    waiter: Waiter
    since_ms: int
    is_reported: bool = False


class WaitingClients:
    def __init__(
        self, node: Node, greeted: Greeted, send: Send, tell: Callable[[Event], None], version_check: Check
    ) -> None:
        """tell: is called with each event. version_check: finds commands that not all members know."""
        self._node = node
        self._greeted = greeted
        self._send = send
        self._tell = tell
        self._version_check = version_check
        self._clients: dict[int, _Client] = {}
        """Ticket -> client, oldest first. It has all clients whose fate is not certain yet."""

        self._leaving: dict[int, int] = {}
        """Ticket -> when this client stopped waiting. It may still be served."""

        self._size_bytes = 0
        self._begun: dict[int, _Client] = {}
        self._stopped: list[int] = []
        """News for the leader: clients that have begun to wait, and tickets of clients that have stopped."""

        self.has_news = False
        """Whether to call `report`."""

        self._leader_seen_ms = node.now_ms

    # ---- the clients

    def begin(self, waiter: Waiter) -> None:
        size_bytes = waiting_bytes(waiter.command)
        refusal = refusal_to_wait(size_bytes, self._size_bytes, MEMBER_BYTES_MAX)
        if refusal is not None:
            self._tell(WaitEnded(waiter.ticket, refusal))
            return
        self._size_bytes += size_bytes
        client = self._clients[waiter.ticket] = _Client(waiter, self._node.now_ms)
        self._begun[waiter.ticket] = client
        self.has_news = True

    def stop(self, ticket: int) -> None:
        client = self._clients.get(ticket)
        if client is None or ticket in self._leaving:
            return
        if not client.is_reported:
            self._end([ticket])
            return
        self._leaving[ticket] = self._node.now_ms
        self._stopped.append(ticket)
        self.has_news = True

    def on_served(self, tickets: Iterable[int]) -> None:
        """An entry has served these clients, of whatever member."""
        for ticket in tickets:
            self._forget(ticket)

    def _forget(self, ticket: int) -> bool:
        """Return whether the client was here."""
        client = self._clients.pop(ticket, None)
        if client is not None:
            self._size_bytes -= waiting_bytes(client.waiter.command)
            self._leaving.pop(ticket, None)
            self._begun.pop(ticket, None)
        return client is not None

    def _end(self, tickets: list[int], refusal: Error | None = None) -> None:
        """These clients were certainly not served."""
        for ticket in filter(self._forget, tickets):
            self._tell(WaitEnded(ticket, refusal))

    # ---- the leader

    def on_settled(self) -> None:
        """The clients that are still here were certainly not served."""
        self._end(list(self._leaving))
        self._begun, self._stopped, self.has_news = dict(self._clients), [], True

    def on_forgotten(self, message: WaitsForgotten) -> None:
        """The leader has forgotten clients that have stopped waiting."""
        greeting = self._greeted.greeting
        if (message.term, message.number) == (greeting.term, greeting.number):
            self._greeted.after(message.index, lambda: self._end(message.tickets))

    def report(self) -> None:
        """Tell the leader who has begun to wait, and who has stopped, as soon as its greeting is settled."""
        if not (self._greeted.is_settled and self._greeted.is_current):
            return
        begun, stopped = self._begun.values(), self._stopped
        self._begun, self._stopped, self.has_news = {}, [], False
        now_ms, greeting, leader_id = self._node.now_ms, self._greeted.greeting, self._greeted.leader_id
        part: list[NewWaiter] = []
        size_bytes = 0
        for client in begun:
            refusal = self._version_check(Kind.WRITE, client.waiter.command)
            if refusal is not None:
                self._end([client.waiter.ticket], refusal)
                continue
            client.is_reported = True
            size_bytes += waiting_bytes(client.waiter.command)
            if part and size_bytes > REPORT_BYTES_MAX:
                self._send(leader_id, WaitReport(greeting.term, greeting.number, part, []))
                part, size_bytes = [], waiting_bytes(client.waiter.command)
            part.append(NewWaiter(now_ms - client.since_ms, *msgspec.structs.astuple(client.waiter)))
        if part or stopped:
            self._send(leader_id, WaitReport(greeting.term, greeting.number, part, stopped))

    # ---- clients whose fate is not known

    def on_state_replaced(self) -> None:
        """A snapshot has taken the place of entries. Any of them may have served a client that was reported."""
        self._lose([ticket for ticket, client in self._clients.items() if client.is_reported], OUTCOME_UNKNOWN)

    def _lose(self, tickets: list[int], error: Error) -> None:
        for ticket in filter(self._forget, tickets):
            self._tell(WaitLost(ticket, error))

    def give_up(self, stopped_before_ms: int, leaderless_since_ms: int) -> None:
        """Give up clients that have stopped before `stopped_before_ms`. Give up all clients if no leader was known
        since `leaderless_since_ms`."""
        if self._node.leader_id is not None:
            self._leader_seen_ms = self._node.now_ms
        if not self._clients:
            return
        self._lose(
            [each for each, since_ms in self._leaving.items() if since_ms < stopped_before_ms], TIMED_OUT_UNKNOWN
        )
        if self._leader_seen_ms < leaderless_since_ms or self._node.is_removed:
            self._lose([ticket for ticket, each in self._clients.items() if each.is_reported], OUTCOME_UNKNOWN)
            self._end(list(self._clients), REMOVED if self._node.is_removed else NO_LEADER)
