"""Calls from tasks of the same process. They take the way of a client's commands, but without a socket.

A call is submitted to the Raft group like a client's request. The waker wakes the event loop, and one turn puts
everything that tasks and sockets have brought into one log entry. Replies come as values. They are the same whichever
member has answered, because even this member's own replies are encoded and decoded.

A task that is cancelled while it waits leaves its call behind. A write may then still be executed. The job of a
blocking pop is put back.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Any, Final

import hiredis
import trio

from raftkv.client.protocol import exception_for
from raftkv.commands.command import Kind
from raftkv.commands.failures import Failure, decode_error
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Reply, unknown_command, wrong_arity
from raftkv.errors import (
    CommandError,
    DirtyReadDisabled,
    NotDone,
    NotLeader,
    OutcomeUnknown,
    RaftkvError,
    ServerStopped,
    command_error,
)
from raftkv.frontend.access import too_large, unknown_inside_once
from raftkv.frontend.frontend import Frontend
from raftkv.frontend.no_reply import NO_REPLY, NoReply
from raftkv.frontend.parts.blocking.clients import WaitingClient
from raftkv.frontend.parts.staleness import max_lag_ms
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.net.event_loop import Waker
from raftkv.replica.request import INTERNAL, Request
from raftkv.wire.arguments import NOTHING_YET
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_encode import encode
from raftkv.wire.resp_values import unavailability_in

Value = None | bytes | int | float | bool | list[Any] | dict[Any, Any]
"""A reply as Python sees it (RESP3). Status lines such as OK are bytes, sets are lists."""

Outcome = list[Value | RaftkvError]

OnUnread = Callable[[Outcome], None]
"""Gets an outcome that its caller never sees."""

_METHODS: Final = {Kind.WRITE: "write", Kind.READ: "read", Kind.DIRTY: "read_dirty"}


class EmbeddedCall:
    """The `Responder` of one caller's commands. The caller waits for its result."""

    resp3 = True
    remote = False
    readonly = False

    __slots__ = ("_count", "_on_unread", "done", "kind", "outcome")

    def __init__(self, kind: Kind, count: int) -> None:
        self.kind = kind
        self.done = trio.Event()
        self.outcome: Outcome = []
        self._count = count
        self._on_unread: OnUnread | None = None

    def abandon(self, on_unread: OnUnread) -> None:
        """The caller was cancelled. The outcome may have arrived since then."""
        self._on_unread = on_unread
        if self.done.is_set():
            on_unread(self.outcome)

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self.on_encoded([encode(reply, True) for reply in replies[start:stop]])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._settle(decode(replies))

    def on_redirect(self, leader_id: int) -> None:
        self.fail(NotLeader(leader_id))

    def on_not_done(self, error: Failure) -> None:
        self.fail(exception_for(error))

    def on_unknown(self, error: Failure) -> None:
        self.fail(exception_for(error))

    def fail(self, error: RaftkvError) -> None:
        self._settle([error] * self._count)

    def _settle(self, outcome: Outcome) -> None:
        if not self.done.is_set():
            self.outcome = outcome
            self.done.set()
            if self._on_unread is not None:
                self._on_unread(outcome)


class WaitingCall(EmbeddedCall):
    """A call whose command waits for a key, such as BLPOP. For `BlockedClients` it is a client like any other."""

    may_wait = True
    ending = False

    __slots__ = ("_frontend", "db", "waiting")

    def __init__(self, frontend: Frontend) -> None:
        super().__init__(Kind.WRITE, 1)
        self._frontend = frontend
        self.waiting: WaitingClient | None = None
        self.db = 0

    def answer_later(self) -> NoReply:
        return NO_REPLY

    def answer(self, reply: Reply, resp3: bool) -> None:
        self.on_encoded([encode(reply, resp3)])

    def end_wait(self, reply: Reply) -> None:
        self.answer(reply, self.resp3)

    def disconnect(self) -> None:
        if self._frontend.is_stopping:
            self.close("stopping")
        else:
            self.fail(
                NotDone("the disk of this member is full or stalled, or it is behind; the call has taken nothing")
            )

    def close(self, reason: str) -> None:
        self.fail(ServerStopped(f"the member is {reason}; the call has taken nothing"))


