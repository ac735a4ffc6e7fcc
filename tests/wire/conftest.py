"""A real redis-server to compare with, started once for all tests that ask for it."""

import socket
from collections.abc import Callable, Iterator

import pytest

from tests.support.redis_server import start_redis_server

Exchange = Callable[[bytes], bytes]


@pytest.fixture(scope="session")
def redis_exchange() -> Iterator[Exchange]:
    """A function that sends bytes on a fresh connection, closes its own half and returns all that came back."""

    def exchange(data: bytes) -> bytes:
        received = b""
        with socket.create_connection(("127.0.0.1", port), timeout=10) as client:
            client.sendall(data)
            client.shutdown(socket.SHUT_WR)
            while piece := client.recv(65536):
                received += piece
        return received

    with start_redis_server() as port:
        yield exchange
