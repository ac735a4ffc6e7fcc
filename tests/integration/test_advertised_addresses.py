"""What members advertise with a wildcard host, and whom the dashboard finds at advertised addresses."""

import json
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.integration.cluster import Cluster, Member, free_ports
from tests.support.archives import raftkv
from tests.support.effects import call
from tests.support.forwarded import ForwardedCluster
from tests.support.waiting import TIMEOUT_S

pytestmark = [pytest.mark.processes, pytest.mark.long]


def with_dashboard(member):
    member.env["RAFTKV_HTTP_PORT"] = str(*free_ports(1))
    return member


def ask_dashboard(member, method, path):
    def ask(method, path, headers):
        with closing(HTTPConnection("127.0.0.1", int(member.env["RAFTKV_HTTP_PORT"]), TIMEOUT_S)) as connection:
            connection.request(method, path, headers=headers)
            return json.load(connection.getresponse())

    return ask(method, path, {"X-Raftkv-Token": ask("POST", "/api/login", {})["token"]})


def test_a_wildcard_is_never_advertised(tmp_path):
    cluster = Cluster(tmp_path, 3, "--client-host", "0.0.0.0")
    first = with_dashboard(cluster.members[1])
    with cluster:
        leader = cluster.wait_leader()
        cluster.wait_linked()
        for member in cluster:
            assert call(member, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster") == [
                b"127.0.0.1",
                b"%d" % leader.port,
            ]
        members = ask_dashboard(first, "GET", "/api/state")["members"]
        assert [(each["status"]["id"], each["address"]) for each in members] == [
            (each.id, f"127.0.0.1:{each.port}") for each in cluster
        ]


def test_a_stored_password_ends_protected_mode_for_the_advertised_address(tmp_path):
    port, peer_port = free_ports(2)
    cluster = Cluster(tmp_path, 0)
    flags = ["--client-host", "0.0.0.0", "--peer-advertise", f"db.invalid:{peer_port}", "--peer-trust-network=yes"]
    member = cluster.members[1] = Member(1, port, peer_port, tmp_path, flags)
    with cluster:
        call(member, "RAFT.CLUSTER", "INIT")
        assert cluster.wait_leader().status()["leader_address"] == f"127.0.0.1:{port}"
        call(member, "CONFIG", "SET", "requirepass", "secret")
        member.terminate()
    with cluster, member.client() as client:
        client("AUTH", "secret")
        client("SET", "a", 1)
        assert client.status()["leader_address"] == f"db.invalid:{port}"


def test_the_dashboard_does_not_take_a_twin_for_a_member(tmp_path):
    both = ForwardedCluster(tmp_path, (2,))
    first = with_dashboard(both.right.members[1])
    with both, both.twin_untouched():
        state = ask_dashboard(first, "GET", "/api/state")
        assert state["health"]["verdict"] == "degraded"
        assert "another cluster" in state["members"][1]["error"]
        assert ask_dashboard(first, "POST", "/api/top-keys")["gaps"]
        published = [f":{member.port}" for member in both.right]
        assert "is incomplete" not in raftkv("status", *published)
