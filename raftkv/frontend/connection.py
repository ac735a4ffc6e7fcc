"""One client's connection: bytes in, commands out to the machine or to their handlers, replies back in order.

This is the *slow path*, which can serve any command. The file follows a command from top to bottom. A connection takes
all complete commands that it has received as one *pipeline*, up to a limit, and works on one pipeline at a time. So the
replies are in order, and a client with a deep pipeline cannot keep others waiting.

A pipeline is executed as a whole, in one of three ways:

- If any command writes, all commands for the machine go through the log, reads too, and keep their order.
- Otherwise, if there is any linearizable read, all reads wait for one read round.
- Otherwise there are only dirty reads, which are answered from the local state at once.

A pipeline with other commands than these and PING or ECHO is taken apart by `dispatcher.py`. Single commands, short
pipelines and whole transactions take `fast_path.py`, together with those of other clients. `huge_replies.py` sends a
reply that is too long to be encoded at once.

As with Redis, a client may send for a long time before it reads any reply. Its replies then fill the socket. If the
member stopped receiving, each side would wait for the other. So while replies are stuck, the connection keeps
receiving, but executes nothing. The client may take as long as it likes: a connection is closed for the memory that
it takes (`client.query_buffer_bytes_max` for one client, `client.memory_max` for all), and never for being slow.

A subscriber need not read between its commands: Celery subscribes to each result, and reads only in `get()`. It would
miss messages if its SUBSCRIBE waited. So its commands are executed, and `client.pubsub_buffer_limit` bounds its
output.
"""

import socket
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from raftkv.commands.command import DIRTY, KINDS, READ, Kind
from raftkv.commands.failures import ADDRESS_UNKNOWN, SHED, Failure
from raftkv.commands.replies import Encoded, Error, Reply, printable
from raftkv.errors import ProtocolError
from raftkv.frontend.access import ARGS_MAX, may_be_for_other_group, moved, redirects_to_groups
from raftkv.frontend.client_batch import FastPathClient
from raftkv.frontend.cluster_node import may_be_for_node
from raftkv.frontend.dispatcher import HIDDEN, Dispatcher, ReplySlots, cut_pipeline
from raftkv.frontend.fast_path import RECEIVE_BYTES, FastPath
from raftkv.frontend.frontend import HEAVY_BYTES, Frontend
from raftkv.frontend.parts.pubsub.confirmations import WHILE_UNCONFIRMED
from raftkv.frontend.ping_replies import PingSlots, count_pings
from raftkv.frontend.pings import split_pings
from raftkv.frontend.table import lowest_kind
from raftkv.frontend.transaction import outcome_unknown
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.net.event_loop import DATA
from raftkv.net.tls import HANDSHAKE_BYTE, TlsSocket
from raftkv.portable.polling import BROKEN, ENDING, ROOM, has_ended
from raftkv.replica.abandoned import SheddableClient
from raftkv.replica.request import Request
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_encode import encode

ENCODED_BYTES_AT_ONCE: Final = 1024 * 1024
TURNS_AT_ONCE_MAX: Final = 4
"""The most groups that `_commands_max` counts. Other clients wait while this member splits a pipeline."""


