"""What the tests of libraries for JSON and search share. Importing it switches their telemetry off."""

import asyncio
import gc
import inspect
import os
import re
import socket
import tempfile

import pytest

from tests.applications.failover import Account

_MEM0_HOME = tempfile.TemporaryDirectory()
os.environ.update(
    MEM0_TELEMETRY="False", MEM0_DIR=_MEM0_HOME.name, LANGSMITH_TRACING="false", LANGSMITH_TRACING_V2="false"
)

# redis-server has neither JSON nor search.
at_any_member = pytest.mark.parametrize("failover", ["follower", "leader"], indirect=True)
at_a_follower = pytest.mark.parametrize("failover", ["follower"], indirect=True)

TOPICS = ("tea", "rain", "chess", "trams", "bread", "owls")
DIMENSIONS = len(TOPICS) + 1
COUNT = 24


@pytest.fixture(autouse=True)
def only_our_members(running, monkeypatch):
    """Fail if a library falls back to its default address, which may be somebody's Redis, or contacts a service."""
    ours = {
        ("127.0.0.1", port) for member in running._cluster.members.values() for port in (member.port, member.peer_port)
    }
    connect, resolve = socket.socket.connect, socket.getaddrinfo

    def checked(address):
        if address not in ours:
            pytest.fail(f"a library has tried to connect to {address}")
        return address

    monkeypatch.setattr(socket.socket, "connect", lambda self, address: connect(self, checked(address)))
    monkeypatch.setattr(
        socket, "getaddrinfo", lambda host, port, *more, **options: resolve(*checked((host, port)), *more, **options)
    )
    yield
    gc.collect()  # after the last test, a connection that a library has left open would be an error


def topic_of(number):
    return TOPICS[number % len(TOPICS)]


def text_of(number):
    return f"note {number} about {topic_of(number)}"


def about(topic):
    """Return the numbers of the texts with this topic, the nearest to the bare topic first."""
    return [number for number in range(COUNT) if topic_of(number) == topic]


def embed(text, **_options):
    """One dimension for each topic, and one that grows with the number in the text."""
    number = re.search(r"\d+", text)
    return [*(float(topic in text) for topic in TOPICS), 0.01 + (int(number[0]) / 100 if number else 0)]


def write_all(failover, step, count=COUNT):
    """Do all steps while the leader is killed. Only those with an error are repeated, so a lost write stays lost."""
    account = Account.of(failover, count, step)
    for number in sorted(account.uncertain):
        step(number)
    return account


class Awaited:
    """Gives an object's asyncio methods the names and results of its synchronous ones, so one test covers both."""

    def __init__(self, runner: asyncio.Runner, target, prefix="a"):
        self._runner, self._target, self._prefix = runner, target, prefix

    def __getattr__(self, name):
        async def call(arguments, options):
            result = getattr(self._target, self._prefix + name)(*arguments, **options)
            return [item async for item in result] if inspect.isasyncgen(result) else await result

        return lambda *arguments, **options: self._runner.run(call(arguments, options))
