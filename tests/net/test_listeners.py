"""Letting clients in: all who wait at once, and not in a frenzy when the process has no descriptor left."""

import errno
import os
import socket
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Any

import pytest
import trio

from raftkv.net.event_loop import EventLoop
from raftkv.net.listeners import accept_clients, listen
from raftkv.runtime.reporting.logs import library_log
from tests.support.waiting import let_run_until


class FailingListener(socket.socket):
    """A listening socket that first has to fail so often as `failures` says."""

    failures: list[int]

    def accept(self) -> tuple[socket.socket, Any]:
        if self.failures:
            number = self.failures.pop()
            raise OSError(number, os.strerror(number))
        return super().accept()


@pytest.fixture
def listener() -> Iterator[FailingListener]:
    with FailingListener() as listener:
        listener.failures = []
        listener.bind(("127.0.0.1", 0))
        listener.listen(100)
        yield listener


def connect(listener: FailingListener, count: int) -> list[socket.socket]:
    return [socket.create_connection(listener.getsockname()) for _ in range(count)]


async def let_in(listener: FailingListener, clients: int) -> list[str]:
    """The addresses of those let in, when nothing more happens; the accepting has ended then."""
    admitted: list[str] = []

    def add(connection: socket.socket, address: str, local: str) -> None:
        assert local == "{}:{}".format(*listener.getsockname())
        connection.close()
        admitted.append(address)

    accepting = trio.CancelScope()
    connected = connect(listener, clients)
    listening: list[socket.socket] = [listener]
    with closing(EventLoop()) as event_loop:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(accept_clients, listening, add, accepting, event_loop, library_log(1))
            await trio.testing.wait_all_tasks_blocked()
            event_loop._pass(0.0)
            await trio.testing.wait_all_tasks_blocked()
            immediately = list(admitted)
            assert not event_loop._pass(0.0), "the event loop would spin"
            await let_run_until(
                "all clients are let in", lambda: not event_loop._pass(0.0) and len(admitted) >= clients
            )
            accepting.cancel()
    assert sorted(admitted) == sorted("{}:{}".format(*client.getsockname()) for client in connected)
    for client in connected:
        client.close()
    return immediately


async def test_all_waiting_clients_are_accepted_at_once(
    listener: FailingListener, autojump_clock: trio.testing.MockClock
) -> None:
    assert len(await let_in(listener, 50)) == 50
    assert listener.fileno() == -1, "nobody else is let in afterwards"


async def test_a_client_that_left_again_keeps_no_other_client_out(
    listener: FailingListener, autojump_clock: trio.testing.MockClock
) -> None:
    listener.failures = [errno.ECONNABORTED]
    assert len(await let_in(listener, 2)) == 2


async def test_without_descriptors_it_waits_a_moment(
    listener: FailingListener, autojump_clock: trio.testing.MockClock
) -> None:
    listener.failures = [errno.EMFILE, errno.EMFILE]
    assert await let_in(listener, 2) == []
    assert listener.failures == []


async def test_a_star_means_every_address_family_of_the_system() -> None:
    hosts = set()
    for each in await listen("*", 0, "client.port"):
        async with each:
            hosts.add(each.socket.getsockname()[0])
    expected = {"0.0.0.0"}
    with suppress(OSError), socket.socket(socket.AF_INET6):
        expected.add("::")
    assert hosts == expected
