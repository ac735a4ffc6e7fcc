"""The client port: takes new clients in, or refuses them."""

import contextlib
import socket
from functools import partial
from random import Random
from typing import Final

from raftkv.commands.failures import TOO_MANY_CLIENTS
from raftkv.commands.replies import Error
from raftkv.frontend import peer_call_server
from raftkv.frontend.access import DENIED, NO_TLS, ONLY_TLS, is_denied, is_open
from raftkv.frontend.connection import ClientConnection
from raftkv.frontend.frontend import ClientState, Frontend
from raftkv.frontend.parts.limits import clients_max, is_reserved
from raftkv.frontend.parts.users import Account
from raftkv.frontend.tls_handshakes import Newcomer, SpeaksPlain, TlsHandshakes
from raftkv.frontend.view_timers import ViewTimers
from raftkv.net.event_loop import EVENTS
from raftkv.net.tls import TlsSocket, why_failed
from raftkv.settings import DEFAULTS
from raftkv.wire.resp_encode import encode

MEMBER_RULES: Final = b"on +hello +raft.status +raft.node +raft.group"

FIRST_CLIENT_ID_MAX: Final = 2**30
"""Client IDs begin at a random number, so that an ID from another member, or from before a restart, names nobody here.
For a billion connections, they still fit libraries that parse a signed 32-bit integer."""


