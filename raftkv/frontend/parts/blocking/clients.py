"""Clients whose command waits for a key, such as BLPOP on an empty list. Redis calls them *blocked*.

`first_try.py` decides whether a client has to wait. `Replica.waiting` tells the group, and one of its events the end:

    ClientServed   another client has pushed an element: send the reply
    WaitEnded      the time limit has passed: reply null
    WaitLost       nobody knows whether the client was served: reply an error

A client that stops waiting may still be served by an entry that is in flight. So it gets its null only with the event
WaitEnded, which comes when this is certain. At its timeout, it stops only when a linearizable read has found nothing
for it (`sharding/wait_timeouts.py`).

**A client that is gone.** An entry may serve a client that has closed its connection. See `put_backs.py`.

**A member that cannot serve them** withdraws its blocked clients in the same way, and then disconnects them. Libraries
then connect to another member, and wait there. That applies to a member that stops, to one whose disk is so full or
stalled that the others commit without it (`replica/parts/lagging.py`), and to one that stays behind
(`replica/parts/backlog.py`). At the beginning of a stop, they are *held* instead: connected, and without a reply
(`server/clean_stop.py`).
"""

from collections import OrderedDict
from collections.abc import Callable, Container
from functools import partial
from heapq import heapify, heappop, heappush
from sys import getsizeof
from typing import Final, Protocol

import msgspec

from raftkv.commands.command import Kind
from raftkv.commands.replies import NULL_ARRAY, Error, Reply
from raftkv.frontend.no_reply import NoReply
from raftkv.frontend.part import EventHandlers, FrontendPart
from raftkv.frontend.parts.blocking.put_backs import PutBacks
from raftkv.frontend.parts.blocking.repeated_reads import RepeatedReads
from raftkv.health.problems import STALLED_MS
from raftkv.machine.envelope import inside_once, is_once
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.net.rate_limit import RateLimit
from raftkv.replica.events import ClientServed, KeysChanged, WaitEnded, WaitLost
from raftkv.replica.request import INTERNAL, ErrorResponder, Request
from raftkv.runtime import clock
from raftkv.runtime.member import Member
from raftkv.wire.limits import command_bytes

LOST_MAX: Final = 10_000
LOST_BYTES_MAX: Final = 16 << 20
"""If nobody knows whether a client was served, this member remembers the client, because it may still turn out. These
are the limits for the number of such clients, and for the size of their commands together. Above that, the oldest ones
are forgotten. An element that was taken for a forgotten client cannot be put back."""

ENDED_AT_ONCE: Final = 1000
"""One tick ends the waiting of at most this many clients whose time limit has passed."""

SIDE_EFFECTS_BYTES_MAX: Final = 64 * 1024
"""Limits the side effects of one command, which repeat its other arguments for each key. The next poll does more."""

_STALE_SPARE: Final = 1000
"""The heap of time limits may always have this many entries more than it needs."""


class Unblocker(Protocol):
    """The sender of CLIENT UNBLOCK."""

    resp3: bool

    @property
    def may_wait(self) -> bool: ...

    def answer_later(self) -> NoReply: ...

    def answer(self, reply: Reply, resp3: bool) -> None: ...


class BlockedClient(Protocol):
    """A `ClientState`, or a call from a task of this process (`calls.py`)."""

    waiting: WaitingClient | None
    db: int
    ending: bool
    resp3: bool

    def answer_later(self) -> NoReply: ...

    def end_wait(self, reply: Reply) -> None: ...

    def disconnect(self) -> None: ...

    def close(self, reason: str) -> None: ...


class WaitingClient(msgspec.Struct, eq=False):
    """One client that waits, or has waited until its connection was closed.

    ticket: names the client in the whole cluster.
    client: None if it is gone.
    last_reply: what the client gets if it is not served: null, or an error.
    is_denied: the client's user has lost the right to send the command.
    is_leaving: the client does not want to wait any longer.
    asker: the client that has sent CLIENT UNBLOCK and waits for the outcome.
    only_reads: the command changes nothing, so only this member knows of the client (`repeated_reads.py`).
    """

    ticket: int
    client: BlockedClient | None
    argv: list[bytes]
    database: int
    only_reads: bool
    last_reply: Reply = NULL_ARRAY
    is_denied: bool = False
    is_leaving: bool = False
    asker: Unblocker | None = None

    @property
    def size_bytes(self) -> int:
        """About how much memory the command takes."""
        return sum(map(getsizeof, self.argv))


