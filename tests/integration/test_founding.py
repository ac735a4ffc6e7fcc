"""Servers are started without a cluster. Then redis-cli tells one of them to make a cluster, and the others to join it,
as with RedisRaft. The members are real processes."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.integration.cluster import Cluster, Member, ReplyError, free_ports, wait_until
from tests.integration.test_start import ports, serve
from tests.integration.workload import Load

pytestmark = [pytest.mark.processes, pytest.mark.long]


@contextmanager
def waiting(directory: Path, count: int) -> Iterator[Cluster]:
    """Servers that wait to be told their cluster."""
    cluster = Cluster(directory, 0)
    for number in range(1, count + 1):
        port, peer_port = free_ports(2)
        cluster.members[number] = Member(number, port, peer_port, directory / f"member{number}", ["--wait", "yes"])
    with cluster:
        for member in cluster:
            wait_until(f"{member.id} answers", member.status)
        yield cluster


def redis_cli(member: Member, *args: str) -> str:
    command = ["redis-cli", "-p", str(member.port), *args]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60).stdout.strip()


def voters_of(member: Member) -> list[int]:
    """The members with a vote, as `member` knows them. While the voters change, the old ones decide, too: then none."""
    status = member.status() or {}
    return [] if status.get("outgoing") else sorted(status.get("voters", []))


def found(cluster: Cluster) -> str:
    """The first member makes a cluster, and the others join it. Returns the cluster's id."""
    first, *others = cluster
    ok, cluster_id = redis_cli(first, "RAFT.CLUSTER", "INIT").split()
    assert ok == "OK"
    for number, other in enumerate(others):
        known = [f"127.0.0.1:{member.port}" for member in [first, *others][: number + 1]]
        assert redis_cli(other, "RAFT.CLUSTER", "JOIN", *reversed(known)) == "OK", "answered when it is done"
        assert other.id in voters_of(other)
    return cluster_id


def test_three_servers_become_a_cluster_that_keeps_what_it_acknowledges(tmp_path: Path) -> None:
    with waiting(tmp_path, 3) as cluster:
        first = cluster.members[1]
        assert redis_cli(first, "PING") == "PONG"
        assert redis_cli(first, "SET", "a", "1").startswith("CLUSTERDOWN This member belongs to no cluster yet")
        cluster_id = found(cluster)
        cluster.wait_leader()
        with Load(list(cluster)) as load:
            wait_until("they write", lambda: load.acknowledged > 100)
            killed = cluster.wait_leader()
            killed.kill()
            cluster.wait_leader([member for member in cluster if member is not killed])
            before = load.acknowledged
            wait_until("they go on", lambda: load.acknowledged > before + 100)
        killed.start()
        cluster.wait_equal()
        with cluster.wait_leader().client() as client:
            load.verify(client)
        for member in cluster:
            assert member.terminate() == 0
        for member in cluster:
            member.start()  # with --wait, as before
        cluster.wait_leader()
        cluster.wait_equal()
        assert {(member.status() or {})["cluster_id"] for member in cluster} == {cluster_id}
        with cluster.wait_leader().client() as client:
            load.verify(client)
        assert redis_cli(first, "RAFT.CLUSTER", "INIT") == f"ERR this member already belongs to cluster {cluster_id}"
        assert redis_cli(first, "RAFT.CLUSTER", "JOIN", f"127.0.0.1:{cluster.members[2].port}") == "OK"


def test_the_founder_of_a_grown_cluster_that_lost_its_data_has_no_vote_until_it_has_it_again(tmp_path: Path) -> None:
    """At the beginning, the first member was a majority by itself. After it has lost its data, it must not believe this
    again."""
    with waiting(tmp_path, 3) as cluster:
        found(cluster)
        first, second, third = cluster
        with cluster.wait_leader().client() as client:
            assert client("SET", "a", "1") == b"OK"
        cluster.wait_equal()
        first.kill()
        shutil.rmtree(first.data)
        cluster.wait_leader([second, third])
        others = ",".join(f"127.0.0.1:{member.port}" for member in (second, third))
        first.start("--wait", "no", "--join", others, "--rebuild", "yes")
        wait_until("it votes again", lambda: voters_of(first) == [1, 2, 3])
        assert first.log_text().count("role=leader") == 1, "only when it had founded the cluster"
        with first.client() as client:
            assert client("GET", "a") == b"1"


