"""A test cluster with two groups. Members 1 to 3 are group 1, and 4 to 6 group 2, which has database 1."""

import pytest

from raftkv.commands.replies import OK
from tests.support.cluster import Cluster

EVERYWHERE = pytest.mark.parametrize("at", [1, 2, 4, 5])


@pytest.fixture
def groups(make_cluster) -> Cluster:
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5, 6])
    assert cluster.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    return cluster
