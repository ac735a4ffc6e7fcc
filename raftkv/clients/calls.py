"""Calls from tasks of the same process. They take the way of a client's commands, but without a socket.

A call is submitted to the Raft group like a client's request. The waker wakes the event loop, and one turn puts
everything that tasks and sockets have brought into one log entry. Replies come as values. They are the same whichever
member has answered, because even this member's own replies are encoded and decoded.

A task that is cancelled while it waits leaves its call behind. A write may then still be carried out.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from typing import Any, Final

import hiredis
import trio

from raftkv.clients.access import too_large
from raftkv.clients.member import ServingMember
from raftkv.clients.no_reply import NO_REPLY, NoReply
from raftkv.clients.parts.staleness import max_lag_ms
from raftkv.clients.parts.waiting.clients import WaitingClient
from raftkv.commands.command import Kind
from raftkv.commands.refusals import Refused
from raftkv.commands.replies import Error, Reply, unknown_command, wrong_arity
from raftkv.errors import (
    CommandError,
    DirtyReadDisabled,
    NoLeaderFound,
    NotDone,
    NotLeader,
    OutcomeUnknown,
    RaftkvError,
    ServerStopped,
    command_error,
)
from raftkv.group.request import NO_LEADER
from raftkv.machine.interface import IN_DATABASE_0, waiting_of
from raftkv.net.event_loop import Waker
from raftkv.wire.limits import command_bytes
from raftkv.wire.resp_encode import encode
from raftkv.wire.words import NOTHING_YET

Value = None | bytes | int | float | bool | list[Any] | dict[Any, Any]
"""A reply as Python sees it (RESP3). Status lines such as OK are bytes, sets are lists."""

Outcome = list[Value | RaftkvError]

_METHODS: Final = {Kind.WRITE: "write", Kind.READ: "read", Kind.DIRTY: "read_dirty"}


class Call:
    """The `Responder` of one caller's commands. The caller waits for its result."""

    resp3 = True
    remote = False
    readonly = False

    __slots__ = ("_count", "done", "kind", "outcome")

    def __init__(self, kind: Kind, count: int) -> None:
        self.kind = kind
        self.done = trio.Event()
        self.outcome: Outcome = []
        self._count = count

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        self.on_encoded([encode(reply, True) for reply in replies[start:stop]])

    def on_encoded(self, replies: Sequence[bytes]) -> None:
        self._settle(decode(replies))

    def on_redirect(self, leader_id: int) -> None:
        self.fail(NotLeader(leader_id))

    def on_not_done(self, error: Error) -> None:
        self.fail((NoLeaderFound if error is NO_LEADER else NotDone)(error.text))

    def on_unknown(self, error: Error) -> None:
        self.fail(OutcomeUnknown(error.text))

    def fail(self, error: RaftkvError) -> None:
        self._settle([error] * self._count)

    def _settle(self, outcome: Outcome) -> None:
        if not self.done.is_set():
            self.outcome = outcome
            self.done.set()


class WaitingCall(Call):
    """A call whose command waits for a key, such as BLPOP. For `Waiting` it is a client like any other."""

    may_wait = True
    ending = False

    __slots__ = ("db", "waiting")

    def __init__(self) -> None:
        super().__init__(Kind.WRITE, 1)
        self.waiting: WaitingClient | None = None
        self.db = 0

    def answer_later(self) -> NoReply:
        return NO_REPLY

    def answer(self, reply: Reply, resp3: bool) -> None:
        self.on_encoded([encode(reply, resp3)])

    def end_wait(self, reply: Reply) -> None:
        self.answer(reply, self.resp3)

    def close(self, reason: str) -> None:
        self.fail(ServerStopped(f"the member is {reason}; the call has taken nothing"))


