"""A real cluster that is reachable only through forwarded ports, as behind a tunnel. It needs no root.

Each member advertises another port than its own, so `Member.port` stands for the forwarded one. At the advertised ports
there is a twin with the same cluster ID, or a socket that drops all packets.
"""

import re
import socket
from contextlib import ExitStack, contextmanager

from raftkv.datadir import origin
from raftkv.storage.files import Files
from tests.integration.groups import GroupedCluster, named
from tests.support.ports import free_ports

CLUSTER_ID = "0123456789abcdef"
HARMLESS = {"hello", "auth", "select", "command", "ping", "info", "raft.status", "config|resetstat"}
"""What the twin may receive: logins, and the questions of this file."""


def _with_fixed_id(directory, sizes, argv):
    """Two clusters of `raftkv dev` have the same ID, because they have the same peer addresses."""
    cluster = GroupedCluster(directory, sizes, *argv)
    founders = {member.id: f"127.0.0.1:{member.peer_port}" for member in cluster.groups[1]}
    for member in cluster.groups[1]:
        member.data.mkdir(parents=True)
        origin.store(Files(), str(member.data), origin.ClusterOrigin(CLUSTER_ID, founders))
    return cluster


class ForwardedCluster:
    """`right` and `twin` are each a `GroupedCluster` with these `sizes` and flags."""

    def __init__(self, directory, sizes=(3,), *argv):
        self.right = _with_fixed_id(directory / "right", sizes, argv)
        self.twin = _with_fixed_id(directory / "twin", sizes, argv)
        for member, twin in zip(self.right, self.twin, strict=True):
            member.env["RAFTKV_CLIENT_ADVERTISE"] = f"127.0.0.1:{twin.port}"

    def __enter__(self):
        with ExitStack() as stack:
            for cluster in self.right, self.twin:
                stack.enter_context(cluster)
                for shard in cluster.groups.values():
                    shard.wait_leader()
                    shard.wait_linked()
                assert cluster.members[1].status()["cluster_id"] == CLUSTER_ID
            self._stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self._stack.close()

    def member(self, role, shard=1):
        """Return the "leader" or a "follower" of a shard of the right cluster."""
        leader = self.right.groups[shard].wait_leader()
        return next(each for each in self.right.groups[shard] if (each is leader) == (role == "leader"))

    @contextmanager
    def twin_untouched(self):
        """Fail if the twin changes, or gets any command but the `HARMLESS` ones."""
        for shard in self.twin.groups.values():
            shard.wait_equal()
        for member in self.twin:
            with member.client() as client:
                client("CONFIG", "RESETSTAT")
        before = [_facts_of(member) for member in self.twin]
        yield
        assert [_facts_of(member) for member in self.twin] == before, "the twin was touched"


def _facts_of(member):
    with member.client() as client:
        status, info = client.status(), client("INFO", "commandstats", "keyspace").decode()
    return {
        "commands": {*re.findall(r"cmdstat_(\S+?):", info)} - HARMLESS,
        "keys": re.findall(r"db\d+:keys=\d+", info) if "groups" not in status else None,
        "members": (status["voters"], status["learners"]),
        "shards": [(each["databases"], each.get("slots")) for each in map(named, status.get("groups", ()))],
        "outbox": status["outbox"],
    }


@contextmanager
def dropping_advertised(members):
    """Let members that start in this block advertise ports at which the kernel drops every SYN, like a firewall. It
    does so while the queue of a listening socket is full."""
    with ExitStack() as stack:
        for member in members:
            [port] = free_ports(1)
            stack.enter_context(socket.create_server(("127.0.0.1", port), backlog=0))
            stack.enter_context(socket.create_connection(("127.0.0.1", port)))
            member.env["RAFTKV_CLIENT_ADVERTISE"] = f"127.0.0.1:{port}"
        yield
