"""SUBSCRIBE and UNSUBSCRIBE are confirmed when the other members have the new counts."""

import socket
from random import Random

import pytest

from raftkv.commands.replies import OK, Push, Simple
from raftkv.frontend.parts.pubsub import broadcast
from raftkv.frontend.parts.pubsub.confirmations import FOLLOWER_WAIT_MS_MAX, LEADER_WAIT_MS_MAX
from raftkv.wire.peer import FOR_CONFIRMATIONS, FOR_SUBSCRIBERS, CountsQuery, CountsReply
from tests.support.cluster_nodes import call, words_of
from tests.support.replies import says
from tests.support.two_groups import groups as groups

COUNT = "EVAL \"return redis.call('PUBLISH', 'c', 'm')\" 0"


class SlowLinks:
    """The Pub/Sub messages of one member wait until `flow` is called."""

    def __init__(self, cluster, member):
        self.kept, self._cluster, self._member, self._deliver = [], cluster, member, cluster.deliver
        cluster.deliver = self._keep

    def _keep(self, sender, sends):
        is_slow = sender == self._member
        kept = [each for each in sends if is_slow and type(each[1]) in FOR_SUBSCRIBERS | FOR_CONFIRMATIONS]
        self.kept += kept
        self._deliver(sender, [each for each in sends if each not in kept])

    def flow(self):
        kept, self.kept = self.kept, []
        self._deliver(self._member, kept)
        self._cluster.run()


@pytest.fixture
def three(make_cluster):
    cluster = make_cluster(voters=3)
    cluster.open(2)
    cluster.open(3)
    return cluster


def send(client, *lines):
    client.send(*map(words_of, lines))


def received(client):
    found = []
    while not client.is_silent:
        found.append(client.receive())
    return found


@pytest.mark.parametrize(
    ("subscribe", "publish"),
    [("SUBSCRIBE c", "PUBLISH c m"), ("PSUBSCRIBE ?", COUNT), ("SSUBSCRIBE c", "SPUBLISH c m")],
)
def test_the_confirmation_waits_for_the_counts(three, subscribe, publish):
    client, publisher, links = three.connect(at=3), three.connect(at=2), SlowLinks(three, 3)
    for line, count in ((subscribe, 1), (subscribe.replace("SUBSCRIBE", "UNSUBSCRIBE"), 0)):
        send(client, line)
        three.advance(LEADER_WAIT_MS_MAX - 100)
        assert client.is_silent
        links.flow()
        assert client.receive() == [*words_of(line.lower()), count]
        assert call(publisher, publish) == count
        three.advance(100)
        assert len(received(client)) == count


@pytest.mark.long
def test_it_waits_for_the_members_of_other_shards(make_cluster):
    cluster = make_cluster()
    cluster.add_group(2, [2])
    client, publisher, links = cluster.connect(at=2), cluster.connect(), SlowLinks(cluster, 2)
    send(client, "SUBSCRIBE c")
    cluster.advance(LEADER_WAIT_MS_MAX - 100)
    assert client.is_silent
    links.flow()
    assert client.receive() == [b"subscribe", b"c", 1]
    assert call(publisher, COUNT) == 1


@pytest.mark.long
@pytest.mark.parametrize("lines", [["SUBSCRIBE c"], ["MULTI", "SUBSCRIBE c", "EXEC"]])
@pytest.mark.parametrize(("at", "slow"), [(1, 3), (2, 3), (2, 6), (4, 3), (5, 6)])
def test_a_follower_that_stalls_again_and_again_holds_up_nobody(groups, lines, at, slow):
    client, publisher = groups.open_all().connect(at=at, resp3=True), groups.connect(at=slow)
    links = SlowLinks(groups, slow)
    for _ in range(3):
        send(client, *lines, "GET k")
        groups.advance(FOLLOWER_WAIT_MS_MAX + 10)
        assert received(client)[len(lines) :] == [None]
        call(publisher, "PUBLISH c m")
        groups.advance(540)
        links.flow()
        assert received(client) == [Push([b"message", b"c", b"m"])]


def test_a_stalled_follower_gets_no_longer_wait_but_the_leader_does(three):
    for slow, wait_ms in ((3, FOLLOWER_WAIT_MS_MAX), (1, LEADER_WAIT_MS_MAX)):
        client = three.connect(at=2)
        SlowLinks(three, slow)
        send(client, "SUBSCRIBE a")
        three.advance(wait_ms - 10)
        assert client.is_silent
        assert client.wait(20) == [b"subscribe", b"a", 1]


