"""Keyspace notifications reach the subscribers of each member, and cost nothing while there are none."""

from fnmatch import fnmatchcase
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.frontend.parts.pubsub.key_events import letters_for
from raftkv.frontend.parts.pubsub.subscriptions import CHANNEL, PATTERN
from raftkv.redis.engine.notifier import Notifier
from tests.support.cluster import Client, Cluster
from tests.support.moving import SPREAD


@pytest.fixture(params=[1, 2], ids=["leader", "follower"])
def members(request: pytest.FixtureRequest) -> Any:
    cluster = Cluster(voters=3, at=request.param)
    yield cluster
    cluster.close()


def messages(client: Client, count: int) -> list[tuple[bytes, bytes]]:
    """Return the next messages as (channel, message)."""
    return [tuple(client.receive()[-2:]) for _ in range(count)]


def test_subscribers_hear_of_every_kind_of_change(members: Cluster) -> None:
    client, listener = members.connect(), members.connect()
    listener.ask("psubscribe __keyevent@0__:*")
    assert client.ask("config set notify-keyspace-events AE") == OK
    assert client.ask("config get notify-keyspace-events") == [b"notify-keyspace-events", b"AE"]
    client.pipeline("rpush a 1", "lpop a", "multi", "set b 1 px 100", "hset c f 1", "exec")
    client.call(b"EVAL", b"redis.call('sadd', 'd', 1) redis.call('del', 'd')", b"0")
    members.advance(1000)
    found = messages(listener, 9)
    names = [(channel.decode().partition(":")[2], key.decode()) for channel, key in found]
    assert names[:3] == [("rpush", "a"), ("lpop", "a"), ("del", "a")]
    assert names[3:6] == [("set", "b"), ("expire", "b"), ("hset", "c")]
    assert names[6:] == [("sadd", "d"), ("del", "d"), ("expired", "b")]


@pytest.mark.slow
def test_clients_that_waited_for_an_element_cause_events(members: Cluster) -> None:
    worker, mover, client, listener = (members.connect() for _ in range(4))
    client.ask("config set notify-keyspace-events El")
    listener.ask("psubscribe __keyevent*")
    worker.post(b"blpop a 0".split())
    members.run()
    client.ask("rpush a 1")
    assert worker.receive() == [b"a", b"1"]
    mover.post(b"blmove a b left right 0".split())
    members.run()
    client.ask("rpush a 2")
    assert mover.receive() == b"2"
    found = [(channel.partition(b":")[2], key) for channel, key in messages(listener, 5)]
    assert found[:3] == [(b"rpush", b"a"), (b"lpop", b"a"), (b"rpush", b"a")]
    assert found[3:] == [(b"rpush", b"b"), (b"lpop", b"a")]


def test_reads_of_missing_keys_cause_events(members: Cluster) -> None:
    client, listener = members.connect(), members.connect()
    client.ask("config set notify-keyspace-events Km")
    listener.ask("psubscribe __keyspace@*")
    client.pipeline("set a 1")
    client.pipeline("mget a b c")
    client.pipeline("sinterstore d e f")
    client.call(b"EVAL_RO", b"return redis.call('get', KEYS[1])", b"1", b"g")
    client.pipeline("get h")
    names = (b"b", b"c", b"e", b"f", b"g", b"h")
    assert messages(listener, len(names)) == [(b"__keyspace@0__:%b" % name, b"keymiss") for name in names]


@pytest.mark.internal_errors("a bug")
def test_an_exception_in_a_notification_changes_nothing(members: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Only members with subscribers make notifications. A script could store the error that only they would get."""
    client, listener = members.connect(), members.connect()
    client.ask("config set notify-keyspace-events AKEm")
    listener.ask("psubscribe __key*")
    monkeypatch.setattr(Notifier, "publish", lambda *_: {}["a bug"])
    client.call(b"EVAL", b"return redis.call('SET', 'b', redis.pcall('INCR', 'a'))", b"0")
    client.ask("set c 1 px 100")
    members.advance(1000)
    assert client.pipeline("mget a b c") == [[b"1", b"1", None]]
    assert len({replica.machine.state_hash() for replica in members.replicas.values()}) == 1


def test_unknown_letters_are_refused(cluster: Cluster) -> None:
    reply = cluster.connect().ask("config set notify-keyspace-events KEq")
    assert isinstance(reply, Error)
    assert reply.text.endswith("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.")


def test_the_machine_publishes_nothing_while_nobody_listens(cluster: Cluster) -> None:
    database = cluster.frontend.replica.machine.keyspace.databases[0]  # type: ignore[attr-defined]
    client, listener = cluster.connect(), cluster.connect()
    listener.ask("subscribe news")
    client.ask("config set notify-keyspace-events KEA")
    assert not database.has_observers
    listener.ask("subscribe __keyevent@0__:expired")
    assert not database.has_observers
    listener.ask("subscribe __keyevent@0__:del")
    assert database.has_observers
    listener.connection.close("test")
    assert not database.has_observers


@pytest.mark.parametrize(
    ("kind", "name", "may"),
    [
        (CHANNEL, b"__keyspace@0__:a", True),
        (CHANNEL, b"__key*", False),
        (PATTERN, b"*", True),
        (PATTERN, b"__key*__:*", True),
        (PATTERN, b"__keyevent@0__:ex[p]ired", True),
        (PATTERN, b"news.*", False),
        (PATTERN, b"__keyspace", False),
    ],
)
def test_which_channels_and_patterns_can_get_key_events(kind: Any, name: bytes, may: bool) -> None:
    assert bool(letters_for(kind, name)) is may


@pytest.mark.parametrize(
    "pattern",
    [
        *(f"__keyevent@*__:{event}" for event in ("expired", "expire", "expire*", "del", "hexpired", "new", "keymiss")),
        *("__keyspace@0__:a", "__key*__:expired", "__keys*", "__sub*", "__subkeyspace*", "*:del"),
    ],
)
def test_a_lone_subscriber_gets_its_share_of_all_events(cluster: Cluster, client: Client, pattern: str) -> None:
    def heard(name: str) -> list[tuple[bytes, bytes]]:
        listener, leaving, found = cluster.connect(), cluster.connect(), []
        for each in (listener, leaving):
            each.ask(f"psubscribe {name}")
        leaving.connection.close("test")
        client.pipeline("set expired 1 px 50", "rpush a 1", "lpop a", "get a", "hsetex h px 150 fields 1 f 1")
        cluster.advance(500)
        while not listener.is_silent:
            found += messages(listener, 1)
        listener.connection.close("test")
        return found

    client.ask("config set notify-keyspace-events AKEnmocSTIV")
    assert heard(pattern) == [each for each in heard("*") if fnmatchcase(each[0].decode(), pattern)] != []


def test_keys_that_a_cross_shard_command_stores_too_late_are_expired(members: Cluster) -> None:
    members.add_group(2, [4])
    members.open(4)
    client, listener = members.connect(), members.connect()
    assert client.pipeline(SPREAD, "config set notify-keyspace-events Ex") == [OK, OK]
    listener.ask("subscribe __keyevent@0__:expired")
    members.advance(500)
    assert client.ask("msetex 2 a 1 b 1 nx pxat 1") == 1
    members.advance(500)
    assert sorted(key for _, key in messages(listener, 2)) == [b"a", b"b"]
    assert listener.is_silent
