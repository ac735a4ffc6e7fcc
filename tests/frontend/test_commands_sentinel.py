"""SENTINEL and its events: compared with a real sentinel and a real redis-server, and during a failover."""

import contextlib
from collections.abc import Callable, Iterator
from types import SimpleNamespace
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error, NullArray, Push, Simple
from raftkv.frontend.handlers import sentinel
from tests.frontend.test_commands_against_redis import shared
from tests.integration.cluster import wait_until
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection, start_redis_sentinel, start_redis_server

LINES = """
sentinel
sentinel foo
sentinel help a
sentinel masters a
sentinel master
sentinel master foo
sentinel replicas
sentinel replicas foo
sentinel slaves foo
sentinel sentinels foo
sentinel get-master-addr-by-name
sentinel get-master-addr-by-name foo
sentinel ckquorum
sentinel ckquorum foo
sentinel ckquorum mymaster
sentinel myid a
sentinel is-master-down-by-addr 127.0.0.1 1 0
sentinel is-master-down-by-addr 127.0.0.1 x 0 *
sentinel is-master-down-by-addr 127.0.0.1 1 x *
sentinel is-master-down-by-addr 127.0.0.1 1 0 *
sentinel failover
sentinel set a
"""


@pytest.fixture(scope="module")
def sentinel_port() -> Iterator[int]:
    """A real sentinel that knows a master, a replica and another sentinel."""
    with contextlib.ExitStack() as stack:
        # Without this option, a master waits five seconds for more replicas before it sends its data.
        master = stack.enter_context(start_redis_server("--repl-diskless-sync-delay", "0"))
        replica = stack.enter_context(start_redis_server("--replicaof", "127.0.0.1", str(master)))
        with RespConnection(replica) as redis:
            wait_until("it follows", lambda: b"master_link_status:up" in redis.call(b"INFO", b"replication"))
        port = stack.enter_context(start_redis_sentinel(master))
        stack.enter_context(start_redis_sentinel(master))
        with RespConnection(port) as asked:
            for kind in (b"REPLICAS", b"SENTINELS"):
                wait_until("it knows the others", lambda k=kind: asked.call(b"SENTINEL", k, b"mymaster"))
        yield port


@pytest.fixture(params=[False, True], ids=["resp2", "resp3"])
def resp3(request: pytest.FixtureRequest) -> bool:
    return bool(request.param)


@pytest.fixture
def pair(
    sentinel_port: int, resp3: bool, make_cluster: Callable[..., Cluster]
) -> Iterator[tuple[RespConnection, Client]]:
    with RespConnection(sentinel_port, protocol=3 if resp3 else 2) as theirs:
        yield theirs, make_cluster(voters=2).connect(resp3)


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("line", LINES.strip().splitlines())
def test_the_same_reply(pair: tuple[RespConnection, Client], line: str) -> None:
    theirs, ours = pair
    args = line.encode().split()
    assert ours.call(*args) == theirs.call(*args)


def shape(value: Any) -> Any:
    """Keep the names of a map's fields. Replace each other text by a description, for example "a number"."""
    if isinstance(value, dict):
        return {name: shape(each) if name != b"flags" else each for name, each in value.items()}
    if isinstance(value, list) and len(value) > 10:
        return shape(dict(zip(value[::2], value[1::2], strict=True)))
    if isinstance(value, list):
        return [shape(each) for each in value]
    return "a number" if value.isdigit() else "an identity" if len(value) == 40 else value.partition(b":")[0]


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize(
    "line", ["masters", "master", "replicas", "slaves", "sentinels", "get-master-addr-by-name", "myid"]
)
def test_the_same_shape(pair: tuple[RespConnection, Client], line: str) -> None:
    theirs, ours = pair
    args = [b"SENTINEL", line.encode(), *([b"mymaster"] if line not in ("masters", "myid") else [])]
    their_reply, our_reply = theirs.call(*args), ours.call(*args)
    assert shape(our_reply) == shape(their_reply)
    assert list(shape(our_reply)) == list(shape(their_reply))


@pytest.mark.slow
@pytest.mark.redis
def test_command_info(sentinel_port: int, make_cluster: Callable[..., Cluster]) -> None:
    ours = make_cluster().connect(resp3=True)
    with RespConnection(sentinel_port, protocol=3) as theirs:
        their_specs = shared(theirs.call(b"COMMAND", b"INFO", b"SENTINEL"))
    assert shared(ours.call(b"COMMAND", b"INFO", b"SENTINEL")) == their_specs


