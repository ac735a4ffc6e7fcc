"""When the leader takes a batch of requests: it waits until as many clients have sent something as it has answered
last."""

from random import Random

import msgspec
import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import Error
from raftkv.machine.interface import IN_DATABASE_0
from raftkv.redis.machine import RedisMachine
from raftkv.replica.forwarding.forwarder import Forwarder
from raftkv.replica.request import INTERNAL, Request, RequestBatch, apart, part_of, split_weight
from raftkv.wire.peer import LeaderSync
from tests.replica.alone import Alone, Catch, Together


def request(clients: int, since_ms: int = 0, size_bytes: int = 10) -> Request:
    return Request(
        Kind.READ,
        [[b"GET"]] * clients,
        IN_DATABASE_0,
        size_bytes,
        Catch(),
        INTERNAL,
        clients=clients,
        since_ms=since_ms,
    )


def test_a_first_request_makes_the_batch_ready() -> None:
    batch = RequestBatch()
    assert not batch.is_ready
    batch.add(request(1))
    assert batch.is_ready


def test_a_batch_takes_no_request_without_clients() -> None:
    with pytest.raises(AssertionError, match="would look empty"):
        RequestBatch().add(request(0))


def test_a_part_keeps_the_flags_of_its_request() -> None:
    part = part_of(msgspec.structs.replace(request(2), may_redirect=False, has_client=False), 0, 1)
    assert (part.clients, part.may_redirect, part.has_client) == (1, False, False)


def test_a_batch_waits_for_as_many_clients_as_were_answered_last() -> None:
    batch = RequestBatch()
    batch.add(request(2))
    batch.on_answered([request(3), request(1)])
    assert not batch.is_ready, "two of six clients have sent something"
    batch.on_arrived(request(3))
    assert not batch.is_ready, "five of six clients have sent something"
    batch.on_arrived(request(1))
    assert batch.is_ready
    requests = batch.take(100)
    assert [each.clients for each in requests] == [2, 3, 1]
    batch.on_answered(requests)
    batch.on_arrived(request(5))
    assert not batch.is_ready
    batch.on_quiet()
    assert batch.is_ready, "no other client will send anything now"


def test_taken_requests_no_longer_count() -> None:
    batch = RequestBatch()
    for _ in range(3):
        batch.add(request(2, size_bytes=10))
    assert len(batch.take(20)) == 2
    assert batch.clients == 2
    assert len(batch.take(5)) == 1, "one request is taken even if it is too large"
    assert batch.take(5) == []


def taken(batch: RequestBatch) -> list[int]:
    return [each.size_bytes for each in batch.take(50)]


def test_short_requests_overtake_long_ones_but_never_the_oldest() -> None:
    """Otherwise a write would wait for the long commands of all clients that have come before."""
    batch = RequestBatch()
    for size_bytes in (40, 30, 20, 5, 20):
        batch.add(request(1, size_bytes=size_bytes))
    assert taken(batch) == [40, 5]
    batch.add(request(1, size_bytes=10))
    assert taken(batch) == [30, 20]
    assert batch.clients == 2
    assert taken(batch) == [20, 10]
    assert taken(batch) == []


def test_a_request_without_room_goes_alone_after_others_have_overtaken_it_once() -> None:
    batch = RequestBatch()
    for size_bytes in (90, 10, 80):
        batch.add(request(1, size_bytes=size_bytes))
    assert taken(batch) == [10]
    batch.add(request(1, size_bytes=10))
    assert taken(batch) == [90]
    assert taken(batch) == [10]
    assert taken(batch) == [80]
    batch.add(request(1, size_bytes=70))
    assert taken(batch) == [70]


def test_a_short_write_is_executed_before_long_ones() -> None:
    lone = Alone(RedisMachine())
    writes = [Catch() for _ in range(4)]
    for responder, size_bytes in zip(writes, (5_000_000, 5_000_000, 5_000_000, 10), strict=True):
        lone.replica.submit(
            Request(Kind.WRITE, [[b"INCR", b"counter"]], IN_DATABASE_0, size_bytes, responder, INTERNAL)
        )
    for _ in writes:
        lone.run()
        lone.replica.on_quiet()
    assert [responder.replies for responder in writes] == [[2], [3], [4], [1]]


def test_long_requests_go_to_the_leader_apart_from_short_ones() -> None:
    """The leader takes the commands of one message for one request. With a long one among them, all would wait."""
    requests = [request(1, size_bytes=size_bytes) for size_bytes in (10, 100_000, 20, 200_000)]
    messages = Forwarder(Random(1), 1000).forward(requests, 2, LeaderSync(1, 1, 1), 0, 1_000_000, wants_replies=True)
    assert [message.weight for message in messages] == [30, 300_000]


def test_the_leader_gives_forwarded_commands_the_weight_that_their_sender_gave_them() -> None:
    """`Forward` has one number for size and cost, in the same place as in all released versions."""
    costly = Request(Kind.READ, [[b"KEYS", b"*"]], IN_DATABASE_0, 23, Catch(), INTERNAL, cost=1000)
    [message] = Forwarder(Random(1), 1000).forward([costly], 2, LeaderSync(1, 1, 1), 0, 1000, wants_replies=True)
    assert msgspec.msgpack.decode(msgspec.msgpack.encode(message))[7] == costly.weight == 40_023
    assert split_weight(message.weight, 5) == (23, 1000)
    assert split_weight(0, 5) == (5, 0), "a sender that understates the size"


def test_requests_older_than_a_given_time_can_be_taken_out() -> None:
    batch = RequestBatch()
    for since_ms in (1, 5, 3, 9):
        batch.add(request(1, since_ms))
    batch.on_answered([])
    assert [each.since_ms for each in batch.take_older_than(5)] == [1, 3]
    assert [each.since_ms for each in batch] == [5, 9]
    assert batch.take_older_than(5) == []
    batch.on_answered([])
    batch.add(request(1))
    assert batch.is_ready, "three clients have sent something, and two are expected"


def test_a_request_of_several_clients_can_be_split_into_one_for_each_client() -> None:
    responder = Together(1, 2, 1)
    no = Error("no")
    whole = Request(
        Kind.WRITE,
        [[b"a"], [b"b"], [b"c"], [b"d"]],
        {2: 7, 3: 8},
        30,
        responder,
        INTERNAL,
        refusals={1: no},
        clients=3,
        since_ms=5,
    )
    parts = apart(whole)
    assert [part.commands for part in parts] == [[[b"a"]], [[b"b"], [b"c"]], [[b"d"]]]
    assert [part.databases for part in parts] == [{}, {1: 7}, {0: 8}]
    assert [part.refusals for part in parts] == [None, {0: no}, None]
    assert [part.responder for part in parts] == responder.responders
    alone = request(1)
    assert apart(alone) == [alone]
