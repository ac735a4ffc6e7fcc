"""Options and subclasses with real members: data of old releases, restores, and members that disagree."""

import shutil
import subprocess
import sys
from contextlib import contextmanager

import pytest
import trio

import raftkv
from raftkv.errors import Fatal
from raftkv.redis.engine.database import Keyspace
from raftkv.redis.machine import RedisMachine
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster
from tests.support.configured_machines import Seats
from tests.support.effects import call
from tests.support.releases import LAST_RELEASE, RELEASES, data_of, releases_since, restart_all_with, use_release
from tests.support.subclass_data import SETTINGS
from tests.support.waiting import wait_until

MACHINES = "tests.support.configured_machines"


def replies(machine, data, *lines):
    """Start an embedded member, and return its replies."""

    async def serve():
        with trio.fail_after(30):
            async with raftkv.open_server(machine, data=data, settings=SETTINGS) as server:
                await server.await_leader()
                return [await server.write(*line.split()) for line in lines]

    return trio.run(serve)


def run(*words):
    return subprocess.run(
        [sys.executable, "-m", "raftkv", *map(str, words)], capture_output=True, text=True, check=False
    )


@pytest.mark.long
@pytest.mark.parametrize("release", releases_since("0.2.0"))
@pytest.mark.parametrize(
    ("writer", "reader"),
    [("Hits", "Hits"), ("RelativeHits", "RelativeHits"), ("RelativeHits", "LaterHits"), ("FixedHits", "FixedHits")],
)
@pytest.mark.internal_errors("raftkv 0.3.0 ran no scripts")
def test_an_old_log_of_a_subclass_replays_by_its_rules(tmp_path, monkeypatch, release, writer, reader):
    version = RELEASES[release].machine_version
    shutil.unpack_archive(data_of(release) / "subclasses.zip", tmp_path)
    entries, advance = [], Keyspace.advance
    monkeypatch.setattr(Keyspace, "advance", lambda self, entry: (entries.append(entry), advance(self, entry)))
    machine, data = f"{MACHINES}:{reader}", tmp_path / writer
    assert replies(machine, data, "HIT hits", "DEL script") == [3, int(version >= 12)]
    assert replies(machine, data, "HIT hits", "DEL simple") == [4, int(version != 11 or writer == "Hits")]
    assert {entry.version for entry in entries if entry.term == entries[0].term} == {1, version}
    assert entries[-1].version == RedisMachine.version
    recorded = f"configured_machines:{writer}" if version >= 13 else machine  # older releases record no name
    with pytest.raises(Fatal, match=f"--machine {recorded}"):
        replies("redis", data)


def test_the_plain_machine_does_not_take_the_version_of_an_old_subclass_for_its_own(tmp_path):
    shutil.unpack_archive(data_of("0.4.0") / "subclasses.zip", tmp_path)
    with pytest.raises(Fatal, match="--machine MODULE:CLASS"):
        replies("redis", tmp_path / "RelativeHits", "DEL hits")


def test_an_embedded_machine_replays_with_its_earlier_arguments(tmp_path):
    assert replies(Seats(3), tmp_path, "BUY", "BUY", "BUY") == [1, 1, 1]
    machine = Seats(limit=1, token=object())
    assert replies(machine, tmp_path, "BUY") == [0]
    assert machine.seats() == [3, 1, 3]


@pytest.mark.long
def test_founders_with_different_options_use_those_of_the_leader(tmp_path):
    cluster = Cluster(tmp_path, 3, "--machine", f"{MACHINES}:Seats")
    for member in cluster:
        member.env["RAFTKV_MACHINE_OPTIONS"] = f"limit={member.id}"
    with cluster:
        wait_until("two have restarted", lambda: sum("options_pending" in each.log_text() for each in cluster) == 2)
        with cluster.wait_leader().client() as client:
            sold = sum(client("BUY") for _ in range(4))
        cluster.wait_equal()
        for member in cluster:
            with member.client() as client:
                assert client("SEATS") == [sold] * 3


