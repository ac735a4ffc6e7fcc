"""Real members route around a link between two shards that drops all traffic."""

from contextlib import ExitStack, closing

import pytest

from tests.integration.cluster import ReplyError, free_ports, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster, named
from tests.integration.test_groups import PATIENT, counting
from tests.integration.test_health import wait_for
from tests.support.certificates import CertificateAuthority
from tests.support.lossy_network import LossyNetwork

pytestmark = [pytest.mark.processes, pytest.mark.long]


@pytest.fixture
def start(tmp_path):
    """Returns the cluster and its network. Group 2 has database 1. Groups of one member never change their leader."""

    def started(sizes, *argv, broken=()):
        cluster = GroupedCluster(tmp_path, sizes, *PATIENT, *argv)
        proxied = dict(zip(free_ports(sum(sizes)), cluster, strict=True))
        founders = ",".join(f"{each.id}=127.0.0.1:{port}" for port, each in proxied.items() if each.id <= sizes[0])
        for port, member in proxied.items():
            member._argv += ["--peer-advertise", f"127.0.0.1:{port}"]
            member._argv += ["--members", founders] if member.id <= sizes[0] else []
        network = stack.enter_context(closing(LossyNetwork(proxied)))
        network.broken += broken
        stack.enter_context(cluster).move(1, 2)
        return cluster, network

    with ExitStack() as stack:
        yield started


def route(member, peer):
    """Return the relay of the link, 0 if it is direct, and None if there is no link."""
    listed = [named(each) for group in member.status()["groups"] for each in named(group)["members"]]
    [found] = [each for each in listed if each["id"] == peer.id]
    return (found["relayed_by"] or 0) if found["connected"] else None


def wait_route(first, second, *wanted):
    def agreed():
        found = route(first, second)
        return found in wanted and route(second, first) == found and [found]

    return wait_until(f"the route is one of {wanted}", agreed, PATIENCE_S)[0]


@pytest.mark.parametrize("has_tls", [True, pytest.param(False, marks=pytest.mark.deep)])
def test_all_traffic_passes_while_the_link_between_two_leaders_is_broken(start, tmp_path, has_tls):
    authority = CertificateAuthority(tmp_path)
    certificate = authority.issue("member", *(f"member-{number}.raftkv" for number in (1, 2, 3)))
    files = ("--tls-cert-file", certificate, "--tls-ca-cert-file", authority.ca_file)
    cluster, network = start((1, 1, 1), *(("--tls-members", "required", *files) if has_tls else ()))
    first, second, _ = cluster
    with first.client(PATIENCE_S) as client, second.client(PATIENCE_S) as other:
        client("ACL", "SETUSER", "old", "on", ">secret", "~*", "+@all")
        with counting(first, 1, clients=1) as go_on, counting(second, 0, clients=1):
            network.broken.append({1, 2})
            wait_route(first, second, 3)
            wait_for(first, "status", "broken link: member 1 to member 2 of shard 2 (relayed by member 3)")
            go_on()
            assert client("ACL", "DELUSER", "old") == 1
            with pytest.raises(ReplyError, match="WRONGPASS"):
                other("AUTH", "old", "secret")

            value = b"v" * 1_000_000
            client("SELECT", 2)
            client("MSET", "k0", value, "k2", value)
            cluster.move(2, 2, "SLOTS", 8192, 16383)
            assert client("MGET", "k0", "k2") == [value, value]
            assert client("DEL", "k0", "k2") == 2

            other("SUBSCRIBE", "news")
            wait_until("the subscriber is known", lambda: client("PUBLISH", "news", "hello"))
            assert other.receive() == [b"message", b"news", b"hello"]

            network.broken.clear()
            wait_route(first, second, 0)
        assert {b"link_relayed", b"move_finished"} <= {named(each)["name"] for each in client.status()["events"]}


@pytest.mark.deep
@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_another_member_takes_over_from_a_relay_that_fails(start, fault):
    cluster, network = start((3, 3))
    first, second = (group.wait_leader() for group in cluster.groups.values())
    with counting(first, 1, clients=1) as go_on, counting(second, 0, clients=1):
        network.broken.append({first.id, second.id})
        relay = wait_route(first, second, *cluster.members)
        go_on()
        getattr(cluster.members[relay], fault)()
        wait_route(first, second, *cluster.members.keys() - {relay})


@pytest.mark.deep
def test_a_link_that_has_never_worked_is_relayed_also_after_a_restart(start):
    cluster, _ = start((1, 1, 1), broken=[{2, 3}])
    _, second, third = cluster
    with counting(third, 1, clients=1):
        second.kill()
        second.start()
        cluster.wait_whole()
        wait_route(second, third, 1)