class BlockedClients(FrontendPart[BlockedClient]):
    """All clients of this member that wait for a key."""

    def __init__(self, member: Member, report_changes: Callable[[Container[bytes] | None], None]) -> None:
        """`report_changes` is called with the keys whose changes `RepeatedReads` must hear of."""
        super().__init__(member)
        self.reads = RepeatedReads(member, lambda *served: self.on_event(ClientServed(*served)), report_changes)
        self._last_ticket = clock.new_instance()
        self._clients: dict[int, WaitingClient] = {}
        """Ticket -> client. It also has clients that are gone, until it is certain that they were not served."""

        self._connected: set[WaitingClient] = set()
        """Those of them that are not gone."""

        self._lost: OrderedDict[int, WaitingClient] = OrderedDict()
        """Clients of which nobody knows whether they were served. It may still turn out."""

        self._lost_bytes = 0

        self.deadlines: list[tuple[int, int]] = []
        """Heap of (time, ticket). It may have entries of clients that no longer wait."""

        self.put_backs = PutBacks(member, self._write)
        self.is_holding = False
        self.held: set[BlockedClient] = set()

        self._disconnections = RateLimit()

    def __len__(self) -> int:
        """How many connected clients wait."""
        return len(self._connected)

    @property
    def unsettled(self) -> int:
        """How many elements may have been taken for clients that are gone, and are not put back yet."""
        return len(self._clients) - len(self._connected) + self.put_backs.in_flight

    @property
    def _serves_nobody(self) -> bool:
        member = self.member
        return self.is_holding or member.is_stopping or member.replica.lagging.left_behind_ms >= STALLED_MS

    def _cannot_serve(self, waiting: WaitingClient) -> bool:
        """A backlog only delays a blocked read, which could miss entries if it had to begin again."""
        return self._serves_nobody or (self.member.replica.backlog.starves_workers and not waiting.only_reads)

    def clients(self) -> list[WaitingClient]:
        """Return the connected clients that wait."""
        return list(self._connected)

    def new_ticket(self) -> int:
        """Return a number for a client that begins to wait. The numbers begin at a random one, so that no other member
        gives the same number, and neither does this member after a restart."""
        self._last_ticket += 1
        return self._last_ticket

    # ---- the beginning

    def begin(self, client: BlockedClient, argv: list[bytes], timeout_ms: int, *, only_reads: bool = False) -> NoReply:
        """Have the client wait for the keys of its command. A `timeout_ms` of 0 means for ever."""
        member = self.member
        waiting = client.waiting = WaitingClient(self.new_ticket(), client, argv, client.db, only_reads)
        self._clients[waiting.ticket] = waiting
        self._connected.add(waiting)
        if timeout_ms:
            heappush(self.deadlines, (member.now_ms() + timeout_ms, waiting.ticket))
            if len(self.deadlines) > 2 * len(self._clients) + _STALE_SPARE:
                self.deadlines = [each for each in self.deadlines if each[1] in self._clients]
                heapify(self.deadlines)
        no_reply = client.answer_later()
        if only_reads:
            self.reads.begin(waiting.ticket, waiting.database, argv, resp3=client.resp3)
        else:
            member.replica.router.waiting.begin(waiting.ticket, waiting.database, argv)
        # As in Redis, a client that has closed its sending side does not wait.
        if client.ending and client.waiting is waiting:
            client.close("closed by client")
        elif client.waiting is waiting and self._cannot_serve(waiting):
            self.stop(waiting)
        return no_reply

    def write_side_effects(self, argv: list[bytes], database: int) -> None:
        """Call this before `begin`, unless the command has already run as an ordinary write."""
        room_bytes = SIDE_EFFECTS_BYTES_MAX
        for command in self.member.replica.keys.side_effects(inside_once(argv) if is_once(argv) else argv, database):
            room_bytes -= command_bytes(command)
            if room_bytes < 0:
                break
            self._write(command, database, lambda _error: None)

    def _write(self, command: list[bytes], database: int, on_end: Callable[[Error | None], None]) -> None:
        databases = {0: database} if database else IN_DATABASE_0
        request = Request(Kind.WRITE, [command], databases, sum(map(len, command)), ErrorResponder(on_end), INTERNAL)
        self.member.replica.router.submit(request)

    # ---- the end

    def stop(self, waiting: WaitingClient) -> None:
        """The client does not want to wait any longer. An event will tell whether it was served nevertheless."""
        if not waiting.is_leaving:
            waiting.is_leaving = True
            if waiting.only_reads:
                self.reads.stop(waiting.ticket)
                self.on_event(WaitEnded(waiting.ticket))
            else:
                self.member.replica.wait_timeouts.cancel(waiting.ticket)
                self.member.replica.router.waiting.stop(waiting.ticket)

    def _time_out(self, waiting: WaitingClient) -> None:
        if waiting.only_reads:
            self.reads.time_out(waiting.ticket)
        else:
            then = partial(self._on_timed_out, waiting)
            self.member.replica.wait_timeouts.begin(waiting.ticket, waiting.database, waiting.argv, then)

    def _on_timed_out(self, waiting: WaitingClient, error: Error | None) -> None:
        waiting.last_reply = error or NULL_ARRAY
        self.stop(waiting)

    def begin_holding(self) -> None:
        """Serve no further blocking command. Other commands go on."""
        self.is_holding = True
        self.watch(True)  # the fast path would submit them
        self.wake()

    def hold(self, client: BlockedClient) -> NoReply:
        """Leave a blocking command unexecuted and unanswered, until the stop disconnects its client."""
        self.held.add(client)
        return client.answer_later()

    def deny(self, waiting: WaitingClient, error: Error) -> None:
        """The client's user may no longer send the command."""
        waiting.last_reply, waiting.is_denied = error, True
        self.stop(waiting)

    def on_closed(self, client: BlockedClient) -> None:
        """The client's connection is closed."""
        self.held.discard(client)
        if client.waiting is not None:
            self._connected.discard(client.waiting)
            client.waiting.client = None
            self.stop(client.waiting)
            client.waiting = None

    def events(self) -> EventHandlers:
        return {KeysChanged: self.reads.on_changed, **dict.fromkeys((ClientServed, WaitEnded, WaitLost), self.on_event)}

    def on_event(self, event: ClientServed | WaitEnded | WaitLost) -> None:
        waiting = self._clients.pop(event.ticket, None)
        if waiting is not None:
            self.member.replica.wait_timeouts.cancel(event.ticket)
        if isinstance(event, ClientServed):
            self._on_served(waiting or self._forget_lost(event.ticket), event.reply)
        elif waiting is None:
            return
        elif isinstance(event, WaitEnded):
            self._answer(waiting, event.refusal or waiting.last_reply, was_served=False)
        else:
            self._answer(waiting, event.error, was_served=True)
            self._lost[waiting.ticket] = waiting
            self._lost_bytes += waiting.size_bytes
            while len(self._lost) > LOST_MAX or self._lost_bytes > LOST_BYTES_MAX:
                self._forget_lost(next(iter(self._lost)))

    def _forget_lost(self, ticket: int) -> WaitingClient | None:
        waiting = self._lost.pop(ticket, None)
        if waiting is not None:
            self._lost_bytes -= waiting.size_bytes
        return waiting

    def _on_served(self, waiting: WaitingClient | None, reply: Reply) -> None:
        """An entry has served a client. If `waiting` is None, this is a client of another member, or this member was
        started again and applies an old entry."""
        if waiting is None:
            return
        if waiting.is_denied and waiting.client is not None:  # -NOPERM would say that nothing was done
            waiting.client.close("the user has lost the right to a command that was executed meanwhile")
        if waiting.client is None:
            self.put_backs.submit(waiting.argv, waiting.database, reply, waiting.ticket)
        self._answer(waiting, reply, was_served=True)

    def _answer(self, waiting: WaitingClient, reply: Reply, *, was_served: bool) -> None:
        client, asker = waiting.client, waiting.asker
        waiting.client = waiting.asker = None
        if client is not None:
            self._connected.discard(waiting)
            client.waiting = None
            if not was_served and self._cannot_serve(waiting):
                self._disconnect(client)
            else:
                client.end_wait(reply)
        if asker is not None:
            asker.answer(int(not was_served), asker.resp3)

    def _disconnect(self, client: BlockedClient) -> None:
        member = self.member
        if self.is_holding and not member.is_stopping:
            self.held.add(client)
            return
        client.disconnect()
        if not member.is_stopping and (count := self._disconnections.count(member.now_ms())):
            reason = "this member gets no jobs, because its disk is full or stalled, or it applies entries too slowly"
            member.log.warning("blocked_clients_disconnected", reason=reason, clients=count)

    def unblock(self, waiting: WaitingClient, reply: Reply, asker: Unblocker) -> Reply | NoReply:
        """Have a client stop waiting, and answer it with `reply`. Answer the asker 1, or 0 if the client has been
        served meanwhile. Inside a transaction the asker cannot wait for the outcome, and gets 1 at once."""
        if waiting.is_leaving:
            return 0
        waiting.last_reply = reply
        self.stop(waiting)
        if not asker.may_wait or waiting.ticket not in self._clients:
            return 1
        waiting.asker = asker
        return asker.answer_later()

    # ---- time

    def on_tick(self, now_ms: int) -> bool:
        """End the waiting of clients whose time limit has passed, and of those that this member cannot serve."""
        while self.held and self.member.is_stopping:
            self.held.pop().disconnect()
        if self._serves_nobody or self.member.replica.backlog.starves_workers:
            for waiting in list(filter(self._cannot_serve, self._clients.values())):
                self.stop(waiting)
        for _ in range(ENDED_AT_ONCE):
            if not self.deadlines or self.deadlines[0][0] > now_ms:
                return False
            late = self._clients.get(heappop(self.deadlines)[1])
            if late is not None and not late.is_leaving:
                self._time_out(late)
        return True
