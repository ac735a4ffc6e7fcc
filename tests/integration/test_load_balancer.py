"""The command line through a load balancer without session affinity, which gives each connection to another member."""

import json
import subprocess
from contextlib import contextmanager

import pytest

from raftkv.client.admin import AdminClient
from tests.integration.cluster import Cluster, free_ports, wait_until
from tests.integration.groups import GroupedCluster
from tests.support.archives import raftkv
from tests.support.forked import run_raftkv
from tests.support.forwarded import ForwardedCluster
from tests.support.programs import provide

pytestmark = [pytest.mark.processes, pytest.mark.long]

CONFIGURATION = """
listen raftkv
    bind {address}
    balance {algorithm}
    option redispatch 1
    timeout connect 1m
    timeout client 1m
    timeout server 1m
"""


@contextmanager
def load_balancer(directory, members, algorithm="roundrobin", server_options=""):
    provide("haproxy")
    address, file = f"127.0.0.1:{free_ports(1)[0]}", directory / "haproxy.cfg"
    servers = [f"    server {each.id} 127.0.0.1:{each.port} {server_options}\n" for each in members]
    file.write_text(CONFIGURATION.format(address=address, algorithm=algorithm) + "".join(servers))
    with subprocess.Popen(["haproxy", "-db", "-f", file]) as process:
        try:
            wait_until("it forwards", lambda: run_raftkv("call", "--at", address, "PING")[0] == 0)
            yield address
        finally:
            process.kill()


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    """Members 1 and 2 form shard 1, with database 0. Member 3 is shard 2, with database 1."""
    directory = tmp_path_factory.mktemp("shards")
    with GroupedCluster(directory, (2, 1)) as cluster:
        cluster.move(1, 2)
        with cluster.members[1].client() as client:
            for database in 0, 1:
                client("SELECT", database)
                client("SET", f"in-{database}", 1)
        with load_balancer(directory, cluster) as address:
            yield address


def test_a_backup_has_every_shard(address, tmp_path):
    assert "Warning" not in raftkv("backup", tmp_path / "backup", "--at", address)
    assert "2 keys" in raftkv("export", tmp_path / "dump.rdb", "--backup", tmp_path / "backup")


def test_members_are_listed_in_their_shards(address):
    for _ in range(3):
        rows = json.loads(raftkv("member", "list", "--json", "--at", address))
        assert sorted((row["group"], row["id"]) for row in rows) == [(1, 1), (1, 2), (2, 3)]


def test_big_keys_are_listed_in_their_shards(address):
    for _ in range(3):
        found = json.loads(raftkv("top-keys", "--seconds", 1, "--json", "--at", address))
        assert sorted((each["group"], each["key"]) for each in found["big"]) == [(1, "in-0"), (2, "in-1")]


def test_a_database_is_moved_and_verified(address):
    assert "database 2 is in shard 2" in raftkv("move", "--db", 2, "--to", 2, "--yes", "--at", address)
    assert "their data is equal" in raftkv("member", "verify", "--at", address)


def test_a_client_stays_at_its_member_until_that_is_gone(tmp_path):
    with ForwardedCluster(tmp_path) as both, both.twin_untouched(), load_balancer(tmp_path, both.right) as address:
        admin = AdminClient(address)
        first = admin.status().id
        assert [admin.call("RAFT.STATUS")["id"] for _ in range(3)] == [first] * 3
        both.right.members[first].kill()
        second = admin.status().id
        assert [admin.status().id for _ in range(3)] == [second] * 3


def test_a_member_that_the_balancer_avoids_is_reached_at_its_advertised_address(tmp_path):
    with Cluster(tmp_path, 3) as cluster, load_balancer(tmp_path, cluster, "first", "maxconn 1") as address:
        cluster.wait_leader()
        cluster.wait_linked()
        cluster.wait_equal()
        admin = AdminClient(address)
        connection, status = admin.connect_with_status()
        with connection:
            assert admin.status().id == status.id
