"""What a member keeps to itself or its shard in redirect mode. `test_request_policies.py` compares it with Redis."""

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.redis.rdb.functions import libraries_payload
from tests.support.cluster_nodes import LIBRARY, call, call_all, two_shards, words_of
from tests.support.replies import says

pytestmark = pytest.mark.long

KEYS = "EVAL \"return redis.call('KEYS', '*')\" 0"
RUN = "EVAL 'return redis.call(unpack(ARGV))'"
B_MOVED = Error("MOVED 3300 127.0.0.1:7001")


@pytest.fixture
def cluster(make_cluster):
    cluster = two_shards(make_cluster)
    assert call(cluster.connect(), "MSET b 1 a 1") == OK
    return cluster


@pytest.fixture
def nodes(cluster):
    """By member. They have sent a command, so their next one takes the fast path."""
    nodes = {member: cluster.connect(at=member) for member in cluster.replicas}
    for node in nodes.values():
        call(node, "PING")
    return nodes


def stored(cluster):
    cluster.advance(100)
    return [cluster.keys_at(member, 0) for member in (2, 4)]


# ---- flushes


@pytest.mark.parametrize("lines", [["FLUSHALL"], ["FLUSHDB"], ["MULTI", "FLUSHALL", "EXEC"], [f"{RUN} 0 FLUSHDB"]])
def test_a_flush_empties_only_the_shard_of_a_master(cluster, nodes, lines):
    assert any(says(reply, "READONLY") for reply in call_all(nodes[4], *lines))
    assert stored(cluster) == [[b"b"], [b"a"]]
    call_all(nodes[3], *lines)
    assert stored(cluster) == [[b"b"], []]
    assert not cluster.replayed(4).machine.keyspace.databases[0].values


def test_a_master_without_slots_flushes_no_other_shard(cluster, nodes):
    assert call(nodes[1], "RAFT.GROUP MOVE 0 2") == OK
    assert call_all(nodes[1], "DBSIZE", "FLUSHDB", "FLUSHALL") == [0, OK, OK]
    assert call_all(nodes[1], "MULTI", "FLUSHDB", "EXEC")[-1] == [OK]
    assert stored(cluster) == [[], [b"a", b"b"]]


def test_a_cross_shard_transaction_cannot_flush(cluster, nodes):
    assert says(call_all(nodes[3], "MULTI", "MSET d 1 c 1", "FLUSHDB", "EXEC")[-1], "EXECABORT")
    assert stored(cluster) == [[b"b"], [b"a"]]
    assert call_all(nodes[3], "MULTI", "MSET d 1 c 1", "EVAL 'return 1' 0", "EXEC")[-1] == [OK, 1]


@pytest.mark.parametrize("first", ["CLIENT SETNAME raftkv", "SELECT 1"])
def test_clients_that_know_no_slots_flush_the_cluster(cluster, nodes, first):
    assert call_all(nodes[4], first, "FLUSHALL") == [OK, OK]
    assert stored(cluster) == [[], []]


# ---- functions


@pytest.mark.parametrize("padding", [0, 2000])
def test_all_masters_change_a_library_at_the_same_time(cluster, nodes, padding):
    text = LIBRARY.encode() + b" " * padding
    changes = (b"LOAD", text, b"shop"), (b"DELETE", b"shop", OK), (b"RESTORE", libraries_payload([text]), OK)
    for action, argument, reply in changes:
        for master in (3, 1):
            nodes[master].post([b"FUNCTION", action, argument])
        cluster.run()
        assert [nodes[1].wait(), nodes[3].wait()] == [reply, reply]
        assert says(call(nodes[3], "FUNCTION", action, argument), "ERR Library")


def test_a_library_is_cluster_wide(nodes):
    assert call(nodes[1], "FUNCTION LOAD", LIBRARY.encode()) == b"shop"
    assert call(nodes[3], "FCALL bump 1 a") == 2
    assert says(call(nodes[3], "FUNCTION LOAD", LIBRARY.encode() + b" -- another text"), "already exists")


# ---- pub/sub


def test_keyspace_events_stay_in_their_shard(cluster, nodes):
    client = cluster.connect(at=3)
    assert call(client, "CONFIG SET notify-keyspace-events EA") == OK
    for node in nodes.values():
        call(node, "PSUBSCRIBE *")
    call_all(client, "DEL a", f"{RUN} 0 PUBLISH news script")
    cluster.advance(200)
    call_all(client, "SELECT 1", "SET elsewhere 1")
    for member, node in nodes.items():
        expected = {b"script", b"elsewhere"} | ({b"a"} if member > 2 else set())
        assert {node.wait()[-1] for _ in expected} == expected
        assert node.is_silent


def test_each_node_counts_its_own_subscribers(cluster, nodes):
    call_all(cluster.connect(at=2), "SUBSCRIBE b", "SSUBSCRIBE b", "PSUBSCRIBE x*")
    cluster.advance(200)
    lines = [f"PUBSUB {rest}" for rest in ("NUMSUB b", "SHARDNUMSUB b", "CHANNELS", "SHARDCHANNELS", "NUMPAT")]
    one, none = [[b"b", 1], [b"b", 1], [b"b"], [b"b"], 1], [[b"b", 0], [b"b", 0], [], [], 0]
    assert [call_all(node, *lines) for node in nodes.values()] == [none, one, none, none]
    assert call_all(nodes[3], "CLIENT SETNAME raftkv", *lines)[1:] == one


