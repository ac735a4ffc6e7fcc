"""The replies by which client libraries identify a server work at every member, and under load."""

import gc
import sys

import pytest

from tests.frontend.test_newer_replies import info


def roles(client) -> tuple:
    hello = client.ask("HELLO 2")
    return info(client, "replication")["role"], client.ask("ROLE")[0], hello[hello.index(b"role") + 1]


@pytest.mark.parametrize("at", [1, 2])
def test_every_member_can_report_the_role_master(make_cluster, at) -> None:
    client = make_cluster(voters=3, at=at, **{"client-reported-role": "master"}).connect()
    assert roles(client) == ("master", b"master", b"master")
    assert "master_host" not in info(client)
    assert int(info(client)["connected_slaves"]) == len(client.ask("ROLE")[2]) == (2 if at == 1 else 0)
    assert info(client)["raft_role"] == ("leader" if at == 1 else "follower")
    assert client.ask("SENTINEL GET-MASTER-ADDR-BY-NAME mymaster") == [b"127.0.0.1", b"7001"]
    assert len(client.ask("SENTINEL REPLICAS mymaster")) == 2


@pytest.mark.parametrize("flags", [{}, {"client-reported-role": "master", "client-routing": "redirect"}])
def test_a_follower_is_a_replica_by_default_and_in_cluster_mode(make_cluster, flags) -> None:
    assert roles(make_cluster(voters=3, at=2, **flags).connect()) == ("slave", b"slave", b"replica")


@pytest.mark.parametrize("at", [1, 2])
def test_info_has_no_section_sentinel(make_cluster, at) -> None:
    """Ray asks a server with this section for its master, and then that master, without end."""
    assert make_cluster(voters=3, at=at).connect().ask("INFO SENTINEL") == b""


def lines_executed(client, command: str) -> int:
    count = 0

    def trace(*_):
        nonlocal count
        count += 1
        return trace

    client.ask(command)
    previous = sys.gettrace()
    gc.disable()  # finalizers would count
    sys.settrace(trace)
    try:
        client.ask(command)
    finally:
        sys.settrace(previous)
        gc.enable()
    return count


@pytest.mark.long
@pytest.mark.parametrize("load", ["PING", "BLPOP q{} 0", "SUBSCRIBE c{}", "WATCH k{}", "CLIENT TRACKING ON"])
def test_a_handshake_costs_the_same_with_many_clients(make_cluster, load) -> None:
    cluster = make_cluster()
    client = cluster.connect()
    handshake = ["HELLO 3", "CLIENT SETINFO LIB-NAME x", "CLIENT INFO", "ROLE", "CONFIG GET timeout", "INFO"]
    alone = {command: lines_executed(client, command) for command in handshake}
    for number in range(300):
        cluster.connect().send(load.format(number).encode().split())
    for command in handshake:
        assert lines_executed(client, command) < alone[command] + 300, command


def test_the_counts_of_many_clients_are_at_most_a_second_old(make_cluster) -> None:
    cluster = make_cluster()
    client, subscriber, waiter, *_ = (cluster.connect() for _ in range(300))
    assert info(client)["pubsub_clients"] == "0"
    subscriber.ask("SUBSCRIBE c")
    waiter.send(b"BLPOP q 0".split())
    assert info(client)["blocked_clients"] == "1"
    cluster.advance(1000)
    assert info(client)["pubsub_clients"] == "1"
