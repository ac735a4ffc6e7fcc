"""Blocking commands and PUBLISH on the fast path. `test_random_blocking.py` adds faults and shards."""

import pytest

from raftkv.commands.failures import OUTCOME_UNKNOWN, REPLY_TOO_LARGE
from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.frontend import client_batch
from raftkv.frontend.dispatcher import Dispatcher
from raftkv.frontend.parts.pubsub import publishing
from raftkv.frontend.transaction import QUEUED
from raftkv.wire.resp_encode import encode
from tests.frontend.test_connection import Desk
from tests.frontend.test_fast_path import idle, pipeline, post, received

RESULT = ("MULTI", "SET k v", "PUBLISH news done", "EXEC")


@pytest.fixture
def cluster(make_cluster):
    return make_cluster()


def subscribed(cluster, *lines):
    client = cluster.connect()
    client.pipeline(*lines)
    return client


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
@pytest.mark.parametrize("resp3", [False, True])
def test_workers_block_in_order_without_the_dispatcher(make_cluster, monkeypatch, at, resp3):
    producer, *workers = idle(make_cluster(voters=3, at=at), 5, resp3)
    monkeypatch.delattr(Dispatcher, "take")
    producer.ask("RPUSH q a")
    post(workers[:3], *["BLPOP q 0"] * 3)
    post(workers[3:], "BLPOP q 0")
    assert [worker.is_silent for worker in workers] == [False, True, True, True]
    producer.ask("RPUSH q b c d")
    assert [job for _, job in received(workers)] == [b"a", b"b", b"c", b"d"]


@pytest.mark.parametrize("way", ["whole", "split", "divided", "large"])
def test_only_the_null_of_a_first_try_blocks(cluster, monkeypatch, way):
    worker, other = clients = idle(cluster, 2)
    other.ask("RPUSH q a")
    cluster.run()
    desk = Desk(cluster, monkeypatch)
    post(clients, "BLPOP q 0", "LPOP q 1")
    batch = desk.take().responder
    if way == "large":
        monkeypatch.setattr(client_batch, "BATCH_BYTES_MAX", 1)
    parts = {"split": batch.each(), "divided": [(part, 1) for part in batch.divided([1, 2]).values()]}
    for responder, count in parts.get(way, [(batch, 2)]):
        responder.on_encoded([b"*-1\r\n"] * count)
    assert other.receive() == NULL_ARRAY
    assert worker.is_silent
    assert worker.connection.waiting is not None


def test_polling_consumers_are_listed(cluster, monkeypatch):
    admin, blocked, polling = idle(cluster, 3)
    monkeypatch.delattr(Dispatcher, "take")
    admin.ask("XGROUP CREATE s g $ MKSTREAM")
    post([blocked], "XREADGROUP GROUP g blocked BLOCK 0 STREAMS s >")
    assert polling.pipeline("XACK s g 1", "XREADGROUP GROUP g polling STREAMS s >") == [0, NULL_ARRAY]
    assert [each[1] for each in admin.ask("XINFO CONSUMERS s g")] == [b"blocked", b"polling"]


def test_a_command_blocks_at_the_end_of_a_pipeline(cluster):
    [client] = idle(cluster, 1)
    pipeline(client, "DEL q", "BLPOP q 0")
    cluster.run()
    assert client.receive() == 0
    assert client.is_silent


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        (["BLPOP secret 0"], "NOPERM"),
        (["XREAD STREAMS secret 0"], "NOPERM"),
        (["PUBLISH news a", "PUBLISH secret b"], "NOPERM"),
        (["MULTI", "SET q v", "PUBLISH secret b", "EXEC"], "EXECABORT"),
        (["BLPOP q soon"], "ERR timeout"),
        (["BLPOP q"], "ERR wrong number"),
        (["PUBLISH news a", "PUBLISH news"], "ERR wrong number"),
        (["PUBLISH " + "news" * 300 + " a"], "ERR the name"),
    ],
)
def test_refusals(cluster, lines, error):
    [client] = idle(cluster, 1)
    assert client.pipeline("ACL SETUSER u on nopass +@all ~q &news*", "AUTH u x") == [OK, OK]
    cluster.run()
    assert client.connection.can_take_fast_path
    assert client.pipeline(*lines)[-1].text.startswith(error)


