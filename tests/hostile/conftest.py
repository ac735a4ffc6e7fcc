"""Fixtures of the hostile tests. A file whose members need other settings or limits has a `cluster` of its own."""

from collections.abc import Iterator

import pytest

from tests.integration.cluster import Client, Cluster
from tests.integration.conftest import cluster, follower, leader, member, shared_members

__all__ = ["client", "cluster", "follower", "leader", "member", "shared_members"]


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    """A client of the leader, with all databases empty."""
    with cluster.wait_leader().client() as client:
        client("FLUSHALL")
        yield client
