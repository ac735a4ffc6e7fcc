"""Unauthenticated clients at a client port with TLS. While they do their worst, another client with TLS is served."""

import contextlib
import os
import socket
import ssl
from collections.abc import Callable, Iterator

import pytest

from tests.integration.cluster import Cluster, Member, wait_until
from tests.integration.conftest import ca, redirecting
from tests.support.certificates import CertificateAuthority

__all__ = ["ca", "redirecting"]

pytestmark = [pytest.mark.processes, pytest.mark.long]


def client_hello(context: ssl.SSLContext) -> bytes:
    outgoing = ssl.MemoryBIO()
    with contextlib.suppress(ssl.SSLWantReadError):
        context.wrap_bio(ssl.MemoryBIO(), outgoing, server_hostname="localhost").do_handshake()
    return outgoing.read()


@pytest.fixture
def bystander(redirecting: Cluster, ca: CertificateAuthority) -> Iterator[Callable[[], None]]:
    """Call this to check that a client with TLS is served, and that a new one can connect."""
    leader, context = redirecting.wait_leader(), ca.client_context()

    def connect() -> ssl.SSLSocket:
        return context.wrap_socket(
            socket.create_connection(("127.0.0.1", leader.port), timeout=15), server_hostname="localhost"
        )

    def check() -> None:
        with connect() as newcomer:
            for client in (old, newcomer):
                client.sendall(b"PING\r\n")
                assert client.recv(100) == b"+PONG\r\n"

    with connect() as old:
        yield check
        check()


def descriptors(member: Member) -> int:
    return len(os.listdir(f"/proc/{member.pid}/fd"))


@pytest.mark.parametrize(("kind", "count"), [("half", 1000), ("hello", 200), ("garbage", 1000), ("silent", 1000)])
def test_thousands_of_handshakes(
    redirecting: Cluster, ca: CertificateAuthority, bystander: Callable[[], None], kind: str, count: int
) -> None:
    leader = redirecting.wait_leader()
    before = descriptors(leader)
    hello = client_hello(ca.client_context())
    said = {"half": hello[:200], "hello": hello, "garbage": b"\x16" + b"x" * 300, "silent": b"\x16"}[kind]
    with contextlib.ExitStack() as stack:
        for number in range(count):
            unauthenticated = stack.enter_context(socket.create_connection(("127.0.0.1", leader.port), timeout=15))
            unauthenticated.sendall(said)
            if number % (count // 4) == 0:
                bystander()
        bystander()
    wait_until("the member has closed their connections", lambda: descriptors(leader) < before + 20)


def test_clients_that_never_read(redirecting: Cluster, ca: CertificateAuthority, bystander: Callable[[], None]) -> None:
    """Their replies must not fill the member's memory, and nobody waits for them."""
    leader, context = redirecting.wait_leader(), ca.client_context()
    with contextlib.ExitStack() as stack:
        for _ in range(10):
            sock = stack.enter_context(socket.create_connection(("127.0.0.1", leader.port), timeout=15))
            client = stack.enter_context(context.wrap_socket(sock, server_hostname="localhost"))
            client.settimeout(1)
            with contextlib.suppress(TimeoutError):
                for _ in range(50):
                    client.sendall(b"ECHO " + b"x" * 50_000 + b"\r\n")
            bystander()
