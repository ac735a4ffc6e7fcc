"""The client library: it finds the leader, and repeats what may safely be repeated.

`attempts.py` decides what is repeated. `connection.py` and `protocol.py` carry commands to one member.
"""

from __future__ import annotations

import random
import ssl
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from typing import Any

import trio

from raftkv.client.asyncio_bridge import bridged, on_any_loop
from raftkv.client.attempts import PendingCommand
from raftkv.client.connection import Connection, background_tasks, open_connection
from raftkv.client.protocol import Command, Lost, Moved, NotSent, complete_address, hello
from raftkv.client.session import NUMBERS_MAX, OnceSession
from raftkv.client.status import read_status
from raftkv.client.tls import make_context
from raftkv.client.trio_thread import current_trio_thread
from raftkv.errors import CommandError, NoLeaderFound, NotDone, OutcomeUnknown, ProtocolError, RaftkvError
from raftkv.machine.declared.typed_calls import Declared, P, R, TypedCall
from raftkv.net.dialling import time_limit
from raftkv.wire.arguments import Argument

THREAD_NAME = "raftkv-client"

CONNECT_S_MAX = 2.0
"""For connecting and logging in, without the look-up of the name. Then the next member is tried."""

LOOK_FOR_LEADER_S = 1.0
CHECK_LEADER_S = 10.0
"""How often to ask where the leader is: while connected to another member, and while connected to the leader."""

CLOSE_S_MAX = 1.0
PAUSE_MS_MIN, PAUSE_MS_MAX = 10, 500
"""Between two attempts. Each pause is twice as long as the one before."""

UNKNOWN_COMMAND = frozenset({b"write"})
"""The flags of a command that the members did not have when we asked. Newer members may have it: take no risk."""


@dataclass(frozen=True)
class ClientOptions:
    """See `connect`."""

    password: str | None
    user: str
    tls: ssl.SSLContext | None
    db: int
    pool_size: int
    requests_max: int
    retry_for_ms: int
    silence_ms_max: int
    exactly_once: bool


