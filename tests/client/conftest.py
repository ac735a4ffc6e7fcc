"""Clusters of scripted members."""

import pytest
import trio
import trio.testing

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
def idle_clock() -> trio.testing.MockClock:
    """Time passes only while all tasks and sockets are idle, so a busy machine causes no timeout."""
    return trio.testing.MockClock(autojump_threshold=0.02)
