"""The listening sockets of a member. They stay open when the member restarts inside its process.

An incarnation that fails is followed by another (`server/supervisor.py`). Clients and members that connect in between
wait in the kernel's queue instead of being refused, and no other process can take the port. Each incarnation accepts
connections on duplicates of these sockets.
"""

import errno
import socket
from collections.abc import Callable
from typing import Any, NoReturn

import trio

from raftkv.addresses import join_address
from raftkv.errors import ConfigError, Unavailable
from raftkv.forking import close_on_fork
from raftkv.net.event_loop import EventLoop
from raftkv.net.rate_limit import RateLimit
from raftkv.portable import require_supported_system
from raftkv.portable.polling import ARRIVED
from raftkv.portable.sockets import set_keepalive, set_no_delay
from raftkv.settings import OPTIONAL_HOST, Settings

BACKLOG = 4096
ACCEPTS_AT_ONCE_MAX = 1000
OUT_OF_RESOURCES = frozenset({errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM})
OUT_OF_RESOURCES_WAIT_S = 0.1
"""How long to wait when the process has no file descriptors left. The socket stays readable, so trying again at once
would keep the member busy with nothing else."""

CLIENT_KEEPALIVE_IDLE_S = 300
"""After this silence the kernel asks whether the client is still there."""


class Listeners:
    def __init__(
        self, clients: list[trio.SocketListener], peers: list[trio.SocketListener], http: list[trio.SocketListener]
    ) -> None:
        self._clients = clients
        self._peers = peers
        self._http = http
        self.client_port = _number(clients)
        self.peer_port = _number(peers)
        self.peer_hosts: list[str] = [listener.socket.getsockname()[0] for listener in peers]
        """The IP addresses to which the peer port is bound."""

        for listener in (*clients, *peers, *http):
            close_on_fork(listener.socket.fileno())

    @classmethod
    async def listen(cls, settings: Settings) -> Listeners:
        """Open the ports. Raises ConfigError if a port cannot be used, and Unavailable if it may be free later.

        Each member begins here. So this also raises Unsupported on systems such as Windows."""
        require_supported_system()
        opened: list[list[trio.SocketListener]] = []
        try:
            for name in ("client", "peer", "http"):
                section = getattr(settings, name)
                is_wanted = name != "http" or section.port
                opened.append(await listen(section.host, section.port, f"{name}.port") if is_wanted else [])
            for host in settings.redis_conf.more_hosts:
                opened[0] += await _listen_also(host, _number(opened[0]))
        except BaseException:
            for listeners in opened:
                _close(listeners)
            raise
        return cls(*opened)

    def clients(self) -> list[socket.socket]:
        """Return the clients' sockets for `accept_clients`, as plain sockets. Empty after `close_clients`."""
        return [socket.socket(fileno=_duplicate(listener).detach()) for listener in self._clients]

    def peers(self) -> list[trio.SocketListener]:
        return [trio.SocketListener(_duplicate(listener)) for listener in self._peers]

    def http(self) -> list[trio.SocketListener]:
        """Return trio listeners on duplicates of the HTTP port's sockets. Empty if there is no HTTP port."""
        return [trio.SocketListener(_duplicate(listener)) for listener in self._http]

    def close_clients(self) -> None:
        """Refuse new clients from now on. The incarnation's own duplicates must be closed as well."""
        _close(self._clients)
        self._clients = []

    def close(self) -> None:
        _close(self._clients)
        _close(self._peers)
        _close(self._http)


async def listen(host: str, port: int, key: str) -> list[trio.SocketListener]:
    """The host "*" means all addresses of IPv4 and IPv6, as far as the system has them. `key`: the port's setting."""
    try:
        return await trio.open_tcp_listeners(port, host=None if host == "*" else host, backlog=BACKLOG)
    except OSError as error:
        wrong = ConfigError if error.errno == errno.EACCES else Unavailable
        raise wrong("settings", key, f"{host}:{port}", f"cannot listen there: {error.strerror}") from error


async def _listen_also(host: str, port: int) -> list[trio.SocketListener]:
    """Listen for clients on one of `RedisConf.more_hosts`."""
    try:
        return await listen(host.removeprefix(OPTIONAL_HOST), port, "client.port")
    except Unavailable as error:
        cause = error.__cause__
        if host.startswith(OPTIONAL_HOST) and isinstance(cause, OSError) and cause.errno != errno.EADDRINUSE:
            return []
        raise


def _duplicate(listener: trio.SocketListener) -> trio.socket.SocketType:
    duplicate = listener.socket.dup()
    close_on_fork(duplicate.fileno())
    return duplicate


def _number(listeners: list[trio.SocketListener]) -> int:
    return int(listeners[0].socket.getsockname()[1])


def _close(listeners: list[trio.SocketListener]) -> None:
    for listener in listeners:
        listener.socket.close()


async def accept_clients(
    listening: list[socket.socket],
    add: Callable[[socket.socket, str, str], None],
    accepting: trio.CancelScope,
    event_loop: EventLoop,
    log: Any,
) -> None:
    """Pass each new connection to `add` with its two addresses until `accepting` is cancelled. Closes `listening` at
    the end."""
    try:
        with accepting:
            async with trio.open_nursery() as nursery:
                for sock in listening:
                    nursery.start_soon(_Acceptor(sock, add, event_loop, log).run)
    finally:
        for sock in listening:
            sock.close()


class _Acceptor:
    """Accepts the clients of one socket in the passes of the event loop, which saves each a wake-up of trio."""

    def __init__(
        self, listening: socket.socket, add: Callable[[socket.socket, str, str], None], event_loop: EventLoop, log: Any
    ) -> None:
        self._listening = listening
        self._add = add
        self._event_loop = event_loop
        self._log = log
        self._failures = RateLimit()
        self._out_of_resources = trio.Event()

    async def run(self) -> NoReturn:
        self._listening.setblocking(False)
        while True:
            self._event_loop.add(self._listening.fileno(), self, ARRIVED)
            try:
                await self._out_of_resources.wait()
            finally:
                self._event_loop.remove(self._listening.fileno())
            await trio.sleep(OUT_OF_RESOURCES_WAIT_S)
            self._out_of_resources = trio.Event()

    def on_event(self, events: int) -> None:  # noqa: ARG002
        # A new socket may reuse the descriptor of one that this pass has closed, and must not get its events.
        self._event_loop.call_soon(self)

    def resume(self) -> None:
        for _ in range(ACCEPTS_AT_ONCE_MAX):
            try:
                connection, _address = self._listening.accept()
            except BlockingIOError:
                return
            except OSError as error:
                if error.errno not in OUT_OF_RESOURCES:
                    continue  # the client has closed its connection already
                if count := self._failures.count(self._event_loop.pass_ms):
                    self._log.warning("cannot_accept", reason=error.strerror, failures=count)
                self._out_of_resources.set()
                return
            admit(connection, self._add)


def admit(connection: socket.socket, add: Callable[[socket.socket, str, str], None]) -> None:
    """Prepare a client's new connection, and pass it to `add` with its two addresses."""
    try:
        close_on_fork(connection.fileno())
        connection.setblocking(False)
        set_no_delay(connection)
        # A client whose machine loses power does not close its connection.
        set_keepalive(connection, CLIENT_KEEPALIVE_IDLE_S, CLIENT_KEEPALIVE_IDLE_S // 10)
        address, local = connection.getpeername()[:2], connection.getsockname()[:2]
    except OSError:
        connection.close()  # gone before we came to it
        return
    add(connection, join_address(*address), join_address(*local))
