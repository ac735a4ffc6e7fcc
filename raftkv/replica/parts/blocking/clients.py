"""Clients that wait until the machine can execute their command, such as BLPOP on an empty list. This file has the
half of the member that they are connected to; `queue.py` has the leader's half.

The leader keeps all waiting clients of the cluster in one queue, in memory. When it puts a command into the log that
adds an element, the same entry names the clients that may get it (`Batch.waiters`). So an element reaches its client
with one commit, and a wait that leads to nothing costs no entry. Every member applies the entry, so the member with the
connection answers the client::

    member                                 leader
      │ <────────── LeaderSync ────────────  │   "I lead. What do you want?"
      │ ─────────── WaitReport ───────────>  │   "These do."
      │                                      │   RPUSH arrives
      │ <──── entry: RPUSH + the client ───  │
      │ applies it, and answers the client   │

The queue is lost with its leader, and entries of a lost leader may still be committed. So reports follow the rules of
`forwarding/leader_sync.py`. Otherwise an element could be lost, or a client served twice.

There is one more rule. When a client stops waiting, an entry on its way may still serve it. So the leader forgets the
client, and answers with the index of the newest entry that names a client of this member. Once the member has applied
this entry, it is certain whether the client was served. So even a member that gets no entries can end a wait.

The leader also forgets a new client whose key has the wrong type, which a member cannot see if it is behind or in
another group. The member confirms the error with a linearizable read, because that leader may be deposed.
"""

from collections import OrderedDict, deque
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.failures import DIVERGED, NO_LEADER, OUTCOME_UNKNOWN, REMOVED, TIMED_OUT_UNKNOWN, Failure
from raftkv.commands.replies import Error, Reply
from raftkv.errors import Fatal
from raftkv.machine.interface import Waiter, waiting_of
from raftkv.machine.return_values import internal_error
from raftkv.replica.events import ClientServed, WaitEnded, WaitLost
from raftkv.replica.forwarding.leader_sync import KnownLeader, LeaderSyncReceiver
from raftkv.replica.part import Applied, Handlers, Part, ReplicaContext, Tick
from raftkv.replica.request import INTERNAL, ErrorResponder, Request, Submit, refusal_to_wait, waiting_bytes
from raftkv.wire.peer import NewWaiter, WaitReport, WaitsForgotten

MEMBER_BYTES_MAX: Final = 64 * 1024 * 1024
"""The most that the waiting commands of one member may count together."""

REPORT_BYTES_MAX: Final = 64 * 1024
"""A report has no further clients once their commands count this much. So it fits into the smallest frame."""

TURN_BYTES_MAX: Final = 512 * 1024
"""One turn tells of no further clients once their commands count this much. That is 2,000 keys, or 10 ms of the
leader's time."""


WaitEvent = ClientServed | WaitEnded | WaitLost


class _Client(msgspec.Struct, eq=False, gc=False):
    """One waiting client.

    command: as it was given to `begin`.
    since_ms: when it began to wait.
    size_bytes: its `waiting_bytes`.
    is_reported: whether any leader was told, and has not sent it back. Only then may an entry serve the client.
    is_checked: whether a read is in flight that confirms the error of a wrong type.
    """

    waiter: Waiter
    command: list[bytes]
    since_ms: int
    size_bytes: int
    is_reported: bool = False
    is_checked: bool = False


