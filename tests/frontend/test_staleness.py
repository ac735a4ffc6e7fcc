"""DIRTYGET with MAXLAG, and RAFT.STALENESS: a member never claims that its data is newer than it is."""

from collections.abc import Callable, Mapping
from random import Random
from typing import Any

import pytest

from raftkv.commands.command import Kind
from raftkv.commands.replies import OK, Error, Reply
from raftkv.errors import ProtocolError
from raftkv.raft.state import Role
from raftkv.replica.request import INTERNAL, Request
from raftkv.wire.peer import ForwardReply
from tests.support.cluster import Client, Cluster


@pytest.fixture(params=["forward", pytest.param("redirect", marks=pytest.mark.long)])
def three(request: pytest.FixtureRequest, make_cluster: Callable[..., Cluster]) -> Cluster:
    """Three members. The first one leads, and the clients are connected to the second one."""
    return make_cluster(voters=3, at=2, client_routing=request.param)


def ask(client: Client, line: str) -> Any:
    """Return the reply to a command for which the member first has to ask the leader."""
    client.send(line.encode().split())
    client._cluster.advance(50)  # a member waits at least this long between two questions
    return client.receive()


class Writer:
    """Writes to every member that acts as leader, and notes when each write was acknowledged.

    Each write has its own key: n1, n2 ... If all had the same key, a delayed write of a lost leader could replace a
    later one.
    """

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._tried = 0
        self.acknowledged: dict[bytes, int] = {}
        """key -> time in ms"""

    def write(self) -> None:
        for replica in self._cluster.replicas.values():
            if replica.node.role is Role.LEADER:
                self._tried += 1
                key = b"n%d" % self._tried
                replica.submit(Request(Kind.WRITE, [[b"set", key, b"x"]], {}, 30, Attempt(self, key), INTERNAL))

    def note(self, key: bytes) -> None:
        self.acknowledged[key] = self._cluster.now_ms

    def missing(self, values: Mapping[bytes, Any], before_ms: int) -> list[bytes]:
        """Return the keys that were acknowledged before `before_ms` and are not in `values`."""
        return [key for key, when in self.acknowledged.items() if when < before_ms and key not in values]


class Attempt:
    resp3 = remote = readonly = False

    def __init__(self, writer: Writer, key: bytes) -> None:
        self._writer, self._key = writer, key

    def on_replies(self, replies: list[Reply], start: int, stop: int) -> None:
        assert replies[start:stop] == [OK]
        self._writer.note(self._key)

    on_encoded = on_redirect = on_not_done = on_unknown = lambda *_: None


@pytest.mark.slow
def test_a_follower_that_hears_from_the_leader_is_fresh(three: Cluster) -> None:
    client = three.connect()
    Writer(three).write()
    assert ask(client, "dirtyget n1 maxlag 100") == b"x"
    assert 1 <= ask(client, "raft.staleness") <= 51
    three.advance(200)
    assert client.ask("dirtyget n1 maxlag 100") == b"x", "fresh enough, so the member answers without asking"


def test_the_leader_is_fresh(make_cluster: Callable[..., Cluster]) -> None:
    for voters in (1, 3):
        client = make_cluster(voters=voters).connect()
        assert client.ask("set n1 x") == OK
        assert ask(client, "dirtyget n1 maxlag 100") == b"x"
        assert 1 <= ask(client, "raft.staleness") <= 51


@pytest.mark.slow
def test_a_follower_that_is_cut_off_is_stale(three: Cluster) -> None:
    client = three.connect()
    assert ask(client, "dirtyget n1 maxlag 100") is None
    three.cut_off = {2}
    Writer(three).write()
    three.advance(20)
    assert client.ask("dirtyget n1 maxlag 100") is None, "the write is less than 100 ms old, so it may be missing"
    client.send([b"DIRTYGET", b"n1", b"MAXLAG", b"20"])
    assert client.is_silent, "the member asks the leader first"
    three.advance(20)
    assert client.receive().text.startswith("STALE The age of this member's data may be")
    three.cut_off = set()
    three.advance(6000)
    assert client.ask("dirtyget n1 maxlag 100") == b"x"


@pytest.mark.long
def test_the_first_question_waits_for_an_answer_of_the_leader(three: Cluster) -> None:
    """While no client asks, the member does not ask the leader either. So its knowledge is old when the next client
    asks."""
    client = three.connect()
    assert ask(client, "dirtyget n1 maxlag 100") is None
    three.advance(20_000, step_ms=50)
    before = three.replicas[1].node.round
    three.advance(200)
    assert three.replicas[1].node.round == before
    client.send([b"DIRTYGET", b"n1", b"MAXLAG", b"20"])
    assert client.is_silent
    three.advance(10)
    assert client.receive() is None
    assert three.replicas[1].node.round == before + 1


