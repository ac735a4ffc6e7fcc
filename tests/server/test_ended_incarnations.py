"""The data of an incarnation is freed when it has ended, whatever its clients were waiting for."""

import gc
import logging
import socket
import weakref
from contextlib import ExitStack, asynccontextmanager

import pytest
import trio

import raftkv
from raftkv.errors import ReplayNeeded
from raftkv.frontend.frontend import Frontend
from raftkv.redis.machine import RedisMachine
from raftkv.server.collector import Collector
from tests.integration.cluster import Client
from tests.server.test_collector import own_collector  # noqa: F401
from tests.support.embedding import FAST
from tests.support.waiting import let_run_until, wait_until

pytestmark = pytest.mark.long

COMMANDS = [
    b"SET a 1\r\n",
    b"GET a\r\n",
    b"BLPOP q 0\r\n",
    b"EVAL 'return 1' 0\r\n",
    b"MULTI\r\nSET a 1\r\nPUBLISH a b\r\nEXEC\r\n",
    b"SUBSCRIBE a\r\n",
]


class Machines:
    """Makes the machine of each incarnation."""

    def __init__(self, begin=lambda machine: machine):
        self.made, self._begin = [], begin

    def __call__(self):
        machine = self._begin(RedisMachine())
        self.made.append(weakref.ref(machine))
        return machine


@asynccontextmanager
async def with_waiting_clients(machines, directory):
    """A member that has lost its majority, and has read `COMMANDS`."""
    with raftkv.local_members(2) as members, ExitStack() as clients:
        options = {"members": members, "settings": FAST}
        async with raftkv.open_server(machines, data=directory / "1", id=1, **options) as server:
            async with raftkv.open_server(data=directory / "2", id=2, **options):
                await server.write("SET", "a", 0)
            for commands in COMMANDS:
                clients.enter_context(socket.create_connection(("127.0.0.1", server.port))).sendall(commands)
            await trio.to_thread.run_sync(wait_until_read, server.port)
            yield


def wait_until_read(port):
    def is_read():
        lines = client("CLIENT", "LIST", "LADDR", f"127.0.0.1:{port}").splitlines()
        return sum(b" cmd=NULL " not in line for line in lines) > len(COMMANDS)

    with Client(port) as client:
        wait_until("all commands are read", is_read)


def test_after_a_stop(tmp_path):
    async def run_and_stop():
        async with with_waiting_clients(machines, tmp_path):
            pass

    machines = Machines()
    trio.run(run_and_stop)
    gc.collect()
    assert machines.made[0]() is None


@pytest.mark.parametrize("failure", [ValueError, ReplayNeeded])
async def test_before_the_next_one_loads_its_data(tmp_path, monkeypatch, caplog, failure):
    def fail(_frontend):
        monkeypatch.undo()
        raise failure

    caplog.set_level(logging.CRITICAL, "raftkv")  # pytest would keep the traceback
    machines = Machines(Collector(freezes=True).begin)
    async with with_waiting_clients(machines, tmp_path):
        monkeypatch.setattr(Frontend, "on_tick", fail)
        await let_run_until("it restarts", lambda: len(machines.made) == 2)
        assert machines.made[0]() is None
