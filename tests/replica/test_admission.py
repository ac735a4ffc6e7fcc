"""The leader's checks before a command enters the log. One command is refused, the others go on, and a repeated command
still gets its first reply."""

from collections.abc import Iterator

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import OK, Error
from tests.support.cluster import Client, Cluster

NOT_NOW = Error("ERR not now")


def no_del(kind: Kind, argv: list[bytes]) -> Error | None:
    return NOT_NOW if argv and argv[0] == b"DEL" else None


@pytest.fixture(params=[1, 2], ids=["leader", "follower"])
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three members. The clients are connected to the leader or to a follower."""
    cluster = Cluster(voters=3, at=request.param)
    yield cluster
    cluster.close()


@pytest.fixture
def client(cluster: Cluster) -> Client:
    return cluster.connect()


def test_a_refused_command_is_answered_in_its_place(cluster: Cluster, client: Client) -> None:
    cluster.replicas[1].admission.checks.append(no_del)
    assert client.pipeline("SELECT 1", "SET a 1", "DEL a", "INCR a", "DEL a", "GET a") == [
        OK,
        OK,
        NOT_NOW,
        2,
        NOT_NOW,
        b"2",
    ]
    last = cluster.replicas[1].node.log.last_index
    assert client.ask("DEL a") == NOT_NOW
    assert cluster.replicas[1].node.log.last_index == last


def test_a_repeated_command_gets_its_first_reply_without_a_check(cluster: Cluster, client: Client) -> None:
    session = client.ask("RAFT.SESSION OPEN")
    client.ask("SET a 1")
    assert client.ask(f"RAFT.ONCE {session} 1 DEL a") == 1
    cluster.replicas[1].admission.checks.append(no_del)
    assert client.ask(f"RAFT.ONCE {session} 1 DEL a") == 1
    assert client.ask(f"RAFT.ONCE {session} 2 DEL a") == NOT_NOW


def test_the_next_leader_checks_too(cluster: Cluster, client: Client) -> None:
    for replica in cluster.replicas.values():
        replica.admission.checks.append(no_del)
    assert client.pipeline("SET a 1", "DEL a") == [OK, NOT_NOW]
    cluster.advance(1000)
    cluster.replicas[2].node.campaign()
    cluster.advance(1000)
    assert client.pipeline("GET a", "DEL a") == [b"1", NOT_NOW]
