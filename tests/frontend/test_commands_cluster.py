"""CLUSTER, READONLY, READWRITE, ASKING: compared with a real redis-server in cluster mode, and during a failover."""

from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.keys import hash_slot
from raftkv.commands.replies import OK, Error, Simple, Verbatim
from raftkv.frontend.handlers import cluster_keys
from raftkv.redis.machine import RedisMachine
from raftkv.replica.request import INTERNAL, Request
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection, start_redis_server

LINES = """
cluster
cluster foo
cluster help a
cluster slots a
cluster shards a
cluster nodes a
cluster info a
cluster myid a
cluster keyslot
cluster keyslot foo
cluster keyslot {foo}bar
cluster keyslot foo{}{bar}
cluster keyslot foo{{bar}}zap
cluster keyslot foo{bar}{zap}
cluster keyslot {
cluster keyslot {}
cluster keyslot }a{b
cluster countkeysinslot
cluster countkeysinslot 1
cluster countkeysinslot 16383
cluster countkeysinslot 16384
cluster countkeysinslot -1
cluster countkeysinslot x
cluster getkeysinslot 1
cluster getkeysinslot 1 2
cluster getkeysinslot 1 0
cluster getkeysinslot 1 -1
cluster getkeysinslot 16384 1
cluster getkeysinslot x 1
cluster getkeysinslot 1 x
cluster replicas
cluster replicas foo
cluster slaves foo
cluster addslots
cluster setslot 1
cluster meet a
readonly
readonly a
readwrite
asking
asking a
info cluster
config get cluster-enabled
"""


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    options = ("--cluster-enabled", "yes", "--cluster-announce-ip", "127.0.0.1")
    with start_redis_server(*options) as port, RespConnection(port) as redis:
        assert redis.call(b"CLUSTER", b"ADDSLOTSRANGE", b"0", b"16383") == OK
        yield port


@pytest.fixture(scope="module")
def shared_cluster() -> Iterator[Cluster]:
    """For tests that change nothing but their connection."""
    with closing(Cluster(client_routing="redirect")) as made:
        yield made


@pytest.fixture(params=[False, True], ids=["resp2", "resp3"])
def pair(
    redis_port: int, request: pytest.FixtureRequest, shared_cluster: Cluster
) -> Iterator[tuple[RespConnection, Client]]:
    """A connection to redis-server and one to raftkv, with the same protocol version. Each server is a cluster of one
    node with all slots."""
    resp3 = request.param
    with RespConnection(redis_port, protocol=3 if resp3 else 2) as theirs, shared_cluster.connected(resp3) as ours:
        yield theirs, ours


@pytest.mark.slow
@pytest.mark.redis
@pytest.mark.parametrize("line", LINES.strip().splitlines())
def test_the_same_reply(pair: tuple[RespConnection, Client], line: str) -> None:
    theirs, ours = pair
    args = line.encode().split()
    assert ours.call(*args) == theirs.call(*args)


def shape(value: Any) -> Any:
    """Replace numbers and node IDs, which differ between servers. Names stay."""
    if isinstance(value, dict):
        return {name: shape(each) for name, each in value.items()}
    if isinstance(value, list):
        return [shape(each) for each in value]
    if isinstance(value, int):
        return int
    if isinstance(value, bytes) and len(value) == 40:
        return "an identity"
    return value


@pytest.mark.redis
@pytest.mark.parametrize("line", ["cluster slots", "cluster shards", "cluster myid"])
def test_the_same_shape(pair: tuple[RespConnection, Client], line: str) -> None:
    theirs, ours = pair
    args = line.encode().split()
    assert shape(ours.call(*args)) == shape(theirs.call(*args))


@pytest.mark.redis
def test_cluster_nodes_has_the_same_format(pair: tuple[RespConnection, Client]) -> None:
    def words(reply: Any) -> list[str]:
        text = reply.text if isinstance(reply, Verbatim) else reply
        identity, address, *rest = text.decode().split(" ")
        assert len(identity) == 40
        assert address.startswith("127.0.0.1:")
        assert address.count("@") == 1
        return [type(reply).__name__, *rest[:4], *rest[5:]]  # without the epoch

    theirs, ours = pair
    assert words(ours.call(b"CLUSTER", b"NODES")) == words(theirs.call(b"CLUSTER", b"NODES"))


@pytest.mark.redis
def test_info_has_the_same_fields(pair: tuple[RespConnection, Client]) -> None:
    def fields(reply: Any) -> list[str]:
        text = reply.text if isinstance(reply, Verbatim) else reply
        return [type(reply).__name__, *(line.partition(":")[0] for line in text.decode().splitlines())]

    theirs, ours = pair
    known = fields(theirs.call(b"CLUSTER", b"INFO"))
    assert fields(ours.call(b"CLUSTER", b"INFO")) == [
        name for name in known if "messages" not in name and "links" not in name
    ]


