"""A client's connections. They go to the leader if it can be reached, and otherwise to a member that forwards to it.

Calls share `pool_size` connections, and each blocking call has a dedicated one.
"""

from __future__ import annotations

import random
import ssl
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass

import trio

from raftkv.client.connection import Connection, open_connection
from raftkv.client.dedicated import DedicatedConnection
from raftkv.client.protocol import Command, Lost, NotSent, complete_address, hello
from raftkv.client.status import MemberStatus, read_status
from raftkv.errors import CommandError, NoLeaderFound, NotDone, ProtocolError, RaftkvError
from raftkv.net.dialling import time_limit

CONNECT_S_MAX = 2.0
"""For connecting and logging in, without the look-up of the name. Then the next member is tried."""

LOOK_FOR_LEADER_S = 1.0
CHECK_LEADER_S = 10.0
"""How often to ask where the leader is: while connected to another member, and while connected to the leader."""

LEADER_REPLACED = "does not serve, and another member leads"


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


@dataclass(frozen=True)
class MemberEndpoint:
    """Where the shared connections go.

    member_id: who answers at `address`, which may be that of a proxy.
    status: the last one that the client has read in this member's shard.
    """

    address: str
    member_id: int | None
    status: MemberStatus

    @property
    def is_leader_address(self) -> bool:
        """Whether the address belongs to the leader alone. Several members may advertise that of their proxy."""
        others = [peer.client_address for peer in self.status.peers if peer.id != self.status.leader]
        return self.address == self.status.leader_address and self.address not in others


