"""Real members with default thresholds: what their history leaves on disk, who else needs it, and what they report
during a replay."""

import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest

from benchmarks import restarts
from benchmarks.loadgen import Generator, build
from raftkv.archive import backup
from raftkv.cli.commands import app
from raftkv.settings import MIB
from tests.faults.topology import PATIENT
from tests.integration.cluster import Cluster
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.support.command_line import CliRunner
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


def snapshots_of(member):
    return member.log_text().count("snapshot_taken")


def wait_for_snapshots(members, count):
    wanted = {member: snapshots_of(member) + count for member in members}
    wait_until(
        f"each member has taken {count} more snapshots",
        lambda: all(snapshots_of(member) >= wanted[member] for member in members),
        10 * PATIENCE_S,
    )


@contextmanager
def overwriting(member, *keys):
    """Write about 1 MB to each key per second."""

    def write():
        with member.client(PATIENCE_S) as client:
            while not done.wait(0.1):
                for key in keys:
                    client("SET", key, b"x" * 100_000)

    done = threading.Event()
    with ThreadPoolExecutor(1) as pool:
        writer = pool.submit(write)
        try:
            yield
        finally:
            done.set()
    writer.result()


@pytest.mark.deep
def test_an_absent_member_returns_without_a_snapshot(tmp_path):
    with Cluster(tmp_path, 3, *PATIENT) as cluster:
        leader = cluster.wait_leader()
        absent = next(member for member in cluster if member is not leader)
        cluster.wait_equal()
        absent.kill()
        with leader.client(TIMEOUT_S) as client:
            for _ in range(100):
                client("SET", "a", b"x" * (MIB // 2))
        with overwriting(leader, "a"):
            wait_for_snapshots([leader], 2)
        absent.start()
        cluster.wait_equal()
        assert "snapshot_installed" not in absent.log_text()


@pytest.mark.deep
def test_copies_and_a_move_finish_between_early_snapshots(tmp_path, monkeypatch):
    def copy_late(*arguments):
        monkeypatch.setattr(backup, "_copy", copy)
        wait_for_snapshots([*cluster], 3)
        return copy(*arguments)

    def raftkv(*words):
        result = CliRunner().invoke(app, [*map(str, words)])
        assert result.exit_code == 0, (result.output, result.exception)

    def check_both_keys(dump):
        assert b"2 keys read" in subprocess.check_output(["redis-check-rdb", dump])

    copy, archive = backup._copy, tmp_path / "archive"
    archive.mkdir()
    flags = ("--backup-directory", str(archive), "--backup-log-every", "1s", "--storage-fsync", "off")
    with GroupedCluster(tmp_path, (1,), *flags) as cluster, overwriting(first := cluster.members[1], "a", "b"):
        wait_for_snapshots([first], 1)
        subprocess.run(["redis-cli", "-p", str(first.port), "--rdb", tmp_path / "dump.rdb"], check=True)
        check_both_keys(tmp_path / "dump.rdb")
        for member in cluster.add_group(1):
            member.start()
        cluster.wait_whole()
        cluster.move_slots(2, 8192, 16383)
        monkeypatch.setattr(backup, "_copy", copy_late)
        raftkv("backup", f":{first.port}", tmp_path / "backup")
        for number, source in enumerate([tmp_path / "backup", archive]):
            raftkv("restore", source, "--data", restored := tmp_path / f"restored{number}")
            [snapshot] = restored.rglob("*.snap")
            raftkv("export", restored / "dump.rdb", "--backup", snapshot)
            check_both_keys(restored / "dump.rdb")
        assert not any("archive_failed" in member.log_text() for member in cluster)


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
