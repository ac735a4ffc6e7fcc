"""Decides whether a blocked client whose timeout has passed may get null.

That a client was not served proves nothing: its member may be behind or cut off, or the leader may not have heard of
the client yet. So a linearizable read checks whether anything is there for it::

    nothing is there     the client stops waiting, and gets null unless it is served meanwhile
    something is there   the client keeps its place in the queue, and the read is repeated until it is served
    the read fails       the client stops waiting, and gets the error

The Redis machine answers the internal read AWAIT for each key, in whichever shard has it. For any other machine, this
member applies the log up to the read index, and then asks its own state. Neither needs a log entry, unless a
cross-shard transaction has locked the key: AWAIT then goes through the log, like any other read.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

import msgspec

from raftkv.commands.command import READ
from raftkv.commands.failures import NO_QUORUM
from raftkv.commands.replies import Error, Reply
from raftkv.errors import Fatal
from raftkv.machine.envelope import Envelope, inside_once, is_once
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.redis.handlers.blocking import wait_of
from raftkv.replica.part import Part, Tick
from raftkv.replica.read_index import read_index_request
from raftkv.replica.replica import Replica
from raftkv.replica.request import INTERNAL, NOBODY, TOO_LONG_TO_WAIT, WAITER_BYTES_MAX, Request, Submit
from raftkv.sharding.scatter import StepResponder
from raftkv.wire.resp_values import error_in, value_of

REPEAT_MS: Final = 10
"""The pause before a read is repeated."""


class _Client(msgspec.Struct, eq=False):
    """A blocked client whose timeout has passed. since_ms: when that happened."""

    ticket: int
    database: int
    command: list[bytes]
    then: Callable[[Error | None], None]
    since_ms: int


class WaitTimeouts(Part):
    def __init__(self, replica: Replica, route: Submit) -> None:
        """`route`: submits a request to the shards that have its keys."""
        super().__init__(replica.replica_context)
        self._replica = replica
        self._route = route
        self.clients: dict[int, _Client] = {}
        """Ticket -> client, oldest first."""

        self._behind: dict[_Client, int] = {}
        """Client -> the read index that this member has yet to apply."""

        self._due_ms: dict[_Client, int] = {}
        """Client -> when its read is repeated."""

    def begin(self, ticket: int, database: int, command: list[bytes], then: Callable[[Error | None], None]) -> None:
        """The timeout of a waiting client has passed. Unless `cancel` comes first, `then` is called when it has to stop
        waiting, with its error, or with None if it may get null."""
        client = self.clients[ticket] = _Client(ticket, database, command, then, self.replica_context.node.now_ms)
        self._read(client)

    def cancel(self, ticket: int) -> None:
        """Call this when a client no longer waits."""
        if (client := self.clients.pop(ticket, None)) is not None:
            self._behind.pop(client, None)
            self._due_ms.pop(client, None)

    def _end(self, client: _Client, error: Error | None) -> None:
        if client.ticket in self.clients:
            self.cancel(client.ticket)
            client.then(error)

    def _read(self, client: _Client) -> None:
        command = inside_once(client.command) if is_once(client.command) else client.command
        wait = wait_of(command) if self._replica.machine_info.can_have_groups else None
        if wait is None:
            on_index, on_failure = partial(self._on_read_index, client), partial(self._end, client)
            return self._replica.submit(read_index_request(on_index, on_failure, readonly=True))
        probes = [Envelope(wait.probe(key), is_probe=True).encode() for key in dict.fromkeys(wait.keys)]
        size_bytes = sum(len(argument) for probe in probes for argument in probe)
        if size_bytes > WAITER_BYTES_MAX:  # each probe repeats the name of a consumer group
            return self._end(client, TOO_LONG_TO_WAIT)
        databases = dict.fromkeys(range(len(probes)), client.database) if client.database else IN_DATABASE_0
        request = Request(READ, probes, databases, size_bytes, NOBODY, INTERNAL)
        request.responder = StepResponder(request, partial(self._on_probed, client, command), readonly=True)
        return self._route(request)

    def _on_probed(self, client: _Client, command: list[bytes], replies: Sequence[Reply]) -> None:
        if (error := next(filter(None, map(error_in, replies)), None)) is not None:
            self._end(client, error)
        elif any(value_of(reply) == 1 for reply in replies):
            self._repeat(client)
        elif is_once(client.command) and self._replica.keys.are_here(command, client.database):
            self._ask_state(client)  # its session may have kept a job
        else:
            self._end(client, None)

    def _on_read_index(self, client: _Client, index: int | None) -> None:
        if client.ticket in self.clients:
            self._behind[client] = index or 0
            self.wake()

    def _ask_state(self, client: _Client) -> None:
        system_machine = self.replica_context.state.system_machine
        try:
            can_serve = system_machine.can_serve(system_machine.waiter(client.ticket, client.database, client.command))
        except Fatal, MemoryError:
            raise
        except Exception as error:
            self.replica_context.report("can_serve", error)
            can_serve = False  # as at the leader
        if can_serve:
            self._repeat(client)
        else:
            self._end(client, None)

    def _repeat(self, client: _Client) -> None:
        if client.ticket in self.clients:
            self._due_ms[client] = self.replica_context.node.now_ms + REPEAT_MS
            self.wake()

    def poll(self) -> bool:
        self.work()
        return bool(self._behind or self._due_ms)

    def work(self) -> bool:
        for client in [client for client, index in self._behind.items() if index <= self.replica_context.state.applied]:
            del self._behind[client]
            self._ask_state(client)
        return False

    def on_tick(self, tick: Tick) -> None:
        """Reads in flight have the time limit of all requests."""
        for client in [client for client in (*self._behind, *self._due_ms) if client.since_ms < tick.timed_out_ms]:
            self._end(client, self.replica_context.named(NO_QUORUM))
        for client in [client for client, due_ms in self._due_ms.items() if due_ms <= tick.now_ms]:
            del self._due_ms[client]
            self._read(client)
