"""Clients of Redis Cluster with several groups. Members 1 to 3 are group 1, and 4 to 6 group 2."""

import pytest

from raftkv.client.protocol import hello
from raftkv.commands.keys import SLOTS, hash_slot, tag_of
from raftkv.commands.replies import OK, Error
from raftkv.frontend.transaction import QUEUED
from tests.frontend.test_commands_cluster import fields
from tests.support.cluster import Client, Cluster
from tests.support.replies import says

pytestmark = pytest.mark.slow

A, B = hash_slot(b"a"), hash_slot(b"b")
"""At first, group 2 has the key a, and group 1 has b."""

A_MOVED, B_MOVED = Error(f"MOVED {A} 127.0.0.1:7004"), Error(f"MOVED {B} 127.0.0.1:7001")


@pytest.fixture
def groups(make_cluster) -> Cluster:
    cluster = make_cluster(voters=3, client_routing="redirect")
    cluster.add_group(2, [4, 5, 6])
    for member in cluster.replicas:
        cluster.open(member)
    cluster.frontend.links.client_addresses |= {member: f"127.0.0.1:{7000 + member}" for member in (4, 5, 6)}
    move(cluster, "2 SLOTS 100 100 8192 16383")
    return cluster


def move(cluster: Cluster, where: str) -> None:
    assert cluster.connect().ask(f"RAFT.GROUP MOVE 0 {where}") == OK
    cluster.advance(100)


def slots(client: Client):
    return [(first, last, [node[1] for node in nodes]) for first, last, *nodes in client.ask("CLUSTER SLOTS")]


def node_lines(client: Client):
    return [line.split() for line in client.ask("CLUSTER NODES").decode().splitlines()]


def epochs(client: Client):
    return [int(line[6]) for line in node_lines(client) if "master" in line[2]]


# ---- what CLUSTER shows


def test_all_members_show_the_same_shards(groups) -> None:
    clients = [groups.connect(at=member) for member in range(1, 7)]
    first, second = [7001, 7002, 7003], [7004, 7005, 7006]
    names = [client.ask("CLUSTER MYID").decode() for client in clients]
    for client, own in zip(clients, names, strict=True):
        assert slots(client) == [(0, 99, first), (100, 100, second), (101, 8191, first), (8192, 16383, second)]
        assert [shard[1] for shard in client.ask("CLUSTER SHARDS")] == [[0, 99, 101, 8191], [100, 100, 8192, 16383]]
        lines = node_lines(client)
        assert [line[0] for line in lines] == names
        assert [line[0] for line in lines if "myself" in line[2]] == [own]
        assert [line[3] for line in lines] == ["-", names[0], names[0], "-", names[3], names[3]]
        assert [line[8:] for line in lines] == [["0-99", "101-8191"], [], [], ["100", "8192-16383"], [], []]
        assert [line.split()[0].decode() for line in client.ask(f"CLUSTER REPLICAS {names[3]}")] == names[4:]
        info = fields(client.ask("CLUSTER INFO"))
        assert [info[f"cluster_{name}"] for name in ("state", "size", "known_nodes")] == ["ok", "2", "6"]
    assert len({client.ask("CLUSTER MYSHARDID") for client in clients}) == 2


@pytest.mark.long
def test_a_database_that_is_whole_in_another_group(groups) -> None:
    move(groups, "2")
    client = groups.connect()
    assert slots(client) == [(0, 16383, [7004, 7005, 7006])]
    assert [shard[1] for shard in client.ask("CLUSTER SHARDS")] == [[], [0, 16383]]
    assert client.pipeline("GET a", f"CLUSTER COUNTKEYSINSLOT {A}") == [A_MOVED, 0]
    assert groups.connect(at=4).ask("MSET a 1 b 2") == OK


@pytest.mark.long
def test_epochs_rise_with_moves_and_elections(groups) -> None:
    client = groups.connect()
    before = epochs(client)
    move(groups, "2 SLOTS 0 0")
    assert epochs(client) == [before[0] + 1, before[1] + 1]
    groups.kill(4)
    assert slots(client)[0][2][0] in (7005, 7006)
    assert epochs(client)[1] > before[1] + 1


def test_a_member_counts_the_keys_of_its_own_slots(groups) -> None:
    client = groups.connect(at=4, resp3=True)
    assert [client.ask("SET a 1"), groups.connect().ask("SET b 1")] == [OK, OK]
    assert client.pipeline(f"CLUSTER GETKEYSINSLOT {A} 5", f"CLUSTER COUNTKEYSINSLOT {B}") == [[b"a"], 0]
    assert client.ask("CLUSTER SLOT-STATS SLOTSRANGE 0 200") == [[100, {b"key-count": 0}]]


@pytest.mark.long
def test_a_group_that_is_down_keeps_no_client_from_the_others(groups) -> None:
    client = groups.connect()
    groups.kill(4, 5)
    assert slots(client)[-1] == (8192, 16383, [7006])
    assert fields(client.ask("CLUSTER INFO"))["cluster_slots_ok"] == "8191"
    assert says(client.ask("GET a"), "CLUSTERDOWN", "group 2")
    client.send([b"CLUSTER", b"SLOTS"])
    assert not client.is_silent


