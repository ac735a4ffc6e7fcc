"""Clients with TLS at the client port: who is let in, what the others are told, and that handshakes harm nobody."""

import contextlib
import io
import socket
import ssl
import subprocess
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from raftkv.client.tls import make_context
from raftkv.commands.replies import OK, Simple
from raftkv.frontend import tls_handshakes
from raftkv.frontend.access import DENIED, NO_TLS, ONLY_TLS
from raftkv.frontend.parts.accept_queue import DEPARTURES_MIN
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
from tests.support.certificates import CertificateAuthority
from tests.support.cluster import Cluster
from tests.support.redis_server import encode_command, read_reply
from tests.support.waiting import TIMEOUT_S, wait_until

PONG = Simple("PONG")


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> CertificateAuthority:
    return CertificateAuthority(tmp_path_factory.mktemp("ca"))


class Outside:
    """The client's end of a connection over TCP. While it waits, the cluster runs."""

    def __init__(self, cluster: Cluster, address: str = "127.0.0.1:50000") -> None:
        self._cluster = cluster
        with socket.create_server(("127.0.0.1", 0)) as listening:
            self.sock = socket.create_connection(listening.getsockname())
            accepted, _ = listening.accept()
        accepted.setblocking(False)
        self.sock.setblocking(False)
        cluster.client_port.accept(accepted, address, "127.0.0.1:7001")
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls: ssl.SSLObject | None = None

    def encrypt(self, context: ssl.SSLContext) -> None:
        """Raises ssl.SSLError if one of the two ends refuses the other."""
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_hostname="localhost")
        self._until_done(self._tls.do_handshake)

    def call(self, *args: bytes) -> Any:
        """Return the reply, or b"" if the member has closed the connection."""
        return self.send(encode_command(list(args)))

    def send(self, data: bytes) -> Any:
        if self._tls is None:
            self.sock.sendall(data)
        else:
            self._tls.write(data)
            self.sock.sendall(self._outgoing.read())
        return self.receive()

    def receive(self) -> Any:
        data = self._until_done(lambda: self._tls.read(65536)) if self._tls else self._take()
        return read_reply(io.BytesIO(data)) if data else b""

    def _until_done(self, work: Any) -> Any:
        while True:
            try:
                result = work()
            except ssl.SSLWantReadError:
                self.sock.sendall(self._outgoing.read())
                data = self._take()
                if not data:
                    return b""
                self._incoming.write(data)
            else:
                self.sock.sendall(self._outgoing.read())
                return result

    def _take(self) -> bytes:
        def taken() -> list[bytes]:
            self._cluster.run()
            with contextlib.suppress(BlockingIOError, ConnectionResetError):
                return [self.sock.recv(65536)]
            return []

        [data] = wait_until("the member answers", taken)
        return data


Connect = Callable[..., Outside]


@pytest.fixture
def connect() -> Iterator[Connect]:
    """Connects clients. They are closed at the end."""
    with contextlib.ExitStack() as stack:

        def connect(cluster: Cluster, address: str = "127.0.0.1:50000") -> Outside:
            client = Outside(cluster, address)
            stack.enter_context(client.sock)
            return client

        yield connect


@pytest.fixture
def make(ca: CertificateAuthority) -> Iterator[Any]:
    """Makes clusters with TLS. They are closed at the end."""
    clusters: list[Cluster] = []

    def make(clients: str = "required", **flags: str) -> Cluster:
        clusters.append(Cluster(**ca.flags(clients), **flags))  # type: ignore[arg-type]
        return clusters[-1]

    yield make
    for cluster in clusters:
        cluster.close()


@pytest.mark.slow
@pytest.mark.parametrize("clients", ["optional", "required"])
def test_a_client_with_a_certificate_is_served(
    make: Any, ca: CertificateAuthority, clients: str, connect: Connect
) -> None:
    client = connect(make(clients))
    client.encrypt(ca.client_context())
    assert client.call(b"SET", b"a", b"x" * 100_000) == OK
    assert client.call(b"STRLEN", b"a") == 100_000


