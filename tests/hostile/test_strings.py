"""Long strings and HyperLogLogs that would fill the memory of every member, and again after each restart.

Each member may use 700 MB. A member that needs more ends, as if the machine had no more memory.
"""

import resource
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.integration.cluster import Client, Cluster, ReplyError, wait_until
from tests.support.verdicts import wait_verdicts

pytestmark = [pytest.mark.processes, pytest.mark.long]

MEMORY_BYTES_MAX = 700 * 1024 * 1024
LAST = 512 * 1024 * 1024 - 1
"""The last position in a string."""


def limit_memory(cluster: Cluster) -> None:
    for member in cluster:
        resource.prlimit(member.pid, resource.RLIMIT_DATA, (MEMORY_BYTES_MAX, MEMORY_BYTES_MAX))


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    directory: Path = tmp_path_factory.mktemp("strings")
    with Cluster(directory) as cluster:
        limit_memory(cluster)
        cluster.wait_leader()
        yield cluster


def check_agreement(cluster: Cluster) -> None:
    """Check that no member has ended, and that all have the same state."""
    assert all(member.process is not None and member.process.poll() is None for member in cluster)
    cluster.wait_equal()
    wait_verdicts(cluster.wait_leader(), {"equal"})


def check_restart(cluster: Cluster) -> None:
    """Restart all members. Each one applies the commands in its log again."""
    check_agreement(cluster)
    for member in cluster:
        member.kill()
    for member in cluster:
        member.start()
    limit_memory(cluster)
    for member in cluster:
        wait_until(f"member {member.id} begins", member.has_begun)
    cluster.wait_leader()
    check_agreement(cluster)


def test_five_setranges_at_the_last_position_in_one_pipeline(cluster: Cluster, client: Client) -> None:
    """Once, these 240 bytes made every member use 2.5 GB."""
    for number in range(5):
        client.send("SETRANGE", f"k{number}", LAST, "x")
    assert [client.receive() for _ in range(5)] == [LAST + 1] * 5
    check_restart(cluster)
    with cluster.wait_leader().client() as again:
        assert again("GETRANGE", "k4", -2, -1) == b"\0x"


def test_clients_that_get_a_string_of_zeros(cluster: Cluster, client: Client) -> None:
    """Such a string takes a few kilobytes, but its reply has 512 MB. No member may hold a whole reply, let alone
    ten."""
    client("SETRANGE", "k", LAST, "x")
    readers = [member.client() for member in cluster for _ in range(4)]
    for reader in readers:
        reader.send("GET", "k")
        reader.send("GETRANGE", "k", 1, -1)
    for reader in readers:
        received = reader.sock.recv(12)
        while len(received) < 3_000_000:  # more than is encoded at once
            piece = reader.sock.recv(100_000)
            assert piece, "closed in the middle of a reply"
            received += piece
        assert received.rstrip(b"\0") == b"$%d\r\n" % (LAST + 1)
    assert client("SETBIT", "k", 0, 1) == 0
    for reader in readers:
        reader.sock.close()
    check_agreement(cluster)


def test_replies_of_512_mb_that_members_would_keep(cluster: Cluster, client: Client) -> None:
    """Members keep the replies to RAFT.ONCE, to send them again. They must notice that this reply is too long before
    they copy it."""
    client("SETRANGE", "k", LAST, "x")
    session = client("RAFT.SESSION", "OPEN")
    client.send("RAFT.ONCE", session, 1, "GETEX", "k")
    assert client.sock.recv(12) == b"$%d\r\n" % (LAST + 1)
    check_agreement(cluster)


def test_a_sort_by_strings_of_512_mb(cluster: Cluster, client: Client) -> None:
    """Together, the strings have 10 GB."""
    for number in range(20):
        client("SETRANGE", f"k{number}", LAST, "x")
    client("RPUSH", "l", *range(20))
    for argv in (("SORT", "l", "BY", "k*", "ALPHA", "STORE", "d"), ("SORT", "l", "BY", "none", "GET", "k*")):
        with pytest.raises(ReplyError, match="too long"):
            client(*argv)
    check_agreement(cluster)


def test_a_hyperloglog_that_claims_to_be_huge(cluster: Cluster, client: Client) -> None:
    """Once, PFMERGE used 8 kB of memory for each byte of this string, before it checked whether the string is a
    HyperLogLog."""
    client("SET", "h", b"HYLL\x01" + bytes(10) + b"\x80" + b"\x7f\xff" * 60_000)
    for argv in (("PFMERGE", "d", "h"), ("PFCOUNT", "h"), ("PFCOUNT", "h", "d"), ("PFADD", "h", "x")):
        with pytest.raises(ReplyError, match="INVALIDOBJ"):
            client(*argv)
    check_restart(cluster)
