"""A member with damaged data refuses to start. With --rebuild it gets all data from the others. It has no vote until
then."""

import os
import shutil
import signal
import socket
from pathlib import Path

import pytest

from raftkv.config import with_values
from raftkv.datadir.data_directory import JOINING, begin_joining
from raftkv.storage.files import Files
from tests.integration.cluster import Cluster, Member, free_ports, wait_until
from tests.support.waiting import TIMEOUT_S

pytestmark = pytest.mark.processes


@pytest.mark.long
def test_a_damaged_member_is_rebuilt_from_the_others(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3) as cluster:
        cluster.wait_leader()
        with cluster.members[1].client() as client:
            for number in range(50):
                client("SET", f"key:{number}", number)
        cluster.wait_equal()
        damaged = cluster.members[3]
        others = [cluster.members[1], cluster.members[2]]
        join = ["--join", ",".join(f"127.0.0.1:{member.port}" for member in others), "--rebuild", "yes"]

        port, peer_port = free_ports(2)
        twice = Member(3, port, peer_port, damaged.directory, ["--members", f"3=127.0.0.1:{peer_port}", *join])
        twice.start()
        assert twice.wait_exit() == 75, "the member still runs, with other ports"
        assert "directory in use" in twice.log_text()
        assert cluster.wait_leader().status()["voters"] == [1, 2, 3]  # type: ignore[index]

        damaged.kill()
        segment = next(damaged.data.glob("*.wal"))
        data = bytearray(segment.read_bytes())
        middle = data.find(b"key:7")
        data[middle : middle + 5] = b"KEY:7"
        segment.write_bytes(data)
        damaged.start()
        assert damaged.wait_exit() == 3, "what was acknowledged is not dropped"
        assert "damaged" in damaged.log_text()

        damaged.start(*join)
        wait_until("it votes again", lambda: sorted((damaged.status() or {}).get("voters", [])) == [1, 2, 3])
        cluster.wait_equal()
        assert "data_set_aside" in damaged.log_text()
        assert list(damaged.data.glob("rebuilt-*/IDENTITY"))
        with damaged.client() as client:
            assert client("DIRTYGET", "key:7") == b"7"
        assert damaged.terminate() == 0
        damaged.start()
        cluster.wait_equal()


@pytest.mark.long
def test_a_disk_that_has_lost_the_end_of_the_log_is_noticed(tmp_path: Path) -> None:
    """This looks like a write that was not finished. Once, the member started without hundreds of acknowledged writes,
    and said nothing."""
    with Cluster(tmp_path, 1) as cluster:
        member = cluster.wait_leader()
        with member.client() as client:
            for number in range(100):
                assert client("SET", f"key:{number}", number) == b"OK"
        member.kill()
        segment = next(member.data.glob("*.wal"))
        segment.write_bytes(segment.read_bytes().partition(b"key:50")[0])
        member.start()
        assert member.wait_exit() == 3
        assert "the disk has lost the end of the log" in member.log_text()

        (member.data / "APPLYING").unlink()
        member.start()
        cluster.wait_leader()
        with member.client() as client:
            assert (client("GET", "key:49"), client("GET", "key:50")) == (b"49", None)


def is_joining(member: Member, by: Member) -> None:
    """Leave the data directory as a member does that was killed before the cluster had added it."""
    begin_joining(Files(), with_values({"node.data_dir": str(member.data), "cluster.join": f"127.0.0.1:{by.port}"}, ""))


@pytest.mark.long
@pytest.mark.parametrize("has_old_data", [True, False])
def test_a_rebuild_that_was_interrupted_goes_on_at_the_next_start(tmp_path: Path, *, has_old_data: bool) -> None:
    """The member was killed when it had given up its vote. Once, it stayed without a vote if the next start was without
    --rebuild."""
    with Cluster(tmp_path, 3) as cluster:
        cluster.wait_leader()
        first, _, third = cluster
        with first.client() as client:
            assert client("RAFT.NODE", "DEMOTE", 3) == b"OK"
        third.kill()
        if not has_old_data:
            shutil.rmtree(third.data)
        is_joining(third, by=first)
        third.start()
        wait_until("it votes again", lambda: (third.status() or {}).get("voters") == [1, 2, 3])
        wait_until("it has finished", lambda: not (third.data / JOINING).exists())


@pytest.mark.long
def test_a_join_that_was_interrupted_goes_on_at_the_next_start(tmp_path: Path) -> None:
    """Once, the member began a cluster of its own if the next start was without --join."""
    with Cluster(tmp_path, 1) as cluster:
        first = cluster.wait_leader()
        port, peer_port = free_ports(2)
        cluster.members[2] = second = Member(2, port, peer_port, tmp_path / "member2", [])
        is_joining(second, by=first)
        second.start()
        wait_until("it votes", lambda: (second.status() or {}).get("voters") == [1, 2])


def test_a_rebuild_that_was_refused_has_no_effect_on_the_next_start(tmp_path: Path) -> None:
    """Once, the next start asked the members at the wrong address to add this one to their cluster, and they did."""
    with Cluster(tmp_path / "one", 1) as cluster, Cluster(tmp_path / "other", 1) as other:
        cluster.wait_leader()
        member, wrong = cluster.members[1], other.wait_leader()
        member.kill()
        member.start("--rebuild", "yes", "--join", f"127.0.0.1:{wrong.port}")
        assert member.wait_exit() == 2
        assert not (member.data / JOINING).exists()


@pytest.mark.long
@pytest.mark.parametrize("stop", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_stops_a_rebuild_that_gets_no_answer(tmp_path: Path, stop: int) -> None:
    port, peer_port = free_ports(2)
    with socket.create_server(("127.0.0.1", 0)) as silent:
        join = ["--join", f"127.0.0.1:{silent.getsockname()[1]}", "--rebuild", "yes"]
        member = Member(3, port, peer_port, tmp_path, ["--members", f"3=127.0.0.1:{peer_port}", *join])
        member.start()
        try:
            silent.settimeout(TIMEOUT_S)
            with silent.accept()[0]:
                os.kill(member.pid, stop)
                assert member.wait_exit(TIMEOUT_S) == 0
        finally:
            member.kill()
    assert "as asked" in member.log_text()


KILLED_AFTER_SET_ASIDE = """
import os, runpy
from raftkv.datadir import data_directory
set_aside = data_directory.set_aside
data_directory.set_aside = lambda *arguments: (set_aside(*arguments), os._exit(9))
runpy.run_module("raftkv", run_name="__main__")
"""


@pytest.mark.long
def test_a_rebuild_resumes_after_a_kill_right_after_the_files_have_moved(tmp_path: Path) -> None:
    with Cluster(tmp_path, 3) as cluster:
        leader = cluster.wait_leader()
        cluster.wait_equal()
        member = next(each for each in cluster if each is not leader)
        member.kill()
        usual = member._argv.copy()
        member._argv[1:3] = ["-c", KILLED_AFTER_SET_ASIDE]
        member.start("--join", f"127.0.0.1:{leader.port}", "--rebuild", "yes")
        assert member.wait_exit(timeout_s=60) == 9
        assert member.id not in cluster.wait_leader().status()["voters"]

        member._argv = usual
        member.start()
        wait_until("it votes again", lambda: member.id in cluster.wait_leader().status()["voters"])