def test_commands_that_control_sentinel_are_refused(client: Client) -> None:
    rows = [row for row in sentinel.command.specs if row.handler is sentinel.refused]
    assert rows
    for name, arity in ((row.name.partition("|")[2], row.arity) for row in rows):
        args = [b"SENTINEL", name.encode(), *[b"a"] * (abs(arity) - 2)]
        assert client.call(*args).text.startswith(f"ERR SENTINEL {name.upper()} is not possible here")


# Three members


@pytest.fixture
def three(make_cluster: Callable[..., Cluster]) -> Cluster:
    """Three members. The first one leads, and the clients are connected to the second one. The first heartbeat has
    arrived."""
    cluster = make_cluster(voters=3, at=2, cluster_sentinel_name="kv")
    cluster.advance(100)
    return cluster


def ports(reply: list[dict[bytes, bytes]]) -> dict[int, bytes]:
    return {int(fields[b"port"]): fields[b"flags"] for fields in reply}


def test_members_are_listed_as_master_replicas_and_sentinels(three: Cluster) -> None:
    client = three.connect(resp3=True)
    assert client.ask("sentinel get-master-addr-by-name kv") == [b"127.0.0.1", b"7001"]
    assert ports(client.ask("sentinel masters")) == {7001: b"master"}
    assert client.ask("sentinel master kv")[b"num-slaves"] == b"2"
    assert ports(client.ask("sentinel replicas kv")) == {7002: b"slave", 7003: b"slave"}
    assert ports(client.ask("sentinel sentinels kv")) == {7001: b"sentinel", 7003: b"sentinel"}
    assert client.ask("sentinel master mymaster") == Error("ERR No such master with that name")


def test_a_lost_member_is_reported_as_down(three: Cluster) -> None:
    client = three.connect(resp3=True)
    three.cut_off = {3}
    assert ports(client.ask("sentinel replicas kv")) == {7002: b"slave", 7003: b"s_down,slave,disconnected"}
    assert client.ask("sentinel ckquorum kv").text.startswith("OK 2 usable")
    three.cut_off = {1, 3}
    assert client.ask("sentinel ckquorum kv").text.startswith("NOQUORUM 1 usable")
    assert client.ask("sentinel is-master-down-by-addr 127.0.0.1 7001 0 *") == [1, b"*", 0]
    assert client.ask("sentinel is-master-down-by-addr 127.0.0.1 7003 0 *") == [0, b"*", 0]


def test_a_client_that_asks_during_an_election_waits_for_the_leader(three: Cluster) -> None:
    client = three.connect(resp3=True)
    three.cut_off = {1}
    client.send([b"SENTINEL", b"MASTERS"])
    assert client.is_silent
    three.advance(2500)
    [port] = ports(client.receive())
    assert port in (7002, 7003)


@pytest.mark.slow
def test_without_a_majority_there_is_no_master(three: Cluster) -> None:
    """The reply is an empty list, because it makes a client ask the next sentinel. An error would end its search."""
    client = three.connect()
    three.cut_off = {1, 3}
    for line, reply in (("masters", []), ("get-master-addr-by-name kv", NullArray())):
        client.send([b"SENTINEL", *line.encode().split()])
        three.advance(3100)
        assert client.receive() == reply
    client.send([b"SENTINEL", b"MASTER", b"kv"])
    three.advance(3100)
    assert client.receive().text.startswith("CLUSTERDOWN")
    assert len(client.ask("sentinel replicas kv")) == 3


# +switch-master

SUBSCRIBE_LINES = (
    ["subscribe", "psubscribe"],
    ["unsubscribe", "punsubscribe", "unsubscribe +a -b"],
    ["subscribe +a +switch-master +a", "psubscribe *", "unsubscribe +a +zz", "unsubscribe", "punsubscribe *", "get a"],
    ["subscribe +a", "get a", "echo a", "ping", "ping x", "select 1", "subscribe", "foo", "ping a b", "reset", "ping"],
    ["subscribe +a", "hello 3"],
    ["psubscribe +*", "unsubscribe", "punsubscribe", "get a"],
)


@pytest.fixture(scope="module")
def redis_port() -> Iterator[int]:
    with start_redis_server() as port:
        yield port