# ---- redirections


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2])
def test_keys_of_another_group_are_redirected_to_its_leader(groups, at) -> None:
    client = groups.connect(at=at)
    lines = "GET a", "SET a 1", "DIRTYGET a", "BLPOP a 0", "XREAD BLOCK 0 STREAMS a $", "EVAL return 1 a", "WATCH a"
    for line in (*lines, "OBJECT ENCODING a", "ZUNION 1 a"):
        assert [client.ask(line), client.ask(line)] == [A_MOVED] * 2, line
        assert client.connection.can_take_fast_path


@pytest.mark.long
def test_the_other_commands_of_a_pipeline_and_of_a_pass_are_executed(groups) -> None:
    clients = [groups.connect() for _ in range(3)]
    for client in clients:
        assert client.pipeline("INCR a", "SET b 0", "GET a", "GET b") == [A_MOVED, OK, A_MOVED, b"0"]
    for client, key in zip(clients, (b"b", b"a", b"{b}2"), strict=True):
        client.post([b"INCR", key], [b"EXISTS", key])
    groups.run()
    assert [[client.receive(), client.receive()] for client in clients] == [[1, 1], [A_MOVED] * 2, [1, 1]]


def test_a_follower_reads_only_the_slots_of_its_group(groups) -> None:
    client = groups.connect(at=5)
    assert client.pipeline("READONLY", "GET a", "GET b") == [OK, None, B_MOVED]
    assert client.pipeline("SET a 1", "SET b 1") == [A_MOVED, B_MOVED]


def test_transactions(groups) -> None:
    client = groups.connect()
    *replies, end = client.pipeline("MULTI", "INCR b", "INCR a", "EXEC")
    assert replies == [OK, QUEUED, A_MOVED]
    assert says(end, "EXECABORT")
    assert client.pipeline("MULTI", "INCR b") == [OK, QUEUED]
    move(groups, "2")
    assert client.ask("EXEC") == [1]


def test_a_waiting_client_follows_its_key(groups) -> None:
    client = groups.connect()
    client.send([b"BLPOP", b"b", b"0"])
    move(groups, f"2 SLOTS {B} {B}")
    assert groups.connect(at=4).ask("RPUSH b job") == 1
    assert client.wait() == [b"b", b"job"]


def test_messages_of_a_shard_reach_every_member(groups) -> None:
    subscriber = groups.connect(at=2)
    assert subscriber.ask("SSUBSCRIBE a") == [b"ssubscribe", b"a", 1]
    groups.advance(100)
    assert groups.connect(at=4).ask("SPUBLISH a news") == 1
    assert subscriber.wait() == [b"smessage", b"a", b"news"]


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2])
def test_commands_wait_for_the_next_leader_of_another_group(groups, at) -> None:
    groups.kill(4)
    client = groups.connect(at=at)
    assert client.pipeline("MULTI", "INCR a") == [OK, QUEUED]
    assert client.ask("EXEC") == [1]
    assert says(client.ask("GET a"), "MOVED")


@pytest.mark.long
@pytest.mark.parametrize("first", ["SELECT 1", " ".join(hello(None))])
def test_clients_that_know_no_slots_are_not_sent_to_other_groups(groups, first) -> None:
    assert groups.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    client = groups.connect()
    client.ask(first)
    assert [client.ask("INCR a"), client.ask("INCR a"), client.ask("INCR b")] == [1, 2, 1]
    assert [client.ask("DBSIZE"), *client.pipeline("GET a", "DBSIZE")] == [2, b"2", 2]


def test_the_source_does_not_redirect_before_the_target_has_taken_the_slot(groups) -> None:
    source = groups.replicas[1].groups
    groups.connect().post(f"RAFT.GROUP MOVE 0 2 SLOTS {B} {B}".encode().split())
    client, deliver = groups.connect(), groups.deliver

    def deliver_until_given(sender, sends) -> None:
        deliver(sender, [each for each in sends if not (sender == 1 and each[0] > 3 and source.table.given)])

    groups.deliver = deliver_until_given
    groups.advance(300)
    assert source.table.given
    client.send([b"INCR", b"b"])
    assert client.is_silent
    groups.deliver = deliver
    for member in (4, 5, 6):
        groups.relink(1, member)
    assert client.wait() == 1


# ---- CLUSTERSCAN


def test_each_slot_has_a_tag() -> None:
    assert [hash_slot(tag_of(slot)) for slot in range(SLOTS)] == list(range(SLOTS))


@pytest.mark.long
@pytest.mark.parametrize("where", ["1", "2", "2 SLOTS 2000 5000", "1 SLOTS 9000 12000", "2 PREFIX key1"])
@pytest.mark.parametrize("pages", [2, 15])
def test_clusterscan_finds_the_keys_of_all_shards_during_a_move(groups, where, pages) -> None:
    clients = {b"7001": groups.connect(), b"7004": groups.connect(at=4)}
    keys = {b"key%d" % number for number in range(60)}
    for client in clients.values():
        client.pipeline(*(f"SET {key.decode()} 1" for key in keys))
    cursor, found = b"0", set()
    while True:
        reply = client.ask(f"CLUSTERSCAN {cursor.decode()} COUNT 5")
        if isinstance(reply, Error):
            assert reply.text.startswith(f"MOVED {hash_slot(cursor)} ")
            client = clients[reply.text[-4:].encode()]
            continue
        cursor, pages = reply[0], pages - 1
        found.update(reply[1])
        if pages == 0:
            move(groups, where)
        if cursor == b"0":
            break
    assert found == keys
    assert pages < 0
