"""Clusters of scripted members."""

import contextlib

import pytest
import trio
import trio.testing

from raftkv.client.connection import background_tasks
from raftkv.client.trio_thread import TrioThread, blocking_on
from raftkv.errors import NotDone
from tests.client.fake import FakeCluster


@pytest.fixture
async def one(nursery: trio.Nursery) -> FakeCluster:
    cluster = FakeCluster()
    await cluster.start(nursery)
    return cluster


@pytest.fixture
async def three(nursery: trio.Nursery) -> FakeCluster:
    cluster = FakeCluster()
    await cluster.start(nursery, 3)
    return cluster


@pytest.fixture
def members(three):
    """Each replies with its ID. The first one leads."""
    for number, member in enumerate(three.members, 1):
        member.answer = lambda argv, number=number: number
    return three.members


@pytest.fixture
def member():
    """A member in a thread of its own, for tests without trio."""

    @contextlib.asynccontextmanager
    async def serving():
        async with background_tasks() as nursery:
            cluster = FakeCluster()
            await cluster.start(nursery)
            yield cluster.members[0]

    with blocking_on(TrioThread(serving(), "fake", NotDone)) as member:
        yield member


@pytest.fixture
def idle_clock() -> trio.testing.MockClock:
    """Time passes only while all tasks and sockets are idle, so a busy machine causes no timeout."""
    return trio.testing.MockClock(autojump_threshold=0.02)