def test_a_pipeline_takes_one_round_trip_and_keeps_its_order(three):
    client, links = three.connect(at=3, resp3=True), SlowLinks(three, 3)
    send(client, "PING", *(f"SUBSCRIBE {number}" for number in range(200)), "SUBSCRIBE", "SUBSCRIBE c", "SET a 1")
    assert received(client) == [Simple("PONG")]
    assert call(three.connect(at=3), "PUBLISH 7 early") == 1
    assert call(three.connect(), "GET a") is None
    assert sum(isinstance(message, CountsQuery) for _, message in links.kept) == 2
    links.flow()
    *confirmed, refused, last, message, written = received(client)
    assert confirmed == [Push([b"subscribe", b"%d" % number, number + 1]) for number in range(200)]
    assert says(refused, "wrong number")
    assert (last, message, written) == (Push([b"subscribe", b"c", 201]), Push([b"message", b"7", b"early"]), OK)


@pytest.mark.parametrize("is_resp3", [False, True])
@pytest.mark.parametrize(
    "earlier", [["SUBSCRIBE b"], ["UNSUBSCRIBE"], ["UNSUBSCRIBE", "PING"], ["PSUBSCRIBE b", "SUBSCRIBE"]]
)
def test_a_subscription_does_not_wait_for_earlier_confirmations(three, make_cluster, earlier, is_resp3):
    """Celery subscribes to each result, and sends the task without waiting. A single member has the same output."""
    outputs = []
    for cluster in (make_cluster(), three):
        client, publisher = cluster.connect(resp3=is_resp3), cluster.connect()
        client.ask("SUBSCRIBE a")
        links = SlowLinks(cluster, 3)
        for line in (*earlier, "SUBSCRIBE c"):
            send(client, line)
            call(publisher, "PUBLISH a between")
        assert call(publisher, "PUBLISH c result") == 1
        assert client.is_silent == (cluster is three)
        links.flow()
        outputs.append(received(client))
    assert outputs[0] == outputs[1]


@pytest.mark.parametrize("seed", range(20))
def test_random_subscriptions_have_the_output_of_a_single_member(three, make_cluster, seed):
    lines = ["SUBSCRIBE a", "SUBSCRIBE b a", "PSUBSCRIBE ?", "UNSUBSCRIBE", "UNSUBSCRIBE a", "PUNSUBSCRIBE", "PING"]
    outputs = []
    for cluster in (make_cluster(), three):
        random = Random(seed)
        client, publisher = cluster.connect(resp3=seed % 2 == 1), cluster.connect()
        links, counts = SlowLinks(cluster, 3), []
        for number in range(60):
            send(client, *random.choices(lines, k=random.randint(1, 3)))
            counts.append(call(publisher, f"PUBLISH {random.choice('ab')} {number}"))
            cluster.advance(random.choice([0] * 20 + [10, LEADER_WAIT_MS_MAX]))
            if random.random() < 0.2:
                links.flow()
        links.flow()
        cluster.advance(10)
        outputs.append((counts, received(client)))
    assert outputs[0] == outputs[1]


def test_each_confirmation_waits_for_its_own_counts_only(three):
    client, links = three.connect(), SlowLinks(three, 3)
    for line in ("SUBSCRIBE a", "SUBSCRIBE b"):
        send(client, line)
    first, second = (each for each in links.kept if isinstance(each[1], CountsReply))
    for reply, confirmation in ((first, [b"subscribe", b"a", 1]), (second, [b"subscribe", b"b", 2])):
        links.kept = [reply]
        links.flow()
        assert received(client) == [confirmation]


@pytest.mark.parametrize("lines", [["SET k 1"], ["GET k"], ["MULTI", "SET k 1", "EXEC"], ["RESET"], ["NONSENSE"]])
def test_other_commands_wait_for_all_confirmations(three, lines):
    client, other = three.connect(), three.connect()
    client.ask("SUBSCRIBE a")
    links = SlowLinks(three, 3)
    for line in ("UNSUBSCRIBE a", "UNSUBSCRIBE b", *lines):
        send(client, line)
    assert client.is_silent
    assert call(other, "GET k") is None
    links.flow()
    first, second, *replies = received(client)
    assert (first, second) == ([b"unsubscribe", b"a", 0], [b"unsubscribe", b"b", 0])
    assert len(replies) == len(lines)


def test_a_client_that_has_closed_its_sending_side_gets_its_confirmations(three):
    client, links = three.connect(at=3), SlowLinks(three, 3)
    send(client, "SUBSCRIBE a")
    client._socket.shutdown(socket.SHUT_WR)
    three.advance(100)
    links.flow()
    assert client.receive() == [b"subscribe", b"a", 1]
    assert client.is_closed


