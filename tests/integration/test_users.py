"""Users with real members: new rights count everywhere, also after the leader was killed and after a restart."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

import raftkv
from raftkv.client.sync_connection import SyncConnection
from raftkv.errors import CommandError
from tests.integration.cluster import Client, Cluster, Member

pytestmark = pytest.mark.processes


@pytest.fixture
def admin(cluster: Cluster) -> Iterator[Client]:
    cluster.wait_linked()
    with cluster.wait_leader().client() as client:
        yield client


def logged_in(member: Member) -> Client:
    client = member.client()
    assert client("AUTH", "app", "pw") == b"OK"
    return client


def is_refused(client: Client, *argv: object) -> bool:
    try:
        client(*argv)
    except Exception as error:
        return "NOPERM" in str(error)
    return False


def test_rights_count_at_every_member_at_once(cluster: Cluster, admin: Client) -> None:
    for _ in range(5):
        admin("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@all")
        with ExitStack() as connections:
            clients = [connections.enter_context(logged_in(member)) for member in cluster]
            for client in clients:
                assert client("SET", "app:1", "x") == b"OK"
            admin("ACL", "SETUSER", "app", "-set")
            assert all(is_refused(client, "SET", "app:1", "y") for client in clients)
    admin("ACL", "DELUSER", "app")


def test_users_survive_the_leader_and_a_restart(cluster: Cluster, admin: Client) -> None:
    admin("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@all")
    leader = cluster.wait_leader()
    leader.kill()
    survivors = [member for member in cluster if member is not leader]
    with logged_in(cluster.wait_leader(survivors)) as client:
        assert client("SET", "app:1", "x") == b"OK"
        assert is_refused(client, "GET", "other")
    leader.start()
    cluster.wait_linked()
    with logged_in(leader) as client:
        assert is_refused(client, "GET", "other")
    with cluster.wait_leader().client() as client:
        client("ACL", "DELUSER", "app")


def test_the_command_line_and_the_library_log_in_as_a_user(
    cluster: Cluster, admin: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    admin("ACL", "SETUSER", "app", "on", ">pw", "~app:*", "+@all", "-@dangerous")
    addresses = [f"127.0.0.1:{member.port}" for member in cluster]
    monkeypatch.setenv("RAFTKV_CLIENT_USER", "app")
    with SyncConnection(addresses[0], 15.0, "pw") as connection:
        assert connection.call("ACL", "WHOAMI") == "app"
    with raftkv.connect_sync(addresses, user="app", password="pw", exactly_once=True) as client:
        assert client.call("SET", "app:1", "x") == b"OK"
        with pytest.raises(CommandError, match="NOPERM"):
            client.call("SET", "other", "x")
    admin("ACL", "DELUSER", "app")
