"""The commands about clients, with real members that are upgraded one by one, and with one that hangs."""

import pytest

from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, ReplyError
from tests.support.releases import LAST_RELEASE, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]


def worker_at(member):
    client = member.client()
    client("CLIENT", "SETNAME", "worker")
    return client


def count_workers(operator):
    return operator("CLIENT", "LIST").count(b" name=worker ")


def test_a_member_of_the_last_release_is_covered_until_it_hangs(tmp_path):
    cluster = Cluster(tmp_path, 3)
    first, second, old = cluster
    use_release(old, check_out(LAST_RELEASE))
    with cluster:
        cluster.wait_linked()
        with first.client() as operator, worker_at(second), worker_at(old):
            assert count_workers(operator) == 2
            old.pause()
            try:
                assert count_workers(operator) == 1
                with pytest.raises(ReplyError, match="killed 1 client, but member 3 did not answer"):
                    operator("CLIENT", "KILL", "NAME", "worker")
            finally:
                old.resume()
