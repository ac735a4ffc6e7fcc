"""Under default settings, many blocking effects and a large snapshot disturb neither the leadership nor clients."""

import subprocess
import sys

import pytest

from tests.integration.cluster import Cluster, wait_until
from tests.support.effects import call, wait_empty_outbox

pytestmark = [pytest.mark.processes, pytest.mark.long]

MACHINES = "tests.support.slow_calls"


def test_calls_of_a_second_through_a_pool_of_100_connections_do_not_fail(tmp_path):
    with Cluster(tmp_path, 1, "--machine", f"{MACHINES}:SlowCalls") as cluster:
        leader = cluster.wait_leader()
        call(leader, "REQUEST", "pooled", 700)
        wait_empty_outbox(leader.status)
        info = call(leader, "INFO").decode().split()
        assert {"effects_succeeded:700", "effects_failed:0"} <= set(info)


@pytest.mark.timed
def test_5000_blocking_effects_beside_a_busy_core_cause_no_election(tmp_path):
    with Cluster(tmp_path, 3, "--machine", f"{MACHINES}:SlowCalls") as cluster:
        leader = cluster.wait_leader()
        term = leader.status()["term"]
        with subprocess.Popen([sys.executable, "-c", "while True: pass"]) as busy:
            try:
                call(leader, "REQUEST", "computing", 5000)
                wait_until("a new client finds the outbox empty", lambda: outbox_for_new_client(leader) == 0, 120)
            finally:
                busy.kill()
        assert [member.status()["term"] for member in cluster] == [term] * 3


def outbox_for_new_client(member):
    with member.client(timeout_s=5) as client:
        return client.status()["outbox"]


@pytest.mark.timed
@pytest.mark.deep
def test_a_snapshot_of_a_gigabyte_at_once_causes_no_election(tmp_path):
    flags = ("--machine", f"{MACHINES}:LargeVisits", "--snapshot-idle-bytes-max", "0")
    with Cluster(tmp_path, 3, *flags) as cluster:
        leader = cluster.wait_leader()
        term = leader.status()["term"]
        with leader.client(timeout_s=120) as client:
            client.send_all(["VISIT", page] for page in range(1024))
            for _ in range(1024):
                client.receive()
            client("RAFT.SNAPSHOT", "NOW")
        assert [member.status()["term"] for member in cluster] == [term] * 3
