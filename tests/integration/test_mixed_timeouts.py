"""Blocking commands time out while the member that answers the read at the timeout still runs the last release."""

import pytest

from tests.faults.topology import check_out
from tests.integration.groups import GroupedCluster
from tests.support.releases import LAST_RELEASE, restart_all_with, use_release

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_a_queue_in_a_shard_that_is_not_upgraded(tmp_path):
    cluster = GroupedCluster(tmp_path, (1, 1))
    for member in cluster:
        use_release(member, check_out(LAST_RELEASE))
    with cluster:
        new, _ = cluster
        cluster.move_slots(2, 8192, 16383)
        restart_all_with([new], None, holds=True)
        cluster.wait_whole()
        with new.client() as client:
            for line in ("BLPOP q 0.05", "BLPOP b q 0.05", "XREAD BLOCK 50 STREAMS q $"):
                assert client(*line.split()) is None, line
            assert client("RPUSH", "q", "job") == 1
            assert client("BLPOP", "q", "0.05") == [b"q", b"job"]
