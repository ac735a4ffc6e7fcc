"""Blocked clients whose keys are in several groups, such as BLMOVE between two shards.

They wait at their own member, in one *queue* for each key. A queue has a *probe* at the key's group, which waits like a
client but takes nothing. When the key is ready, the oldest clients send their commands as ordinary cross-shard writes.
Those that get nothing keep their places.

Members race for the same element. So that the fastest does not always win, each first waits a random part of the time
that an attempt takes, and less the more often its client has lost.
"""

from collections.abc import Callable
from functools import partial
from itertools import islice
from typing import Final

import msgspec

from raftkv.commands.command import WRITE
from raftkv.commands.failures import may_have_run
from raftkv.commands.replies import KeyedReplies, Reply
from raftkv.machine.envelope import Envelope
from raftkv.redis.handlers.blocking import wait_of
from raftkv.replica.events import ClientServed, WaitEnded, WaitLost
from raftkv.replica.part import Part
from raftkv.replica.parts.blocking.clients import MEMBER_BYTES_MAX, WaitEvent, WaitingClients
from raftkv.replica.request import INTERNAL, ErrorResponder, Request, refusal_to_wait, waiting_bytes
from raftkv.sharding.scatter import Plan, Routes, Step, run_plan, step_of
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_values import error_in, is_null, unavailability_in, value_of

DELAY_MS_MAX: Final = 30
PROBE_AGAIN_MS: Final = 20
"""The pause after a probe has ended without an answer, as it does when its key moves."""


class _Client(msgspec.Struct, eq=False):
    ticket: int
    database: int
    command: list[bytes]
    queues: list[_Queue] = []
    is_trying: bool = False
    is_leaving: bool = False
    losses: int = 0


class _Queue(msgspec.Struct, eq=False):
    """The clients that wait for one key.

    clients: oldest first. probe: (where it waits, its ticket). ready: how many clients may try next.
    """

    database: int
    command: tuple[bytes, ...]
    clients: dict[_Client, None] = {}
    probe: tuple[WaitingClients, int] | None = None
    ready: int = 0
    attempts: int = 0


class CrossShardWaits:
    """The blocked clients of this member that need several groups.

    `begin` and `stop` are those of `WaitingClients`. `part` calls `poll` while queues are `due`.
    """

    def __init__(self, part: Part, routes: Routes, waiting_in: Callable[[int], WaitingClients]) -> None:
        self.due: dict[_Queue, int] = {}
        """Queue -> when its clients try, or it sends its probe."""

        self._part, self._routes, self._replica_context = part, routes, part.replica_context
        self._waiting_in = waiting_in
        self._clients: dict[int, _Client] = {}
        self._queues: dict[tuple[int, tuple[bytes, ...]], _Queue] = {}
        self._size_bytes = 0
        self._attempt_ms = 0

    def begin(self, ticket: int, database: int, command: list[bytes]) -> None:
        wait, refusal = wait_of(command), refusal_to_wait(waiting_bytes(command), self._size_bytes, MEMBER_BYTES_MAX)
        client = self._clients[ticket] = _Client(ticket, database, command)
        self._size_bytes += waiting_bytes(command)
        if wait is None or refusal is not None:
            self._end(client, WaitEnded(ticket, refusal))
            return
        for key in dict.fromkeys(wait.keys):
            name = database, tuple(Envelope(wait.probe(key), is_probe=True).encode())
            queue = self._queues.setdefault(name, _Queue(*name))
            queue.clients[client] = None
            client.queues.append(queue)
            self._schedule(queue)

    def stop(self, ticket: int) -> None:
        if (client := self._clients.get(ticket)) is not None:
            client.is_leaving = True
            if not client.is_trying:
                self._end(client, WaitEnded(ticket))

    def _end(self, client: _Client, event: WaitEvent) -> None:
        del self._clients[client.ticket]
        self._size_bytes -= waiting_bytes(client.command)
        for queue in client.queues:
            del queue.clients[client]
            if not queue.clients:
                del self._queues[queue.database, queue.command]
                if queue.probe is not None:
                    queue.probe[0].stop(queue.probe[1])
        self._replica_context.events.append(event)
        self._part.wake()

    # ---- probes

    def _schedule(self, queue: _Queue, delay_ms: int = 0) -> None:
        self.due.setdefault(queue, self._replica_context.node.now_ms + delay_ms)
        self._part.wake()

    def poll(self) -> None:
        for queue in [queue for queue, due_ms in self.due.items() if due_ms <= self._replica_context.node.now_ms]:
            del self.due[queue]
            for client in [*islice((each for each in queue.clients if not each.is_trying), queue.ready)]:
                run_plan(self._routes, self._attempt(client))
            queue.ready = 0
            if queue.clients and queue.probe is None and not queue.attempts:
                self._send_probe(queue)

    def _send_probe(self, queue: _Queue) -> None:
        group = self._routes.placement.route_of(list(queue.command), queue.database)
        assert isinstance(group, int)
        waiting, ticket = queue.probe = self._waiting_in(group), self._replica_context.random.getrandbits(61)
        waiting.listeners[ticket] = partial(self._on_probe, queue)
        waiting.begin(ticket, queue.database, list(queue.command))

    def _on_probe(self, queue: _Queue, event: WaitEvent) -> None:
        queue.probe = None
        if isinstance(event, ClientServed) and isinstance(event.reply, int) and queue.clients:
            queue.ready, oldest = event.reply, next(iter(queue.clients))
            self._schedule(queue, self._replica_context.random.randint(0, self._attempt_ms) // (1 + oldest.losses))
            return
        if isinstance(event, WaitEnded) and event.refusal is not None:
            for client in [each for each in queue.clients if not each.is_trying]:
                self._end(client, WaitEnded(client.ticket, event.refusal))
        if queue.clients:
            self._schedule(queue, PROBE_AGAIN_MS)

    # ---- attempts

    def _attempt(self, client: _Client) -> Plan[None]:
        databases, began_ms = {0: client.database} if client.database else {}, self._replica_context.node.now_ms
        request = Request(WRITE, [client.command], databases, command_bytes(client.command), _InResp3(), INTERNAL)
        self._set_trying(client, is_trying=True)
        [reply] = (yield {0: step_of(request, Step())})[0]
        self._set_trying(client, is_trying=False)
        self._attempt_ms = min(self._replica_context.node.now_ms - began_ms, DELAY_MS_MAX)
        failure = unavailability_in(reply)
        if failure is not None and may_have_run(failure):
            self._end(client, WaitLost(client.ticket, failure))
        elif (error := error_in(reply)) is not None or (is_null(reply) and client.is_leaving):
            self._end(client, WaitEnded(client.ticket, error))
        elif is_null(reply):
            client.losses += 1
        else:
            self._end(client, ClientServed(client.ticket, _decoded(reply)))

    def _set_trying(self, client: _Client, *, is_trying: bool) -> None:
        client.is_trying = is_trying
        for queue in client.queues:
            queue.attempts += 1 if is_trying else -1
            if not queue.attempts:
                self._schedule(queue)


class _InResp3(ErrorResponder):
    """A responder that asks for RESP3. Only RESP3 keeps the types of a reply, from which the client's member can encode
    either version."""

    resp3 = True

    def __init__(self) -> None:
        super().__init__(lambda _: None)


def _decoded(reply: Reply) -> Reply:
    value: Reply = value_of(reply)
    return KeyedReplies([*value.items()]) if isinstance(value, dict) else value
