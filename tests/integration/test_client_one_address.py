"""The client with one given address and real members, whose advertised addresses may lead elsewhere, or nowhere."""

import shutil
from contextlib import suppress

import pytest
import trio
import trio.testing

import raftkv
from raftkv.client.dialler import SLOW_DIAL_S
from raftkv.errors import NoLeaderFound, NotDone
from tests.faults.topology import check_out
from tests.integration.cluster import Cluster, Member
from tests.integration.groups import GroupedCluster
from tests.support.forked import run_raftkv
from tests.support.forwarded import ForwardedCluster, dropping_advertised
from tests.support.ports import free_ports
from tests.support.releases import LAST_RELEASE
from tests.support.waiting import let_run_until, wait_until

pytestmark = [pytest.mark.processes, pytest.mark.long]


def address_of(member):
    return f"127.0.0.1:{member.port}"


def follower_of(shard):
    leader = shard.wait_leader()
    shard.wait_linked()
    shard.wait_equal()
    return next(member for member in shard if member is not leader)


def connect(member, **options):
    return raftkv.connect_sync([address_of(member)], **{"exactly_once": True, "retry_for_ms": 60_000} | options)


def wait_at(client, leader):
    wait_until("the client is at the leader", lambda: client.call("PING") and client.leader == address_of(leader))


class Tunnel:
    """A port that leads to a member. Each new connection waits for `delay_s`."""

    def __init__(self, member, delay_s=0):
        [self.port] = free_ports(1)
        self.member, self.delay_s = member, delay_s
        self.connections = set()

    async def start(self, nursery):
        listeners = await trio.open_tcp_listeners(self.port, host="127.0.0.1")
        nursery.start_soon(trio.serve_listeners, self._serve, listeners)

    async def _serve(self, incoming):
        async def copy(source, target):
            await trio.sleep(self.delay_s)
            with suppress(trio.BrokenResourceError):
                async for data in source:
                    await target.send_all(data)
            both.cancel_scope.cancel()

        async with await trio.open_tcp_stream("127.0.0.1", self.member.port) as outgoing, trio.open_nursery() as both:
            self.connections.add(both.cancel_scope)
            both.start_soon(copy, incoming, outgoing)
            both.start_soon(copy, outgoing, incoming)
        self.connections.remove(both.cancel_scope)


@pytest.mark.parametrize("sizes", [(3,), pytest.param((3, 3), marks=pytest.mark.deep)], ids=str)
def test_the_twin_is_never_changed(tmp_path, sizes):
    with ForwardedCluster(tmp_path, sizes) as forwarded, forwarded.twin_untouched():
        if len(sizes) > 1:
            forwarded.right.move_slots(2, 8192, 16383)
        members = [forwarded.member(role, shard) for shard in forwarded.right.groups for role in ("leader", "follower")]
        clients = [connect(member, retry_for_ms=2000) for member in members]
        for count, client in enumerate(clients, 1):
            assert client.call_many([("INCR", "a"), ("INCR", "b"), ("RPUSH", "jobs", "job")]) == [count, count, 1]
            assert client.call("BLPOP", "jobs", 0) == [b"jobs", b"job"]
        for member in forwarded.right:
            member.kill()
        for client in clients:
            with client:
                assert isinstance(client.call_many([("GET", "a")])[0], NotDone)  # it notices the closed connection
                with pytest.raises(NoLeaderFound, match="another cluster"):
                    client.call("FLUSHALL")


def test_the_original_is_never_changed_through_a_client_of_its_copy(tmp_path):
    with Cluster(tmp_path / "original", 1) as cluster:
        original = cluster.wait_leader()
        with connect(original) as client:
            client.call("SET", "a", 1)
        original.terminate()
        peer_address = f"127.0.0.1:{original.peer_port}"
        flags = ["--client-advertise", address_of(original), "--peer-advertise", peer_address]
        cluster.members[2] = copy = Member(1, *free_ports(2), tmp_path / "copy", flags)
        shutil.copytree(original.data, copy.data)
        for member in cluster:
            member.start()
        wait_until("both lead", lambda: all((each.status() or {}).get("role") == "leader" for each in cluster))
        with connect(copy, exactly_once=False, retry_for_ms=1000) as client:
            assert client.call_many([("DBSIZE",), ("FLUSHALL",), ("DBSIZE",)])[::2] == [1, 0]
            copy.kill()
            assert isinstance(client.call_many([("GET", "a")])[0], NotDone)
            with pytest.raises(NoLeaderFound):
                client.call("FLUSHALL")
        with original.client() as client:
            assert client("GET", "a") == b"1"


@pytest.mark.deep
def test_a_redirect_to_the_twin_is_not_followed(tmp_path):
    with ForwardedCluster(tmp_path, (3,), "--client-routing", "redirect") as forwarded, forwarded.twin_untouched():
        follower = forwarded.member("follower")
        with connect(follower, retry_for_ms=1000) as client, pytest.raises(NotDone, match=r"MOVED.*another cluster"):
            client.call("INCR", "a")
        with connect(forwarded.member("leader")) as client:
            assert client.call("INCR", "a") == 1


