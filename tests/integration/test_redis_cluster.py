"""Import a real Redis Cluster, with three masters and a replica, into a sharded database."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from threading import Event
from types import SimpleNamespace

import pytest
import trio

from raftkv.addresses import OWN_CLIENT_NAME
from raftkv.commands.keys import hash_slot
from raftkv.errors import NotDone
from raftkv.import_export import redis_cluster
from raftkv.import_export.source import SourceAddress
from tests.integration.cluster import Client, ReplyError, wait_until
from tests.integration.groups import PATIENCE_S, GroupedCluster
from tests.integration.test_groups_data import follow
from tests.support.archives import raftkv
from tests.support.ports import free_ports
from tests.support.redis_server import start_redis_server

pytestmark = [pytest.mark.processes, pytest.mark.redis, pytest.mark.long, pytest.mark.deep]

RANGES = (0, 5460), (5461, 10922), (10923, 16383)
NAMES = sorted(b"key:%d" % number for number in range(1500))


def start_node(stack):
    [bus] = free_ports(1)
    options = "--cluster-enabled", "yes", "--cluster-port", str(bus), "--repl-diskless-sync-delay", "0"
    port = stack.enter_context(start_redis_server(*options, "--cluster-require-full-coverage", "no"))
    ask = stack.enter_context(Client(port, PATIENCE_S))
    return SimpleNamespace(port=port, bus=bus, ask=ask, id=ask("CLUSTER", "MYID"), url=f"redis://127.0.0.1:{port}")


def wait_agreed(nodes):
    def has_all(node):
        info = node.ask("CLUSTER", "INFO")
        return b"cluster_state:ok" in info and b"cluster_slots_ok:16384" in info

    wait_until("all nodes know all slots", lambda: all(map(has_all, nodes)), PATIENCE_S)


@pytest.fixture(scope="module")
def nodes():
    """The last one is the replica."""
    with ExitStack() as stack:
        nodes = [start_node(stack) for _ in range(4)]
        for number, (master, slots) in enumerate(zip(nodes, RANGES, strict=False), 1):
            master.ask("CLUSTER", "SET-CONFIG-EPOCH", number)
            master.ask("CLUSTER", "ADDSLOTSRANGE", *slots)
        for number, node in enumerate(nodes):
            for other in nodes[:number]:
                node.ask("CLUSTER", "MEET", "127.0.0.1", other.port, other.bus)
        wait_agreed(nodes)
        nodes[-1].ask("CLUSTER", "REPLICATE", nodes[0].id)
        for master, (first, last) in zip(nodes, RANGES, strict=False):
            for name in (name for name in NAMES if first <= hash_slot(name) <= last):
                master.ask("SET", name, name, "EX", 100_000)
        yield nodes


@pytest.fixture(scope="module")
def running(tmp_path_factory):
    with GroupedCluster(tmp_path_factory.mktemp("spread"), (1, 1)) as cluster:
        cluster.move(1, 2)
        with cluster.members[1].client(PATIENCE_S) as client:
            assert client("RAFT.GROUP", "MOVE", 0, 2, "SLOTS", 0, 8191)
            yield SimpleNamespace(client=client, at=("--at", f":{cluster.members[2].port}"))


@pytest.fixture
def cluster(running):
    running.client("FLUSHALL")
    return running


def assert_has_all(client):
    assert sorted(client("KEYS", "*")) == NAMES
    assert client("MGET", *NAMES) == NAMES
    assert all(0 < client("TTL", name) <= 100_001 for name in NAMES[::100])


def test_any_node_gives_the_keys_of_all_masters(nodes, cluster):
    assert "cannot be followed" in raftkv("import", nodes[1].url, *cluster.at, code=2)
    cluster.client("SET", "old", 1)
    words = "import", nodes[-1].url, "--until-synced", *cluster.at
    assert "has keys already" in raftkv(*words, code=2)
    output = raftkv(*words, "--replace")
    assert "1500 imported" in " ".join(output.split())
    assert "No key is in" not in output
    assert_has_all(cluster.client)


def test_the_files_of_all_masters(nodes, cluster):
    for master in nodes[:3]:
        master.ask("SAVE")
    files = [f"{master.ask('CONFIG', 'GET', 'dir')[1].decode()}/dump.rdb" for master in nodes[:3]]
    assert "those of a master are missing" in raftkv("import", *files[:2], *cluster.at)
    assert "missing" not in raftkv("import", *files, "--replace", *cluster.at)
    assert_has_all(cluster.client)
    assert "only one running Redis" in raftkv("import", files[0], nodes[0].url, *cluster.at, code=2)


async def test_slots_must_have_a_master_and_stay_there(nodes, tmp_path, monkeypatch):
    first, second, *_ = nodes
    source = SourceAddress.parse(first.url)
    masters = await redis_cluster.masters_of(source)
    with pytest.raises(NotDone, match="has the slots 5461 to 10922"):
        await redis_cluster.fetch_copies([each for each in masters if 5461 not in each.slots], str(tmp_path))
    run = redis_cluster.ReplicaLink.run

    async def migrate_and_run(link):
        second.ask("CLUSTER", "SETSLOT", 5461, "MIGRATING", first.id)
        await run(link)

    monkeypatch.setattr(redis_cluster.ReplicaLink, "run", migrate_and_run)
    try:
        with pytest.raises(NotDone, match=f"moving to or from {second.url}"):
            await redis_cluster.fetch_copies(masters, str(tmp_path))
    finally:
        second.ask("CLUSTER", "SETSLOT", 5461, "STABLE")


def test_a_key_that_a_master_has_kept_of_another_one_does_not_count(nodes, cluster):
    name = next(name for name in NAMES if hash_slot(name) <= RANGES[0][1])

    def in_foreign_slot(node, *command):
        node.ask("CLUSTER", "SETSLOT", hash_slot(name), "IMPORTING", nodes[0].id)
        node.ask("ASKING")
        node.ask(*command)
        node.ask("CLUSTER", "SETSLOT", hash_slot(name), "STABLE")

    in_foreign_slot(nodes[1], "SET", name, "stale")
    try:
        output = raftkv("import", nodes[0].url, "--until-synced", *cluster.at, code=1)
    finally:
        in_foreign_slot(nodes[1], "DEL", name)
    assert "is in the slot of another master" in output
    assert_has_all(cluster.client)


def test_a_user_who_may_not_list_the_nodes_is_refused(nodes, cluster):
    nodes[0].ask("ACL", "SETUSER", "plain", "on", ">secret", "+@all", "-cluster")
    url = nodes[0].url.replace("//", "//plain:secret@")
    assert "needs +cluster|nodes" in raftkv("import", url, "--until-synced", *cluster.at, code=2)


def test_a_redis_cluster_with_one_master_is_followed(cluster):
    with ExitStack() as stack:
        node = start_node(stack)
        node.ask("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        wait_agreed([node])
        node.ask("SET", "a", 1)
        assert "came after the copy" in raftkv("import", node.url, "--until-synced", *cluster.at)
    assert cluster.client("KEYS", "*") == [b"a"]


def test_members_redirect_and_slots_move(nodes, tmp_path):
    """The imports begin at a follower. Database 0 is whole and spread in turns."""
    with (
        GroupedCluster(tmp_path, (2, 1), "--client-routing", "redirect") as cluster,
        cluster.members[3].client(PATIENCE_S) as client,
        ThreadPoolExecutor() as pool,
    ):
        client("CLIENT", "SETNAME", OWN_CLIENT_NAME)
        follower = next(each for each in cluster.groups[1] if each is not cluster.groups[1].wait_leader())
        at, is_done, moves = f":{follower.port}", Event(), []

        def move_slots():
            with cluster.members[1].client(PATIENCE_S) as mover:
                while not is_done.is_set():
                    with suppress(ReplyError):
                        moves.append(mover("RAFT.GROUP", "MOVE", 0, 2 - len(moves) % 2, "SLOTS", 0, 8191))

        moving = pool.submit(move_slots)
        try:
            raftkv("import", nodes[0].url, "--until-synced", "--at", at)
            assert_has_all(client)
            client("FLUSHALL")
            lines = [f"SET {name.decode()} 0 EX 100000" for name in NAMES]
            lines += [f"INCR {name.decode()}" for name in NAMES * 3]
            assert trio.run(follow, at, *lines).is_complete
        finally:
            is_done.set()
        moving.result()
        assert len(moves) > 1
        assert client("MGET", *NAMES) == [b"3"] * len(NAMES)
        assert all(0 < client("TTL", name) <= 100_001 for name in NAMES)