class ConnectionPool:
    def __init__(self, addresses: Sequence[str], nursery: trio.Nursery, options: ClientOptions) -> None:
        self.addresses = [complete_address(address) for address in addresses]
        self.leader = ""
        self.endpoint: MemberEndpoint | None = None
        self.flags: dict[bytes, frozenset[bytes]] = {}
        """The members' command table: name -> flags."""

        self.is_closed = False
        self.idle_dedicated: list[DedicatedConnection] = []
        self._dedicated: list[DedicatedConnection] = []
        self._shared: list[Connection] = []
        self._retired: list[Connection] = []
        self._nursery = nursery
        self._options = options
        self._connecting = trio.Lock()
        self._connect_scopes: set[trio.CancelScope] = set()
        self._is_looking = False
        self._next_look_s = 0.0
        """When to ask again where the leader is."""

    async def connection(self) -> Connection:
        """A shared connection. Raises NotDone if no member can be reached, and CommandError if they refuse this
        client."""
        # A lock admits one task per round of trio's scheduler. If each call took it, each would be sent on its own.
        if self._is_looking or self._lacks_connection() or trio.current_time() >= self._next_look_s:
            with self._until_failover():
                await self._connect()
        return min(self._shared, key=lambda connection: connection.load)

    def take_dedicated(self) -> DedicatedConnection:
        """The caller appends it to `idle_dedicated` afterwards."""
        if self.idle_dedicated:
            return self.idle_dedicated.pop()
        options = self._options
        self._dedicated.append(DedicatedConnection(self._open_dedicated, options.tls, options.silence_ms_max))
        return self._dedicated[-1]

    def close(self) -> None:
        self.is_closed = True
        for connection in (*self._shared, *self._retired):
            connection.close("the client is closed")
        for dedicated in self._dedicated:
            dedicated.close("the client is closed")

    # ---- connecting

    def _lacks_connection(self) -> bool:
        wanted = self._options.pool_size if self.leader else 1
        return len(self._shared) < wanted or any(connection.is_closed for connection in self._shared)

    async def _connect(self) -> None:
        async with self._connecting:
            if self.is_closed:
                raise closed_error()
            self._shared = [connection for connection in self._shared if not connection.is_closed]
            if self._lacks_connection():
                await self._add_connection()
            if trio.current_time() >= self._next_look_s:
                self._is_looking = True
                try:
                    await self._look_for_leader(self._shared[0])
                finally:
                    self._is_looking = False

    async def _open_dedicated(self, address: str) -> Connection:
        with self._until_failover():
            return await self.open(address)

    async def _add_connection(self) -> None:
        candidates = [self.leader] if self.leader else []
        if not self._shared:
            candidates += random.sample(self.addresses, len(self.addresses))
        failures: list[RaftkvError] = []
        for address in dict.fromkeys(candidates):
            try:
                self._shared.append(await self.open(address))
            except (NotDone, CommandError) as error:
                failures.append(error)
                if address == self.leader:
                    self._forget_leader()
            else:
                return
        if not self._shared:
            refusals = [failure for failure in failures if isinstance(failure, CommandError)]
            raise refusals[0] if refusals else NoLeaderFound(f"no member could be reached: {failures[-1]}")

    async def open(self, address: str) -> Connection:
        """Connect and log in. Raises NotDone, CommandError."""
        with suppress(trio.TooSlowError), time_limit(CONNECT_S_MAX, "no login"):
            connection = await open_connection(
                address,
                tls=self._options.tls,
                silence_ms_max=self._options.silence_ms_max,
                calls_max=self._options.requests_max,
            )
            if self.is_closed:
                connection.close("the client is closed")
                raise closed_error()
            self._nursery.start_soon(connection.run)
            try:
                await self._log_in(connection)
                await trio.lowlevel.checkpoint_if_cancelled()  # a failover may have come together with the reply
                if self.is_closed:
                    raise closed_error()
            except BaseException:
                connection.close("logging in failed")
                raise
            return connection
        raise NotSent(address, f"did not let us in for {CONNECT_S_MAX:g} s")

    async def _log_in(self, connection: Connection) -> None:
        login: list[Command] = [hello(self._options.password, self._options.user)]
        if self._options.db:
            login.append(("SELECT", self._options.db))
        if not self.flags:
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
        if not self.flags:
            self.flags = {spec[0]: frozenset(spec[2]) for spec in replies[-1]}

    # ---- following the leader

    def on_failure(self, connection: Connection) -> None:
        """The member of this shared connection has not answered, or has named another leader."""
        if not connection.is_abandoned:
            self._forget_leader()

    def _forget_leader(self) -> None:
        self.leader, self._next_look_s = "", 0.0

    async def _look_for_leader(self, connection: Connection) -> None:
        """Ask a member where the leader is, and go there."""
        began_s = trio.current_time()
        self._next_look_s = began_s + LOOK_FOR_LEADER_S
        try:
            status = await ask_status(connection)
        except (NotSent, Lost, ProtocolError):
            return  # the member does not say, perhaps because it is just starting
        if connection.is_abandoned:
            return
        self.endpoint = MemberEndpoint(connection.address, status.id, status)
        leader = status.leader_address or ""
        known = [*status.client_addresses, leader]
        self.addresses += [address for address in dict.fromkeys(known) if address and address not in self.addresses]
        if leader:
            with suppress(NotDone, CommandError):  # the members that can be reached carry our commands to the leader
                if connection.address != leader:
                    self._use_only(await self.open(leader))
                    self.endpoint = MemberEndpoint(leader, status.leader, status)
                self.leader = leader
        # A leader that this machine cannot reach costs a time-out. So look again after ten times as long.
        now_s = trio.current_time()
        pause_s = CHECK_LEADER_S if leader and leader == self.leader else LOOK_FOR_LEADER_S
        self._next_look_s = now_s + max(pause_s, 10 * (now_s - began_s))

    def fail_over(self, connection: Connection, status: MemberStatus) -> None:
        """Leave the endpoint for `connection`, whose member knows a newer leader and has sent `status`."""
        old = self.endpoint
        assert old is not None
        for scope in self._connect_scopes:
            scope.cancel()
        for shared in self._shared:
            shared.abandon(LEADER_REPLACED)
        for dedicated in self._dedicated:
            dedicated.abandon(old.address, LEADER_REPLACED)
        self._use_only(connection)
        self.endpoint = MemberEndpoint(connection.address, status.id, status)
        self._forget_leader()
        if not old.is_leader_address:  # trying the new leader's address would probably cost the calls a timeout
            self._next_look_s = trio.current_time() + CHECK_LEADER_S

    def _use_only(self, connection: Connection) -> None:
        """Calls in flight on the other shared connections still get their replies."""
        for other in self._shared:
            other.retire()
        self._retired = [other for other in (*self._retired, *self._shared) if not other.is_closed]
        self._shared = [connection]

    @contextmanager
    def _until_failover(self) -> Iterator[None]:
        """Raise NotDone if `fail_over` is called meanwhile, because the body may be waiting for the old leader."""
        with trio.CancelScope() as scope:
            self._connect_scopes.add(scope)
            try:
                yield
            finally:
                self._connect_scopes.remove(scope)
        if scope.cancelled_caught:
            raise NotDone("the leader changed while the client was connecting")


async def ask_status(connection: Connection) -> MemberStatus:
    """Raises NotSent and Lost, and ProtocolError if the member replies with an error."""
    [reply] = await connection.ask([("RAFT.STATUS",)])
    return read_status(reply)


def closed_error() -> NotDone:
    return NotDone("the client is closed")