class ClientPort:
    def __init__(self, frontend: Frontend, chance: Random) -> None:
        self._frontend = frontend
        self._handshakes = TlsHandshakes(
            frontend.event_loop, self._on_encrypted, self._on_handshake_failed, clients_max(frontend.settings)
        )
        frontend.accept_queue.handshakes_are_backed_up = self._handshakes.are_backed_up
        frontend.on_tls_client = self._on_tls_client
        frontend.procedures.peers.serve = partial(peer_call_server.serve, frontend)
        frontend.procedures.start_timers = ViewTimers(frontend).start
        self._last_client_id = chance.randrange(FIRST_CLIENT_ID_MAX)
        self._warn_operator()

    def _warn_operator(self) -> None:
        """Log at the start what an operator would otherwise hear from clients."""
        frontend = self._frontend
        client, served = frontend.settings.client, clients_max(frontend.settings)
        if is_open(frontend.settings) and frontend.users.default.admits_all:
            if client.protected_mode:
                frontend.log.warning("protected_mode", reason=DENIED.text.removeprefix("DENIED "))
            else:
                frontend.log.warning("open_to_all", reason="no client.requirepass, and client.protected_mode is false")
        if served < client.clients_max:
            reason = "the process may not have more open files (ulimit -n, LimitNOFILE)"
            is_wanted = client.clients_max != DEFAULTS.client.clients_max
            say = frontend.log.warning if is_wanted else frontend.log.info
            say("clients_max_lowered", wanted=client.clients_max, clients_max=served, reason=reason)

    # ---- new clients

    def accept(self, sock: socket.socket, address: str, local_address: str) -> None:
        """Serve the client of a new connection, or refuse it with an error. In an overload, it may have to wait."""
        queue = self._frontend.accept_queue
        if queue.admits_at_once() or self._is_full(sock):
            self._admit(sock, address, local_address)
        else:
            queue.add(sock, partial(self._admit, sock, address, local_address))

    def _admit(self, sock: socket.socket, address: str, local_address: str) -> None:
        frontend = self._frontend
        refusal = self._refusal(sock, address)
        context = frontend.certificates.for_clients
        if context is not None and refusal in (DENIED, ONLY_TLS):  # with TLS, it may be welcome
            self._handshakes.begin(Newcomer(sock, context, address, local_address))
        elif refusal is not None:
            self._refuse(sock, address, refusal)
        else:
            self._welcome(sock, address, local_address)

    def accept_from_inside(self, sock: socket.socket, address: str) -> None:
        """Serve a client in this process, such as the dashboard, for a user at `address`. Nobody can listen to this
        connection, so it needs no TLS."""
        refusal = self._refusal(sock, address)
        if refusal is None or refusal is ONLY_TLS:
            self._welcome(sock, address, "")
        else:
            self._refuse(sock, address, refusal)

    def accept_member(self, sock: socket.socket | TlsSocket, address: str) -> None:
        """Serve a connection of the peer port, on which a member has proven itself (`runtime/peers/commands.py`)."""
        account = Account(b"member")
        account.use(MEMBER_RULES, self._frontend.commands.lookup)
        client = self._welcome(sock, address, "")
        client.log_in(account)
        client.read_at_once()

    def _is_full(self, sock: socket.socket | TlsSocket) -> bool:
        frontend = self._frontend
        count = len(frontend.clients) + len(frontend.accept_queue.waiting)
        return count >= clients_max(frontend.settings) or is_reserved(sock.fileno())

    def _refusal(self, sock: socket.socket | TlsSocket, address: str) -> Error | None:
        """Why the client at `address` is not served. None: it is."""
        frontend = self._frontend
        if self._is_full(sock):
            return TOO_MANY_CLIENTS
        # A CA that the operator trusts has signed a client's certificate, so such a client is authenticated.
        is_known = isinstance(sock, TlsSocket) and bool(sock.certificate)
        if not is_known and frontend.users.default.admits_all and is_denied(frontend.settings, address):
            return DENIED
        if isinstance(sock, TlsSocket):
            return None
        return ONLY_TLS if frontend.settings.tls.clients == "required" else None

    def _welcome(self, sock: socket.socket | TlsSocket, address: str, local_address: str) -> ClientConnection:
        frontend = self._frontend
        frontend.stats.connections += 1
        self._last_client_id += 1
        client = ClientConnection(frontend, sock, self._last_client_id, address, local_address)
        self._serve(client)
        return client

    def _refuse(self, sock: socket.socket | TlsSocket, address: str, error: Error) -> None:
        if error is DENIED:
            self._frontend.complain("client_denied", address, reason="client.protected_mode")
        self._frontend.stats.rejected_connections += 1
        with contextlib.suppress(OSError):  # the client may be gone already
            sock.send(encode(error, False))
        sock.close()

    def _serve(self, client: ClientConnection) -> None:
        frontend = self._frontend
        frontend.clients[client.id] = client
        if not client.authenticated:
            frontend.limits.unauthenticated[client] = frontend.now_ms()
        frontend.event_loop.add(client.fd, client, EVENTS)

    # ---- clients with TLS

    def _on_tls_client(self, client: ClientState, received: bytes) -> None:
        """Hand the socket of a client that has begun TLS to the handshake thread. It continues as another client. See
        `Frontend.on_tls_client`."""
        context = self._frontend.certificates.for_clients
        if context is None:
            self._frontend.complain("tls_handshake_failed", client.address, reason=NO_TLS.text.removeprefix("ERR "))
            client.close_when_sent = True
            client.send_soon(encode(NO_TLS, False))
            return
        self._frontend.stats.connections -= 1  # it is counted again
        assert isinstance(client.sock, socket.socket)
        sock = socket.socket(fileno=client.sock.detach())
        client.is_unanswered = True  # its place does not become free
        client.close("uses TLS")
        self._handshakes.begin(Newcomer(sock, context, client.address, client.local_address, received))

    def _on_encrypted(self, newcomer: Newcomer) -> None:
        assert newcomer.tls is not None
        refusal = self._refusal(newcomer.tls, newcomer.address)
        if refusal is not None:
            return self._refuse(newcomer.tls, newcomer.address, refusal)
        return self._welcome(newcomer.tls, newcomer.address, newcomer.local_address).read_at_once()

    def _on_handshake_failed(self, newcomer: Newcomer, error: Exception) -> None:
        if isinstance(error, SpeaksPlain):
            refusal = self._refusal(newcomer.sock, newcomer.address)
            return self._refuse(newcomer.sock, newcomer.address, refusal or ONLY_TLS)
        newcomer.sock.close()
        self._frontend.accept_queue.on_left(newcomer.waited_ms)
        self._frontend.stats.rejected_connections += 1
        return self._frontend.complain("tls_handshake_failed", newcomer.address, reason=why_failed(error))

    def close(self) -> None:
        """Close the sockets without a client: those that are queued, in a TLS handshake, or lingering."""
        self._frontend.accept_queue.close()
        self._handshakes.close()
        self._frontend.stopping.lingering.close()

    # ---- from one incarnation of the member to the next

    def release_clients(self) -> list[ClientConnection]:
        """Give all clients away, to the `adopt` of the next incarnation. This one forgets them."""
        frontend = self._frontend
        frontend.pause.end()
        frontend.event_loop.send_all()
        clients = [client for client in frontend.clients.values() if isinstance(client, ClientConnection)]
        for client in clients:
            frontend.event_loop.remove(client.fd)
        frontend.clients.clear()
        return clients

    def adopt(self, client: ClientConnection) -> None:
        self._last_client_id = max(self._last_client_id, client.id)
        client.move_to(self._frontend)
        if not client.closed:  # `move_to` closes a connection whose user is unknown, such as one of the peer port
            self._serve(client)
