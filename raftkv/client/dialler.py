"""Opens all connections of a client: it dials, logs in, and checks who answers (`identity.py`)."""

import random
import ssl
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

import trio

from raftkv.client.connection import Connection, open_connection
from raftkv.client.identity import AddressBook, require_same_cluster
from raftkv.client.protocol import Command, Lost, NotSent, Unreachable, hello
from raftkv.client.status import MemberStatus, read_status
from raftkv.errors import CommandError, NoLeaderFound, NotDone, ProtocolError, RaftkvError
from raftkv.net.dialling import time_limit

CONNECT_S_MAX = 2.0
"""For connecting and logging in, without the look-up of the name."""

SLOW_DIAL_S = 0.25
"""After this time, a dial goes on, but calls do not wait for it if another address works."""

STATUS: Command = ("RAFT.STATUS",)


@dataclass(frozen=True)
class ClientOptions:
    """The options of a client. `connect` describes them."""

    password: str | None
    user: str
    tls: ssl.SSLContext | None
    db: int
    pool_size: int
    requests_max: int
    retry_for_ms: int
    silence_ms_max: int
    exactly_once: bool


class NewConnection(NamedTuple):
    """A new connection, and its member's status. None: the member does not tell, for example to this user."""

    connection: Connection
    status: MemberStatus | None


