"""An overload ends when its cause ends."""

import pytest

from tests.hostile.overload import capacity_of, recovery_s
from tests.integration.cluster import Cluster

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.timed]


@pytest.mark.parametrize("at_leader", [True, False], ids=["leader", "follower"])
def test_clients_succeed_soon_after_a_peak(tmp_path, at_leader):
    with Cluster(tmp_path, 3) as cluster:
        leader = cluster.wait_leader()
        port = next(member.port for member in cluster if (member is leader) == at_leader)
        assert recovery_s(port, capacity_of(port)) < 5
