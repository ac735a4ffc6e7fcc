"""Publish/subscribe: which messages subscribers get at every member, and the replies of PUBLISH and PUBSUB."""

from collections.abc import Callable
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error, Push, Simple
from raftkv.frontend import transaction
from raftkv.frontend.handlers import subscribe
from raftkv.frontend.parts.pubsub import broadcast, publishing, send_queue
from raftkv.frontend.parts.pubsub.publishing import JOINING_MS
from raftkv.frontend.parts.pubsub.subscriptions import NAME_TOO_LONG
from raftkv.replica.events import Published
from raftkv.wire.peer import Publications, PublicationsDelivered, SubscriberCounts
from raftkv.wire.resp_encode import encode_pushes
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection, start_redis_server


@pytest.fixture
def three(make_cluster: Callable[..., Cluster]) -> Cluster:
    """Three members with clients. The first one leads."""
    cluster = make_cluster(voters=3)
    cluster.open(2)
    cluster.open(3)
    return cluster


def everything(client: Client) -> list[Any]:
    """Return all that the client has received."""
    client._cluster.run()
    found = []
    while not client.is_silent:
        found.append(client.receive())
    return found


def message(channel: bytes, text: bytes) -> list[bytes]:
    return [b"message", channel, text]


@pytest.mark.parametrize("at", [1, 2])
def test_subscribers_of_all_members_get_the_message(three: Cluster, at: int) -> None:
    subscribers = [three.connect(at=member) for member in (1, 2, 3)]
    for client in subscribers:
        assert client.ask("SUBSCRIBE news") == [b"subscribe", b"news", 1]
    publisher = three.connect(at=at)
    assert publisher.ask("PUBLISH news hello") == 3
    assert [everything(client) for client in subscribers] == [[message(b"news", b"hello")]] * 3
    assert publisher.ask("PUBLISH other hello") == 0


def test_patterns_and_shard_channels_reach_other_members(three: Cluster) -> None:
    client, publisher = three.connect(at=2, resp3=True), three.connect(at=3)
    assert client.ask("PSUBSCRIBE n*") == Push([b"psubscribe", b"n*", 1])
    assert client.ask("SUBSCRIBE news") == Push([b"subscribe", b"news", 2])
    assert client.ask("SSUBSCRIBE news") == Push([b"ssubscribe", b"news", 1])
    assert publisher.ask("PUBLISH news 1") == 2
    assert publisher.ask("SPUBLISH news 2") == 1
    assert everything(client) == [
        Push([b"message", b"news", b"1"]),
        Push([b"pmessage", b"n*", b"news", b"1"]),
        Push([b"smessage", b"news", b"2"]),
    ]


def test_pubsub_counts_the_subscribers_of_all_members(three: Cluster) -> None:
    clients = [three.connect(at=member) for member in (1, 2, 3)]
    for client in clients:
        client.send(b"SUBSCRIBE all".split(), b"PSUBSCRIBE a* b*".split(), b"SSUBSCRIBE s1".split())
    clients[1].send(b"SUBSCRIBE two".split())
    for at in (1, 2, 3):
        asking = three.connect(at=at)
        assert sorted(asking.ask("PUBSUB CHANNELS")) == [b"all", b"two"]
        assert asking.ask("PUBSUB CHANNELS t*") == [b"two"]
        assert asking.ask("PUBSUB NUMSUB all two none") == [b"all", 3, b"two", 1, b"none", 0]
        assert asking.ask("PUBSUB NUMPAT") == 2
        assert asking.ask("PUBSUB SHARDCHANNELS") == [b"s1"]
        assert asking.ask("PUBSUB SHARDNUMSUB s1") == [b"s1", 3]
    for client in clients:
        client.connection.close("gone")
    three.run()
    assert three.connect(at=2).ask("PUBSUB CHANNELS") == []
    assert not any(port._frontend.publishing.audiences.of[kind] for port in three.ports.values() for kind in range(3))


