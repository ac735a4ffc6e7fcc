"""Clients and embedded members in a program that exits or forks while they are open."""

import select
import subprocess
import sys
from types import SimpleNamespace

import pytest

import raftkv
import raftkv.testing
from raftkv.errors import Unsupported

PRELUDE = """
import asyncio, contextlib, functools, multiprocessing, os, signal, socket, sys
from concurrent.futures import ProcessPoolExecutor
import raftkv, raftkv.testing

signal.alarm(60)
os.register_at_fork(after_in_child=functools.partial(signal.alarm, 60))
addresses = sys.argv[1:]
"""

EXIT_WITH_OPEN_CLIENT = """
class LastCall:
    def __del__(self):
        with contextlib.suppress(raftkv.errors.NotDone):
            client.call("PING")

last_call = LastCall()
stack = contextlib.ExitStack()
client = stack.enter_context(raftkv.connect_sync(addresses))
client.call("PING")
"""

EXIT_WITH_OPEN_CLUSTER = """
stack = contextlib.ExitStack()
stack.enter_context(raftkv.testing.EmbeddedCluster(size=1))
"""

ASYNCIO_ENDS_WITH_OPEN_CLIENTS = """
stack = contextlib.AsyncExitStack()

async def call_for_ever():
    async with raftkv.connect(addresses) as client:
        await client.call("BLPOP", "empty", 0)

async def main():
    global waiting
    waiting = asyncio.create_task(call_for_ever())
    await stack.enter_async_context(raftkv.open_server(data="data", settings={"storage.segment_bytes": 65536}))
    dropped = contextlib.AsyncExitStack()
    for owner in [stack, dropped] * 10:
        client = await owner.enter_async_context(raftkv.connect(addresses))
        await client.call("PING")

asyncio.run(main())
asyncio.run(main())  # the member has released its directory
"""

CHILD_RECONNECTS = """
with raftkv.connect_sync(addresses, exactly_once=True) as client:
    assert client.call("INCR", "n") == 1
    if os.fork() == 0:
        assert client.call("INCR", "n") == 2
        sys.exit()
    assert os.wait()[1] == 0
    assert client.call("INCR", "n") == 3, "the child has used a session of its own"
"""

CHILDREN_OF_A_KEPT_CLIENT = """
client = raftkv.connect_sync(addresses, exactly_once=True)
for count, child_calls in enumerate([True, True, False], 1):  # the first fork precedes the first call
    if os.fork() == 0:
        assert not child_calls or client.call("INCR", "children") == count
        client.close()
        sys.exit()
    assert os.wait()[1] == 0
    assert client.call("INCR", "parent") == count
"""

ASYNC_CHILD_IS_REFUSED = """
def in_child(client):
    [error] = asyncio.run(client.call_many([["PING"]]))
    assert isinstance(error, raftkv.errors.NotDone) and "fork" in str(error)

loop = asyncio.new_event_loop()
stack = contextlib.AsyncExitStack()
client = loop.run_until_complete(stack.enter_async_context(raftkv.connect(addresses)))
child = multiprocessing.get_context("fork").Process(target=in_child, args=[client])
child.start()
child.join()
assert loop.run_until_complete(client.call("PING")) == b"PONG"
"""

CHILD_KEEPS_NOTHING_OF_A_MEMBER = """
async def main(pool):
    settings = {"storage.segment_bytes": 65536}
    async with raftkv.open_server("redis", data="data", settings=settings) as server:
        port = server.port
        connection = socket.create_connection(("127.0.0.1", port))
        connection.sendall(b"PING\\r\\n")
        assert connection.recv(100) == b"+PONG\\r\\n"
        assert pool.submit(abs, -1).result() == 1
        await server.write("SET", "a", "1")
    assert connection.recv(100) == b""
    async with raftkv.open_server("redis", data="data", port=port, settings=settings) as server:
        assert await server.read("GET", "a") == b"1"

with ProcessPoolExecutor(1, multiprocessing.get_context("fork")) as pool:
    asyncio.run(main(pool))
"""

PROGRAMS = {
    "exit with an open client": EXIT_WITH_OPEN_CLIENT,
    "exit with an open cluster": EXIT_WITH_OPEN_CLUSTER,
    "asyncio ends with open clients": ASYNCIO_ENDS_WITH_OPEN_CLIENTS,
    "a child reconnects": CHILD_RECONNECTS,
    "children of a kept client": CHILDREN_OF_A_KEPT_CLIENT,
    "an async child is refused": ASYNC_CHILD_IS_REFUSED,
    "a child keeps nothing of a member": CHILD_KEEPS_NOTHING_OF_A_MEMBER,
}


@pytest.mark.long
@pytest.mark.parametrize("name", PROGRAMS)
def test_a_program_ends_without_an_error(name, tmp_path):
    with raftkv.testing.EmbeddedCluster(size=1) as cluster:
        command = [sys.executable, "-W", "ignore", "-c", PRELUDE + PROGRAMS[name], *cluster.addresses]
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    assert "Traceback" not in done.stderr


@pytest.mark.parametrize("patched", ["select", "threading"])
def test_monkey_patching_is_refused_with_advice(monkeypatch, patched):
    if patched == "select":
        monkeypatch.delattr(select, "epoll")
    else:
        monkeypatch.setitem(sys.modules, "gevent.monkey", SimpleNamespace(is_module_patched=patched.__eq__))
    with pytest.raises(Unsupported, match=r"gevent.*redis-py"), raftkv.connect_sync([":7001"]):
        pass
