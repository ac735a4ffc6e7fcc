"""A subscriber's commands take effect whether or not it reads its output."""

import time

import pytest

from raftkv.commands.replies import OK, Push
from tests.support.redis_server import RespConnection, start_redis_server

NAME = b"x" * 1000
CHURN = [[b"SUBSCRIBE", NAME], [b"UNSUBSCRIBE", NAME]] * 25
ROUNDS = 12
"""This many `CHURN`s fill the buffers of a socket pair."""

LIMIT_BYTES = 1_000_000


@pytest.fixture(params=["one member", "follower", pytest.param("other shard", marks=pytest.mark.long)])
def clients(request, make_cluster):
    """A subscriber, and a publisher at member 1."""
    cluster = make_cluster(voters=3 if request.param == "follower" else 1)
    if request.param == "other shard":
        cluster.add_group(2, [2])
    return cluster.open_all().connect(at=max(cluster.replicas), resp3=True), cluster.connect()


def fill(subscriber):
    for _ in range(ROUNDS):
        subscriber.send(*CHURN)
    assert subscriber.connection.has_kept


def read_all(client):
    replies = []
    while not client.is_silent:
        replies.append(client.receive())
        client._cluster.event_loop._pass(0.0)
    return replies


def limit_output(client):
    assert client.call(b"CONFIG", b"SET", b"client-output-buffer-limit", b"pubsub %d 0 0" % LIMIT_BYTES) == OK


@pytest.mark.slow
@pytest.mark.parametrize("between", [[], [[b"PING"]], [[b"SET", b"k", b"1"]], [[b"MULTI"], [b"GET", b"k"], [b"EXEC"]]])
def test_unread_confirmations_delay_no_subscription(clients, between):
    subscriber, publisher = clients
    fill(subscriber)
    for command in (*between, [b"SUBSCRIBE", b"b"]):
        subscriber.send(command)
    assert publisher.ask("PUBLISH b x") == 1
    replies = read_all(subscriber)
    assert len(replies) == ROUNDS * len(CHURN) + len(between) + 2
    assert replies[-2:] == [Push([b"subscribe", b"b", 1]), Push([b"message", b"b", b"x"])]


def test_unread_messages_delay_no_command(clients):
    subscriber, publisher = clients
    subscriber.ask("SUBSCRIBE a")
    while not subscriber.connection.has_kept:
        publisher.call(b"PUBLISH", b"a", b"x" * 50_000)
    for line in ("SET k 1", "SUBSCRIBE b", "UNSUBSCRIBE a"):
        subscriber.send(line.encode().split())
    assert publisher.pipeline("GET k", "PUBLISH b x", "PUBLISH a x") == [b"1", 1, 0]


@pytest.mark.slow
@pytest.mark.parametrize("last", [[], [[b"PING", NAME]]])
def test_a_subscriber_between_two_subscriptions_is_closed_at_the_output_limit(clients, last):
    subscriber, _ = clients
    limit_output(subscriber)
    for _ in range(3 * ROUNDS):
        if not subscriber.connection.closed:
            assert subscriber.connection.unread_bytes <= LIMIT_BYTES
            subscriber.send(*CHURN, *last)
    assert subscriber.connection.closed


def test_a_former_subscriber_waits_at_the_output_limit_and_gets_all_replies(make_cluster):
    """Jedis returns the connections of subscribers to its pool."""
    cluster = make_cluster()
    client, value = cluster.connect(), b"v" * 100_000
    limit_output(client)
    client.pipeline("SUBSCRIBE a", "UNSUBSCRIBE a")
    assert client.call(b"SET", b"k", value) == OK
    for _ in range(30):
        client.send([b"GET", b"k"])
    assert LIMIT_BYTES < client.connection.unread_bytes < LIMIT_BYTES + 2 * len(value)
    expected = b"$100000\r\n%b\r\n" % value * 30
    assert client.receive_bytes(len(expected)) == expected


def test_input_is_received_behind_a_reply_that_is_sent_in_pieces(make_cluster):
    """Otherwise a client that is still sending, and the member, would wait for each other."""
    client = make_cluster().connect(resp3=True)
    assert client.ask("SETRANGE k 5000000 x") == 5_000_001
    fill(client)
    client.send([b"GET", b"k"], [b"CLIENT", b"TRACKING", b"OFF"], *CHURN * 3)
    assert client.connection.huge_reply is not None
    assert not client.connection._unread


@pytest.mark.long
@pytest.mark.redis
def test_the_output_is_that_of_redis(clients):
    commands = [*CHURN * ROUNDS, [b"SET", b"k", b"1"], [b"SUBSCRIBE", b"b"]]
    with start_redis_server() as port, RespConnection(port, protocol=3) as theirs, RespConnection(port) as other:
        theirs.send(*commands)
        due_s = time.monotonic() + 30
        while not other.call(b"PUBLISH", b"b", b"x"):
            assert time.monotonic() < due_s
        expected = [theirs.receive() for _ in range(len(commands) + 1)]
    subscriber, publisher = clients
    fill(subscriber)
    subscriber.send(*commands[-2:])
    assert publisher.ask("PUBLISH b x") == 1
    assert read_all(subscriber) == expected