class Calls:
    """The way into one incarnation of a member."""

    def __init__(self, frontend: Frontend) -> None:
        self._frontend = frontend
        self._waker = Waker(frontend.event_loop, self._on_wake)
        self._waiting: set[EmbeddedCall] = set()
        self._abandoned_pops = 0
        self._pings: list[trio.Event] = []

    @property
    def waiting(self) -> int:
        """How many calls a stop must wait for: those with a caller, and those whose job may have to be put back."""
        return len(self._waiting) + self._abandoned_pops

    async def execute(self, kind: Kind, commands: list[list[bytes]]) -> Outcome:
        """Execute `commands`. Returns one value or error for each. A list that is too long for one turn goes in
        parts, one after another. If a part fails as a whole, the rest is not sent."""
        spec = self._frontend.commands.lookup(commands[0][0]) if len(commands) == 1 else None
        if spec is not None and spec.wait_ms is not None:
            return await self._execute_waiting(spec.wait_ms, commands[0])
        outcome: Outcome = []
        for part in self._parts(commands):
            outcome += await self._execute(kind, part)
            last = outcome[-1]
            if isinstance(last, NotDone | OutcomeUnknown) and len(outcome) < len(commands):
                rest = NotDone(f"not sent, because commands before it failed: {last}")
                return outcome + [rest] * (len(commands) - len(outcome))
        return outcome

    async def _execute_waiting(self, wait_ms: Callable[[list[bytes]], int | None], argv: list[bytes]) -> Outcome:
        """Execute a command that may have to wait. See `first_try.py`, which does the same for connections."""
        frontend = self._frontend
        try:
            timeout_ms = wait_ms(argv)
        except Refused as refused:
            return [CommandError(refused.reply.text)]
        if timeout_ms is None or frontend.replica.keys.can_answer(argv, 0) is not False:
            outcome = await self._first_try(argv)
            if timeout_ms is None or outcome != [None]:
                return outcome
        else:
            frontend.waiting.write_side_effects(argv, 0)
        call = WaitingCall(frontend)
        frontend.waiting.begin(call, argv, timeout_ms)
        return await self._outcome_of(
            call, partial(self._put_back, argv), on_end=lambda: frontend.waiting.on_closed(call)
        )

    async def _first_try(self, argv: list[bytes]) -> Outcome:
        def on_unread(outcome: Outcome) -> None:
            self._abandoned_pops -= 1
            self._put_back(argv, outcome)

        try:
            return await self._execute(Kind.WRITE, [argv], on_unread)
        except trio.Cancelled:
            self._abandoned_pops += 1
            raise

    def _put_back(self, argv: list[bytes], outcome: Outcome) -> None:
        put_backs, reply = self._frontend.waiting.put_backs, outcome[0]
        if isinstance(reply, list) and put_backs.has_job(argv, reply):
            put_backs.submit(argv, 0, reply)
            self._waker.wake()

    def _parts(self, commands: list[list[bytes]]) -> Iterator[list[list[bytes]]]:
        settings = self._frontend.settings
        part: list[list[bytes]] = []
        part_bytes = 0
        for argv in commands:
            size_bytes = sum(map(len, argv))
            if part and (
                len(part) == settings.client.turn_commands_max
                or part_bytes + size_bytes > settings.raft.append_bytes_max
            ):
                yield part
                part, part_bytes = [], 0
            part.append(argv)
            part_bytes += size_bytes
        if part:
            yield part

    async def _execute(self, kind: Kind, commands: list[list[bytes]], on_unread: OnUnread | None = None) -> Outcome:
        if self._frontend.is_stopping:
            return [ServerStopped("the member is stopping")] * len(commands)
        call = EmbeddedCall(kind, len(commands))
        size_bytes = sum(map(len, map(b"".join, commands)))
        self._frontend.stats.commands += len(commands)
        replica = self._frontend.replica
        specs = [self._frontend.commands.lookup(argv[0]) for argv in commands]
        system = any(spec is not None and spec.is_system for spec in specs)
        replica.router.submit(Request(kind, commands, IN_DATABASE_0, size_bytes, call, INTERNAL, system))
        return await self._outcome_of(call, on_unread)

    async def _outcome_of(
        self, call: EmbeddedCall, on_unread: OnUnread | None, on_end: Callable[[], object] = lambda: None
    ) -> Outcome:
        """Wait until the call is answered. `on_end` is called then, and also if the task is cancelled."""
        self._waker.wake()
        self._waiting.add(call)
        try:
            await call.done.wait()
        except trio.Cancelled:
            if on_unread is not None:
                call.abandon(on_unread)
            raise
        finally:
            self._waiting.discard(call)
            on_end()
        return call.outcome

    async def read_dirty(self, argv: list[bytes]) -> Value | RaftkvError:
        """Answer from this member's memory. With MAXLAG, returns NotDone if this member does not know that its state is
        new enough. It then asks the leader, and the next call finds the answer. If the key is not here, this is
        an ordinary read."""
        frontend = self._frontend
        if not frontend.settings.client.dirty_reads:
            raise DirtyReadDisabled("dirty reads are disabled on this member (client.dirty_reads)")
        spec = frontend.commands.lookup(argv[0])
        lag_ms = max_lag_ms(spec, argv) if spec is not None else None
        if lag_ms is not None and frontend.replica.keys.are_here(argv, 0):
            frontend.staleness.want()
            self._waker.wake()
            if not frontend.staleness.is_within(lag_ms):
                return NotDone(frontend.staleness.refusal(lag_ms).text)
        replies = frontend.replica.keys.read_dirty([argv], IN_DATABASE_0, frontend.now_ms())
        if replies is None:
            return (await self._execute(Kind.READ, [argv]))[0]
        frontend.stats.commands += 1
        return decode([encode(replies[0], True)])[0]

    def kind_of(self, argv: list[bytes]) -> Kind:
        """The kind of the machine's command `argv`. Raises CommandError if there is no such command, or if it is
        malformed."""
        spec = self._frontend.commands.spec_of(argv) if argv else None
        if spec is None:
            raise CommandError(unknown_command(argv).text)
        if spec.kind is Kind.LOCAL:
            raise CommandError(f"ERR '{spec.name}' is a connection's own command: it has no meaning here")
        if not spec.takes(len(argv)):
            raise CommandError(wrong_arity(spec.name).text)
        if spec.is_system and (error := unknown_inside_once(self._frontend, argv)):
            raise CommandError(error.text)
        if command_bytes(argv) > self._frontend.commands.bytes_max:
            raise CommandError(too_large(self._frontend.commands.bytes_max).text)
        return spec.kind

    def check(self, argv: list[bytes], *allowed: Kind) -> None:
        """Check that the command is of a kind for the method that was called. Raises CommandError."""
        kind = self.kind_of(argv)
        if kind not in allowed:
            name = argv[0].decode(errors="replace")
            raise CommandError(f"ERR '{name}' is not for {_METHODS[allowed[0]]}(): call {_METHODS[kind]}()")

    async def ping(self) -> None:
        """Wait until the event loop has come round once."""
        pinged = trio.Event()
        self._pings.append(pinged)
        self._waker.wake()
        await pinged.wait()

    def wake(self) -> None:
        """Have the event loop take a turn."""
        self._waker.wake()

    def _on_wake(self) -> None:
        pings, self._pings = self._pings, []
        for pinged in pings:
            pinged.set()

    def close(self) -> None:
        """Tell all callers that they will get no answer."""
        for call in self._waiting:
            if call.kind in (Kind.WRITE, Kind.ADMIN):
                call.fail(
                    OutcomeUnknown("the member stopped while the command was under way; read before trying again")
                )
            else:
                call.fail(ServerStopped("the member stopped before it could answer"))
        self._on_wake()
        self._waker.close()


def decode(replies: Sequence[bytes]) -> Outcome:
    """The values of encoded replies. Error replies become exceptions in their places."""
    reader = hiredis.Reader(replyError=_exception, notEnoughData=NOTHING_YET)
    reader.feed(b"".join(replies))
    return [reader.gets() for _ in replies]


def _exception(text: str) -> RaftkvError:
    failure = unavailability_in(decode_error(text))
    return command_error(text) if failure is None else exception_for(failure)