class ClientDialler:
    """The addresses of a client, and the ways to connect to them. The connections run in `nursery`."""

    def __init__(self, addresses: Sequence[str], nursery: trio.Nursery, options: ClientOptions) -> None:
        self._book = AddressBook(addresses)
        self.addresses = self._book.given
        """The given addresses, and those of their members' shards. Any member forwards to the other shards."""

        self.flags: dict[bytes, frozenset[bytes]] = {}
        """The members' command table: name -> flags."""

        self.is_closed = False
        self._nursery = nursery
        self._options = options
        self._last_dial_s: dict[str, float] = {}
        """Address -> how long its last dial took."""

    def is_given(self, address: str) -> bool:
        return address in self._book.given

    def is_slow(self, address: str) -> bool:
        return self._last_dial_s.get(address, 0) >= SLOW_DIAL_S

    async def open_any(self, preferred: str) -> NewConnection:
        """Dial one address after another, without ending the earlier dials, and return the first that succeeds.

        Raises CommandError if a member refuses this client, and otherwise NoLeaderFound, once each address has failed.
        """
        addresses = random.sample(self.addresses, len(self.addresses))
        addresses.sort(key=lambda each: (each != preferred, not self.is_given(each), self.is_slow(each)))
        failures: dict[str, RaftkvError] = {}
        opened: list[NewConnection] = []

        async def dial(address: str, failed: trio.Event) -> None:
            while not isinstance(failures.get(address), CommandError):
                try:
                    opened.append(await self.open(address))
                except (NotDone, CommandError) as error:
                    failures[address] = error
                    failed.set()
                if opened or len(failures) == len(addresses):
                    dials.cancel_scope.cancel()
                await trio.sleep(SLOW_DIAL_S)  # a proxy may be back long before the other dials time out

        try:
            async with trio.open_nursery() as dials:
                for position, address in enumerate(addresses):
                    dials.start_soon(dial, address, failed := trio.Event())
                    with trio.move_on_after(SLOW_DIAL_S * 0.5**position):  # all begin within twice that time
                        await failed.wait()
            await trio.lowlevel.checkpoint_if_cancelled()
            if opened:
                return opened.pop()
        except ExceptionGroup as group:  # such as the TypeError for a password that is no text
            raise group.exceptions[0] from None
        finally:
            for unused in opened:
                unused.connection.close("is not used any more")
        refusals = [failure for failure in failures.values() if isinstance(failure, CommandError)]
        reasons = "; ".join(str(failures[address]) for address in addresses)
        raise refusals[0] if refusals else NoLeaderFound(f"no member could be reached: {reasons}")

    async def open(self, address: str) -> NewConnection:
        """Connect and log in. Raises NotDone, CommandError."""
        began_s = trio.current_time()
        try:
            with time_limit(CONNECT_S_MAX, "no login"), ExitStack() as cleanup:
                connection = await self._connect(address)
                cleanup.callback(connection.close, "logging in failed")
                status = await self._log_in(connection)
                cleanup.pop_all()
                return NewConnection(connection, status)
        except trio.TooSlowError:
            raise NotSent(address, f"did not let us in for {CONNECT_S_MAX:g} s") from None
        finally:
            self._last_dial_s[address] = trio.current_time() - began_s

    async def probe(self, address: str) -> None:
        """Wait for any reaction at `address`, even a refusal. Raises NotSent if it comes from another cluster."""
        login = hello(self._options.password, self._options.user)
        reply = None
        with suppress(Unreachable), ExitStack() as cleanup:
            connection = await self._connect(address)
            cleanup.callback(connection.close, "is not used any more")
            connection.allow_silence()
            *_, reply = await connection.ask([("PING",)] if self.is_given(address) else [login, STATUS])
        if isinstance(reply, dict):
            self._accept(address, reply)

    async def ask_status(self, connection: Connection) -> MemberStatus | None:
        """Read a member's status, and learn its addresses. None: as in `NewConnection`. Raises NotSent, Lost."""
        try:
            [reply] = await connection.ask([STATUS])
        finally:  # a failover may have come together with the reply, or may itself have closed the connection
            await trio.lowlevel.checkpoint_if_cancelled()
        return self._accept(connection.address, reply) if isinstance(reply, dict) else None

    async def _connect(self, address: str) -> Connection:
        self._book.named_by(address)  # raises if the address has been forgotten
        options = self._options
        connection = await open_connection(
            address, tls=options.tls, silence_ms_max=options.silence_ms_max, calls_max=options.requests_max
        )
        if self.is_closed:
            connection.close("the client is closed")
            raise NotSent(address, "the client is closed")
        self._nursery.start_soon(connection.run)
        return connection

    async def _log_in(self, connection: Connection) -> MemberStatus | None:
        login: list[Command] = [hello(self._options.password, self._options.user)]
        if self._options.db:
            login.append(("SELECT", self._options.db))
        if not self.flags:
            login.append(("COMMAND",))
        try:
            *replies, status_reply = await connection.ask([*login, STATUS])
        except Lost as lost:
            self._raise_refusal(connection.address, lost.replies)
            raise NotSent(connection.address, lost.reason) from None
        await trio.lowlevel.checkpoint_if_cancelled()  # a failover may have come together with the reply
        self._raise_refusal(connection.address, replies)
        status = self._accept(connection.address, status_reply)
        if not self.flags:
            self.flags = {spec[0]: frozenset(spec[2]) for spec in replies[-1]}
        return status

    def _raise_refusal(self, address: str, replies: list[Any]) -> None:
        """Raise the first error among `replies`, if any.

        Only a refusal at a given address is final. At a learned one, it may come from another cluster.
        """
        for reply in replies:
            if isinstance(reply, CommandError) and self.is_given(address):
                raise CommandError(f"{reply} (said {address})")
            if isinstance(reply, RaftkvError):
                raise NotSent(address, str(reply))

    def _accept(self, address: str, reply: object) -> MemberStatus | None:
        """Check a reply to RAFT.STATUS, and learn its addresses. Raises WrongCluster."""
        named_by = self._book.named_by(address)
        try:
            status = read_status(reply) if named_by is None else require_same_cluster(address, named_by, reply)
        except ProtocolError:
            return None
        if status.is_only_member:
            status = self._book.pin_only_member(address, status)
            self.addresses = (*self._book.given, address)
        self._book.note(address, status)
        known = dict.fromkeys([*self.addresses, *status.client_addresses, status.leader_address])
        self.addresses = tuple(each for each in known if each and each in self._book)
        return status


def closed_error() -> NotDone:
    return NotDone("the client is closed")