@pytest.mark.deep
@pytest.mark.parametrize("routing", ["forward", "redirect"])
@pytest.mark.parametrize("release", [LAST_RELEASE, None])
def test_it_follows_a_failover_and_an_added_member(tmp_path, release, routing):
    flags = ["--client-routing", routing]
    cluster = Cluster(tmp_path, 3, *flags)
    added = Member(4, *free_ports(2), tmp_path / "member4", flags)
    for member in (*cluster, added):
        member.checkout = release and check_out(release)
        member.env["RAFTKV_CLIENT_ADVERTISE"] = address_of(member)
    with cluster:
        follower_of(cluster)
        with connect(given := cluster.wait_leader()) as client:
            assert client.call("INCR", "a") == 1
            given.kill()
            assert client.call("INCR", "a") == 2
            wait_at(client, leader := cluster.wait_leader())

            cluster.members[added.id] = added
            added.start("--join", address_of(leader))
            wait_until("it votes", lambda: added.id in leader.status()["voters"] and not leader.status()["outgoing"])
            client.call("RAFT.TRANSFER_LEADER", added.id)
            assert client.call("INCR", "a") == 3
            wait_at(client, added)


@pytest.mark.deep
def test_it_accepts_a_restored_cluster_at_the_given_address(tmp_path):
    with Cluster(tmp_path) as cluster, connect(given := follower_of(cluster)) as client:
        assert client.call("INCR", "a") == 1
        assert run_raftkv("backup", address_of(given), tmp_path / "backup")[0] == 0
        assert client.call("INCR", "a") == 2
        for lost in (cluster.wait_leader(), given):
            lost.kill()
        shutil.rmtree(given.directory)
        [port] = free_ports(1)
        restored = Member(1, given.port, port, given.directory, ["--members", f"1=127.0.0.1:{port}"])
        cluster.members[given.id] = restored
        assert run_raftkv("restore", tmp_path / "backup", "--data", restored.data, "--peer-port", port)[0] == 0
        restored.start()
        assert client.call("GET", "a") == b"1"
        assert client.call("INCR", "a") == 2
        assert client.addresses == (address_of(restored),)


@pytest.mark.deep
@pytest.mark.timed
async def test_behind_a_firewall_no_call_takes_a_second(tmp_path, nursery):
    cluster = Cluster(tmp_path)
    with dropping_advertised(cluster), cluster:
        proxy = Tunnel(follower_of(cluster))
        await proxy.start(nursery)
        async with raftkv.connect([address_of(proxy)], exactly_once=True) as client:
            for count in range(1, 600):
                with trio.fail_after(1):
                    assert await client.call("INCR", "a") == count
                await trio.sleep(0.1)
                if count in (1, 2, 50, 300, 305):
                    for connection in proxy.connections:
                        connection.cancel()
                with trio.fail_after(1):
                    assert await client.call("GET", "a") == b"%d" % count


@pytest.mark.deep
@pytest.mark.parametrize("routing", ["forward", "redirect"])
@pytest.mark.parametrize("during_dial", ["nothing", "close", "failover"])
async def test_a_slow_leader_with_tls_and_two_shards(tmp_path, ca, nursery, routing, during_dial):
    cluster = GroupedCluster(tmp_path, (3, 3), "--client-routing", routing)
    tunnels = {member: Tunnel(member, 3 * SLOW_DIAL_S) for member in cluster}
    for member, tunnel in tunnels.items():
        member.env |= {f"RAFTKV_{name.upper()}": value for name, value in ca.flags("optional").items()}
        member.env["RAFTKV_CLIENT_ADVERTISE"] = address_of(tunnel)
        await tunnel.start(nursery)

    async def is_at_leader():
        await client.call("INCR", "a")
        await client.call("INCR", "b")
        return client.leader == address_of(tunnels[leader])

    with cluster:
        cluster.move_slots(2, 8192, 16383)
        shard = cluster.groups[2]
        given, leader = follower_of(shard), shard.wait_leader()
        await trio.testing.wait_all_tasks_blocked()
        tasks = trio.lowlevel.current_statistics().tasks_living
        async with raftkv.connect([address_of(given)], tls=ca.client_context(), exactly_once=True) as client:
            await client.call("PING")
            if during_dial == "failover":
                leader.pause()
                leader = await trio.to_thread.run_sync(shard.wait_leader, list(set(shard) - {leader}))
            if during_dial != "close":
                await let_run_until("the client is at the leader", is_at_leader)
                await let_run_until("it has one socket", lambda: sum(len(t.connections) for t in tunnels.values()) == 1)
            await client.close()
            await let_run_until("no task is left", lambda: trio.lowlevel.current_statistics().tasks_living == tasks)
            assert not any(tunnel.connections for tunnel in tunnels.values())


@pytest.mark.deep
def test_the_permissions_of_the_guide_suffice_without_the_status(tmp_path):
    permissions = ["+rpush", "+blpop", "+command", "+raft.session", "+raft.once", "+raft.nowait", "+select"]
    with Cluster(tmp_path) as cluster, (given := follower_of(cluster)).client() as admin:
        admin("ACL", "SETUSER", "app", "on", ">secret", "~jobs", *permissions)
        with connect(given, user="app", password="secret", db=1) as client:
            assert client.call_many([("RPUSH", "jobs", "job"), ("BLPOP", "jobs", 0)]) == [1, [b"jobs", b"job"]]
            assert client.addresses == (address_of(given),)
