"""Clients whose command waits for a key, such as BLPOP on an empty list. Redis calls them *blocked*.

`blocking.py` decides whether a client has to wait. Then `Replica.wait` tells the group, and one of its events the end:

    ClientServed   another client has pushed an element: send the reply
    WaitEnded      the time limit has passed: reply null
    WaitLost       nobody knows whether the client was served: reply an error

A client that stops waiting may still be served by an entry that is under way. So it gets its null only with the event
WaitEnded, which comes when this is certain.

**A client that is gone.** An entry may serve a client that has closed its connection. The element is then put back at
the end that it came from, by an ordinary write. This is only done if the client certainly never got the reply. If the
write fails, the element is lost, as it would be in Redis.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable, Container, Sequence
from heapq import heapify, heappop, heappush
from sys import getsizeof
from typing import Final, Protocol

from raftkv.commands.command import Kind
from raftkv.commands.replies import NULL_ARRAY, Error, Reply
from raftkv.connections.no_reply import NoReply
from raftkv.connections.repeated_reads import RepeatedReads
from raftkv.group.events import ClientServed, WaitEnded, WaitLost
from raftkv.group.request import OwnResponder
from raftkv.machine.interface import IN_DATABASE_0, waiting_of
from raftkv.member import clock
from raftkv.member.member import Member
from raftkv.net.rate_limit import RateLimit

LOST_MAX: Final = 10_000
LOST_BYTES_MAX: Final = 16 << 20
"""If nobody knows whether a client was served, this member remembers the client, because it may still turn out. These
are the limits for the number of such clients, and for the size of their commands together. Above that, the oldest ones
are forgotten. An element that was taken for a forgotten client cannot be put back."""

WAIT_MS_MIN: Final = 20
"""The shortest time that a client waits. Redis always looks at the key before it waits. Here the leader looks, and only
hears of the client meanwhile. With `BLPOP q 0.001`, a client would otherwise get nothing from a long queue."""

_STALE_SPARE: Final = 1000
"""The heap of time limits may always have this many entries more than it needs."""


class Client(Protocol):
    """The part of a `ClientState` that this file needs."""

    blocked: BlockedClient | None
    db: int
    ending: bool
    resp3: bool

    @property
    def may_wait(self) -> bool: ...

    def wait_for_answer(self) -> NoReply: ...

    def answer(self, reply: Reply, resp3: bool) -> None: ...

    def end_wait(self, reply: Reply) -> None: ...

    def close(self, reason: str) -> None: ...


class BlockedClient:
    """One client that waits, or has waited until its connection was closed.

    ticket: names the client in the whole cluster.
    client: None if it is gone.
    last_reply: what the client gets if it is not served: null, or the error of CLIENT UNBLOCK.
    is_leaving: the client does not want to wait any longer.
    asker: the client that has sent CLIENT UNBLOCK and waits for the outcome.
    only_reads: the command changes nothing, so only this member knows of the client (`repeated_reads.py`).
    """

    __slots__ = ("argv", "asker", "client", "database", "is_leaving", "last_reply", "only_reads", "ticket")

    def __init__(self, ticket: int, client: Client, argv: list[bytes], *, only_reads: bool = False) -> None:
        self.ticket = ticket
        self.client: Client | None = client
        self.argv = argv
        self.database = client.db
        self.last_reply: Reply = NULL_ARRAY
        self.is_leaving = False
        self.asker: Client | None = None
        self.only_reads = only_reads

    @property
    def size_bytes(self) -> int:
        """About how much memory the command takes."""
        return sum(map(getsizeof, self.argv))


class BlockedClients:
    """All blocked clients of this member."""

    def __init__(self, member: Member, report_changes: Callable[[Container[bytes] | None], None]) -> None:
        """`report_changes`: see `RepeatedReads`."""
        self._member = member
        self.reads = RepeatedReads(member, lambda *served: self.on_event(ClientServed(*served)), report_changes)
        self._last_ticket = clock.new_instance()
        self._blocked: dict[int, BlockedClient] = {}
        """Ticket -> client. It also has clients that are gone, until it is certain that they were not served."""

        self._lost: OrderedDict[int, BlockedClient] = OrderedDict()
        """Clients of which nobody knows whether they were served. It may still turn out."""

        self._lost_bytes = 0

        self._deadlines: list[tuple[int, int]] = []
        """Heap of (time, ticket). It may have entries of clients that no longer wait."""

        self._returns = RateLimit()

    def __len__(self) -> int:
        """How many connected clients wait."""
        return sum(blocked.client is not None for blocked in self._blocked.values())

    def new_ticket(self) -> int:
        """Return a number for a client that begins to wait. The numbers begin at a random one, so that no other member
        gives the same number, and neither does this member after a restart."""
        self._last_ticket += 1
        return self._last_ticket

    # ---- the beginning

    def begin(self, client: Client, argv: list[bytes], timeout_ms: int, *, only_reads: bool = False) -> NoReply:
        """Have the client wait for the keys of its command. A `timeout_ms` of 0 means for ever."""
        member = self._member
        blocked = client.blocked = BlockedClient(self.new_ticket(), client, argv, only_reads=only_reads)
        self._blocked[blocked.ticket] = blocked
        if timeout_ms:
            heappush(self._deadlines, (member.now_ms() + max(timeout_ms, WAIT_MS_MIN), blocked.ticket))
            if len(self._deadlines) > 2 * len(self._blocked) + _STALE_SPARE:
                self._deadlines = [each for each in self._deadlines if each[1] in self._blocked]
                heapify(self._deadlines)
        waiting = client.wait_for_answer()
        (self.reads.begin if only_reads else member.replica.waiting.begin)(blocked.ticket, blocked.database, argv)
        # As in Redis, a client that has closed its sending side does not wait.
        if client.ending and client.blocked is blocked:
            client.close("closed by client")
        return waiting

    # ---- the end

    def stop(self, blocked: BlockedClient) -> None:
        """The client does not want to wait any longer. An event will tell whether it was served nevertheless."""
        if not blocked.is_leaving:
            blocked.is_leaving = True
            if blocked.only_reads:
                self.reads.stop(blocked.ticket)
                self.on_event(WaitEnded(blocked.ticket))
            else:
                self._member.replica.waiting.stop(blocked.ticket)

    def on_closed(self, client: Client) -> None:
        """The client's connection is closed."""
        if client.blocked is not None:
            client.blocked.client = None
            self.stop(client.blocked)
            client.blocked = None

    def on_event(self, event: ClientServed | WaitEnded | WaitLost) -> None:
        blocked = self._blocked.pop(event.ticket, None)
        if isinstance(event, ClientServed):
            self._on_served(blocked or self._forget_lost(event.ticket), event.reply)
        elif blocked is None:
            return
        elif isinstance(event, WaitEnded):
            self._answer(blocked, event.refusal or blocked.last_reply, was_served=False)
        else:
            self._answer(blocked, event.error, was_served=True)
            self._lost[blocked.ticket] = blocked
            self._lost_bytes += blocked.size_bytes
            while len(self._lost) > LOST_MAX or self._lost_bytes > LOST_BYTES_MAX:
                self._forget_lost(next(iter(self._lost)))

    def _forget_lost(self, ticket: int) -> BlockedClient | None:
        blocked = self._lost.pop(ticket, None)
        if blocked is not None:
            self._lost_bytes -= blocked.size_bytes
        return blocked

    def _on_served(self, blocked: BlockedClient | None, reply: Reply) -> None:
        """An entry has served a client. If `blocked` is None, this is a client of another member, or this member was
        started again and applies an old entry."""
        if blocked is None:
            return
        if blocked.client is None:
            self.give_back(blocked.argv, blocked.database, reply)
        self._answer(blocked, reply, was_served=True)

    def _answer(self, blocked: BlockedClient, reply: Reply, *, was_served: bool) -> None:
        client, asker = blocked.client, blocked.asker
        blocked.client = blocked.asker = None
        if client is not None:
            client.blocked = None
            if self._member.is_stopping and not was_served:
                client.close("stopping")  # client libraries then connect to another member, and wait there
            else:
                client.end_wait(reply)
        if asker is not None:
            asker.answer(int(not was_served), asker.resp3)

    def unblock(self, blocked: BlockedClient, reply: Reply, asker: Client) -> Reply | NoReply:
        """Have a client stop waiting, and answer it with `reply`. Answer the asker 1, or 0 if the client has been
        served meanwhile. Inside a transaction the asker cannot wait for the outcome, and gets 1 at once."""
        if blocked.is_leaving:
            return 0
        blocked.last_reply = reply
        self.stop(blocked)
        if not asker.may_wait or blocked.ticket not in self._blocked:
            return 1
        blocked.asker = asker
        return asker.wait_for_answer()

    # ---- time

    def pause_ms(self, longest_ms: int) -> int:
        """How long the next tick may wait, but at most `longest_ms`."""
        if not self._deadlines:
            return longest_ms
        return min(longest_ms, max(0, self._deadlines[0][0] - self._member.now_ms()))

    def on_tick(self) -> None:
        """End the waiting of clients whose time limit has passed, or of all if this member stops."""
        if self._member.is_stopping:
            for blocked in list(self._blocked.values()):
                self.stop(blocked)
        now_ms = self._member.now_ms()
        while self._deadlines and self._deadlines[0][0] <= now_ms:
            blocked_or_none = self._blocked.get(heappop(self._deadlines)[1])
            if blocked_or_none is not None:
                self.stop(blocked_or_none)

    # ---- elements that nobody got

    def give_back(self, argv: list[bytes], database: int, reply: Reply) -> None:
        """Put back what `argv` has taken for a client that is gone."""
        replica = self._member.replica
        command = waiting_of(replica.machine).give_back(argv, reply)
        if command is not None:
            databases = {0: database} if database else IN_DATABASE_0
            replica.submit(Kind.WRITE, [command], databases, sum(map(len, command)), _Return(self))

    def report_return(self, error: Error | None) -> None:
        """Log that an element was put back, or is lost."""
        if count := self._returns.count(self._member.now_ms()):
            log = self._member.log
            if error is None:
                log.info("element_put_back", reason="the client was gone when it was served", elements=count)
            else:
                log.warning(
                    "element_lost", reason="its client was gone, and it could not be put back", error=error.text
                )


class _Return(OwnResponder):
    """The `Responder` of a command that puts an element back."""

    def __init__(self, clients: BlockedClients) -> None:
        self._report = clients.report_return

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:  # noqa: ARG002
        reply = replies[start]
        self._report(reply if isinstance(reply, Error) else None)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        error = replies[0][1:-2].decode(errors="replace") if replies[0].startswith(b"-") else None
        self._report(None if error is None else Error(error))

    def on_failed(self, error: Error) -> None:
        self._report(error)
