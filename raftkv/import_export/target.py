"""An import's connections to the cluster. They go to the leader if it can be reached, and otherwise to a member that
forwards to it."""

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, Final

import trio

from raftkv.client.connection import Connection, open_connection
from raftkv.client.identity import FROM_OUTSIDE, AddressBook, require_same_cluster, require_shard, unreachable_shard
from raftkv.client.protocol import Command, Moved, NotSent, complete_address, hello, user_of_variables
from raftkv.client.retries import MemberRotation, ToolClock
from raftkv.client.status import ListedGroup, MemberStatus, read_status
from raftkv.client.tls import context_from_variables
from raftkv.errors import CommandError, NotDone, OutcomeUnknown, RaftkvError
from raftkv.net.dialling import time_limit

SILENCE_MS_MAX: Final = 30_000
PAUSE_S: Final = 0.2
PATIENCE_S: Final = 60.0
"""How long to try without success. Enough for elections, and for members that restart."""

FIRST_PATIENCE_S: Final = 3.0
"""The same for the first connection: perhaps the address is wrong."""

DIAL_S: Final = 2.0
"""How long to wait for a learned address, to which a firewall may drop all packets."""

LEADER_RETRY_S: Final = 60.0
"""After that time has run out at the leader, new connections stay at a follower for this long."""


class Target:
    """The cluster to which the given `addresses` belong. nursery: where its connections run."""

    def __init__(self, addresses: Sequence[str], password: str, nursery: trio.Nursery) -> None:
        self.book = AddressBook(map(complete_address, addresses))
        self._password = password
        self._tls = context_from_variables()
        self._nursery = nursery
        self._next_leader_dial_s = -math.inf

    async def open(self, address: str) -> tuple[Connection, MemberStatus | None]:
        """Connect and log in. The status is None if the user may not ask for it. Raises RaftkvError."""
        named_by = self.book.named_by(address)
        try:
            with time_limit(DIAL_S if named_by else SILENCE_MS_MAX / 1000, "no answer"):
                connection = await open_connection(address, tls=self._tls, silence_ms_max=SILENCE_MS_MAX, calls_max=10)
        except trio.TooSlowError as error:
            raise NotSent(address, str(error)) from error
        try:
            await connection.log_in(self._nursery, hello(self._password, user_of_variables()))
            [reply] = await connection.ask([("RAFT.STATUS",)])
            if named_by is None and not isinstance(reply, dict):
                return connection, None
            status = require_same_cluster(address, named_by, reply) if named_by else read_status(reply)
        except BaseException as error:
            connection.close("is of no use")
            if named_by and isinstance(error, CommandError):  # another cluster may have another password
                raise NotSent(address, str(error)) from error
            raise
        self.book.note(address, status)
        return connection, status

    async def open_leader(self, status: MemberStatus) -> Connection | None:
        """Connect to the leader of a follower with this status. None: there is none within reach."""
        if status.is_leader or not status.leader_address or trio.current_time() < self._next_leader_dial_s:
            return None
        due_s = trio.current_time() + DIAL_S
        with suppress(RaftkvError), trio.move_on_at(due_s):
            connection, found = await self.open(status.leader_address)
            if found is not None and found.id == status.leader:
                return connection
            connection.close("another member leads")
        if trio.current_time() >= due_s:
            self._next_leader_dial_s = due_s + LEADER_RETRY_S
        return None


class TargetConnection:
    """A connection that is opened again after a failure, at one of `addresses` or at one of their peers.

    prepare: is called with each new connection.
    shard: only members of this shard will do.
    """

    def __init__(
        self,
        target: Target,
        addresses: Sequence[str],
        *,
        prepare: Callable[[Connection], Awaitable[None]] | None = None,
        shard: int | None = None,
    ) -> None:
        self.members = MemberRotation(addresses, PAUSE_S, ToolClock(now_s=trio.current_time))
        self._target = target
        self._prepare = prepare
        self._shard = shard
        self._connection: Connection | None = None
        self._has_connected = False

    async def ask(self, commands: Sequence[Command]) -> list[Any]:
        """Return the replies to commands that may be repeated. Raises NotDone, and CommandError if one is refused."""
        return await self.with_retries(lambda connection: connection.call_all(commands))

    async def ask_shard(self, status: MemberStatus, shard: ListedGroup, command: Command) -> Any:
        """Like `ask`, at a member of one of the shards in `status`, which has come through this connection."""
        for address in shard.client_addresses:
            self._target.book.learn(address, status)
        addresses = [*self.members.addresses] if shard.number == status.group else []
        addresses += shard.client_addresses
        if not addresses:
            raise NotDone(f"no member of shard {shard.number} is connected")
        asked = TargetConnection(self._target, addresses, shard=shard.number)
        try:
            [reply] = await asked.ask([command])
        except NotDone as error:
            raise NotDone(unreachable_shard(shard, str(error.__cause__))) from error
        finally:
            asked.disconnect("is not used any more")
        return reply

    async def with_retries[T](self, attempt: Callable[[Connection], Awaitable[T]]) -> T:
        """Run `attempt` on a connection, and retry it on a new one after NotDone or OutcomeUnknown.

        Raises NotDone if the attempts have failed for long.
        """
        failure, remedy = None, ""
        async for _ in self.members.attempts(PATIENCE_S if self._has_connected else FIRST_PATIENCE_S):
            try:
                return await attempt(await self.connected())
            except (NotDone, OutcomeUnknown) as error:
                failure = error
                if isinstance(error, Moved):
                    remedy = f". Its members redirect to the leader. {FROM_OUTSIDE}"
                self.disconnect("is not used any more")
        raise NotDone(f"the cluster takes no commands: {failure}{remedy}") from failure

    async def connected(self) -> Connection:
        """Return the open connection, or make one attempt at a new one."""
        if self._connection is not None and not self._connection.is_closed:
            return self._connection
        connection, status = await self._target.open(self.members.addresses[0])
        try:
            if status is not None:
                self._check(connection.address, status)
                self.members.learn(status.client_addresses)
                if leader := await self._target.open_leader(status):
                    connection.close("another member leads")
                    connection = leader
            if self._prepare is not None:
                await self._prepare(connection)
        except BaseException:
            connection.close("is of no use")
            raise
        self._connection, self._has_connected = connection, True
        return connection

    def _check(self, address: str, status: MemberStatus) -> None:
        if status.is_sharded and not status.groups:
            raise NotDone("this member has not heard of the other shards yet")
        if self._shard is not None:
            require_shard(address, status, self._shard)

    def disconnect(self, reason: str) -> None:
        if self._connection is not None:
            self._connection.close(reason)
            self._connection = None
