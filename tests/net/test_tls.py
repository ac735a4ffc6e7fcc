"""The encrypted end of a connection: it must behave like a plain socket, whatever the other end does."""

import os
import select
import socket
import ssl
from collections.abc import Iterator

import pytest

from raftkv.net.tls import TlsSocket
from raftkv.runtime.peers.liveness_thread import LivenessThread
from raftkv.settings import RaftSection
from raftkv.wire.peer import LivenessHeartbeat
from tests.support.certificates import CertificateAuthority


class Pair:
    """Two ends of a connection over TCP in one thread, with the handshake done."""

    def __init__(self, ca: CertificateAuthority, version: ssl.TLSVersion = ssl.TLSVersion.TLSv1_3) -> None:
        server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        server.load_cert_chain(ca.member_file)
        server.num_tickets = 0
        client = ca.client_context()
        client.check_hostname = False
        client.maximum_version = version
        with socket.create_server(("127.0.0.1", 0)) as listening:
            self.raw = socket.create_connection(listening.getsockname())
            self.accepted, _ = listening.accept()
        for sock in (self.raw, self.accepted):
            sock.setblocking(False)
        self.far = TlsSocket(self.raw, client, server_side=False)
        self.near = TlsSocket(self.accepted, server, server_side=True)
        ends = [self.far, self.near]
        while ends:
            ends = [end for end in ends if end.shake_hands()]

    def receive(self, end: TlsSocket, count: int, at_once: int = 1 << 20) -> bytes:
        """Receive exactly `count` bytes, waiting for them."""
        received = bytearray()
        while len(received) < count:
            try:
                data = end.recv(min(at_once, count - len(received)))
            except BlockingIOError:
                assert select.select([end], [], [], 5)[0], f"{len(received)} of {count} bytes have arrived"
            else:
                assert data, "closed"
                received += data
        return bytes(received)

    def close(self) -> None:
        self.far.close()
        self.near.close()


@pytest.fixture(scope="module")
def ca(tmp_path_factory: pytest.TempPathFactory) -> CertificateAuthority:
    return CertificateAuthority(tmp_path_factory.mktemp("ca"))


@pytest.fixture(params=[ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3], ids=["1.2", "1.3"])
def pair(ca: CertificateAuthority, request: pytest.FixtureRequest) -> Iterator[Pair]:
    pair = Pair(ca, request.param)
    yield pair
    pair.close()


def test_fewer_bytes_than_asked_for_mean_that_there_are_no_more(pair: Pair) -> None:
    """The kernel reports each arrival once. A connection that stops too early would never hear of the rest."""
    for piece in (b"a" * 30_000, b"b", b"c" * 300):
        pair.far.send(piece)
    select.select([pair.near], [], [], 5)
    assert pair.near.recv(100) == b"a" * 100
    assert pair.near.recv(40_000) == b"a" * 29_900 + b"b" + b"c" * 300
    with pytest.raises(BlockingIOError):
        pair.near.recv(100)


@pytest.mark.slow
def test_a_peer_that_does_not_read_gets_everything_later(pair: Pair) -> None:
    data = os.urandom(8_000_000)
    rest = memoryview(data)
    while (sent := _try_to_send(pair.near, rest)) > 0:
        rest = rest[sent:]
    assert rest, "the socket has taken everything, so this test shows nothing"
    received = bytearray()
    while len(received) < len(data):
        received += pair.receive(pair.far, min(100_000, len(data) - len(received)))
        rest = rest[_try_to_send(pair.near, rest) :]
    assert received == data


def _try_to_send(end: TlsSocket, data: memoryview) -> int:
    try:
        return end.send(data)
    except BlockingIOError:
        return 0


def test_the_end_of_the_connection_is_the_end(pair: Pair) -> None:
    pair.far.send(b"last")
    pair.far.close()
    assert pair.receive(pair.near, 4) == b"last"
    assert pair.near.recv(10) == b""


def test_a_peer_that_only_says_that_it_is_done_still_gets_its_replies(pair: Pair) -> None:
    """It has not closed the connection. The kernel must report the end nevertheless, and only once."""
    with select.epoll() as epoll:
        epoll.register(pair.near, select.EPOLLIN | select.EPOLLRDHUP | select.EPOLLET)
        pair.far.send(b"last")
        with pytest.raises(ssl.SSLWantReadError):
            pair.far._tls.unwrap()
        pair.far._send_encrypted()
        assert pair.receive(pair.near, 4) == b"last"
        has_ended = False
        while not has_ended:
            try:
                has_ended = pair.near.recv(10) == b""
            except BlockingIOError:
                assert epoll.poll(5)
    assert pair.near.send(b"reply") == 5
    assert select.select([pair.far], [], [], 5)[0]


@pytest.mark.slow
@pytest.mark.parametrize("damage", [b"garbage that is no record", b"\x17\x03\x03\xff\xff" + b"x" * 70_000])
def test_damaged_records_end_the_connection(pair: Pair, damage: bytes) -> None:
    pair.raw.send(damage)
    select.select([pair.near], [], [], 5)
    with pytest.raises(ssl.SSLError):
        pair.near.recv(100)


def test_half_a_record_gives_nothing(pair: Pair) -> None:
    pair.far._tls.write(b"x" * 1000)
    record = pair.far._outgoing.read()
    pair.raw.send(record[:500])
    select.select([pair.near], [], [], 5)
    with pytest.raises(BlockingIOError):
        pair.near.recv(2000)
    pair.raw.send(record[500:])
    assert pair.receive(pair.near, 1000) == b"x" * 1000


def test_records_without_data_end_the_connection(pair: Pair, monkeypatch: pytest.MonkeyPatch) -> None:
    """A request for new keys is 26 bytes long, and costs the receiver as much as a large record. Python cannot send
    one, so here records with data count as empty."""
    monkeypatch.setattr(pair.near.__class__, "_decrypt", lambda end, count: b"")
    pair.far.send(b"x" * 100_000)
    with pytest.raises(ConnectionAbortedError):
        pair.receive(pair.near, 100_000)


def test_liveness_of_members_are_encrypted(pair: Pair) -> None:
    """The event loop and the liveness thread take turns on this connection."""
    ends = [LivenessThread(RaftSection(), lambda: LivenessHeartbeat(7, True), lambda: 0) for _ in range(2)]
    ends[0].add(2, 22, pair.near)
    ends[1].add(1, 11, pair.far)
    for now_ms in range(0, 1000, 100):
        for end in ends:
            end.beat(now_ms)
    heard = [(liveness.peer_id, liveness.instance, liveness.term) for end in ends for liveness in end.heard]
    for end in ends:
        end.stop()
    assert heard == [(2, 22, 7), (1, 11, 7)]
