"""The dates of real members are changed while they run."""

import shutil
import struct
import subprocess
import time
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.integration.cluster import Client, Cluster, Member, free_ports, wait_until
from tests.support.redis_server import start_redis_server
from tests.support.releases import data_of

pytestmark = [pytest.mark.long, pytest.mark.processes, pytest.mark.timed]

SUPPORT = Path(__file__).parent.parent / "support"
OLD_DATA = data_of("0.1.0")
HOUR_S = 3600


@pytest.fixture(scope="module")
def library(tmp_path_factory: pytest.TempPathFactory) -> Path:
    built = tmp_path_factory.mktemp("clock") / "shifted_clock.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", built, SUPPORT / "shifted_clock.c", "-ldl"], check=True)
    return built


def set_date(member: Member, ahead_s: int) -> None:
    """Let the member see a date that is `ahead_s` later than the true one."""
    with Path(member.env["SHIFTED_CLOCK"]).open("r+b") as file:
        file.write(struct.pack("q", ahead_s))


@pytest.fixture
def cluster(tmp_path: Path, library: Path) -> Cluster:
    """Three members that are not started yet. Their dates can be changed."""
    made = Cluster(tmp_path, 3, "--raft-clock-offset-ms-max", "1000")
    for member in made:
        shift = tmp_path / f"shift{member.id}"
        shift.write_bytes(bytes(8))
        member.env = {"LD_PRELOAD": str(library), "SHIFTED_CLOCK": str(shift)}
    return made


def ends_in_time(leader: Member, members: list[Member]) -> None:
    """A key with a time to live of 300 ms exists at first. Later it is gone on all members."""
    with leader.client() as client:
        began = time.monotonic()
        client("SET", "k", "v", "PX", 300)
        reply = client("GET", "k")
        assert reply == b"v" or time.monotonic() - began > 0.3
    for member in members:
        with member.client() as client:
            wait_until(f"the key is gone on member {member.id}", lambda client=client: client("DIRTYGET", "k") is None)


def states_are_equal(client: Client) -> bool:
    reply = client("RAFT.VERIFY")
    return b"differs" not in repr(reply).encode()


@pytest.mark.parametrize("shift_s", [HOUR_S, -HOUR_S])
def test_a_leader_whose_date_was_wrong_for_a_second(cluster: Cluster, shift_s: int) -> None:
    with cluster:
        members = list(cluster)
        leader = cluster.wait_leader()
        set_date(leader, shift_s)
        with leader.client() as client:
            wait_until("the leader sees it", lambda: abs(client.status()["clock_offset_ms"]) > 1_000_000)
            client("SET", "long", "v", "EX", 2 * HOUR_S)
            # With two clocks, nobody can tell which one is right. So the leader must first hear from the third member.
            wait_until("the leader knows the date", lambda: abs(int(client("TIME")[0]) - time.time()) < 5)
        ends_in_time(leader, members)
        set_date(leader, 0)
        ends_in_time(leader, members)
        leader.kill()
        others = [member for member in members if member is not leader]
        ends_in_time(cluster.wait_leader(others), others)
        leader.start()
        wait_until("the killed member is back", lambda: leader.status())
        cluster.wait_equal()
        with cluster.wait_leader().client() as client:
            assert 1.5 * HOUR_S < client("TTL", "long") <= 2 * HOUR_S
            assert states_are_equal(client)


def test_absolute_deadlines_follow_the_date_as_in_redis(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    at_s = int(time.time()) + HOUR_S
    with monkeypatch.context() as patch, ExitStack() as stack:
        members = list(stack.enter_context(cluster))
        ours = stack.enter_context(cluster.wait_leader().client())
        for name, value in members[0].env.items():
            patch.setenv(name, value)
        theirs = stack.enter_context(Client(stack.enter_context(start_redis_server())))
        ours("SET", "lock", 1, "EX", HOUR_S)
        for client in (ours, theirs):
            client("SET", "soon", 1, "EXAT", at_s)
            client("SET", "later", 1, "EXAT", at_s + 24 * HOUR_S)
        for member in members:
            set_date(member, 8 * HOUR_S)
        for client in (ours, theirs):
            wait_until("the key has expired", lambda client=client: client("GET", "soon") is None)
            assert client("EXPIRETIME", "later") == at_s + 24 * HOUR_S
        assert abs(ours("TTL", "later") - theirs("TTL", "later")) < 5
        assert ours("TTL", "lock") > HOUR_S // 2


def test_a_leader_whose_date_stays_wrong_hands_over_and_says_why(cluster: Cluster) -> None:
    with cluster:
        leader = cluster.wait_leader()
        set_date(leader, HOUR_S)
        wait_until("another one leads", lambda: cluster.find_leader() not in (None, leader))
        assert leader.log_text().count("this member hands over leadership, because its clock is wrong") == 1
        with leader.client() as client:
            info = client("INFO", "raft").decode()
        offset_ms = int(info.partition("raft_clock_offset_ms:")[2].split()[0])
        assert abs(offset_ms - HOUR_S * 1000) < 5000


def test_a_log_whose_time_is_years_ahead_recovers(tmp_path: Path) -> None:
    """Release 0.1.0 wrote this log, on a lone member whose date was ten years ahead."""
    port, peer_port = free_ports(2)
    member = Member(1, port, peer_port, tmp_path, [])
    shutil.unpack_archive(OLD_DATA / "time-in-the-future.zip", tmp_path)
    member.start()
    try:
        wait_until("the member leads", lambda: (member.status() or {}).get("role") == "leader")
        with member.client() as client:
            assert client("GET", "kept") == b"by the old leader"
        ends_in_time(member, [member])
    finally:
        member.kill()
