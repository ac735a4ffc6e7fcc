"""After a WATCH that Redis would have accepted and raftkv has refused, the next EXEC executes nothing."""

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK, Error
from raftkv.frontend.handlers.transactions import TOO_MANY_WATCHED
from tests.support.redis_server import RespConnection, start_redis_server

MANY = [b"WATCH", *(b"k%d" % number for number in range(17_000))]
TRANSACTION = [b"MULTI"], [b"SET", b"k0", b"mine"], [b"EXEC"]


def watch(cluster, client, argv):
    """Send the command in parts, because it may not fit into a socket."""
    data = b"*%d\r\n" % len(argv) + b"".join(b"$%d\r\n%b\r\n" % (len(each), each) for each in argv)
    for start in range(0, len(data), 50_000):
        client._socket.sendall(data[start : start + 50_000])
        cluster.run()
    return client.wait()


def commit(client):
    client.send(*TRANSACTION)
    return [client.wait() for _ in TRANSACTION][-1]


@pytest.mark.slow
@pytest.mark.redis
def test_too_many_keys_guard_a_transaction_as_in_redis(make_cluster):
    with start_redis_server() as port, RespConnection(port) as watcher, RespConnection(port) as other:
        assert watcher.call(*MANY) == other.call(b"SET", b"k0", b"other") == OK
        expected = watcher.pipeline(list(TRANSACTION))[-1], other.call(b"GET", b"k0")
    cluster = make_cluster()
    watcher, other = cluster.connect(), cluster.connect()
    assert watch(cluster, watcher, MANY) == TOO_MANY_WATCHED
    other.ask("SET k0 other")
    assert (commit(watcher), other.ask("GET k0")) == expected == (NULL_ARRAY, b"other")


@pytest.mark.parametrize("argv", [[b"watch", b"x" * 300_000], MANY], ids=["long key", "many keys"])
def test_a_watch_that_fits_into_no_frame(make_cluster, argv):
    cluster = make_cluster(peer_frame_bytes_max="200000", raft_append_bytes_max="65536")
    client = cluster.connect()
    assert watch(cluster, client, argv).text.startswith("ERR the command is too large")
    assert [commit(client), commit(client)] == [NULL_ARRAY, [OK]]
    assert watch(cluster, client, [b"MGET", *argv[1:]]).text.startswith("ERR the command is too large")
    assert commit(client) == [OK]


@pytest.mark.parametrize(
    ("lines", "reply"),
    [
        ([], NULL_ARRAY),
        (["WATCH k0"], NULL_ARRAY),
        (["UNWATCH"], [OK]),
        (["MULTI", "DISCARD"], [OK]),
        (["RESET"], [OK]),
    ],
)
def test_what_ends_a_watch_also_ends_a_refused_one(make_cluster, monkeypatch, lines, reply):
    monkeypatch.setattr("raftkv.frontend.handlers.transactions.WATCHED_KEYS_MAX", 2)
    client = make_cluster().connect()
    assert client.ask("WATCH k0 k1 k2") == TOO_MANY_WATCHED
    assert not any(isinstance(client.ask(line), Error) for line in lines)
    assert [commit(client), commit(client)] == [reply, [OK]]


@pytest.mark.parametrize(("repeated", "reply"), [("k0", NULL_ARRAY), ("k0 k1", [OK])])
def test_a_watch_without_a_leader_must_be_repeated(make_cluster, repeated, reply):
    cluster = make_cluster(voters=3, at=2, raft_request_timeout_ms="200", raft_no_leader_wait_ms="200")
    client = cluster.connect()
    cluster.cut_off_only({2})
    assert isinstance(client.ask("WATCH k0 k1"), Error)
    cluster.cut_off_only(set())
    cluster.advance(500)
    assert client.ask(f"WATCH {repeated}") == OK
    assert commit(client) == reply


def test_a_watch_that_redis_refuses_too_leaves_no_mark(make_cluster):
    cluster = make_cluster(voters=3, at=2, client_routing="redirect")
    client = cluster.connect()
    assert client.ask("WATCH").text.startswith("ERR wrong number")
    assert client.ask("WATCH k0").text.startswith("MOVED")
    cluster.replicas[1].node.transfer_leadership(2)
    cluster.advance(500)
    assert commit(client) == [OK]