def test_only_the_output_limit_bounds_held_confirmations(three):
    client, publisher = three.connect(), three.connect()
    assert call(publisher, "CONFIG SET client-output-buffer-limit 'pubsub 2000000 0 0'") == OK
    SlowLinks(three, 3)
    churn = [[name, b"x" * 1000] for name in (b"SUBSCRIBE", b"UNSUBSCRIBE")] * 50
    for _ in range(15):
        client.send(*churn)
    send(client, "SUBSCRIBE c")
    assert call(publisher, "PUBLISH c m") == 1
    while not client.connection.closed:
        assert client.connection.unread_bytes <= 2_000_000
        client.send(*churn)
    assert not three.frontend.confirmations._unconfirmed


def test_a_pause_keeps_the_confirmations(three):
    client, other, links = three.connect(), three.connect(), SlowLinks(three, 3)
    send(client, "SUBSCRIBE a")
    assert call(other, "CLIENT PAUSE 200") == OK
    send(client, "SUBSCRIBE b")
    links.flow()
    assert received(client) == [[b"subscribe", b"a", 1]]
    three.advance(300)
    links.flow()
    assert received(client) == [[b"subscribe", b"b", 2]]


@pytest.mark.parametrize("lines", [["SUBSCRIBE b", "SUBSCRIBE a"], ["MULTI", "SET k 1", "SUBSCRIBE a", "EXEC"]])
def test_the_next_incarnation_confirms(three, make_cluster, lines):
    client, new = three.connect(resp3=True), make_cluster()
    SlowLinks(three, 3)
    for line in (*lines, "ECHO last"):
        send(client, line)
    for connection in three.client_port.release_clients():
        new.client_port.adopt(connection)
    new.advance(20)
    assert new.connect().ask("PUBLISH a hello") == 1
    *replies, last, message = received(client)
    assert (len(replies), last, message) == (len(lines), b"last", Push([b"message", b"a", b"hello"]))


@pytest.mark.parametrize("more", [[], ["SET a 1"]])
def test_a_transaction_waits_too(three, more):
    client, links = three.connect(at=3), SlowLinks(three, 3)
    send(client, "MULTI", *more, "SUBSCRIBE c")
    received(client)
    send(client, "EXEC")
    three.advance(100)
    assert client.is_silent
    links.flow()
    assert client.receive()[-1] == [b"subscribe", b"c", 1]


def test_the_query_follows_counts_that_take_several_frames(three, monkeypatch):
    monkeypatch.setattr(broadcast, "FRAME_BYTES", 100)
    client, links = three.connect(at=3), SlowLinks(three, 3)
    send(client, "SUBSCRIBE " + " ".join(map(str, range(20))))
    kinds = [type(message) for peer, message in links.kept if peer == 1]
    assert kinds.index(CountsQuery) == len(kinds) - 1 > 5


def test_a_late_member_is_waited_for_once(three):
    client, links = three.connect(), SlowLinks(three, 3)
    send(client, "SUBSCRIBE a")
    three.advance(LEADER_WAIT_MS_MAX)
    assert client.receive() == [b"subscribe", b"a", 1]
    assert client.ask("SUBSCRIBE b") == [b"subscribe", b"b", 2]
    links.flow()
    send(client, "SUBSCRIBE c")
    assert client.is_silent


def test_a_broken_link_ends_the_wait(three):
    client = three.connect()
    SlowLinks(three, 3)
    send(client, "SUBSCRIBE a")
    three.frontend.confirmations.on_link_down(3)
    assert client.wait(FOLLOWER_WAIT_MS_MAX - 20) == [b"subscribe", b"a", 1]


def test_confirmations_keep_their_order_when_the_last_link_breaks(three):
    client = three.connect()
    SlowLinks(three, 3)
    send(client, "SUBSCRIBE a")
    for peer in (2, 3):
        three.frontend.confirmations.on_link_down(peer)
    send(client, "SUBSCRIBE b")
    three.advance(50)
    assert received(client) == [[b"subscribe", b"a", 1], [b"subscribe", b"b", 2]]


def test_held_messages_count_against_the_output_limit(three):
    client, publisher = three.connect(), three.connect()
    assert call(publisher, "CONFIG SET client-output-buffer-limit 'pubsub 200000 0 0'") == OK
    SlowLinks(three, 3)
    send(client, "SUBSCRIBE a")
    for _ in range(5):
        publisher.call(b"PUBLISH", b"a", b"x" * 50_000)
    assert client.connection.closed
    assert not three.frontend.confirmations._unconfirmed