def test_a_founder_that_lost_its_data_and_begins_again_stops_when_the_others_find_it(tmp_path: Path) -> None:
    """Once, its new entries had the same numbers and terms as the first entries of the old cluster. So it followed the
    others with different data, and clients read that."""
    cluster = Cluster(tmp_path, 1)
    first = cluster.members[1]
    with cluster:
        cluster.wait_leader()
        for number in (2, 3):
            port, peer_port = free_ports(2)
            join = ["--join", f"127.0.0.1:{first.port}"]
            cluster.members[number] = Member(number, port, peer_port, tmp_path / f"member{number}", join)
            cluster.members[number].start()
            # All must know it: without the first member, the other two elect a leader only if both know that both vote.
            wait_until(f"{number} votes", lambda n=number: all(n in voters_of(member) for member in cluster))
        for member in cluster:
            member.kill()
        shutil.rmtree(first.data)
        first.start()
        cluster.wait_leader([first])
        first.kill()
        for member in cluster:  # once, the first one was found only before its second start
            member.start()
        assert first.wait_exit() == 3
        assert "it has lost its data" in first.log_text()
        first.start()
        assert first.wait_exit() == 3
        first.start("--rebuild", "yes", "--join", f"127.0.0.1:{cluster.members[2].port}")
        wait_until("it votes again", lambda: voters_of(first) == [1, 2, 3])


def test_a_founder_on_the_network_never_begins_a_cluster_by_itself(tmp_path: Path) -> None:
    """It cannot tell its first start from a start with a volume that is not mounted."""
    cluster, (port, peer_port) = Cluster(tmp_path, 0), free_ports(2)
    flags = ["--peer-advertise", f"db.invalid:{peer_port}", "--peer-trust-network", "yes"]
    founder = cluster.members[1] = Member(1, port, peer_port, tmp_path, flags)
    with cluster:
        assert redis_cli(founder, "SET", "a", "1").startswith("CLUSTERDOWN")
        assert "send it RAFT.CLUSTER INIT" in founder.log_text()
        assert redis_cli(founder, "RAFT.CLUSTER", "INIT").startswith("OK")
        assert redis_cli(founder, "SET", "a", "1") == "OK"
    founder.data.rename(tmp_path / "unmounted")
    with cluster:
        assert redis_cli(founder, "GET", "a").startswith("CLUSTERDOWN")
    (tmp_path / "unmounted").rename(founder.data)
    with cluster:
        assert redis_cli(founder, "GET", "a") == "1"


def test_a_member_that_joined_and_lost_its_data_does_not_serve_an_empty_database(tmp_path: Path) -> None:
    """--join is not needed for later starts. So without its data, the member began a cluster of its own. Once, it
    served that for ever, and what clients wrote there was missing in the cluster."""
    with Cluster(tmp_path, 2) as cluster:
        first = cluster.wait_leader()
        port, peer_port = free_ports(2)
        cluster.members[3] = third = Member(3, port, peer_port, tmp_path / "member3", [])
        third.start("--join", f"127.0.0.1:{first.port}")
        wait_until("all know that it votes", lambda: all(voters_of(member) == [1, 2, 3] for member in cluster))
        third.kill()
        shutil.rmtree(third.data)
        third.start()
        assert third.wait_exit() == 3
        assert "it has lost its data, or was started without --join" in third.log_text()
        third.start("--rebuild", "yes", "--join", f"127.0.0.1:{first.port}")
        wait_until("it votes again", lambda: voters_of(third) == [1, 2, 3])


def test_a_member_that_was_started_without_join_first_does_not_go_on_alone(tmp_path: Path) -> None:
    """Once, --join had no effect if the member had begun a cluster of its own before, and nobody was told."""
    with Cluster(tmp_path / "one", 1) as cluster, Cluster(tmp_path / "other", 1) as other:
        first, wrong = cluster.wait_leader(), other.wait_leader()
        wrong.kill()
        wrong.start("--join", f"127.0.0.1:{first.port}")
        assert wrong.wait_exit() == 2
        assert "This one has begun a cluster of its own" in wrong.log_text()