def test_commands_that_assign_slots_are_refused(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster(client_routing="redirect").connect()
    assert client.ask("cluster addslots 1").text.startswith("ERR CLUSTER ADDSLOTS is not possible here")


# Three members


@pytest.fixture
def three(make_cluster: Callable[..., Cluster]) -> Cluster:
    """Three members in redirect mode. The first one leads, and the clients are connected to the second one."""
    return make_cluster(voters=3, at=2, client_routing="redirect")


def fields(reply: bytes) -> dict[str, str]:
    return dict(line.split(":", 1) for line in reply.decode().splitlines())


def ports(slots: list[Any]) -> list[int]:
    [[first, last, *nodes]] = slots
    assert (first, last) == (0, 16383)
    return [node[1] for node in nodes]


def test_the_leader_has_all_slots(three: Cluster) -> None:
    client = three.connect()
    assert ports(client.ask("cluster slots")) == [7001, 7002, 7003]
    lines = [line.split(" ") for line in client.ask("cluster nodes").decode().splitlines()]
    leader = lines[0][0]
    assert [line[1:4] + line[6:] for line in lines] == [
        ["127.0.0.1:7001@8001", "master", "-", "1", "connected", "0-16383"],
        ["127.0.0.1:7002@8002", "myself,slave", leader, "1", "connected"],
        ["127.0.0.1:7003@8003", "slave", leader, "1", "connected"],
    ]
    assert client.ask("cluster myid").decode() == lines[1][0]
    followers = client.ask(f"cluster replicas {leader}")
    assert followers == [" ".join(line).encode() for line in lines[1:]]
    assert client.ask(f"cluster replicas {lines[1][0]}") == Error("ERR The specified node is not a master")


def test_all_members_report_the_same_node_ids(make_cluster: Callable[..., Cluster]) -> None:
    told = []
    for at in (1, 2, 3):
        client = make_cluster(voters=3, at=at, client_routing="redirect").connect()
        told.append({node[1]: node[2] for node in client.ask("cluster slots")[0][2:]})
    assert told[0] == told[1] == told[2]


def test_a_lost_member_is_listed_without_slots(three: Cluster) -> None:
    three.cut_off = {3}
    client = three.connect()
    assert ports(client.ask("cluster slots")) == [7001, 7002]
    assert b"127.0.0.1:7003@8003 slave,fail" in client.ask("cluster nodes")
    [[_, _, _, nodes]] = client.ask("cluster shards")
    assert [node[node.index(b"health") + 1] for node in nodes] == [b"online", b"online", b"fail"]


def test_ipv6_addresses_have_no_brackets(three: Cluster) -> None:
    """As Redis sends them: clients split an address at its last colon."""
    three.frontend.links.client_addresses |= {1: "[::1]:7001", 3: "[::1]:7003"}
    client = three.connect()
    assert client.ask("get a") == Error("MOVED 15495 ::1:7001")
    assert client.ask("cluster slots")[0][2][:2] == [b"::1", 7001]
    assert b" ::1:7001@8001 master " in client.ask("cluster nodes")
    assert client.ask("role")[1:3] == [b"::1", 7001]
    assert b"\r\nmaster_host:::1\r\n" in client.ask("info replication")
    assert client.ask("sentinel get-master-addr-by-name mymaster") == [b"::1", b"7001"]


def test_a_client_that_asks_during_an_election_waits_for_the_leader(three: Cluster) -> None:
    client = three.connect()
    three.advance(100)
    three.cut_off = {1}
    assert fields(client.ask("cluster info"))["cluster_state"] == "fail"
    client.send([b"CLUSTER", b"SLOTS"])
    assert client.is_silent, "the member does not know yet that the leader is dead, but it must not send a client there"
    three.advance(2500)
    assert ports(client.receive())[0] in (7002, 7003)
    assert fields(client.ask("cluster info"))["cluster_state"] == "ok"


@pytest.mark.slow
def test_a_client_is_told_that_there_is_no_majority(three: Cluster) -> None:
    client = three.connect()
    three.advance(100)
    three.cut_off = {1, 3}
    for line in ("cluster slots", "cluster shards", "get a"):
        client.send(line.encode().split())
        three.advance(2900)
        assert client.is_silent
        three.advance(200)
        assert client.receive().text.startswith("CLUSTERDOWN No leader is known")
    assert b"master" not in client.ask("cluster nodes")
    assert fields(client.ask("cluster info"))["cluster_size"] == "0"


def test_after_readonly_a_follower_forwards_reads(three: Cluster) -> None:
    client = three.connect()
    moved = Error("MOVED 15495 127.0.0.1:7001")
    assert client.pipeline("get a", "readonly", "get a", "set a 1") == [moved, OK, moved, moved]
    assert client.ask("get a") is None
    assert client.pipeline("mget a b", "strlen a") == [[None, None], 0]
    assert client.pipeline("readwrite", "get a") == [OK, moved]
    assert client.pipeline("readonly", "reset", "get a") == [OK, Simple("RESET"), moved]


def test_reads_of_a_read_only_connection_are_not_stale(make_cluster: Callable[..., Cluster]) -> None:
    """The two other members have a write that the asked member has not received yet."""
    cluster = make_cluster(voters=3, at=2, client_routing="redirect")
    client = cluster.connect()
    client.ask("readonly")
    behind = cluster.replicas[2].applied
    cluster.cut_off = {2}
    cluster.replicas[1].submit(Request(Kind.WRITE, [[b"set", b"a", b"1"]], {}, 20, Nobody(), INTERNAL))
    cluster.run()
    cluster.cut_off = set()
    assert cluster.replicas[2].applied == behind < cluster.replicas[3].node.log.last_index
    client.send([b"get", b"a"])
    cluster.advance(200)  # the lost entries are sent again
    assert client.receive() == b"1"


class Nobody:
    """A client of the leader that does not wait for its reply."""

    resp3 = remote = readonly = False

    def __getattr__(self, name: str) -> Any:
        return lambda *_: None


def test_hello_and_info_say_whether_this_is_a_cluster(three: Cluster, make_cluster: Callable[..., Cluster]) -> None:
    for cluster, mode in ((three, b"cluster"), (make_cluster(), b"standalone")):
        client = cluster.connect(resp3=True)
        assert client.ask("hello 3")[b"mode"] == mode
        assert b"redis_mode:" + mode in client.ask("info server").text


# Keys of a slot


@pytest.fixture
def slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_keys, "SLICE_KEYS", 10)