@pytest.mark.long
@pytest.mark.deep
def test_a_derived_option_keeps_members_equal_through_an_upgrade_and_a_change(tmp_path):
    cluster, old, holds_ms = Cluster(tmp_path, 3, "--machine", "tests.support.holds:Holds"), check_out(LAST_RELEASE), []

    def configure(member, checkout, minutes):
        use_release(member, checkout)
        member.env["RAFTKV_MACHINE_OPTIONS"] = f"hold_minutes={minutes},worker={member.id}"

    def hold():
        holds_ms.append(call(cluster.wait_leader(), "HOLD"))
        wait_until("all are equal", lambda: all(call(each, "HELD") == sum(holds_ms) for each in cluster))
        return holds_ms[-1]

    def restart_all(checkout, minutes):
        for member in cluster:
            assert hold() == 5 * 60_000
            member.kill()  # so that it replays its log
            configure(member, checkout, minutes)
            member.start()
            cluster.wait_linked()

    for member in cluster:
        configure(member, old, 5)
    with cluster:
        for checkout in (None, old, None):
            restart_all(checkout, 5)
        finalized = run("upgrade", "finalize", "--yes", "--at", f":{cluster.wait_leader().port}")
        assert finalized.returncode == 0, finalized.stderr
        restart_all(None, 20)
        wait_until("the option has changed", lambda: hold() == 20 * 60_000)
        assert run("member", "verify", "--at", f":{cluster.wait_leader().port}").returncode == 0
    assert not any("worker=" in each.log_text() for each in cluster)


def backed_up(directory, machine, options, command):
    """Send a command 8 times. The directory then has `archive` and the backup `file`."""
    flags = ("--machine", machine, "--machine-options", options, "--backup-directory", str(directory / "archive"))
    with Cluster(directory, 1, *flags) as cluster:
        leader = cluster.wait_leader()
        wait_until("the archive has a backup", lambda: "backup_made" in leader.log_text())
        with leader.client() as client:
            for _ in range(8):
                client(*command.split())
        made = run("backup", f"127.0.0.1:{leader.port}", directory / "file")
        assert made.returncode == 0, made.stderr
        assert leader.terminate() == 0


@pytest.mark.long
def test_a_restore_needs_no_options(tmp_path):
    backed_up(tmp_path, f"{MACHINES}:Seats", "limit=10", "BUY")
    restored = run("restore", tmp_path / "archive", "--machine", f"{MACHINES}:Seats", "--data", tmp_path / "new")
    assert restored.returncode == 0, restored.stderr
    assert replies(Seats, tmp_path / "new", "BUY", "BUY", "BUY") == [1, 1, 0]
    assert "--machine MODULE:CLASS" in run("restore", tmp_path / "file", "--data", tmp_path / "other").stdout


@pytest.mark.long
def test_a_restore_needs_the_subclass(tmp_path):
    machine = f"{MACHINES}:Hits"
    backed_up(tmp_path, machine, "step=2", "HIT k")
    refused = run("restore", tmp_path / "archive", "--data", tmp_path / "new")
    assert refused.returncode != 0
    assert machine in refused.stderr
    assert "Traceback" not in refused.stderr
    assert run("restore", tmp_path / "archive", "--machine", machine, "--data", tmp_path / "new").returncode == 0
    assert replies(machine, tmp_path / "new", "HIT k") == [18]
    assert f"--machine {machine}" in run("restore", tmp_path / "file", "--data", tmp_path / "other").stdout


@pytest.fixture(params=[("0.11.0",), (None,), ("0.11.0", None)], ids=["0.11.0", "new", "upgraded"])
def unlisted(request, tmp_path):
    """Runs a machine of `unlisted_options.py` with these releases in turn. `{}` in the options is the member's ID."""

    @contextmanager
    def running(machine, options):
        first, *later = [release and check_out(release) for release in request.param]
        cluster = Cluster(tmp_path, 3, "--machine", f"tests.support.unlisted_options:{machine}")
        for member in cluster:
            member.checkout, member.env["RAFTKV_MACHINE_OPTIONS"] = first, options.format(member.id)
        with cluster:
            call(cluster.wait_leader(), "ADD")
            for checkout in later:
                restart_all_with(cluster, checkout)
            yield cluster

    return running


def restart(cluster, member):
    member.kill()
    member.start()
    cluster.wait_linked()


@pytest.mark.long
@pytest.mark.deep
def test_an_option_that_another_module_keeps_is_replicated(unlisted):
    with unlisted("Taxed", "tax=10") as cluster:
        cluster.members[3].env["RAFTKV_MACHINE_OPTIONS"] = "tax=15"
        restart(cluster, cluster.members[3])
        call(cluster.wait_leader(), "ADD")
        cluster.wait_equal()
        assert [call(member, "OWN_TOTAL") for member in cluster] == [220] * 3


@pytest.mark.long
@pytest.mark.deep
def test_a_logged_option_of_an_effect_stays_local(unlisted):
    with unlisted("Logged", "worker={}") as cluster:
        for writes, member in enumerate(cluster, 2):
            assert run("transfer", member.id, "--at", f":{member.port}").returncode == 0
            call(member, "ADD")
            line = f"worker {member.id} has {writes * 300_000}"
            wait_until(line, lambda line=line, member=member: line in member.log_text())