def replies_to(redis: RespConnection, args: list[bytes]) -> list[Any]:
    """Return all replies to one command. Redis sends one for each name, so a PING marks where they end."""
    replies = redis.pipeline([args])
    redis.send([b"PING", b"the end"])
    while (reply := redis.receive()) not in (b"the end", [b"pong", b"the end"]):
        replies.append(reply)
    return replies


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("lines", SUBSCRIBE_LINES, ids=lambda lines: ";".join(lines))
def test_subscribing_gets_the_same_replies(redis_port: int, resp3: bool, cluster: Cluster, lines: list[str]) -> None:
    ours = cluster.connect(resp3)
    with RespConnection(redis_port, protocol=3 if resp3 else 2) as theirs:
        for line in lines:
            if resp3 and line == "hello 3":
                continue  # Redis allows HELLO here, but its reply describes the server
            args = line.encode().split()
            expected = replies_to(theirs, args)
            ours.send(args)
            assert [ours.receive() for _ in expected] == expected, line
            assert ours.is_silent


@pytest.mark.slow
@pytest.mark.parametrize("shown", [list, Push])
def test_subscribers_hear_of_a_new_leader(three: Cluster, shown: Callable[[Any], Any]) -> None:
    client = three.connect(resp3=shown is Push)
    assert client.ask("subscribe +switch-master +slave") == shown([b"subscribe", b"+switch-master", 1])
    assert client.receive() == shown([b"subscribe", b"+slave", 2])
    assert client.ask("psubscribe *") == shown([b"psubscribe", b"*", 3])
    three.cut_off = {1}
    three.advance(300)
    assert client.is_silent, "there is no new leader yet"
    three.advance(2500)
    new = three.frontend.publishing.leader_watch.address
    assert new in ("127.0.0.1:7002", "127.0.0.1:7003")
    text = f"kv 127.0.0.1 7001 {new.replace(':', ' ')}".encode()
    assert client.receive() == shown([b"message", b"+switch-master", text])
    assert client.receive() == shown([b"pmessage", b"*", b"+switch-master", text])
    text = about(7001, leader=int(new[-4:]))
    assert client.receive() == shown([b"message", b"+slave", text])
    assert client.receive() == shown([b"pmessage", b"*", b"+slave", text])
    assert client.receive() == shown([b"pmessage", b"*", b"+sdown", text])
    assert client.is_silent


def about(port: int, leader: int = 7001) -> bytes:
    return f"slave 127.0.0.1:{port} 127.0.0.1 {port} @ kv 127.0.0.1 {leader}".encode()


def listening(cluster: Cluster) -> Client:
    client = cluster.connect()
    client.ask("psubscribe *")
    return client


def events(client: Client) -> list[tuple[bytes, bytes]]:
    heard = []
    while not client.is_silent:
        heard.append(tuple(client.receive()[2:]))
    return heard


def hang(cluster: Cluster, member: int) -> None:
    """Let a member be silent, with its links open, until it is taken out of `cut_off`."""
    links, heard_ms = cluster.frontend.links, cluster.now_ms
    get, silent = links.get, SimpleNamespace(**vars(links.get(member)) | {"heard_ms": heard_ms})
    links.get = lambda peer: silent if peer == member and member in cluster.cut_off else get(peer)
    cluster.cut_off = {member}


def test_subscribers_hear_that_a_follower_is_gone_and_back(three: Cluster) -> None:
    client = listening(three)
    three.kill(3)
    three.advance(600, step_ms=50)
    assert events(client) == [(b"+sdown", about(7003))]
    three.cut_off_only(set())
    three.advance(600, step_ms=50)
    assert events(client) == [(b"-sdown", about(7003))]


@pytest.mark.slow
def test_a_follower_that_hangs_is_down_after_the_limit(three: Cluster) -> None:
    client, asker = listening(three), three.connect(resp3=True)
    limit_ms = int(asker.ask("sentinel master kv")[b"down-after-milliseconds"])
    hang(three, 3)
    three.advance(limit_ms - 100, step_ms=50)
    assert (events(client), ports(asker.ask("sentinel replicas kv"))[7003]) == ([], b"slave")
    three.advance(700, step_ms=50)
    assert events(client) == [(b"+sdown", about(7003))]
    assert ports(asker.ask("sentinel replicas kv"))[7003] == b"s_down,slave"
    assert ports(asker.ask("sentinel sentinels kv"))[7003] == b"s_down,sentinel"
    assert asker.ask("sentinel ckquorum kv").text.startswith("OK 2 usable")