# ---- followers


def test_a_follower_redirects_only_the_commands_with_keys(make_cluster):
    cluster = make_cluster(voters=2, at=2, client_routing="redirect")
    first, second = cluster.connect(), cluster.connect()
    for client in (first, second):
        assert call_all(client, "SET b 1", "SCRIPT FLUSH", "SET b 1", "DBSIZE") == [B_MOVED, OK, B_MOVED, 0]
    first.post([b"DBSIZE"])
    second.send([b"GET", b"b"])
    assert [first.wait(), second.wait()] == [0, B_MOVED]


def test_a_follower_serves_scripts_that_only_read(nodes):
    lines = f"{RUN} 1 b INCR b", f"{RUN} 1 b GET b"
    assert call_all(nodes[2], *lines, "READONLY", *lines) == [B_MOVED, B_MOVED, OK, B_MOVED, b"1"]
    assert call_all(nodes[1], "READONLY", *lines) == [OK, 2, b"2"]


# ---- scripts without keys


def test_a_script_without_keys_covers_the_shard(nodes):
    assert [call(node, KEYS) for node in nodes.values()] == [[b"b"], [b"b"], [b"a"], [b"a"]]
    assert call(nodes[3], f"{RUN} 0 INCR a") == 2
    assert says(call(nodes[3], f"{RUN} 0 INCR b"), "non local key")


def test_marked_commands_keep_permissions_and_tracking(cluster, nodes):
    assert call(nodes[1], "ACL SETUSER app on nopass ~d +@all") == OK
    for node in (cluster.connect(at=member, resp3=True) for member in (4, 3)):
        assert call_all(node, "AUTH app any", "CLIENT TRACKING on NOLOOP", KEYS, "DBSIZE") == [OK, OK, [b"a"], 1]
        assert isinstance(call(node, f"{RUN} 0 GET a"), Error)
    node.send([b"FLUSHALL"])
    assert stored(cluster) == [[b"b"], []]


@pytest.mark.parametrize("other", ["MSET b 10 a 10", "RAFT.GROUP MOVE 0 1", "RAFT.GROUP MOVE 0 1 SLOTS 15000 16000"])
def test_no_write_of_such_a_script_is_lost(cluster, nodes, other):
    """A script arrives in each step of a cross-shard transaction, or of a move."""
    clients = [cluster.connect(at=3) for _ in range(30)]
    nodes[1].post(words_of(other))
    for client in clients:
        client.post(words_of(f"{RUN} 0 INCR {{a}}count"))
        cluster.step()
    cluster.run()
    counts = [reply for client in clients if not isinstance(reply := client.wait(), Error)]
    assert nodes[1].wait() == OK
    assert call_all(nodes[1], "CLIENT SETNAME raftkv", "GET {a}count")[1] == b"%d" % len(counts)


def test_such_a_script_waits_for_locks(cluster, nodes):
    nodes[1].post(words_of("RENAME b a"))
    while not cluster.replicas[3].machine.keyspace.write_locks:
        cluster.step()
    cluster.cut_off = {1}
    nodes[3].send(words_of(f"{RUN} 0 INCR a"))
    assert nodes[3].is_silent


# ---- prefixes and CLUSTER


def test_only_the_keys_of_a_spread_prefix_follow_the_slot_map(make_cluster):
    cluster = two_shards(make_cluster, "cache:")
    first, second = cluster.connect(at=1), cluster.connect(at=3)
    assert says(call(first, "SET cache:{a} 1"), "MOVED 15495 127.0.0.1:7003")
    assert call_all(second, "SET cache:{a} 1", "SET a 1", f"{RUN} 1 a SET undeclared 1") == [OK] * 3
    assert [sorted(call(node, KEYS)) for node in (first, second)] == [[b"a", b"undeclared"], [b"cache:{a}"]]


def test_the_master_of_slot_0_covers_a_shard_that_has_only_a_prefix(cluster, nodes):
    assert call_all(nodes[1], "RAFT.GROUP MOVE 0 1", "RAFT.GROUP MOVE 0 2 PREFIX a") == [OK, OK]
    assert stored(cluster) == [[b"b"], [b"a"]]
    assert len(call(nodes[1], "CLUSTER SLOTS")) == 1
    assert call(nodes[1], "CONFIG SET notify-keyspace-events EA") == OK
    call(nodes[2], "SUBSCRIBE __keyevent@0__:set")
    assert call_all(nodes[1], "SET a 2", "DBSIZE", "SCAN 0 MATCH a", "FLUSHALL") == [OK, 2, [b"0", [b"a"]], OK]
    assert nodes[2].wait()[-1] == b"a"
    assert stored(cluster) == [[], []]


def test_links_and_failure_reports(nodes):
    names = [call(node, "CLUSTER MYID") for node in nodes.values()]
    links = [(link[1], link[3]) for link in call(nodes[1], "CLUSTER LINKS")]
    assert links == [(direction, name) for name in names[1:] for direction in (b"to", b"from")]
    assert call(nodes[1], "CLUSTER COUNT-FAILURE-REPORTS", names[3]) == 0