class WaitingClients(Part):
    def __init__(
        self, replica_context: ReplicaContext, leader: KnownLeader, sync_receiver: LeaderSyncReceiver, submit: Submit
    ) -> None:
        super().__init__(replica_context)
        self._submit = submit
        sync_receiver.settling.append(self._on_settled)
        self._node = replica_context.node
        self._leader = leader
        self._sync_receiver = sync_receiver
        self._clients: dict[int, _Client] = {}
        """Ticket -> client, oldest first. It has all clients whose fate is not certain yet."""

        self._leaving: dict[int, int] = {}
        """Ticket -> when this client stopped waiting. It may still be served."""

        self._size_bytes = 0
        self._begun: OrderedDict[int, _Client] = OrderedDict()
        self._stopped: deque[int] = deque()
        """News for the leader: clients that have begun to wait, and tickets of clients that have stopped."""

        self._leader_seen_ms = replica_context.node.now_ms
        self.listeners: dict[int, Callable[[WaitEvent], None]] = {}
        """Ticket -> who gets its event instead of the front end. Such a client ends when its keys move."""

    @property
    def tickets(self) -> Collection[int]:
        """Those of all clients whose fate is not certain yet."""
        return self._clients.keys()

    # ---- the clients

    def begin(self, ticket: int, database: int, command: list[bytes]) -> None:
        """A client of this member begins to wait until the machine can execute `command`.

        ticket: names the client in the whole cluster, and is never used again.
        command: may be a RAFT.ONCE. The reply is then kept, and a repeated command gets the same reply.

        Exactly one event tells what has become of the client: `ClientServed`, `WaitEnded` or `WaitLost`.
        """
        replica_context = self.replica_context
        self.wake()
        # A member that has just started does not know yet which version is in force. It looks again before it tells the
        # leader.
        refusal = (
            DIVERGED
            if replica_context.is_outvoted
            else replica_context.admission.refusal_of(command, by_version=self._may_report)
        )
        if refusal is None:
            waiter = replica_context.state.system_machine.waiter(ticket, database, command)
            size_bytes = waiting_bytes(waiter.command)
            refusal = self._fault(waiter.command) or refusal_to_wait(size_bytes, self._size_bytes, MEMBER_BYTES_MAX)
        if refusal is None:
            self._size_bytes += size_bytes
            self._begun[ticket] = self._clients[ticket] = _Client(waiter, command, self._node.now_ms, size_bytes)
        else:
            self._tell(WaitEnded(ticket, refusal))

    def _tell(self, event: WaitEvent) -> None:
        self.listeners.pop(event.ticket, self.replica_context.events.append)(event)

    def _fault(self, command: list[bytes]) -> Error | None:
        """The leader asks the machine the same questions, and must not fail at a client's command."""
        try:
            waiting_of(self.replica_context.state.machine).awaited_keys(command)
            waiting_of(self.replica_context.state.machine).awaited_kind(command)
        except Fatal, MemoryError:
            raise
        except Exception as error:
            self.replica_context.report("awaited_keys", error)
            return internal_error(command, error)
        return None

    def stop(self, ticket: int) -> None:
        """The client does not want to wait any longer, or its connection is closed. It may still be served until one of
        the three events has come."""
        self.wake()
        client = self._clients.get(ticket)
        if client is None or ticket in self._leaving:
            return
        if not client.is_reported and not client.is_checked:
            self._end([ticket])
            return
        self._leaving[ticket] = self._node.now_ms
        self._begun.pop(ticket, None)  # a new leader must not hear of the client after it has heard of its end
        if client.is_reported:
            self._stopped.append(ticket)

    def on_applied(self, applied: Applied) -> None:
        if self.replica_context.is_outvoted:
            self.on_restored()  # this member cannot tell whom the majority has served
        else:
            self.on_served(applied.context.served)

    def on_served(self, served: list[tuple[int, Reply]]) -> None:
        for ticket, reply in served:  # they may be clients of any member
            self._tell(ClientServed(ticket, reply))
            self._forget(ticket)

    def _forget(self, ticket: int) -> bool:
        """Return whether the client was here."""
        client = self._clients.pop(ticket, None)
        if client is not None:
            self._size_bytes -= client.size_bytes
            self._leaving.pop(ticket, None)
            self._begun.pop(ticket, None)
        return client is not None

    def _end(self, tickets: list[int], refusal: Error | None = None) -> None:
        """These clients were certainly not served."""
        for ticket in filter(self._forget, tickets):
            self._tell(WaitEnded(ticket, refusal))

    # ---- the leader

    def messages(self) -> Handlers:
        return {WaitsForgotten: self.on_forgotten}

    def _on_settled(self) -> None:
        """The clients that are still here were certainly not served."""
        self._end(list(self._leaving))
        self._begun, self._stopped = OrderedDict(self._clients), deque()
        self.wake()

    def on_forgotten(self, _leader_id: int, message: WaitsForgotten) -> None:
        """The leader has forgotten clients that have stopped waiting, that wait in the wrong group, or that fail."""
        leader_sync = self._sync_receiver.leader_sync
        if (message.term, message.number) == (leader_sync.term, leader_sync.number):
            self._sync_receiver.after(message.index, lambda: self._on_not_served(message))

    def _on_not_served(self, message: WaitsForgotten) -> None:
        self._end([ticket for ticket in message.tickets if ticket in self._leaving or ticket in self.listeners])
        for ticket in message.tickets:
            if (client := self._clients.get(ticket)) is None:
                continue
            if (read := message.failing_reads.get(ticket)) is not None:
                client.is_reported, client.is_checked = False, True
                responder, databases = ErrorResponder(partial(self._on_checked, client)), {0: client.waiter.database}
                self._submit(Request(Kind.READ, [read], databases, sum(map(len, read)), responder, INTERNAL))
            else:
                self._wait_again(client)

    def _on_checked(self, client: _Client, error: Error | None) -> None:
        ticket = client.waiter.ticket
        if self._clients.get(ticket) is not client or client.is_reported:
            return  # it has ended meanwhile, or a new leader may serve it
        if error is None and ticket not in self._leaving:
            self._wait_again(client)
        else:
            self._end([ticket], error)

    def _wait_again(self, client: _Client) -> None:
        self._forget(client.waiter.ticket)
        others = self.replica_context.other_groups
        wait_again = self.begin if others is None else others.wait_again
        wait_again(client.waiter.ticket, client.waiter.database, client.command)

    def poll(self) -> bool:
        """Tell the leader who has begun to wait, and who has stopped, as soon as its leader sync is settled."""
        if self._may_report:
            self._report()
        return bool(self._begun or self._stopped)

    def work(self) -> bool:
        """Ask for the next turn if news are left."""
        if (self._begun or self._stopped) and self._may_report:
            self.wake()
        return False

    @property
    def _may_report(self) -> bool:
        """Whether the leader has synced with this member, and the version in force is known. In a new cluster, the
        entry with the version comes after the leader sync."""
        return (
            self._sync_receiver.is_settled and self._sync_receiver.is_current and not self.replica_context.state.is_new
        )

    def _report(self) -> None:
        """Send the news of one turn."""
        leader_id, leader_sync = self._sync_receiver.leader_id, self._sync_receiver.leader_sync
        now_ms, room_bytes = self._node.now_ms, TURN_BYTES_MAX
        stopped: list[int] = []
        while self._stopped and room_bytes > 0:
            stopped.append(self._stopped.popleft())
            if (client := self._clients.get(stopped[-1])) is not None:
                room_bytes -= client.size_bytes
        part: list[NewWaiter] = []
        size_bytes = 0
        while self._begun and room_bytes > 0:
            _, client = self._begun.popitem(last=False)
            room_bytes -= client.size_bytes
            refusal = self.replica_context.admission.versions.refusal(Kind.WRITE, client.waiter.command)
            if refusal is not None:
                self._end([client.waiter.ticket], refusal)
                continue
            client.is_reported = True
            size_bytes += client.size_bytes
            if part and size_bytes > REPORT_BYTES_MAX:
                self.replica_context.send(leader_id, WaitReport(leader_sync.term, leader_sync.number, part, []))
                part, size_bytes = [], client.size_bytes
            part.append(NewWaiter(now_ms - client.since_ms, *msgspec.structs.astuple(client.waiter)[:-1]))
        if part or stopped:
            self.replica_context.send(leader_id, WaitReport(leader_sync.term, leader_sync.number, part, stopped))

    # ---- clients whose fate is not known

    def on_restored(self) -> None:
        """Any of the skipped entries may have served a client that was reported."""
        self._lose([ticket for ticket, client in self._clients.items() if client.is_reported], OUTCOME_UNKNOWN)

    def _lose(self, tickets: list[int], error: Failure) -> None:
        for ticket in filter(self._forget, tickets):
            self._tell(WaitLost(ticket, self.replica_context.named(error)))

    def on_tick(self, tick: Tick) -> None:
        """Give up clients that have stopped too long ago. Give up all clients if no leader is known for too long."""
        if self._leader.leader_id is not None:
            self._leader_seen_ms = self._node.now_ms
        if not self._clients:
            return
        if self._node.is_behind and self._leader is self._node:  # the backlog will show whether they were served
            self._leaving = dict.fromkeys(self._leaving, tick.now_ms)
        self._lose(
            [each for each, since_ms in self._leaving.items() if since_ms < tick.timed_out_ms], TIMED_OUT_UNKNOWN
        )
        if self._node.is_removed and self._leader is self._node:
            # No later entry names this member's clients.
            if self.replica_context.state.applied >= self._node.membership_index:
                self._end(list(self._clients), REMOVED)
        elif self._leader_seen_ms < tick.leaderless_ms or self._node.is_removed:
            self._lose([ticket for ticket, each in self._clients.items() if each.is_reported], OUTCOME_UNKNOWN)
            self._end(list(self._clients), REMOVED if self._node.is_removed else self.replica_context.named(NO_LEADER))