def test_a_founder_with_an_old_copy_of_its_data_stops(tmp_path: Path) -> None:
    """When the copy was made, the member was alone. So it led alone again. Its new entries had the numbers and terms of
    entries that the others had. Once, it then followed the others with different data, and nobody was told."""
    with Cluster(tmp_path, 1) as cluster:
        first = cluster.wait_leader()
        with first.client() as client:
            assert client("SET", "a", "old") == b"OK"
        first.kill()
        shutil.copytree(first.data, tmp_path / "copy")
        first.start()
        cluster.wait_leader()
        for number in (2, 3):
            port, peer_port = free_ports(2)
            join = ["--join", f"127.0.0.1:{first.port}"]
            cluster.members[number] = new = Member(number, port, peer_port, tmp_path / f"member{number}", join)
            new.start()
            wait_until(f"{number} votes, and knows it", lambda new=new: " joined " in new.log_text())
        first.kill()
        shutil.rmtree(first.data)
        shutil.copytree(tmp_path / "copy", first.data)
        for _ in range(2):
            first.start()
            assert first.wait_exit() == 3
        assert "So the directory is an old copy" in first.log_text()


@pytest.mark.internal_errors("data_differs")
def test_a_member_with_old_data_stays_apart_when_a_majority_has_begun_anew(tmp_path: Path) -> None:
    """Once, it followed the others with its old data, because the entries of both logs had the same numbers and terms.
    Clients read different data from different members, and nobody was told."""
    with Cluster(tmp_path, 3) as cluster:
        first, second, third = cluster
        with cluster.wait_leader().client() as client:
            for number in range(20):
                assert client("SET", f"old{number}", "1") == b"OK"
        cluster.wait_equal()
        for member in cluster:
            member.kill()
        for member in (second, third):
            shutil.rmtree(member.data)
            member.start("--cluster-bootstrap-timeout-ms", "1")
        with cluster.wait_leader([second, third]).client() as client:
            assert client("SET", "new", "1") == b"OK"
        first.start()
        wait_until("it has met both", lambda: first.log_text().count(" data_differs ") == 2)
        with first.client() as client:
            assert (client("DIRTYGET", "old1"), client("DIRTYGET", "new")) == (b"1", None)
        assert first.terminate() == 0
        assert "peer_connected" not in first.log_text().split("serving ")[-1]
        first.start("--rebuild", "yes", "--join", f"127.0.0.1:{second.port}")
        wait_until("it votes again", lambda: voters_of(first) == [1, 2, 3])
        with first.client() as client:
            assert client("GET", "new") == b"1"
            assert client("GET", "old1") is None


def test_a_member_that_is_killed_once_it_has_founded_a_cluster_knows_it(tmp_path: Path) -> None:
    with waiting(tmp_path, 1) as cluster:
        [member] = cluster
        cluster_id = found(cluster)
        member.kill()
        (member.data / "IDENTITY").unlink()
        (member.data / "APPLYING").unlink()
        for segment in member.data.glob("*.wal"):
            segment.unlink()  # as if it had been killed right after the file CLUSTER was written
        member.start()
        cluster.wait_leader()
        assert (member.status() or {})["cluster_id"] == cluster_id


def test_a_server_that_waits_stops_when_it_is_told_to(tmp_path: Path) -> None:
    with waiting(tmp_path, 1) as cluster:
        [member] = cluster
        with (
            member.client() as client,
            pytest.raises(ReplyError, match=r"none of these members .* 127\.0\.0\.1:1: Connection refused"),
        ):
            client("RAFT.CLUSTER", "JOIN", "127.0.0.1:1")
        assert member.terminate() == 0
        assert not member.data.exists()


@pytest.mark.parametrize(
    ("argv", "said"),
    [
        (["--join", "127.0.0.1:7001"], "cluster.wait = 'yes': cluster.join and cluster.wait exclude each other"),
        (
            ["--members", "1=127.0.0.1:8001,2=127.0.0.1:8002"],
            "cluster.wait = 'yes': with cluster.wait, cluster.members",
        ),
    ],
)
def test_it_is_not_told_twice(tmp_path: Path, argv: list[str], said: str) -> None:
    mine = ports(tmp_path)
    if "--members" in argv:
        mine[mine.index("--peer-port") + 1] = "8001"
    code, output = serve(*mine, "--wait", "yes", *argv)
    assert code == 2, output
    assert f"flag --wait: {said}" in output