@pytest.mark.slow
@pytest.mark.parametrize("has_usage", [True, False])
@pytest.mark.tools
def test_certificates_of_the_manual(
    tmp_path: Path, connect: Connect, monkeypatch: pytest.MonkeyPatch, has_usage: bool
) -> None:
    """They suit clients that check as strictly as Python. raftkv's own client also takes a CA without
    `keyUsage`, as many tools make it."""
    manual = (Path(__file__).parents[2] / "docs/operations/security.md").read_text()
    commands = manual.split("```sh\n")[1].partition("```")[0]
    usage = "-addext keyUsage=critical,keyCertSign,cRLSign"
    assert usage in commands
    script = commands if has_usage else commands.replace(usage, "")
    subprocess.run(["bash", "-ec", script], cwd=tmp_path, check=True, capture_output=True)
    ca, client_cert, client_key, cert, key = (
        str(tmp_path / name) for name in ("ca.pem", "client.pem", "client.key", "member.pem", "member.key")
    )
    strict = ssl.create_default_context(cafile=ca)
    strict.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda cafile: strict)
    cluster = Cluster(tls_clients="required", tls_cert_file=cert, tls_key_file=key, tls_ca_cert_file=ca)
    client = connect(cluster)
    own = make_context(ca, client_cert, client_key)
    if has_usage:
        own.verify_flags |= ssl.VERIFY_X509_STRICT
    client.encrypt(own)
    assert client.call(b"PING") == PONG
    cluster.close()


def test_damaged_records_end_an_idle_connection(make: Any, ca: CertificateAuthority, connect: Connect) -> None:
    """The command before has taken the fast path, which tries a second time to find out what is wrong."""
    cluster = make()
    client = connect(cluster)
    client.encrypt(ca.client_context())
    for _ in range(3):
        assert client.call(b"GET", b"a") is None
    [connection] = cluster.frontend.clients.values()
    assert connection.can_take_fast_path
    client.sock.sendall(b"\x17\x03\x03\x00\x20" + b"x" * 32)

    def is_closed() -> bool:
        cluster.run()
        return bool(connection.closed)

    wait_until("the member closes the connection", is_closed)


def test_clients_without_tls_use_the_same_port(make: Any, connect: Connect) -> None:
    assert connect(make("optional")).call(b"PING") == PONG
    refused = connect(make("required"))
    assert refused.call(b"PING") == ONLY_TLS
    assert refused.receive() == b""


@pytest.mark.slow
def test_a_client_needs_a_certificate_if_the_operator_says_so(
    make: Any, ca: CertificateAuthority, connect: Connect
) -> None:
    without = ca.client_context(has_certificate=False)
    client = connect(make())
    client.encrypt(without)  # with TLS 1.3, the client hears of the refusal after its own part of the handshake
    with pytest.raises(ssl.SSLError, match="CERTIFICATE_REQUIRED"):
        client.receive()
    for auth_clients in ("optional", "no"):
        client = connect(make(tls_auth_clients=auth_clients))
        client.encrypt(without)
        assert client.call(b"PING") == PONG