class Client:
    """A client for trio and asyncio programs. Create it with `connect`, which describes the options.

    Tasks can share a client. Replies are Python values: bytes, int, float, bool, None, list (also for sets) or dict. An
    error nested in a list is returned as an exception object.

    The exception's class (see `raftkv.errors`) tells you whether the command was executed:

    `CommandError`
        The command is invalid or does not match the data (WRONGTYPE), so a retry will fail too. `code` is the error's
        first word. Nothing changed, unless the message says so or a script wrote before failing.
    `NotDone`
        The command was not executed and never will be: there is no leader (`NoLeaderFound`), the cluster is overloaded
        (`Overloaded`), or it was never sent. The client has retried for `retry_for_ms`, and further retries are safe.
    `OutcomeUnknown`
        The write was sent but not answered, so it may have been executed or may still be. Read before retrying. With
        `exactly_once`, this happens only if the session expired, the reply was discarded, the retry was rejected, or
        no member answered for `retry_for_ms`.

    **Retries.** The client retries unanswered reads, and commands that were definitely not executed. It retries an
    unanswered write only with `exactly_once`, which adds a sequence number so that the retry gets the original reply.

    **Stale reads.** GET is linearizable. For a faster but possibly stale read, use ``call("DIRTYGET", key)``. Add
    ``"MAXLAG", 500`` to bound the staleness to 500 ms.

    **Unsupported commands.** Tasks share the connection, so commands that change its state raise ValueError: MULTI,
    WATCH, SELECT (use the `db` option), SUBSCRIBE and so on. Use another Redis client for them.
    """

    def __init__(self, addresses: Sequence[str], nursery: trio.Nursery, options: ClientOptions) -> None:
        self._addresses = [complete_address(address) for address in addresses]
        self._thread = current_trio_thread()
        self._nursery = nursery
        self._options = options
        self._is_closed = False
        self._pool: list[Connection] = []
        self._connecting = trio.Lock()
        self._leader = ""
        self._next_look_s = 0.0
        """When to ask again where the leader is."""

        self._flags: dict[bytes, frozenset[bytes]] = {}
        """The members' command table: name -> flags."""

        self._session: OnceSession | None = None
        self._opening_session = trio.Lock()

    @property
    def addresses(self) -> tuple[str, ...]:
        """The client addresses of all members discovered so far."""
        return tuple(self._addresses)

    @property
    def leader(self) -> str:
        """The client address of the last known leader, or an empty string."""
        return self._leader

    async def call(self, *args: Argument) -> Any:
        """Execute one command, and return its reply: ``await client.call("SET", "greeting", "hello")``.

        Arguments are str, bytes, int or float. For a timeout, use `trio.fail_after` or `asyncio.timeout`. A cancelled
        write may still be executed.

        Raises CommandError, NotDone, OutcomeUnknown (see `Client`), and TypeError or ValueError for wrong arguments.
        """
        [outcome] = await self.call_many([args])
        if isinstance(outcome, RaftkvError):
            raise outcome
        return outcome

    async def invoke(self, command: Declared[P, R], /, *args: P.args, **kwargs: P.kwargs) -> R:
        """Call a command of a `Machine` or an extension with types: ``await client.invoke(Counter.incr, "visits")``.

        The result has the command's return type, and type checkers verify the arguments. Raises the same as `call`.
        """
        typed = TypedCall(command, args, kwargs)
        return typed.result(await self.call(*typed.argv))

    async def call_many(self, commands: Sequence[Command]) -> list[Any]:
        """Execute a pipeline: ``await client.call_many([("INCR", "a"), ("INCR", "b")])``.

        Returns each command's reply, or the exception that `call` would raise. Commands are sent in order, but a
        retried command runs after later ones. The pipeline is not atomic: other clients' commands may interleave.
        """
        pending = [PendingCommand(args) for args in commands]
        count = NUMBERS_MAX if self._options.exactly_once else max(len(pending), 1)
        for start in range(0, len(pending), count):
            part = pending[start : start + count]
            try:
                await self._execute(part)
            except (NotDone, OutcomeUnknown) as error:  # the client's thread has ended
                for command in part:
                    if not command.is_settled:
                        command.give_up(error)
        return [command.outcome for command in pending]

    @bridged
    async def _execute(self, commands: list[PendingCommand]) -> None:
        """Repeat attempts until all outcomes are settled."""
        pause_ms = PAUSE_MS_MIN
        try:
            await self._attempt(commands)
            # The time counts from here: the first attempt may have been long, if the member was silent.
            give_up_s = trio.current_time() + self._options.retry_for_ms / 1000
            while waiting := [command for command in commands if not command.is_settled]:
                if self._is_closed or trio.current_time() >= give_up_s:
                    for command in waiting:
                        command.give_up()
                    return
                await trio.sleep(pause_ms * random.uniform(0.5, 1.5) / 1000)
                pause_ms = min(2 * pause_ms, PAUSE_MS_MAX)
                await self._attempt(waiting)
        finally:
            for command in commands:
                command.give_number_back()

    async def _attempt(self, commands: list[PendingCommand]) -> None:
        """Send the commands once, and tell each one how that ended."""
        try:
            connection = await self._connection()
            await self._prepare(commands)
            replies = await connection.ask([command.request for command in commands])
        except Lost as lost:
            replies = lost.replies
            for command in commands[len(replies) :]:
                command.on_no_answer(lost)
            self._forget_leader()
        except NotDone as error:
            for command in commands:
                command.on_not_sent(error)
            return
        except CommandError as error:
            for command in commands:
                command.give_up(error)
            return
        for command, reply in zip(commands, replies, strict=False):
            command.on_reply(reply)
            if isinstance(reply, Moved):
                self._forget_leader()

    async def _prepare(self, commands: list[PendingCommand]) -> None:
        """Find out which commands write. With `exactly_once`, give numbers to them."""
        for command in commands:
            command.set_flags(self._flags.get(command.name, UNKNOWN_COMMAND))
        unnumbered = [command for command in commands if command.needs_number] if self._options.exactly_once else []
        if unnumbered:
            session = await self._open_session()
            numbers = await session.take_numbers(len(unnumbered))
            for command, number in zip(unnumbered, numbers, strict=True):
                command.set_number(session, number)

    # ---- connections

    async def _connection(self) -> Connection:
        """A connection, to the leader if possible. Raises NotDone if no member can be reached, and CommandError if they
        refuse this client."""
        async with self._connecting:
            if self._is_closed:
                raise closed_error()
            self._pool = [connection for connection in self._pool if not connection.is_closed]
            if len(self._pool) < self._options.pool_size:
                await self._add_connection()
            if trio.current_time() >= self._next_look_s:
                await self._look_for_leader(self._pool[0])
            return min(self._pool, key=lambda connection: connection.load)

    async def _add_connection(self) -> None:
        candidates = [self._leader] if self._leader else []
        if not self._pool:
            candidates += random.sample(self._addresses, len(self._addresses))
        failures: list[RaftkvError] = []
        for address in dict.fromkeys(candidates):
            try:
                self._pool.append(await self._open(address))
            except (NotDone, CommandError) as error:
                failures.append(error)
                if address == self._leader:
                    self._forget_leader()
            else:
                return
        if not self._pool:
            refusals = [failure for failure in failures if isinstance(failure, CommandError)]
            raise refusals[0] if refusals else NoLeaderFound(f"no member could be reached: {failures[-1]}")

    async def _open(self, address: str) -> Connection:
        """Connect and log in. Raises NotDone, CommandError."""
        with suppress(trio.TooSlowError), time_limit(CONNECT_S_MAX, "no login"):
            connection = await open_connection(
                address,
                tls=self._options.tls,
                silence_ms_max=self._options.silence_ms_max,
                calls_max=self._options.requests_max,
            )
            if self._is_closed:
                connection.close("the client is closed")
                raise closed_error()
            self._nursery.start_soon(connection.run)
            try:
                await self._log_in(connection)
            except BaseException:
                connection.close("logging in failed")
                raise
            return connection
        raise NotSent(address, f"did not let us in for {CONNECT_S_MAX:g} s")

    async def _log_in(self, connection: Connection) -> None:
        login: list[Command] = [hello(self._options.password, self._options.user)]
        if self._options.db:
            login.append(("SELECT", self._options.db))
        if not self._flags:
            login.append(("COMMAND",))
        lost: Lost | None = None
        try:
            replies = await connection.ask(login)
        except Lost as error:
            lost, replies = error, error.replies
        for reply in replies:
            if isinstance(reply, CommandError):
                raise CommandError(f"{reply} (said {connection.address})")
            if isinstance(reply, RaftkvError):
                raise NotDone(f"{connection.address}: {reply}")
        if lost is not None:
            raise NotSent(connection.address, lost.reason)
        if not self._flags:
            self._flags = {spec[0]: frozenset(spec[2]) for spec in replies[-1]}

    def _forget_leader(self) -> None:
        self._leader, self._next_look_s = "", 0.0

    async def _look_for_leader(self, connection: Connection) -> None:
        """Ask a member where the leader is, and go there."""
        began_s = trio.current_time()
        self._next_look_s = began_s + LOOK_FOR_LEADER_S
        try:
            [reply] = await connection.ask([("RAFT.STATUS",)])
            status = read_status(reply)
        except (NotSent, Lost, ProtocolError):
            return  # the member does not say, perhaps because it is just starting
        leader = status.leader_address or ""
        known = [*status.client_addresses, leader]
        self._addresses += [address for address in dict.fromkeys(known) if address and address not in self._addresses]
        if leader:
            await self._go_to(leader, connection)
        # A leader that this machine cannot reach costs a time-out. So look again after ten times as long.
        now_s = trio.current_time()
        pause_s = CHECK_LEADER_S if leader and leader == self._leader else LOOK_FOR_LEADER_S
        self._next_look_s = now_s + max(pause_s, 10 * (now_s - began_s))

    async def _go_to(self, leader: str, connection: Connection) -> None:
        """Use only connections to `leader` from now on. Calls in flight on the other ones still get their replies."""
        if connection.address != leader:
            try:
                there = await self._open(leader)
            except (NotDone, CommandError):
                return  # the members that can be reached carry our commands to the leader
            others, self._pool = self._pool, [there]
            for other in others:
                other.retire()
        self._leader = leader

    # ---- exactly once

    async def _open_session(self) -> OnceSession:
        async with self._opening_session:
            if self._session is None or self._session.has_ended:
                self._session = await OnceSession.open(await self._connection())
                if self._is_closed:
                    raise closed_error()
                self._nursery.start_soon(self._session.keep_open, self._connection)
            return self._session

    async def close(self) -> None:
        """Close the client early. Leaving the `async with` block also closes it."""
        with suppress(NotDone):  # the client's thread has ended
            await self._close()

    @bridged
    async def _close(self) -> None:
        if self._session is not None and not self._session.has_ended:
            with trio.move_on_after(CLOSE_S_MAX) as scope:
                scope.shield = True  # here, and not in a scope within: that one would ignore this time limit
                with suppress(RaftkvError):  # the members end the session when it expires
                    await self._session.close(await self._connection())
        self._is_closed = True
        for connection in self._pool:
            connection.close("the client is closed")


