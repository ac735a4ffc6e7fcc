"""A backup of real members, while the leader has not heard that a follower has committed a write."""

import math
import re
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest

from raftkv.raft.messages import AppendReply
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, wait_until
from tests.support.archives import values_in
from tests.support.forked import run_raftkv
from tests.support.releases import LAST_RELEASE

pytestmark = [pytest.mark.processes, pytest.mark.long]


def waiting_calls(client) -> int:
    """A backup of 0.16.0 waits with RAFT.STATUS."""
    calls = re.findall(rb"cmdstat_raft.(status|staleness):calls=(\d+)", client("INFO", "commandstats"))
    return sum(int(count) * (10 if name == b"staleness" else 1) for name, count in calls)


@pytest.mark.parametrize("release", [None, LAST_RELEASE])
def test_a_backup_at_the_leader_waits_for_the_acknowledged_write(tmp_path, release) -> None:
    file, passes, checkout = tmp_path / "backup.raftkv", threading.Event(), release and check_out(release)
    held_from = [math.inf]

    def hold_back(_sender, _receiver, frame) -> None:
        if type(frame) is AppendReply and frame.match_index >= held_from[0]:
            passes.wait(60)

    patient = ("--raft-election-timeout-ms-min", "3000", "--raft-election-timeout-ms-max", "4000")
    cluster = Cluster(tmp_path, 3, *patient, partitions=True)
    cluster.partitions.trip_ms = 400  # the announcement passes the proxy before the acknowledgement blocks it
    cluster.partitions.observe = hold_back
    with cluster, ThreadPoolExecutor() as threads:
        leader = cluster.wait_leader()
        follower = next(member for member in cluster if member is not leader)
        cluster.wait_equal()
        with follower.client() as writer, leader.client() as observer:
            assert writer("SET", "k", "old") == b"OK"
            assert observer("WAIT", 2, 0) == 2
            held_from[0] = observer.status()["last"] + 1
            assert writer("SET", "k", "new") == b"OK"
            assert observer("DIRTYGET", "k") == b"old"
            before = waiting_calls(observer)
            backup = threads.submit(run_raftkv, "backup", f":{leader.port}", file, checkout=checkout)
            wait_until("the backup waits or ends", lambda: backup.done() or waiting_calls(observer) > before + 10)
            passes.set()
        code, output = backup.result()
    assert code == 0, output
    assert values_in(file) == {b"k": b"new"}