def test_a_deposed_leader_is_stale(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3)
    client = cluster.connect()
    assert ask(client, "dirtyget n1 maxlag 100") is None
    cluster.cut_off = {1}
    cluster.advance(120)
    client.send([b"DIRTYGET", b"n1", b"MAXLAG", b"100"])
    assert cluster.replicas[1].node.role is Role.LEADER, "it still acts as leader, but can no longer confirm it"
    cluster.advance(100)
    assert client.receive().text.startswith("STALE ")


def test_a_follower_that_is_behind_is_stale_although_it_hears_the_leader(
    three: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The leader's messages never contain a commit index beyond the follower's log, so this commit index cannot show
    how far the follower is behind."""
    client = three.connect()
    assert ask(client, "dirtyget n1 maxlag 100") is None
    replica = three.replicas[2]
    with monkeypatch.context() as patched:
        patched.setattr(replica, "apply", lambda: False)
        patched.setattr(replica, "can_answer", False)
        Writer(three).write()
        three.advance(150)
        client.send([b"DIRTYGET", b"n1", b"MAXLAG", b"100"])
        three.advance(100)
        assert client.receive().text.startswith("STALE ")
    three.advance(10)
    assert ask(client, "dirtyget n1 maxlag 100") == b"x"


@pytest.mark.long
def test_nothing_is_known_without_a_leader(three: Cluster) -> None:
    three.cut_off = {1, 2, 3}
    client = three.connect()
    client.send([b"DIRTYGET", b"n1", b"MAXLAG", b"100000"])
    three.advance(2900)
    assert client.is_silent
    three.advance(200)
    assert "is not known yet" in client.receive().text
    client.send([b"RAFT.STALENESS"])
    three.advance(3100)
    assert client.receive() is None


def test_dirtyget_with_maxlag_in_a_pipeline(make_cluster: Callable[..., Cluster]) -> None:
    """The command waits for the commands before it, and later commands wait for this one."""
    cluster = make_cluster()
    client = cluster.connect()
    lines = ("set n1 x", "dirtyget n1 maxlag 100", "get n1", "select 1", "dirtyget n1 maxlag 100", "dirtyget n1")
    client.send(*(line.encode().split() for line in lines))
    cluster.advance(50)
    assert [client.receive() for _ in lines] == [OK, b"x", b"x", OK, None, None]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "text"),
    [
        ("dirtyget n1 maxlag", "ERR syntax error"),
        ("dirtyget maxlag 5", "ERR syntax error"),
        ("dirtyget n1 maxlag x", "ERR value is not an integer or out of range"),
        ("dirtyget n1 maxlag -1", "ERR MAXLAG is negative"),
        ("dirtyget n1 maxlag 1 2", "ERR syntax error"),
        ("raft.staleness 1", "ERR wrong number of arguments for 'raft.staleness' command"),
    ],
)
def test_errors(client: Client, line: str, text: str) -> None:
    assert client.ask(line) == Error(text)


def test_maxlag_needs_dirty_reads(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster(client_dirty_reads="no").connect()
    for line in ("dirtyget n1", "dirtyget n1 maxlag 100"):
        assert client.ask(line).text.startswith("ERR Dirty reads are disabled")


def test_maxlag_0_is_always_stale(client: Client) -> None:
    assert client.ask("dirtyget n1 maxlag 0").text.startswith("STALE ")


@pytest.mark.slow
@pytest.mark.parametrize("replies", [[], [b"x"], [b"9" * 5000], [b"1", b"2"]])
def test_a_malformed_read_index_closes_the_link(three: Cluster, replies: list[bytes]) -> None:
    three.cut_off = {2}
    client = three.connect()
    client.send([b"RAFT.STALENESS"])
    with pytest.raises(ProtocolError):
        three.replicas[2].on_message(1, ForwardReply(1, replies))


@pytest.mark.long
@pytest.mark.parametrize("seed", range(10))
def test_a_member_has_every_write_older_than_its_staleness(seed: int, make_cluster: Callable[..., Cluster]) -> None:
    """Members are cut off and come back at random, and leaders change. If a member says "at most 20 ms old", it must
    have every write that was acknowledged more than 20 ms ago."""
    random = Random(seed)
    cluster = make_cluster(voters=3, at=2, raft_request_timeout_ms="1000", raft_no_leader_wait_ms="1000")
    writer = Writer(cluster)
    staleness, machine = cluster.frontend.staleness, cluster.replicas[2].machine
    known = 0
    for _ in range(400):
        staleness.want()
        if random.random() < 0.1:
            cluster.cut_off_only({random.choice([1, 2, 3])} if random.random() < 0.6 else set())
        if random.random() < 0.5:
            writer.write()
        cluster.advance(random.choice([10, 10, 10, 50, 200]))
        ms = staleness.ms
        if ms is not None:
            values = machine.keyspace.databases[0].values  # type: ignore[attr-defined]
            assert writer.missing(values, cluster.now_ms - ms) == []
            known += ms <= 100
    assert known > 50
    assert len(writer.acknowledged) > 50