@pytest.mark.slow
def test_a_leader_that_hangs_is_down_when_its_successor_is_announced(three: Cluster) -> None:
    client, asker = listening(three), three.connect(resp3=True)
    hang(three, 1)
    assert client.wait()[2] == b"+switch-master"
    text = about(7001, leader=int(asker.ask("sentinel get-master-addr-by-name kv")[1]))
    assert events(client) == [(b"+slave", text), (b"+sdown", text)]
    assert ports(asker.ask("sentinel replicas kv"))[7001] == b"s_down,slave"
    three.cut_off_only(set())
    three.advance(600)
    assert events(client) == [(b"-sdown", text)]


def test_a_leader_that_hands_over_is_not_down(three: Cluster) -> None:
    client = listening(three)
    assert three.connect(at=1).ask("raft.transfer_leader 3") == OK
    three.advance(600, step_ms=50)
    assert events(client) == [(b"+switch-master", b"kv 127.0.0.1 7001 127.0.0.1 7003"), (b"+slave", about(7001, 7003))]


def test_a_follower_that_is_removed_is_announced_as_down(three: Cluster) -> None:
    client = listening(three)
    assert three.connect(at=1).ask("raft.node remove 3") == OK
    three.advance(600, step_ms=50)
    assert events(client) == [(b"+sdown", about(7003))]


@pytest.mark.long
@pytest.mark.redis
def test_a_real_sentinel_words_its_events_alike() -> None:
    with contextlib.ExitStack() as stack:
        master = stack.enter_context(start_redis_server("--repl-diskless-sync-delay", "0"))
        with start_redis_server("--replicaof", "127.0.0.1", str(master)) as replica:
            with RespConnection(replica) as redis:
                wait_until("it follows", lambda: b"master_link_status:up" in redis.call(b"INFO", b"replication"))
            asked = stack.enter_context(RespConnection(stack.enter_context(start_redis_sentinel(master))))
            wait_until("it knows the replica", lambda: asked.call(b"SENTINEL", b"REPLICAS", b"mymaster"))
            asked.call(b"SENTINEL", b"SET", b"mymaster", b"down-after-milliseconds", b"1500")
            asked.call(b"SUBSCRIBE", b"+sdown")
        assert asked.receive() == [b"message", b"+sdown", about(replica, master).replace(b"kv", b"mymaster")]


def test_subscribing_notes_the_present_leader(three: Cluster) -> None:
    """If this leader is lost before the next tick, the subscriber must still hear of the next leader."""
    client = three.connect()
    three.frontend.publishing.leader_watch.address = None  # as in a member that has just started
    client.ask("subscribe +switch-master")
    assert three.frontend.publishing.leader_watch.address == "127.0.0.1:7001"


def test_a_resp3_subscriber_may_send_other_commands(three: Cluster) -> None:
    client = three.connect(resp3=True)
    client.ask("subscribe +switch-master")
    assert client.pipeline("get a", "set a 1") == [None, OK]
    three.cut_off = {1}
    three.advance(2500)
    client.send([b"GET", b"a"])
    assert [type(client.receive()), client.receive()] == [Push, b"1"]


def test_no_event_when_the_same_leader_comes_back(three: Cluster) -> None:
    client = three.connect()
    client.ask("subscribe +switch-master")
    three.cut_off = {1, 3}
    three.advance(50)
    three.cut_off = set()
    three.advance(500)
    assert client.is_silent


@pytest.mark.slow
def test_subscriptions_end_with_the_connection(three: Cluster) -> None:
    client, other = three.open_all().connect(), three.connect()
    client.ask("subscribe +switch-master")
    assert b"pubsub_channels:1" in other.ask("info stats")
    listed = other.ask("client list type pubsub")
    assert (listed.count(b"\n"), b" flags=P " in listed, b" sub=1 psub=0 " in listed) == (1, True, True)
    client.connection.close("gone")
    assert not three.frontend.publishing.audiences.has_clients
    assert b"pubsub_channels:0" in other.ask("info stats")


@pytest.mark.slow
def test_a_subscriber_need_not_send_anything(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(client_idle_timeout_ms="1000")
    client, idle = cluster.connect(), cluster.connect()
    client.ask("subscribe +switch-master")
    cluster.advance(1500)
    assert idle.connection.closed
    assert client.ask("ping") == [b"pong", b""]
    assert client.ask("reset") == Simple("RESET")
    assert client.ask("client setname a") == OK
