"""Replies that are too long to be encoded in one step, in EXEC and from another member. test_connection.py tests all
other replies."""

from collections.abc import Callable, Iterator
from itertools import pairwise
from random import Random

import pytest
from msgspec.structs import replace

from raftkv.commands.command import Kind
from raftkv.commands.failures import REPLY_TOO_LARGE
from raftkv.commands.replies import OK, Error, Simple
from raftkv.errors import ProtocolError
from raftkv.frontend import transaction
from raftkv.frontend.huge_replies import kept_bytes, pieces_of
from raftkv.frontend.transaction import QUEUED
from raftkv.replica.forwarding.forwarder import Forwarder
from raftkv.replica.request import INTERNAL, Request
from raftkv.settings import FRAME_SLACK_BYTES
from raftkv.wire import resp_encode, resp_interleave
from raftkv.wire.peer import ForwardReply, LeaderSync
from tests.support.cluster import Client, Cluster

ITEMS = [b"item:%d" % number for number in range(100)]


@pytest.fixture(autouse=True)
def small_slices(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(resp_encode, "WEIGHT_MAX", 40)
    monkeypatch.setattr(resp_encode, "_ITEMS_AT_ONCE", 10)
    monkeypatch.setattr(resp_interleave, "_VALUES_AT_ONCE", 10)


@pytest.fixture(params=[1, 2], ids=["leader", "follower"])
def cluster(request: pytest.FixtureRequest, make_cluster: Callable[..., Cluster]) -> Cluster:
    """Three members, of which the first leads. The clients are connected to the leader or to a follower."""
    return make_cluster(voters=3, at=request.param)


@pytest.fixture
def follower(make_cluster: Callable[..., Cluster]) -> Cluster:
    """Clients talk to a member whose disk is full, so that it gets no entries. The leader answers all its commands."""
    cluster = make_cluster(voters=3, at=2)
    fill(cluster.connect())
    cluster.replicas[2].disk_room.on_measured(is_enough=False)
    cluster.advance(600)
    return cluster


def fill(client: Client) -> None:
    client.call(b"RPUSH", b"l", *ITEMS)


def test_the_memory_of_a_huge_reply_includes_its_copies_of_short_strings() -> None:
    assert 10_000 * 288 <= kept_bytes([bytes(255)] * 10_000) < 10_000 * 350
    assert kept_bytes([bytes(256)] * 10_000) == kept_bytes([None] * 10_000) < 10_000 * 100
    assert kept_bytes([]) == 0


def test_a_huge_reply_is_freed_piece_by_piece() -> None:
    freed = []

    class Value(bytes):
        def __del__(self) -> None:
            freed.append(None)

    kept = [b"kept", [b"too"]]
    rows = [{b"row": [Value(b"v") for _ in range(100)]} for _ in range(500)]
    expected = resp_encode.encode([kept, rows], resp3=True)
    pieces = pieces_of([[kept, rows]], resp3=True)
    del rows
    sent, counts = zip(*((piece, len(freed)) for piece in pieces), strict=True)
    assert b"".join(sent) == expected
    assert max(later - earlier for earlier, later in pairwise([*counts, 50_000])) < 5000
    assert (len(freed), kept) == (50_000, [b"kept", [b"too"]])


@pytest.mark.slow
@pytest.mark.parametrize("protocol", [2, 3])
def test_a_huge_reply_within_exec(cluster: Cluster, protocol: int) -> None:
    client = cluster.connect()
    client.ask(f"HELLO {protocol}")
    fill(client)
    queue = ["MULTI", "SET a 1", "LRANGE l 0 -1", "GET a", "LPOP l 60", "LLEN l", "EXEC"]
    assert client.pipeline(*queue)[-1] == [OK, ITEMS, b"1", ITEMS[:60], 40]


def test_a_huge_reply_within_exec_beside_connection_commands(cluster: Cluster) -> None:
    client = cluster.connect()
    fill(client)
    queue = ["PING", "MULTI", "ECHO a", "LRANGE l 0 -1", "PING", "LPOP l 100", "ECHO b", "EXEC", "EXISTS l"]
    assert client.pipeline(*queue)[-2:] == [[b"a", ITEMS, Simple("PONG"), ITEMS, b"b"], 0]


def test_a_follower_puts_a_long_exec_reply_together_piece_by_piece(
    follower: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    made: list[bytes] = []

    def noted(encoded: bytes, slots: list[bytes | None]) -> Iterator[bytes]:
        for piece in resp_interleave.interleave(encoded, slots):
            made.append(piece)
            yield piece

    monkeypatch.setattr(transaction, "interleave", noted)
    client, other = follower.connect(), follower.connect()
    client.post([b"PING"], [b"MULTI"], [b"ECHO", b"a"], [b"LRANGE", b"l", b"0", b"-1"], [b"EXEC"])
    for _ in range(100):
        follower.step()
        if made:
            break
    assert len(made) == 2
    while client.connection.busy:
        before = len(made)
        other.post([b"PING"])
        follower.step()
        assert other.receive() == Simple("PONG")
        assert len(made) <= before + 1
    assert len(made) > 5
    assert [client.receive() for _ in range(5)] == [Simple("PONG"), OK, QUEUED, QUEUED, [b"a", ITEMS]]
    assert not follower.frontend.polling.clients


def test_hidden_replies_to_an_exec_with_a_huge_reply(cluster: Cluster) -> None:
    client = cluster.connect()
    fill(client)
    queue = [b"MULTI", b"PING", b"LPOP l 100", b"CLIENT REPLY SKIP", b"SELECT 3", b"EXEC"]
    client.send([b"CLIENT", b"REPLY", b"OFF"], *map(bytes.split, queue))
    assert client.is_silent
    assert client.pipeline("CLIENT REPLY ON", "PING") == [OK, Simple("PONG")]
    assert client.connection.db == 3


def test_hello_within_an_exec_with_a_huge_reply(cluster: Cluster) -> None:
    """As in Redis, HELLO 3 changes the protocol of the later replies, and only of those."""
    client = cluster.connect()
    fill(client)
    client.call(b"HSET", b"h", b"a", b"1")
    queue = ["MULTI", "LPOP l 100", "COMMAND DOCS nosuch", "HELLO 3", "HGETALL h", "COMMAND DOCS nosuch", "EXEC"]
    [items, none, _, pairs, no_docs] = client.pipeline(*queue)[-1]
    assert (items, none, pairs, no_docs) == (ITEMS, [], {b"a": b"1"}, {})
    assert client.ask("HGETALL h") == {b"a": b"1"}


def test_a_client_that_ends_its_own_connection_gets_the_whole_reply_first(cluster: Cluster) -> None:
    client = cluster.connect()
    fill(client)
    queue = ["MULTI", f"CLIENT KILL ID {client.connection.id} SKIPME no", "LPOP l 100", "EXEC"]
    assert client.pipeline(*queue)[-1] == [1, ITEMS]
    assert client.is_closed


def test_the_client_goes_away_before_its_huge_reply(cluster: Cluster) -> None:
    client = cluster.connect()
    fill(client)
    client.post([b"MULTI"], [b"LPOP", b"l", b"50"], [b"SELECT", b"3"], [b"EXEC"])
    other = cluster.connect()
    other.post([b"LPOP", b"l", b"50"])
    cluster.event_loop._pass(0.0)
    for one in (client, other):
        assert one.connection.busy
        one.connection.close("test")
    cluster.run()
    assert not cluster.frontend.polling.clients
    assert client.connection.db == 0


def test_the_leader_answers_a_member_that_gets_no_entries(follower: Cluster) -> None:
    client = follower.connect()
    assert client.pipeline("SET a 1", "LRANGE l 0 -1", "GET a") == [OK, ITEMS, b"1"]
    assert client.pipeline("LLEN l", "LRANGE l 90 -1", "PING") == [100, ITEMS[90:], Simple("PONG")]


def test_a_reply_that_fits_into_no_message_is_an_error(follower: Cluster) -> None:
    for replica in follower.replicas.values():
        replica.follow_settings(replace(replica.replica_context.settings, frame_bytes_max=FRAME_SLACK_BYTES + 1000))
    client = follower.connect()
    assert client.pipeline("LRANGE l 0 89", "LRANGE l 90 -1") == [Error(REPLY_TOO_LARGE.text), ITEMS[90:]]


class RecordingResponder:
    resp3 = remote = readonly = False

    def __init__(self) -> None:
        self.encoded: list[bytes] = []

    def on_encoded(self, replies: list[bytes]) -> None:
        self.encoded += replies


@pytest.fixture
def asked() -> RecordingResponder:
    return RecordingResponder()


@pytest.fixture
def forwarder(asked: RecordingResponder) -> Forwarder:
    """A follower that has forwarded two commands to member 1, as request number 1."""
    forwarder = Forwarder(Random(1))
    request = Request(Kind.READ, [[b"get", b"a"], [b"get", b"b"]], {}, 10, asked, INTERNAL)
    forwarder.forward([request], 1, LeaderSync(1, 1, 1), 0, 1000, wants_replies=True)
    return forwarder


def test_replies_may_come_in_several_messages(forwarder: Forwarder, asked: RecordingResponder) -> None:
    forwarder.on_reply(1, ForwardReply(1, [b"g"], more=True), None)
    assert not asked.encoded
    forwarder.on_reply(1, ForwardReply(1, [b"x"]), None)
    assert asked.encoded == [b"g", b"x"]
    assert not forwarder.in_flight


@pytest.mark.parametrize("count", [1, 3])
def test_a_wrong_number_of_replies_is_a_protocol_error(forwarder: Forwarder, count: int) -> None:
    with pytest.raises(ProtocolError, match=f"{count} replies to 2 commands"):
        forwarder.on_reply(1, ForwardReply(1, [b"x"] * count), None)