def test_a_member_without_tls_says_so(connect: Connect) -> None:
    cluster = Cluster()
    client = connect(cluster)
    assert client.send(b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03" + b"\n" * 200) == NO_TLS
    assert client.receive() == b""
    cluster.close()


def test_in_protected_mode_a_certificate_lets_a_client_in(
    make: Any, ca: CertificateAuthority, connect: Connect
) -> None:
    """There is no password. A client of another machine is served only if somebody has signed its certificate."""
    cluster = make("optional", client_host="0.0.0.0", tls_auth_clients="optional")
    far = "10.0.0.9:50000"
    assert connect(cluster, far).call(b"PING") == DENIED
    unauthenticated = connect(cluster, far)
    unauthenticated.encrypt(ca.client_context(has_certificate=False))
    assert unauthenticated.receive() == DENIED
    known = connect(cluster, far)
    known.encrypt(ca.client_context())
    assert known.call(b"PING") == PONG


def test_half_handshakes_end(
    make: Any, monkeypatch: pytest.MonkeyPatch, ca: CertificateAuthority, connect: Connect
) -> None:
    """Unauthenticated clients that begin a handshake and then say nothing make room for others."""
    monkeypatch.setattr(tls_handshakes, "HANDSHAKES_MAX", 20)
    cluster = make()
    unauthenticated_clients = [connect(cluster) for _ in range(50)]
    for unauthenticated in unauthenticated_clients:
        unauthenticated.sock.sendall(b"\x16\x03\x01\x02\x00\x01")
    client = connect(cluster)
    client.encrypt(ca.client_context())
    assert client.call(b"PING") == PONG
    assert unauthenticated_clients[0].receive() == b""


def test_few_wait_for_their_handshake(make: Any, monkeypatch: pytest.MonkeyPatch, connect: Connect) -> None:
    monkeypatch.setattr(tls_handshakes, "WAITING_MAX", 0)
    assert connect(make()).receive() == b""


@pytest.mark.slow
def test_a_handshake_has_a_time_limit(make: Any, monkeypatch: pytest.MonkeyPatch, connect: Connect) -> None:
    monkeypatch.setattr(tls_handshakes, "HANDSHAKE_MS_MAX", 0)
    silent = connect(make())
    assert silent.receive() == b""


@pytest.mark.slow
def test_certificates_change_without_a_restart(make: Any, ca: CertificateAuthority, connect: Connect) -> None:
    cluster = make(tls_auth_clients="no")
    old = connect(cluster)
    old.encrypt(ca.client_context())
    certificate = ca.issue("other", "new.example").encode()
    assert old.call(b"CONFIG", b"SET", b"tls-cert-file", certificate) == OK
    assert "new.example" in names_of(cluster, ca, connect)
    ca.issue("other", "newer.example")
    cluster.frontend.certificates._looked_ms = -100_000
    cluster.advance(2 * IDLE_TICK_INTERVAL_MS)
    assert "newer.example" in names_of(cluster, ca, connect)
    assert old.call(b"PING") == PONG


def names_of(cluster: Cluster, ca: CertificateAuthority, connect: Connect) -> list[str]:
    """The names in the certificate that a new client sees."""
    client = connect(cluster)
    client.encrypt(ca.client_context())
    assert client._tls is not None
    certificate: Any = client._tls.getpeercert()
    return [name for _, name in certificate["subjectAltName"]]


def test_a_wrong_new_certificate_changes_nothing(make: Any, ca: CertificateAuthority, connect: Connect) -> None:
    cluster = make(tls_auth_clients="no")
    client = connect(cluster)
    client.encrypt(ca.client_context())
    refused = client.call(b"CONFIG", b"SET", b"tls-key-file", ca.client_file.encode())
    assert "argument 'tls-key-file'" in refused.text
    assert "does not fit" in refused.text
    Path(ca.issue("member")).write_text("no certificate")
    cluster.frontend.certificates.follow(cluster.frontend.settings)
    assert "localhost" in names_of(cluster, ca, connect)
    ca.issue("member")


@pytest.mark.slow
@pytest.mark.parametrize("path", [b"/dev/zero", b"/", b"a\0b", b"/nowhere"])
def test_absurd_files_are_refused_at_once(make: Any, path: bytes) -> None:
    """OpenSSL would read /dev/zero for ever."""
    cluster = make("optional")
    refused = cluster.connect().call(b"CONFIG", b"SET", b"tls-ca-cert-file", path)
    assert "argument 'tls-ca-cert-file'" in refused.text
    assert cluster.frontend.log.internal_errors.count == 0


def half_closed_after_hello(cluster, ca):
    ours, theirs = socket.socketpair()
    hello = ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        ca.client_context().wrap_bio(ssl.MemoryBIO(), hello, server_hostname="localhost").do_handshake()
    ours.sendall(hello.read())
    ours.shutdown(socket.SHUT_WR)
    theirs.setblocking(False)
    cluster.client_port.accept(theirs, "127.0.0.1:50000", "127.0.0.1:7001")
    return ours


@pytest.mark.parametrize("clients", ["optional", "required"])
def test_a_client_that_has_closed_gets_no_handshake(make, ca, clients, monkeypatch):
    cluster, begun = make(clients), []
    monkeypatch.setattr(tls_handshakes, "TlsSocket", lambda *args, **_: begun.append(args))
    with half_closed_after_hello(cluster, ca):
        wait_until("it is rejected", lambda: cluster.run() or cluster.frontend.stats.rejected_connections)
    assert begun == []


def test_new_connections_wait_if_clients_give_up_behind_other_handshakes(make, ca, connect, monkeypatch):
    cluster, is_over = make(), threading.Event()
    for _ in range(DEPARTURES_MIN - 1):
        cluster.frontend.accept_queue.on_left(tls_handshakes.BACKED_UP_MS)
    handshakes = cluster.client_port._handshakes
    monkeypatch.setattr(handshakes, "_end_late", lambda _now_ms: handshakes._ended and is_over.wait(TIMEOUT_S))
    with half_closed_after_hello(cluster, ca):
        wait_until("handshakes are backed up", lambda: handshakes._ended and handshakes.are_backed_up(0))
        cluster.run()
        connect(cluster)
        is_over.set()
    assert len(cluster.frontend.accept_queue.waiting) == 1