def closed_error() -> NotDone:
    return NotDone("the client is closed")


@asynccontextmanager
async def connect(
    addresses: Sequence[str],
    *,
    password: str | None = None,
    user: str = "",
    tls: bool | ssl.SSLContext = False,
    db: int = 0,
    pool_size: int = 1,
    requests_max: int = 1000,
    retry_for_ms: int = 10_000,
    silence_ms_max: int = 30_000,
    exactly_once: bool = False,
) -> AsyncIterator[Client]:
    """Open a client for the duration of an `async with` block, under trio or asyncio::

        async with raftkv.connect(["10.0.0.1:7001", "10.0.0.2:7001"], exactly_once=True) as client:
            await client.call("INCR", "visits")

    addresses: seed addresses (``host:port``), from which the client discovers the other members. Give at least two, in
        case one is down.
    password, user: the credentials. Without a user, the password is `client.requirepass`.
    tls: an `ssl.SSLContext` that enables TLS. True uses the system's CAs and no client certificate.
    db: the number of the database that all commands use.
    exactly_once: retry unanswered writes without executing them twice. This adds a little overhead, and limits the
        writes in flight to 64.
    retry_for_ms: how long to retry after the first failure. 0 disables retries.
    silence_ms_max: the read timeout, after which a member is considered down. It must exceed the slowest command or
        script of any client. The default matches `raft.stall_ms_max`.
    pool_size: the number of connections to the leader. One is usually enough, because calls are multiplexed.
    requests_max: calls in flight on one connection. Further calls wait.

    The client connects lazily, so an unreachable cluster raises `NoLeaderFound` at the first call. Leaving the block
    closes all connections, and pending calls fail with `NotDone` or `OutcomeUnknown`.

    Raises ValueError if `addresses` is empty or invalid.
    """
    if not addresses:
        raise ValueError("at least one address is needed")
    options = ClientOptions(
        password,
        user,
        make_context() if tls is True else tls or None,
        db,
        pool_size,
        requests_max,
        retry_for_ms,
        silence_ms_max,
        exactly_once,
    )
    async with on_any_loop(_open_client(addresses, options), THREAD_NAME, closed_error) as client:
        yield client


@asynccontextmanager
async def _open_client(addresses: Sequence[str], options: ClientOptions) -> AsyncIterator[Client]:
    async with background_tasks() as nursery:
        client = Client(addresses, nursery, options)
        try:
            yield client
        finally:
            await client.close()