class ClientConnection(FastPathClient, SheddableClient):
    remote = False

    __slots__ = ("_fast_path", "_receive", "_receive_bytes", "_scheduled", "_slots", "_unread", "shed_with")

    def __init__(
        self, frontend: Frontend, sock: socket.socket | TlsSocket, client_id: int, address: str, local_address: str
    ) -> None:
        super().__init__(frontend, sock, client_id, address, local_address)
        self._fast_path: FastPath
        """The fast path for this client's protocol, READONLY and user. Set when `can_take_fast_path` becomes true."""

        self._receive: Callable[[int], bytes] = sock.recv if isinstance(sock, TlsSocket) else self._receive_first
        self._receive_bytes = RECEIVE_BYTES
        self._unread = False
        """Whether the socket may have unread data. Events are edge-triggered, so none will report that data again."""

        self._scheduled = False
        """Whether the event loop is about to call `resume`."""

        self._slots: ReplySlots | None = None
        """How to make the client's replies from the machine's. None: the machine's replies are sent unchanged."""

        self.shed_with = None

    # ---- bytes in

    def _receive_first(self, count: int) -> bytes:
        """Receive the client's first bytes, and hand over a TLS handshake. Clients with and without TLS use the same
        port, and their first byte tells them apart."""
        data = self.sock.recv(count)
        self._receive = self.sock.recv
        if data.startswith(HANDSHAKE_BYTE):
            self.frontend.on_tls_client(self, data)
            raise BlockingIOError
        return data

    def read_at_once(self) -> None:
        """Read what arrived before the event loop knew this socket."""
        self._unread = True
        self._look_for_more()

    def on_event(self, events: int) -> None:
        """Handle an event of the socket. If an idle client has sent something, only add the client to its fast path,
        which then receives from all its clients together. This runs for nearly every request."""
        if events != DATA or not self.can_take_fast_path or self.busy:
            # The slow path. `AcceptQueue` detects an overload by the clients that leave without their replies.
            self.can_take_fast_path = self.can_take_fast_path and events == ROOM
            if events & ENDING and (self.busy or self._scheduled) and self.waiting is None:
                self.is_unanswered = True
                self.frontend.accept_queue.on_left(waited_ms=self.event_loop.pass_ms - self.last_active_ms)
            elif events & BROKEN:  # perhaps its reply came too late. But some clients reset idle connections, too
                self.is_unanswered = True
            self.last_active_ms = self.event_loop.pass_ms
            super().on_event(events)
            if self.ending and (self.waiting is not None or self in self.frontend.pause.clients):
                self.close("closed by client")  # as in Redis, a client that has closed its sending side does not wait
            if self.memory_bytes:
                self.update_memory_usage()
            return

        self.busy = True
        self.last_active_ms = self.event_loop.pass_ms
        fast_path = self._fast_path
        if not fast_path.clients:
            self.event_loop.call_soon(fast_path)
        fast_path.clients.append(self)

    def on_request(self, data: bytes | None) -> None:
        self.busy = self.can_take_fast_path = False
        if data is None:
            self.on_readable()
        elif not self.closed:
            self._on_received(data, RECEIVE_BYTES)

    def on_commands(self, commands: list[list[bytes]]) -> None:
        self.busy = self.can_take_fast_path = False
        self.queued, self.pipeline_bytes = commands, sum(map(command_bytes, commands))
        self._look_for_more()

    @property
    def _must_read_first(self) -> bool:
        """Whether the client's commands wait until it has read its output."""
        return self.has_kept and not self._may_leave_unread

    @property
    def _may_leave_unread(self) -> bool:
        """Whether the client's commands are executed despite unread output, as a subscriber's are. A former subscriber
        counts, because it may be between two subscriptions. It may also have returned to a connection pool, so at the
        output limit it waits like any other client."""
        if not (self.has_subscribed and self.authenticated) or self.huge_reply is not None:
            return False
        return not self.frontend.limits.is_above_hard_limit(self)

    def on_readable(self) -> None:
        # Leave input in the socket until the earlier commands are answered. While replies are stuck, keep receiving, or
        # both sides would wait. But a client that has not logged in must not fill this member's memory.
        has_work = self.busy or bool(self.queued) or self.parser.pending
        must_wait = not self.authenticated if self._must_read_first else has_work
        if must_wait:
            self._unread = True
        if must_wait or self.close_when_sent:
            return self.event_loop.poller.pause_reading(self.fd)

        if self._unread:
            self.event_loop.poller.resume_reading(self.fd)
        try:
            data = self._receive(self._receive_bytes)
        except OSError as error:
            self._unread = False
            return None if isinstance(error, BlockingIOError) else self.close(f"receive failed: {error.strerror}")
        return self._on_received(data, self._receive_bytes)

    def _on_received(self, data: bytes, wanted_bytes: int) -> None:
        if not data:
            return self._on_end()
        count = len(data)
        self.traffic.received_bytes += count
        self.frontend.stats.reads += 1

        # A full buffer may mean that there is more, and the kernel reports each arrival only once (edge-triggered).
        is_full = count == wanted_bytes
        self._unread = is_full or self.ending
        if is_full and self._receive_bytes < self.frontend.settings.client.turn_bytes:
            self._receive_bytes = min(self._receive_bytes * 4, self.frontend.settings.client.turn_bytes)

        try:
            self.parser.feed(data)
            if self._must_read_first:
                self._keep_input()
            return self._look_for_more()
        except Exception as error:
            return self.fail(error)

    def _on_end(self) -> None:
        """Handle the end of the client's input. The client still gets all its replies before the connection closes."""
        self.ending = True
        self._unread = False
        if self.busy or self.queued or self.parser.pending or self.held is not None:
            return  # this method is called again when the remaining commands are answered
        if self.has_unsent:
            self.close_when_sent = True
        else:
            self.close("closed by client")

    def resume(self) -> None:
        """Execute the next pipeline, or receive more input. The event loop calls this after `_look_for_more`."""
        self._scheduled = False
        if self.closed or self.close_when_sent:
            return
        if self._must_read_first:
            if self._unread:
                self.on_readable()
        elif self.busy:
            return
        elif self.queued or self.parser.pending:
            try:
                self._take_pipeline()
            except Exception as error:
                self.fail(error)
        elif self._unread or self.ending:
            self.on_readable()

    def _take_pipeline(self) -> None:
        """Execute the next pipeline: the commands that the last one has left over, or else newly parsed ones."""
        if self.frontend.is_stopping:
            return None
        if self.tracking is not None and self.tracking.awaits_messages:
            return self._look_for_more()

        if self.queued:
            commands, self.queued = self.queued, []
        else:
            try:
                commands = self.parser.parse(self._commands_max())
            except ProtocolError as error:
                self.frontend.complain("protocol_error", self.address, reason=str(error))
                self.close_when_sent = True
                return self.send_soon(encode(Error(f"ERR Protocol error: {error}"), self.resp3))
            self.pipeline_bytes = self.parser.size_bytes

        if commands:
            self.last_active_ms = self.event_loop.pass_ms
            size_bytes = self.pipeline_bytes
            if self.transaction is not None:  # its EXEC may be in this pipeline
                size_bytes += self.transaction.size_bytes
            if size_bytes > self.frontend.commands.bytes_max and len(commands) > 1:
                commands, self.queued = commands[:1], commands[1:]  # together they would not fit into a peer frame
            if self.ending:
                self.on_pipeline_after_end(commands)
            if self.shed_with is not None:
                self.shed_later_pipeline(commands, self.shed_with)
            else:
                self._run(commands)
        else:
            self._keep_input()
        if not self.busy:
            self._look_for_more()
        return None

    def _commands_max(self) -> int:
        """Return the most commands that one pipeline may have. In a sharded database, a pipeline is divided among
        groups, so each of them may get as many commands as a single group would."""
        frontend, routing = self.frontend, self.frontend.replica.groups.routing
        most = frontend.settings.client.turn_commands_max
        if routing is None or (not self.db and redirects_to_groups(frontend)):
            return most
        return most * min(len(routing.placement.holders[self.db]), TURNS_AT_ONCE_MAX)

    def _keep_input(self) -> None:
        """Count buffered input as the client's memory, and close the connection above the limit. Input stays buffered
        while its command is incomplete, or while the client has to read its replies first."""
        self.update_memory_usage()
        if self.parser.buffered_bytes > self.frontend.settings.client.query_buffer_bytes_max:
            self.frontend.stats.query_buffer_limit_disconnections += 1
            self.cut_off("query buffer limit reached")

    def _look_for_more(self) -> None:
        """Have the event loop call `resume` when it is this connection's turn, if there is more to do.

        A connection is queued only once. If it were in the event loop's queue twice, it would add itself four times in
        the next pass, and starve the other clients."""
        if self._scheduled or self.closed:
            return
        has_more = self._unread
        if not self._must_read_first:
            has_more = not self.busy and bool(has_more or self.queued or self.parser.pending or self.ending)
        if has_more:
            self._scheduled = True
            self.event_loop.call_in_turn(self)

    # ---- commands out

    def _run(self, commands: list[list[bytes]]) -> None:
        """Execute one pipeline. If all its commands are the machine's, submit them together, which avoids the
        dispatcher's checks for each command."""
        frontend = self.frontend
        if frontend.watching:
            return self._dispatch(commands)
        lowest = lowest_kind(commands, frontend.commands.short_kinds)
        may_be_long = lowest is None
        if may_be_long:
            lowest = lowest_kind(commands, frontend.commands.kinds)
        if (
            lowest is not None  # no command needs the dispatcher
            and self.special in ("", "tracking")  # nor does the client
            # The user may certainly send them all.
            and (self.account.rights is None or self.account.rights.all_pass(commands))
            and (self.db or not may_be_for_other_group(frontend, commands))  # none gets -MOVED
            and not may_be_for_node(frontend, commands)
            # Last, because this notes the keys as read.
            and (self.tracking is None or self.tracking.on_pipeline(commands, frontend.commands))
        ):
            self._slots = None
            cost = 0
            if may_be_long:
                # Leave the rest for the next pipeline, so that other clients are served between long commands.
                count, lowest, cost = cut_pipeline(self, commands)
                commands, self.queued = commands[:count], commands[count:] + self.queued
            self.last_command = commands[-1][0]

            # This member answers PING and ECHO itself. Their replies are merged with the machine's later.
            if (pings := split_pings(commands)) is not None:
                if max(map(len, pings.commands)) > ARGS_MAX:  # the dispatcher refuses it
                    return self._dispatch(commands)
                self.pipeline = commands
                count_pings(frontend, pings)
                if not pings.others:
                    return self.show(pings.replies, self.resp3)
                self._slots, commands = PingSlots(pings), pings.others

            databases = dict.fromkeys(range(len(commands)), self.db) if self.db else IN_DATABASE_0
            return self._submit(KINDS[lowest], commands, databases, cost=cost)
        return self._dispatch(commands)

    def _dispatch(self, commands: list[list[bytes]]) -> None:
        """Execute a pipeline command by command (`dispatcher.py`), then submit what was collected for the machine."""
        dispatcher, meter = Dispatcher(self), self.frontend.meter
        self.pipeline = commands
        mark = meter.begin()
        taken = dispatcher.take(commands)
        meter.end(mark, dispatcher.own_commands, dispatcher.own_replies)
        if self.closed:
            return

        self.queued = commands[taken:] + self.queued
        self.frontend.stats.commands += taken - len(dispatcher.commands)  # `_submit` counts the others
        if self.busy:  # the last command is answered later
            self.pipeline = []
            if dispatcher.slots:
                self.send_soon(b"".join([encode(reply, self.resp3) for reply in dispatcher.slots]))
        elif dispatcher.commands:
            self._slots = dispatcher.slots
            self._submit(
                dispatcher.kind,
                dispatcher.commands,
                dispatcher.databases,
                dispatcher.system,
                dispatcher.cost,
                dispatcher.added_bytes,
                dispatcher.may_redirect,
            )
        else:
            self.show(dispatcher.slots, self.resp3)

    def _submit(
        self,
        kind: Kind,
        commands: list[list[bytes]],
        databases: Mapping[int, int],
        system: bool = False,
        cost: int = 0,
        added_bytes: int = 0,
        may_redirect: bool = True,
    ) -> None:
        """Send commands to the Raft group as one request, or answer dirty reads at once.

        `added_bytes`: the room that the commands need beyond that of the pipeline."""
        frontend = self.frontend
        frontend.stats.commands += len(commands)
        self.pipeline = commands
        if kind is DIRTY:
            replies = frontend.read_dirty(commands, databases)
            if replies is not None:
                return self.on_replies(replies, 0, len(commands))
            kind = READ  # a key is not here
        self.busy = True
        if self.pipeline_bytes >= HEAVY_BYTES:
            self.update_memory_usage()
        size_bytes = self.pipeline_bytes + added_bytes
        return self.submit_request(
            Request(kind, commands, databases, size_bytes, self, [self], system, cost=cost, may_redirect=may_redirect)
        )

    # ---- replies back, from the Raft group (`Responder`)

    def await_replies(self, slots: ReplySlots) -> None:
        self._slots = slots

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        """Send the machine's replies, and between them the replies that were known before."""
        replies = replies[start:stop]
        self.show(replies if self._slots is None else self._slots.filled(replies), self.resp3)

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        if self._slots is None and sum(map(len, replies)) < ENCODED_BYTES_AT_ONCE:
            return self.finish(b"".join(replies))
        return self.on_replies([Encoded(reply) for reply in replies], 0, len(replies))

    def on_redirect(self, leader_id: int) -> None:
        if self.frontend.client_address_of(leader_id) is None:
            return self.on_not_done(ADDRESS_UNKNOWN)
        return self._on_failure([moved(self.frontend, argv, leader_id) for argv in self.pipeline])

    def on_not_done(self, error: Failure) -> None:
        self.frontend.stats.commands_not_done += len(self.pipeline)
        self._on_failure([error] * len(self.pipeline))

    def on_unknown(self, error: Failure) -> None:
        self.frontend.stats.commands_unknown += len(self.pipeline)
        self._on_failure([outcome_unknown(argv, error) for argv in self.pipeline])

    def _on_failure(self, errors: list[Error]) -> None:
        """Answer a request that has failed as a whole. `errors` are the client's replies, and need no translation."""
        self.frontend.meter.count_error(errors[0], len(errors))
        if self.frontend.disconnects_at(errors[0]):
            return self.disconnect()
        if self._slots is not None:
            for position, translate in self._slots.translations.items():
                translate(errors[position])  # it may write to the audit log, or release watches
            self._slots.translations.clear()
        return self.on_encoded([encode(error, self.resp3) for error in errors])

    # ---- load shedding (`SheddableClient`)

    @property
    def has_left(self) -> bool:
        if not (self.ending or self.closed) or self.hidden_replies:
            return False
        return not any(slot is HIDDEN for slot in self._slots or ())  # CLIENT REPLY ON may end the pipeline

    def check_socket(self) -> None:
        if not (self.closed or self.ending) and has_ended(self.fd):
            self.ending, self.can_take_fast_path = True, False

    def on_shed(self, error: Failure) -> None:
        self.shed_with = error
        self.frontend.stats.commands_shed += len(self.pipeline)
        if error is SHED:
            self.frontend.stats.shed_ms = self.frontend.now_ms()

    def on_pipeline_after_end(self, commands: list[list[bytes]]) -> None:
        """Decide whether to shed a pipeline whose client has closed its sending side. The replica cannot decide this,
        because it cannot see how long the commands have waited for the event loop."""
        self.is_unanswered = True
        if self.has_left and self.frontend.accept_queue.is_loop_overloaded and not any(map(_is_client_reply, commands)):
            self.shed_with = SHED

    def shed_later_pipeline(self, commands: list[list[bytes]], error: Failure) -> None:
        """Refuse a pipeline as shed. Once one is shed, all later ones are, because they may depend on it."""
        self.pipeline = commands
        self.on_shed(error)
        self.on_not_done(error)

    # ---- all replies to a pipeline, in order, and out

    def finish(self, data: bytes) -> None:
        self.busy = False
        self._slots = None
        self.pipeline = []  # an idle client must not keep a value of 60 MB in memory
        if not self.queued:
            self.pipeline_bytes = 0
        self.frontend.pause.writers.pop(self, None)
        if self.closed:
            return

        if self.is_dismissed:
            self.close_when_sent = True
        if data or self.close_when_sent:
            self.send_soon(data)
        if self.tracking is not None:
            self.tracking.on_answered()

        # The fast path receives from the socket and sends to it directly. It would overtake leftover input or output.
        has_input = self.queued or self._unread or not self.parser.is_fresh
        is_ending = self.ending or self.close_when_sent
        self.can_take_fast_path = not (has_input or is_ending or self.has_kept or self.special)
        if self.can_take_fast_path:
            account = None if self.account.rights is None else self.account
            paths, kind = (account or self.frontend).fast_paths, (self.resp3, self.readonly)
            if kind not in paths:
                paths[kind] = FastPath(self.frontend, self.resp3, self.readonly, account)
            self._fast_path = paths[kind]
        else:
            self._look_for_more()
        if self.memory_bytes or self.transaction is not None:
            self.update_memory_usage()

    # ---- a socket that is full

    def on_drained(self) -> None:
        if self.huge_reply is not None:
            self.huge_reply.schedule()
        else:
            self._look_for_more()

    def on_backpressure(self) -> None:
        """Keep receiving while the socket takes no more replies. The client may be stuck too, because it is still
        sending."""
        self.can_take_fast_path = False
        self.update_memory_usage()
        is_between_subscriptions = self.has_subscribed and printable(self.last_command.lower()) in WHILE_UNCONFIRMED
        if self.gets_messages or is_between_subscriptions:
            self.frontend.limits.on_unread(self)
        self._look_for_more()

    # ---- changes and the end

    def move_to(self, frontend: Frontend) -> None:
        """Move this connection to the member's next incarnation, with all input that is still to be answered."""
        before = self.frontend
        self.frontend, self.event_loop, self.traffic = frontend, frontend.event_loop, frontend.stats.traffic
        for part, old_part in zip(frontend.parts, before.parts, strict=True):
            part.adopt(self, old_part)
        account = frontend.users.get(self.account.name)
        if account is None:  # the user was deleted between two incarnations of this member
            return self.close("the user was deleted")
        self.account = account
        self.can_take_fast_path = self._scheduled = False  # the old event loop makes no more calls
        if self.huge_reply is not None:
            self.huge_reply.is_scheduled = False
            self.huge_reply.schedule()
        if not self.busy:
            self._look_for_more()
        return None

    def close(self, reason: str) -> None:
        """Close the connection. At a clean stop (`parts/stopping.py`) or a dismissal (`parts/stranded.py`), the socket
        lingers, because the last replies must arrive."""
        if (self.frontend.is_stopping or self.is_dismissed) and not self.closed:
            has_input = bool(self.queued) or not self.parser.is_fresh
            self.frontend.stopping.lingering.add(
                self.sock.fileno(), self.frontend.now_ms(), has_input=has_input, last_active_ms=self.last_active_ms
            )
            self.frontend.stopping.wake()
        super().close(reason)

    def on_closed(self, reason: str) -> None:
        self.can_take_fast_path = False
        self.is_unanswered |= self._scheduled
        self.queued = []
        self.frontend.on_client_closed(self, reason)
        self.huge_reply = None


def _is_client_reply(argv: list[bytes]) -> bool:
    return len(argv) > 1 and argv[0].lower() == b"client" and argv[1].lower() == b"reply"
