"""Real members on the path of this system. In CI, `test_fallback.py` runs these tests."""

import time

import pytest

from raftkv.portable import IS_LINUX
from raftkv.portable.polling import MULTIPLEXING_API
from tests.faults.runner import run
from tests.faults.topology import Topology
from tests.faults.workloads.counters import Counters
from tests.faults.workloads.queues import Queues
from tests.integration.cluster import Cluster, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.deep]


def info_of(client):
    return dict(line.split(":", 1) for line in client("INFO").decode().splitlines() if ":" in line)


def cpu_s(client):
    info = info_of(client)
    return float(info["used_cpu_user"]) + float(info["used_cpu_sys"])


def test_a_member_with_waiting_clients_does_not_spin(tmp_path):
    with Cluster(tmp_path) as cluster:
        leader = cluster.wait_leader()
        with leader.client() as client, leader.client() as blocked, leader.client() as not_reading:
            assert info_of(client)["multiplexing_api"] == MULTIPLEXING_API
            assert leader.log_text().count("slow_event_loop") == (0 if IS_LINUX else 1)
            client("SETRANGE", "large", 20_000_000, "x")
            not_reading.send("GET", "large")
            blocked.send("BLPOP", "jobs", 0)
            wait_until("it is blocked", lambda: info_of(client)["blocked_clients"] == "1")
            blocked.send("PING")

            def rests_for_a_second():
                began_s, used_s = time.monotonic(), cpu_s(client)
                client("BLPOP", "nothing", 1)
                return cpu_s(client) - used_s < 0.1 * (time.monotonic() - began_s)

            wait_until("it uses under a tenth of a core", rests_for_a_second)


def test_nothing_is_lost_in_kills_and_pauses(tmp_path):
    assert run(tmp_path, [Queues(), Counters()], Topology(), ["kill-leader", "pause", "kill"])["jobs delivered"]