class Calls:
    """The way into one life of a member."""

    def __init__(self, server: ServingMember) -> None:
        self._server = server
        self._waker = Waker(server.event_loop, self._on_wake)
        self._waiting: set[Call] = set()
        self._pings: list[trio.Event] = []

    @property
    def waiting(self) -> int:
        """How many callers are waiting."""
        return len(self._waiting)

    async def carry_out(self, kind: Kind, commands: list[list[bytes]]) -> Outcome:
        """Carry out `commands`. Returns one value or error for each. A list that is too long for one turn goes in
        parts, one after another. If a part fails as a whole, the rest is not sent."""
        row = self._server.commands.lookup(commands[0][0]) if len(commands) == 1 else None
        if row is not None and row.wait_ms is not None:
            return await self._carry_out_waiting(row.wait_ms, commands[0])
        outcome: Outcome = []
        for part in self._parts(commands):
            outcome += await self._carry_out(kind, part)
            last = outcome[-1]
            if isinstance(last, NotDone | OutcomeUnknown) and len(outcome) < len(commands):
                rest = NotDone(f"not sent, because commands before it failed: {last}")
                return outcome + [rest] * (len(commands) - len(outcome))
        return outcome

    async def _carry_out_waiting(self, wait_ms: Callable[[list[bytes]], int | None], argv: list[bytes]) -> Outcome:
        """Carry out a command that may have to wait. See `first_try.py`, which does the same for connections."""
        server = self._server
        try:
            timeout_ms = wait_ms(argv)
        except Refused as refused:
            return [CommandError(refused.reply.text)]
        if timeout_ms is None or waiting_of(server.replica.machine).can_answer(argv, 0):
            outcome = await self._carry_out(Kind.WRITE, [argv])
            if timeout_ms is None or outcome != [None]:
                return outcome
        call = WaitingCall()
        server.waiting.begin(call, argv, timeout_ms)
        return await self._outcome_of(call, on_end=lambda: server.waiting.on_closed(call))

    def _parts(self, commands: list[list[bytes]]) -> Iterator[list[list[bytes]]]:
        settings = self._server.settings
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

    async def _carry_out(self, kind: Kind, commands: list[list[bytes]]) -> Outcome:
        call = Call(kind, len(commands))
        size_bytes = sum(map(len, map(b"".join, commands)))
        self._server.stats.commands += len(commands)
        replica = self._server.replica
        rows = [self._server.commands.lookup(argv[0]) for argv in commands]
        system = any(row is not None and row.is_system for row in rows)
        replica.submit(kind, commands, IN_DATABASE_0, size_bytes, call, system)
        return await self._outcome_of(call)

    async def _outcome_of(self, call: Call, on_end: Callable[[], object] = lambda: None) -> Outcome:
        """Wait until the call is answered. `on_end` is called then, and also if the task is cancelled."""
        self._waker.wake()
        self._waiting.add(call)
        try:
            await call.done.wait()
        finally:
            self._waiting.discard(call)
            on_end()
        return call.outcome

    def read_dirty(self, argv: list[bytes]) -> Value | RaftkvError:
        """Answer from this member's memory. With MAXLAG, returns NotDone if this member does not know that its state is
        new enough. It then asks the leader, and the next call finds the answer."""
        server = self._server
        if not server.settings.client.dirty_reads:
            raise DirtyReadDisabled("dirty reads are disabled on this member (client.dirty_reads)")
        row = server.commands.lookup(argv[0])
        lag_ms = max_lag_ms(row, argv) if row is not None else None
        if lag_ms is not None:
            server.staleness.want()
            self._waker.wake()
            if not server.staleness.is_within(lag_ms):
                return NotDone(server.staleness.refusal(lag_ms).text)
        server.stats.commands += 1
        [reply] = server.replica.read_dirty([argv], IN_DATABASE_0, server.now_ms())
        return decode([encode(reply, True)])[0]

    def kind_of(self, argv: list[bytes]) -> Kind:
        """The kind of the machine's command `argv`. Raises CommandError if there is no such command, or if it is
        malformed."""
        row = self._server.commands.row_of(argv) if argv else None
        if row is None:
            raise CommandError(unknown_command(argv).text)
        if row.kind is Kind.LOCAL:
            raise CommandError(f"ERR '{row.name}' is a connection's own command: it has no meaning here")
        if not row.takes(len(argv)):
            raise CommandError(wrong_arity(row.name).text)
        if command_bytes(argv) > self._server.commands.bytes_max:
            raise CommandError(too_large(self._server.commands.bytes_max).text)
        return row.kind

    def check(self, argv: list[bytes], *allowed: Kind) -> None:
        """Raises CommandError if the command is not of a kind for the method that was called."""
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
    return OutcomeUnknown(text) if text.startswith("UNKNOWN ") else command_error(text)