def test_a_new_link_reports_all_subscriptions(three: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """The report takes several messages. It replaces the subscriptions that the earlier link has reported."""
    monkeypatch.setattr(broadcast, "FRAME_BYTES", 1000)
    client, asking = three.connect(at=2), three.connect(at=1)
    names = [b"%d" % number for number in range(100)]
    client.send([b"SUBSCRIBE", *names])
    assert asking.call(b"PUBSUB", b"NUMSUB", *names)[1::2] == [1] * 100
    three.link(1, 2)
    three.run()
    assert asking.call(b"PUBSUB", b"NUMSUB", *names)[1::2] == [1] * 100
    client.send([b"UNSUBSCRIBE", *names[1:]])
    assert asking.ask("PUBSUB CHANNELS") == [b"0"]


def test_a_member_that_has_just_started_publishes_when_it_is_connected_to_the_others(
    make_cluster: Callable[..., Cluster],
) -> None:
    """Clients whose member has died send all that they have kept as soon as it is back."""
    cluster = make_cluster(voters=3)
    cluster.open(2)
    subscriber, publisher = cluster.connect(at=2), cluster.connect()
    subscriber.ask("SUBSCRIBE news")
    cluster.cut_off = {2}
    for text in (b"1", b"2"):
        publisher.send([b"PUBLISH", b"news", text])
    cluster.advance(100)
    assert publisher.is_silent
    cluster.cut_off = set()
    cluster.advance(10)
    assert everything(publisher) == [1, 1]
    assert everything(subscriber) == [message(b"news", b"1"), message(b"news", b"2")]


def test_publishers_do_not_wait_long_for_a_member_that_is_down(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3)
    cluster.cut_off = {2}
    publisher = cluster.connect()
    publisher.send([b"PUBLISH", b"news", b"x"])
    assert publisher.is_silent
    cluster.advance(JOINING_MS)
    assert publisher.receive() == 0
    assert publisher.ask("PUBLISH news x") == 0


@pytest.mark.parametrize("down", [2, pytest.param(4, marks=pytest.mark.long)], ids=["own shard", "other shard"])
def test_the_first_message_does_not_wait_for_a_member_that_fails_later(make_cluster, down: int) -> None:
    cluster = make_cluster(voters=3)
    if down == 4:
        cluster.add_group(2, [4])
    cluster.advance(JOINING_MS + 500, step_ms=100)
    cluster.kill(down)
    publisher = cluster.connect()
    publisher.send([b"PUBLISH", b"news", b"x"])
    assert publisher.receive() == 0


def test_a_message_reaches_a_subscriber_that_the_publisher_does_not_know(
    three: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The member sends such a message with the next tick."""
    client, publisher = three.connect(at=2), three.connect(at=1)
    monkeypatch.setattr(three.frontend.publishing.broadcast, "_on_counts", lambda *_: None)
    assert client.ask("SUBSCRIBE news") == [b"subscribe", b"news", 1]
    assert publisher.ask("PUBLISH news hello") == 0
    three.advance(10)
    assert everything(client) == [message(b"news", b"hello")]


def test_a_message_arrives_after_earlier_writes(three: Cluster) -> None:
    """This also holds within one pipeline. A subscriber that hears "k has changed" must find the new value."""
    subscriber, publisher = three.connect(at=3), three.connect(at=2)
    subscriber.ask("SUBSCRIBE news")
    before = three.replicas[2].applied
    publisher.post(b"SET k v".split(), b"PUBLISH news k".split())
    while subscriber.is_silent:
        three.step()
    assert three.replicas[2].applied > before
    assert three.connect(at=3).ask("GET k") == b"v"


def test_publish_in_a_transaction_has_its_place_among_the_replies(three: Cluster) -> None:
    subscriber, client = three.connect(at=2), three.connect(at=1)
    subscriber.ask("SUBSCRIBE news")
    lines = ["MULTI", "PUBLISH news 1", "SET a 1", *["PUBLISH news 2"] * 50, "INCR a", "PUBLISH none 3", "EXEC"]
    assert client.pipeline(*lines)[-1] == [1, OK, *[1] * 50, 2, 0]
    assert everything(subscriber) == [message(b"news", b"1"), *[message(b"news", b"2")] * 50]


def test_scripts_publish_at_every_member(three: Cluster) -> None:
    subscribers = [three.connect(at=member) for member in (1, 2, 3)]
    for client in subscribers:
        client.ask("SUBSCRIBE lock")
    script = b"redis.call('SET', KEYS[1], 1) return redis.call('PUBLISH', 'lock', 'free')"
    assert three.connect(at=2).call(b"EVAL", script, b"1", b"a") == 3
    three.advance(100)  # the other members learn that the entry is committed
    assert [everything(client) for client in subscribers] == [[message(b"lock", b"free")]] * 3


def test_a_subscriber_that_publishes_gets_its_message_after_the_reply(cluster: Cluster) -> None:
    client = cluster.connect(resp3=True)
    client.ask("SUBSCRIBE a")
    client.send([b"PING"], b"PUBLISH a x".split(), [b"PING"])
    assert everything(client) == [Simple("PONG"), 1, Push([b"message", b"a", b"x"]), Simple("PONG")]


@pytest.mark.slow
def test_many_copies_are_sent_in_several_passes(three: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Other clients are served in between, messages keep their order, and the publisher waits while too many copies are
    left."""
    monkeypatch.setattr(publishing, "COPIES_PER_PASS", 10)
    monkeypatch.setattr(publishing, "QUEUE_MAX", 20)
    subscribers = [three.connect(at=member) for member in (1, 2, 3) for _ in range(4)]
    for client in subscribers:
        client.ask("SUBSCRIBE a")
    publisher = three.connect(at=1)
    publisher.post(*([b"PUBLISH", b"a", b"%d" % number] for number in range(100)))
    three.step()
    assert publisher.connection.busy
    three.advance(1000)
    assert everything(publisher) == [12] * 100
    expected = [message(b"a", b"%d" % number) for number in range(100)]
    assert [everything(client) for client in subscribers] == [expected] * 12


def test_the_copies_of_one_message_are_sent_in_several_passes(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Once, a single PUBLISH sent a copy for each pattern of each client at once. With ten thousand patterns and some
    hundred clients, this took seconds."""
    monkeypatch.setattr(publishing, "COPIES_PER_PASS", 10)
    subscribers, publisher = [cluster.connect() for _ in range(4)], cluster.connect()
    for client in subscribers:
        client.send([b"PSUBSCRIBE", *(b"a*%d*" % number for number in range(10))])
        everything(client)
    publisher.post([b"PUBLISH", b"a0123456789", b"x"], [b"PUBLISH", b"a0", b"y"])
    cluster.step()
    assert cluster.frontend.publishing._queue
    assert everything(publisher) == [40, 4]
    expected = [[b"pmessage", b"a*%d*" % number, b"a0123456789", b"x"] for number in range(10)]
    expected.append([b"pmessage", b"a*0*", b"a0", b"y"])
    assert [everything(client) for client in subscribers] == [expected] * 4


def test_publishers_wait_for_a_slow_member_and_no_message_is_lost(
    three: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(broadcast, "WINDOW_BYTES", 1000)
    monkeypatch.setattr(send_queue, "WINDOW_BYTES", 1000)
    monkeypatch.setattr(publishing, "COPIES_PER_PASS", 2)
    subscriber, publisher = three.connect(at=2), three.connect(at=1)
    subscriber.ask("SUBSCRIBE a")
    publisher.post(*([b"PUBLISH", b"a", b"%d" % number] for number in range(200)))
    three.advance(3000)
    assert everything(publisher) == [1] * 200
    assert everything(subscriber) == [message(b"a", b"%d" % number) for number in range(200)]


@pytest.mark.slow
def test_publishers_do_not_wait_for_a_stopped_member(three: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broadcast, "WINDOW_BYTES", 1000)
    monkeypatch.setattr(send_queue, "WINDOW_BYTES", 1000)
    monkeypatch.setattr(send_queue, "WAITING_BYTES_MAX", 10_000)
    publisher = three.connect(at=1)
    three.cut_off = {3}
    publisher.post(*([b"PUBLISH", b"a", b"%d" % number] for number in range(300)))
    three.advance(send_queue.STALLED_MS + 3000)
    assert everything(publisher) == [0] * 300
    assert three.frontend.publishing.broadcast._queues[3].waiting_bytes < 20_000


def test_counts_and_messages_of_a_faulty_member(three: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(broadcast, "NAMES_TOLD_MAX", 10)
    receiver = three.frontend.publishing.broadcast
    receiver.on_message(2, SubscriberCounts([(0, b"%d" % number, 1) for number in range(100)]))
    assert len(three.frontend.publishing.audiences.of[0]) == 10
    receiver.on_message(2, PublicationsDelivered(10**9))
    receiver.on_link_down(2)
    three.run()
    assert not three.frontend.publishing.audiences.of[0]
    receiver.on_message(2, Publications([]))  # it had arrived with the last ones, and must do no harm


def test_limits(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(subscribe, "NAMES_MAX", 10)
    monkeypatch.setattr(subscribe, "PATTERNS_MAX", 3)
    client = cluster.connect(resp3=True)
    assert client.call(b"SUBSCRIBE", *map(bytes, range(1, 12))) == subscribe.TOO_MANY_NAMES
    client.ask("PSUBSCRIBE a")
    client.ask("PUNSUBSCRIBE a")
    other = cluster.connect()
    other.send(b"PSUBSCRIBE a b".split())
    assert client.ask("PSUBSCRIBE c d") == subscribe.TOO_MANY_PATTERNS
    assert client.call(b"PSUBSCRIBE", b"x" * 9000) == Error("ERR pattern is too long")
    assert client.call(b"PSUBSCRIBE", b"*" + b"[ab]" * 50 + b"*") == Error("ERR pattern is too long")
    assert client.call(b"SUBSCRIBE", b"x" * 9000) == NAME_TOO_LONG
    assert client.call(b"PUBLISH", b"x" * 9000, b"") == NAME_TOO_LONG
    assert client.connection.subscriptions is None


@pytest.mark.long
def test_a_long_list_of_names_is_executed_in_parts(cluster: Cluster) -> None:
    """Other clients are served in between. The client's next command waits for the whole list."""
    client, other = cluster.connect(resp3=True), cluster.connect()
    names = [b"%d" % number for number in range(2 * subscribe.NAMES_PER_PASS + 1)]
    for command in (b"SUBSCRIBE", b"UNSUBSCRIBE", b"SUBSCRIBE"):
        client.post([command, *names], [b"PING"])
        other.post([b"PING"])
        while other.is_silent:
            cluster.step()
        assert other.receive() == Simple("PONG")
        counts = [each.items[2] if isinstance(each, Push) else each.text for each in everything(client)]
        assert len(counts) == len(names) + 1
        assert counts[-1] == "PONG"
    client.send([b"UNSUBSCRIBE"])
    assert len(everything(client)) == len(names)
    assert not cluster.frontend.publishing.audiences.has_clients


def test_subscriptions_count_as_memory_of_the_client(cluster: Cluster) -> None:
    client = cluster.connect()
    client.send([b"SUBSCRIBE", *(b"%d" % number for number in range(1000))])
    assert cluster.frontend.limits.clients_bytes > 500_000
    everything(client)
    client.send([b"UNSUBSCRIBE"])
    assert cluster.frontend.limits.clients_bytes == 0


def test_a_message_waits_for_the_end_of_a_long_reply(cluster: Cluster) -> None:
    client, other = cluster.connect(resp3=True), cluster.connect()
    value = bytes(19_999_999) + b"x"
    other.ask("SETRANGE a 19999999 x")
    client.ask("SUBSCRIBE news")
    client.send([b"GET", b"a"])
    assert other.ask("PUBLISH news hello") == 1
    assert client.receive_bytes(20_000_013) == b"$20000000\r\n%b\r\n" % value
    assert everything(client) == [Push([b"message", b"news", b"hello"])]


def test_a_subscriber_that_reads_too_late_is_closed(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(client_pubsub_buffer_limit="100000000 1000000 5")
    slow, publisher = cluster.connect(), cluster.connect()
    slow.ask("SUBSCRIBE a")
    for _ in range(40):
        publisher.call(b"PUBLISH", b"a", b"x" * 100_000)
    closed_at = []
    for _ in range(60):
        cluster.advance(100)
        closed_at += [cluster.now_ms] * slow.connection.closed
    assert len(closed_at) == 11, "the soft limit closes it after 5 seconds"
    assert cluster.frontend.stats.output_buffer_limit_disconnections == 1


def test_the_limit_for_subscribers_can_be_set_as_in_redis(client: Client) -> None:
    name = b"client-output-buffer-limit"
    assert client.call(b"CONFIG", b"GET", name) == [name, b"normal 0 0 0 slave 0 0 0 pubsub 33554432 8388608 60"]
    assert client.call(b"CONFIG", b"SET", name, b"normal 0 0 0 pubsub 1mb 0 60") == OK
    assert client.call(b"CONFIG", b"GET", name) == [name, b"normal 0 0 0 slave 0 0 0 pubsub 1048576 0 60"]
    for text, reason in (
        (b"pubsub 1mb 1", b"Wrong number of arguments in buffer limit configuration."),
        (b"master 1 1 1", b"Invalid client class specified in buffer limit configuration."),
        (b"pubsub 1 1 -1", b"Error in hard, soft or soft_seconds setting in buffer limit configuration."),
    ):
        assert client.call(b"CONFIG", b"SET", name, text).text.encode().endswith(reason)


def test_many_patterns_do_not_stop_the_member(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """To compare 1000 messages with 10,000 patterns takes seconds. So each pass compares only some of the messages."""
    monkeypatch.setattr(publishing, "COPIES_PER_PASS", 100)
    client, publisher = cluster.connect(), cluster.connect()
    client.send([b"PSUBSCRIBE", *(b"*%d" % number for number in range(100, 200))])
    everything(client)
    publisher.post(*([b"PUBLISH", b"a%d" % number, b""] for number in range(100, 200)))
    cluster.step()
    assert publisher.connection.queued
    assert everything(publisher) == [1] * 100
    assert len(everything(client)) == 100


@pytest.mark.redis
@pytest.mark.long
@pytest.mark.parametrize("form", [b"user:%d:*", b"*:%d:*"])
def test_each_message_of_a_transaction_counts_all_patterns(three: Cluster, form: bytes) -> None:
    client, publisher = three.connect(at=2), three.connect()
    subscriptions = [[b"PSUBSCRIBE", *(form % (start + at) for at in range(500))] for start in range(0, 4500, 500)]
    lines = ["MULTI", "SET a 1", *(f"PUBLISH user:{number}:news x" for number in range(4490, 4510)), "EXEC"]
    with start_redis_server() as port, RespConnection(port) as subscriber, RespConnection(port) as redis:
        for argv in subscriptions:
            client.send(argv)
            subscriber.send(argv)
            assert everything(client) == [subscriber.receive() for _ in argv[1:]]
        assert publisher.pipeline(*lines) == redis.pipeline([line.encode().split() for line in lines])
        three.advance(100)
        assert everything(client) == [subscriber.receive() for _ in range(10)]


@pytest.mark.parametrize("is_inside", [False, True])
def test_a_transaction_that_would_compare_too_much_is_refused(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch, is_inside: bool
) -> None:
    monkeypatch.setattr(transaction, "TRANSACTION_COST_MAX", 1000)
    client, publisher = cluster.connect(), cluster.connect()
    subscription = "PSUBSCRIBE " + " ".join(f"*{number}" for number in range(100, 200))
    client.send(b"PSUBSCRIBE a*".split() if is_inside else subscription.encode().split())
    everything(client)
    lines = ["MULTI", *[subscription] * is_inside, *["PUBLISH a100 x"] * 100, "SET a 1", "EXEC"]
    assert publisher.pipeline(*lines)[-1] == transaction.exec_abort(transaction.TOO_MANY_MESSAGES)
    assert (publisher.ask("GET a"), everything(client)) == (None, [])


@pytest.mark.parametrize("waits_for", ["nothing", "a long reply"])
def test_a_client_with_many_patterns_is_closed_before_a_long_message_fills_the_memory(
    make_cluster: Callable[..., Cluster], monkeypatch: pytest.MonkeyPatch, waits_for: str
) -> None:
    """The client gets a copy of the message for each pattern that matches."""
    cluster = make_cluster(client_pubsub_buffer_limit="2000000 0 0")
    greedy, publisher = cluster.connect(resp3=True), cluster.connect()
    greedy.send([b"PSUBSCRIBE", *(b"*" * number for number in range(1, 101))])
    everything(greedy)
    if waits_for == "a long reply":
        publisher.ask("SETRANGE a 19999999 x")
        greedy.send([b"GET", b"a"])
        assert greedy.connection.busy
    copies = 0

    def count(*arguments) -> bytes:
        nonlocal copies
        copies += 1
        return encode_pushes(*arguments)

    monkeypatch.setattr("raftkv.frontend.parts.pubsub.subscriptions.encode_pushes", count)
    publisher.call(b"PUBLISH", b"a", b"x" * 100_000)
    assert greedy.connection.closed
    assert copies < 40


def test_key_events_do_not_fill_the_memory(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Writes do not wait for subscribers, so messages about changed keys can come faster than they are delivered."""
    monkeypatch.setattr(publishing, "COPIES_PER_PASS", 1)
    monkeypatch.setattr(publishing, "LOST_FROM", 10)
    client = cluster.connect()
    client.ask("SUBSCRIBE a")
    for _ in range(100):
        cluster.frontend.publishing.on_published(Published([(b"a", b"", False)]))
    assert cluster.frontend.publishing._queued <= 12
    cluster.run()
    assert client.connection.closed


def test_client_reply_skip_does_not_hide_the_reply_behind_a_subscription(cluster: Cluster) -> None:
    client = cluster.connect(resp3=True)
    client.send(b"CLIENT REPLY SKIP".split(), b"SUBSCRIBE a".split(), [b"PING"])
    assert everything(client) == [Push([b"subscribe", b"a", 1]), Simple("PONG")]
    client.send(b"CLIENT REPLY SKIP".split(), b"UNSUBSCRIBE a".split(), [b"PING"])
    assert everything(client) == [Push([b"unsubscribe", b"a", 0]), Simple("PONG")]


def test_the_number_of_slow_patterns_is_limited(cluster: Cluster) -> None:
    client = cluster.connect(resp3=True)
    names = [b"*a?%d" % number for number in range(subscribe.SLOW_PATTERNS_MAX)]
    client.send([b"PSUBSCRIBE", *names])
    everything(client)
    assert client.ask("PSUBSCRIBE *[xy]z") == subscribe.TOO_MANY_SLOW
    assert client.ask("PSUBSCRIBE n?ws*").items[0] == b"psubscribe"
    client.send([b"PUNSUBSCRIBE", *names])
    everything(client)
    assert client.ask("PSUBSCRIBE *[xy]z").items[0] == b"psubscribe"


@pytest.mark.parametrize("earlier", ["PING", "SUBSCRIBE other"])
def test_publish_does_not_overtake_a_subscription_of_the_same_pass(make_cluster, earlier):
    """redis-py does not wait for the confirmation, and Redis executes the commands as they have arrived."""
    cluster = make_cluster()
    subscriber, publisher = cluster.connect(), cluster.connect()
    subscriber.ask(earlier)
    assert publisher.ask("PUBLISH c warm-up") == 0
    assert publisher.connection.can_take_fast_path
    cluster.run()  # leave no event of the publisher in the poller
    subscriber.post([b"SUBSCRIBE", b"c"])
    assert publisher.ask("PUBLISH c hello") == 1
    assert subscriber.receive()[:2] == [b"subscribe", b"c"]
    assert subscriber.receive() == [b"message", b"c", b"hello"]