def test_a_follower_redirects_a_cluster_client_instead_of_blocking_it(make_cluster):
    [client] = idle(make_cluster(voters=3, at=2, client_routing="redirect"), 1)
    assert client.ask("BLPOP q 0").text.startswith("MOVED")


def test_pipelined_messages_keep_their_order(cluster, monkeypatch):
    subscriber = subscribed(cluster, "SUBSCRIBE a", "SUBSCRIBE b", "PSUBSCRIBE b*", "SSUBSCRIBE a")
    [client] = idle(cluster, 1)
    monkeypatch.delattr(Dispatcher, "take")
    lines = ["PUBLISH a 1", "PUBLISH a 2", "SPUBLISH a 3", "PUBLISH b 4", "PUBLISH b 5", "PUBLISH c 6"]
    assert client.pipeline(*lines) == [1, 1, 1, 2, 2, 0]
    messages = b", ".join(b" ".join(subscriber.receive()) for _ in range(7))
    assert (
        messages
        == b"message a 1, message a 2, smessage a 3, message b 4, pmessage b* b 4, message b 5, pmessage b* b 5"
    )


def test_patterns_count_when_a_pass_has_used_its_budget(cluster, monkeypatch):
    subscribed(cluster, "PSUBSCRIBE n*", "PSUBSCRIBE ne*")
    monkeypatch.setattr(publishing, "COPIES_PER_PASS", 2)
    clients = idle(cluster, 5)
    post(clients, *(f"PUBLISH news{number} x" for number in range(5)))
    assert received(clients) == [2] * 5


def test_congestion_holds_back_a_pipeline(cluster, monkeypatch):
    [client] = idle(cluster, 1)
    monkeypatch.setattr(publishing, "QUEUE_MAX", -1)
    pipeline(client, "PUBLISH a 1", "PUBLISH a 2")
    cluster.advance(100)
    assert client.is_silent
    monkeypatch.undo()
    assert [client.wait(), client.wait()] == [0, 0]


@pytest.mark.parametrize("is_encoded", [False, True])
@pytest.mark.parametrize(
    ("outcome", "reply", "publishes"),
    [
        ([OK], [OK, 1], True),
        (NULL_ARRAY, NULL_ARRAY, False),
        (OUTCOME_UNKNOWN, OUTCOME_UNKNOWN, False),
        (REPLY_TOO_LARGE, REPLY_TOO_LARGE, True),
    ],
)
def test_a_transaction_publishes_once_it_is_executed(cluster, monkeypatch, is_encoded, outcome, reply, publishes):
    subscriber = subscribed(cluster, "SUBSCRIBE news")
    [client] = idle(cluster, 1)
    desk = Desk(cluster, monkeypatch)
    monkeypatch.delattr(Dispatcher, "take")
    pipeline(client, *RESULT)
    cluster.run()
    assert subscriber.is_silent
    if is_encoded:
        desk.take().responder.on_encoded([encode(outcome, False)])
    else:
        desk.take().answer(outcome)
    assert [client.receive() for _ in RESULT] == [OK, QUEUED, QUEUED, reply]
    assert subscriber.is_silent != publishes


def test_messages_count_for_the_limit_of_a_transaction(make_cluster):
    [client] = idle(make_cluster(client_transaction_commands_max="1"), 1)
    assert client.pipeline(*RESULT)[-1].text.startswith("EXECABORT")


def test_statistics_equal_those_of_the_dispatcher(make_cluster):
    def figures(is_fast):
        cluster = make_cluster()
        [client] = idle(cluster, 1)
        for lines in (
            RESULT,
            ["PUBLISH a 1"] * 2,
            ["RPUSH q a"],
            ["BLPOP q 1"],
            ["BLPOP q 0.1"],
            ["XREAD STREAMS s 0"],
        ):
            cluster.run()
            client.connection.can_take_fast_path = is_fast
            client.pipeline(*lines)
        frontend = cluster.frontend
        return frontend.stats.commands, {name: each.calls for name, each in frontend.meter.commands.items()}

    assert figures(is_fast=True) == figures(is_fast=False)
