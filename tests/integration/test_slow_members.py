"""A real follower applies entries slowly, also beside members of a release that does not measure its backlog."""

import pytest

from tests.faults.topology import PATIENT
from tests.integration.cluster import Cluster, Member
from tests.support.forked import run_raftkv
from tests.support.slow_members import make_slowable, slow_down, speed_up, write_entries
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]

ENTRIES = 1500


def transfer(leader, *target):
    with leader.client(TIMEOUT_S) as client:
        client("RAFT.TRANSFER_LEADER", *target)


@pytest.mark.parametrize("depose", [Member.kill, Member.terminate, transfer])
def test_the_slow_follower_is_named_and_the_other_one_takes_over(tmp_path, depose):
    cluster = Cluster(tmp_path, 3, *PATIENT)
    leader, slow, current = cluster
    make_slowable(slow)
    with cluster:
        transfer(cluster.wait_leader(), leader.id)
        slow_down(slow)
        write_entries(leader, ENTRIES)
        wait_until(
            "the status names it", lambda: "late at member 2\n" in run_raftkv("status", f"127.0.0.1:{leader.port}")[1]
        )
        depose(leader)
        write_entries(current, 1)
        assert current.status()["role"] == "leader"
        assert slow.status()["stays_behind"]
        speed_up(slow)
        wait_until("it has caught up", lambda: not slow.status()["stays_behind"])
        with slow.client(TIMEOUT_S) as client:
            assert client("INCR", "traffic") == ENTRIES + 2
