"""Real members with default thresholds: what their history leaves on disk, and what they report during a replay."""

import pytest

from benchmarks import restarts
from benchmarks.loadgen import Generator, build
from raftkv.settings import MIB
from tests.faults.topology import PATIENT
from tests.integration.cluster import Cluster
from tests.support.forked import run_raftkv
from tests.support.slow_members import make_slowable, slow_down, speed_up, write_entries
from tests.support.waiting import TIMEOUT_S, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]


def test_the_log_is_compacted_early_but_the_snapshot_of_a_backup_stays(tmp_path):
    with Cluster(tmp_path, 1, "--snapshot-keep", "1", "--storage-fsync", "off") as cluster:
        member = cluster.wait_leader()
        with member.client(TIMEOUT_S) as client:
            index = client("RAFT.SNAPSHOT", "NOW")
            for _ in range(40):
                client("SET", "a", b"x" * (MIB // 2))
            wait_until("the first segment is gone", lambda: not any(tmp_path.rglob("000000000001.wal")))
            client("INCR", "b")
            client("SAVE")
            assert client("RAFT.SNAPSHOT", "READ", index, 0, 100)


@pytest.mark.deep
def test_a_replay_is_reported_until_commands_work(tmp_path):
    cluster = Cluster(tmp_path, 3, *PATIENT)
    for member in cluster:
        make_slowable(member)
    with cluster:
        first = cluster.wait_leader()
        write_entries(first, 1500)
        for member in cluster:
            member.kill()
        for member in cluster:
            slow_down(member)
            member.start()

        def check():
            return run_raftkv("status", "--check", f"127.0.0.1:{first.port}")

        wait_until("it logs its progress", lambda: "replay_progress" in first.log_text())
        wait_until("the status names it", lambda: "is replaying its log" in check()[1])
        assert check()[0] != 0
        for member in cluster:
            speed_up(member)
        wait_until("the status is healthy", lambda: check()[0] == 0)
        with first.client(TIMEOUT_S) as client:
            assert client("INCR", "traffic") == 1501
        wait_until("it logs the end", lambda: "replay_finished" in first.log_text())


@pytest.mark.deep
@pytest.mark.parametrize("system", [restarts.OURS, restarts.REDIS])
def test_the_benchmark_runs(tmp_path, system):
    history = restarts.HISTORIES[1]._replace(operations=500)
    samples = list(restarts.measure(system, history, Generator(build(tmp_path))))
    assert len(samples) == restarts.RESTARTS
    assert all(sample.values[figure] > 0 for sample in samples for figure in restarts.FIGURES)