def tagged(count: int) -> str:
    return "mset " + " ".join(f"{{a}}{number} x" for number in range(count))


SLOT = hash_slot(b"a")


def test_keys_of_a_slot(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster(client_routing="redirect").connect()
    client.pipeline(tagged(5), "set b 1", "select 1", "set {a}other 1")
    assert client.ask(f"cluster countkeysinslot {SLOT}") == 5
    some = client.ask(f"cluster getkeysinslot {SLOT} 3")
    assert len(some) == 3
    assert set(some) < {b"{a}%d" % number for number in range(5)}
    assert len(client.ask(f"cluster getkeysinslot {SLOT} 9")) == 5


def test_a_long_walk_is_done_in_slices(make_cluster: Callable[..., Cluster], slices: None) -> None:
    cluster = make_cluster(client_routing="redirect")
    client, other = cluster.connect(), cluster.connect()
    client.ask(tagged(35))
    client.send([b"CLUSTER", b"COUNTKEYSINSLOT", b"%d" % SLOT], [b"PING"])
    assert client.is_silent
    assert other.ask("del {a}30 {a}0") == 2
    cluster.advance(20)
    assert client.is_silent
    cluster.advance(10)
    assert [client.receive(), client.receive()] == [34, Simple("PONG")], (
        "{a}0 was counted before it was deleted, {a}30 was deleted first"
    )


def test_a_walk_ends_when_it_has_enough(make_cluster: Callable[..., Cluster], slices: None) -> None:
    client = make_cluster(client_routing="redirect").connect()
    client.ask(tagged(35))
    assert len(client.ask(f"cluster getkeysinslot {SLOT} 10")) == 10
    assert client.connection.frontend.key_walker is None


def test_one_client_at_a_time_walks_the_keys(make_cluster: Callable[..., Cluster], slices: None) -> None:
    """A hundred walks at once would make a tick a hundred times as long. When the client of the present walk leaves,
    the next walk begins."""
    cluster = make_cluster(client_routing="redirect")
    clients = [cluster.connect() for _ in range(3)]
    clients[0].ask(tagged(25))
    for client in clients:
        client.send([b"CLUSTER", b"COUNTKEYSINSLOT", b"%d" % SLOT])
    walking = [client for client in clients if cluster.frontend.key_walker is client.connection]
    walking[0].connection.close("gone")
    cluster.advance(100)
    rest = [client for client in clients if client not in walking]
    assert [client.receive() for client in rest] == [25, 25]
    assert cluster.frontend.key_walker is None


def test_a_machine_without_keys_has_none(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(client_routing="redirect", machine="register")
    assert not isinstance(cluster.frontend.replica.machine, RedisMachine)
    client = cluster.connect()
    assert client.pipeline("cluster countkeysinslot 1", "cluster getkeysinslot 1 1") == [0, []]


def test_a_walk_refused_inside_a_transaction_does_not_block_others(
    make_cluster: Callable[..., Cluster], slices: None
) -> None:
    cluster = make_cluster(client_routing="redirect")
    client, other = cluster.connect(), cluster.connect()
    client.ask(tagged(35))
    [_, _, replies] = client.pipeline("multi", f"cluster countkeysinslot {SLOT}", "exec")
    assert "a transaction cannot wait for it" in replies[0].text
    other.send([b"CLUSTER", b"COUNTKEYSINSLOT", b"%d" % SLOT])
    cluster.advance(100)
    assert other.receive() == 35


# ---- commands that are newer than Redis 7.0


def test_all_members_have_the_same_shard_id(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3, client_routing="redirect")
    [shard_id] = {cluster.connect(at=member).ask("cluster myshardid") for member in (1, 2, 3)}
    assert len(shard_id) == 40


def test_no_slot_moves(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster(client_routing="redirect").connect()
    assert client.pipeline("cluster getslotmigrations", "cluster migration status all") == [[], []]
    assert client.ask("cluster migration cancel id x") == 0
    assert client.ask("cluster cancelslotmigrations") == Error("ERR No migrations ongoing")
    assert client.ask("cluster migration status x") == Error("ERR unknown argument")
    for line in ("migration import 1 2", "migrateslots slotsrange 1 2 node x"):
        assert client.ask(f"cluster {line}").text.startswith("ERR slots cannot move here")


@pytest.mark.parametrize("member", [1, 2])
def test_clusterscan_finds_each_key(make_cluster: Callable[..., Cluster], member: int) -> None:
    cluster = make_cluster(voters=3, client_routing="redirect")
    keys = [b"{%b}%d" % (tag, number) for tag in (b"a", b"b") for number in range(30)]
    cluster.connect().call(b"MSET", *(arg for key in keys for arg in (key, b"1")))
    client = cluster.connect(at=member)
    if member == 2:
        assert client.ask("clusterscan 0") == Error("MOVED 0 127.0.0.1:7001")
        client.ask("readonly")

    def walk(options: str) -> set[bytes]:
        cursor, found = client.ask(f"clusterscan 0 {options}")
        while cursor != b"0":
            assert hash_slot(cursor) == (SLOT if "slot" in options else 0)
            cursor, more = client.ask(f"clusterscan {cursor.decode()} {options}")
            found += more
        return set(found)

    assert walk("count 7") == set(keys)
    assert walk(f"slot {hash_slot(b'a')}") == set(keys[:30])
    assert walk("match *29 type string") == {b"{a}29", b"{b}29"}
    assert client.ask("clusterscan 5") == Error("ERR Invalid cursor")
    assert client.ask("clusterscan 0 count 0") == Error("ERR syntax error")
    assert client.ask("clusterscan 0 slot 16384") == Error("ERR Invalid or out of range slot")


def test_slot_stats(make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster_keys, "SLICE_KEYS", 2)
    client = make_cluster(client_routing="redirect").connect(resp3=True)
    a, b = hash_slot(b"a"), hash_slot(b"b")
    client.ask("mset a 1 {a}2 1 b 1")
    counts = [[a, {b"key-count": 2}], [b, {b"key-count": 1}], [0, {b"key-count": 0}]]
    assert client.ask("cluster slot-stats orderby key-count limit 3") == counts
    assert [slot for slot, _ in client.ask("cluster slot-stats orderby key-count asc limit 9")] == list(range(9))
    with monkeypatch.context() as patch:
        patch.setattr(cluster_keys, "SLOTS", 100)  # a longer reply does not fit into the socket
        assert len(client.ask("cluster slot-stats orderby key-count")) == 100
    assert client.ask("cluster slot-stats orderby cpu-usec") == Error("ERR Unrecognized sort metric for ORDERBY.")
    assert client.ask("cluster slot-stats orderby key-count asc desc") == cluster_keys.REPEATED
    assert client.ask("cluster slot-stats slotsrange 2 1").text.startswith("ERR Start slot number 2 is greater")

    assert client.pipeline("config set cluster-slot-stats-enabled yes", "get b") == [OK, b"1"]
    [(slot, figures)] = client.ask("cluster slot-stats orderby network-bytes-in limit 1")
    assert (slot, figures[b"network-bytes-in"], figures[b"network-bytes-out"]) == (b, 20, 7)
    client.ask("config resetstat")
    idle = {b"key-count": 1, b"cpu-usec": 0, b"network-bytes-in": 0, b"network-bytes-out": 0}
    assert client.ask(f"cluster slot-stats slotsrange {b} {b}") == [[b, idle]]
