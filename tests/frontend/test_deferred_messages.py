"""PUBLISH among the writes of one connection. Member 1 leads, 2 follows, and 4 is in another shard."""

import socket
from random import Random

import pytest

from raftkv.commands.failures import SHED
from raftkv.commands.replies import OK, Error
from raftkv.frontend import dispatcher
from raftkv.frontend.deferred_messages import DEFERRED_BYTES_MAX
from raftkv.frontend.parts.pubsub import publishing
from tests.support.moving import SPREAD
from tests.support.overload import queueing, send_and_leave, work

PLAIN = "INCR a; PUBLISH c #"
TRANSACTION = "MULTI; INCR a; PUBLISH c #; EXEC"
MESSAGE_FIRST = "MULTI; Publish c #; INCR a; EXEC"
SCRIPT = "EVAL redis.call('PUBLISH','c','#') 1 b"


@pytest.fixture(params=[1, 2, 4])
def at(request):
    return request.param


@pytest.fixture
def members(make_cluster, at):
    cluster = make_cluster(voters=3)
    if at == 4:
        cluster.add_group(2, [4])
    for number in sorted(cluster.replicas)[1:]:
        cluster.open(number)
    return cluster


def lines_of(*forms):
    return [line for number, form in enumerate(forms) for line in form.replace("#", str(number)).split("; ")]


def commands_of(*forms):
    return [line.encode().split() for line in lines_of(*forms)]


def post_without_reading(client, form):
    """As after closing a TCP socket, the member gets the commands, and its first reply ends the connection."""
    client.post(*commands_of(form))
    client._socket.shutdown(socket.SHUT_RD)


def subscribe(cluster, at):
    subscriber = cluster.connect(at=at)
    subscriber.ask("PSUBSCRIBE *")
    return subscriber


def heard(cluster, subscriber):
    cluster.advance(100)
    found = []
    while not subscriber.is_silent:
        found.append(subscriber.receive()[-1])
    return found


@pytest.mark.parametrize("forms", [[PLAIN] * 50, [TRANSACTION] * 50, [PLAIN, TRANSACTION] * 25])
def test_writes_between_messages_share_an_entry(members, at, forms):
    subscriber, client = subscribe(members, 3), members.connect(at=at)
    client.ask("DEL a")
    before = members.replicas[1].applied
    client.pipeline(*lines_of(*forms))
    assert members.replicas[1].applied == before + 1
    assert heard(members, subscriber) == [b"%d" % number for number in range(50)]
    assert "cmdstat_publish:calls=50," in str(client.ask("INFO commandstats"))


def test_messages_wait_for_the_commit(members, at):
    subscriber = subscribe(members, at)
    with queueing(members):
        members.connect(at=at).send(*commands_of(PLAIN, TRANSACTION))
        assert heard(members, subscriber) == []
    assert heard(members, subscriber) == [b"0", b"1"]


@pytest.mark.long
@pytest.mark.parametrize("flags", ["Ex", "KEA"])
def test_random_pipelines_have_the_same_replies_and_messages_without_deferring(members, at, flags, monkeypatch):
    forms = [
        *[PLAIN, TRANSACTION] * 4,
        *(MESSAGE_FIRST, SCRIPT, f"MULTI; {SCRIPT}; EXEC", f"MULTI; {SCRIPT}; PUBLISH c x#; EXEC"),
        *("PUBLISH c #", "SPUBLISH c #", "Publish c #", "PUBLISH c", "GET a", "INCR b", "PING", "LPOP a", "WATCH a"),
        *("MULTI; INCR a; INCR b; PUBLISH c #; PUBLISH d y#; EXEC", "MULTI; INCR; PUBLISH c #; EXEC"),
        "MULTI; INCR a; PUBLISH c #; DISCARD",
    ]
    subscriber, client = subscribe(members, at), members.connect(at=at)
    if at == 4:
        assert client.ask(SPREAD) == OK
    client.ask(f"CONFIG SET notify-keyspace-events {flags}")

    def play(seed):
        chance = Random(seed)
        client.pipeline("UNWATCH", "SET a 0", "SET b 0")
        heard(members, subscriber)
        lines = lines_of(*chance.choices(forms, k=10))
        cut = chance.randrange(1, len(lines))
        return client.pipeline(*lines[:cut]), client.pipeline(*lines[cut:]), heard(members, subscriber)

    deferring = [play(seed) for seed in range(25)]
    monkeypatch.setattr(dispatcher, "may_defer", lambda _frontend: False)
    for seed, result in enumerate(deferring):
        assert result == play(seed), seed


def test_a_message_follows_that_of_a_script_from_an_earlier_packet(cluster, client):
    subscriber = subscribe(cluster, 1)
    client.pipeline("MULTI", SCRIPT)
    client.pipeline("EXEC", "PUBLISH c last")
    assert heard(cluster, subscriber) == [b"#", b"last"]


@pytest.mark.parametrize("form", [PLAIN, TRANSACTION])
def test_a_pipeline_ends_after_long_messages(cluster, client, form):
    before = cluster.replicas[1].applied
    client.connection.on_commands(commands_of(*[form.replace("#", "x" * (DEFERRED_BYTES_MAX // 2))] * 6))
    cluster.run()
    assert cluster.replicas[1].applied == before + 3


def test_backpressure_holds_up_a_pipeline(cluster, client, monkeypatch):
    monkeypatch.setattr(publishing, "QUEUE_MAX", -1)
    client.send(*commands_of(PLAIN, PLAIN))
    assert cluster.connect().ask("GET a") == b"1"


@pytest.mark.parametrize("is_first_request", [True, False])
@pytest.mark.parametrize("form", [PLAIN, TRANSACTION, MESSAGE_FIRST])
def test_a_client_that_closes_without_reading_publishes(members, at, form, is_first_request):
    subscriber, client = subscribe(members, 3), members.connect(at=at)
    if not is_first_request:
        client.ask("PING")
    post_without_reading(client, form)
    assert heard(members, subscriber) == [b"0"]
    assert members.connect().ask("GET a") == b"1"


@pytest.mark.parametrize("form", [TRANSACTION, MESSAGE_FIRST])
@pytest.mark.parametrize(("written", "messages"), [("watched", []), ("other", [b"0"])])
def test_the_transaction_of_a_killed_client_publishes_unless_it_is_aborted(members, at, form, written, messages):
    subscriber, client = subscribe(members, 3), members.connect(at=at)
    client.ask("WATCH watched")
    members.connect().ask(f"SET {written} 1")
    with queueing(members):
        client.send(*commands_of(form))
        client.connection.close("killed")
    assert heard(members, subscriber) == messages
    assert members.connect().ask("EXISTS a") == len(messages)


@pytest.mark.parametrize("form", [PLAIN, TRANSACTION, MESSAGE_FIRST])
def test_a_shed_request_publishes_nothing(members, at, form):
    subscriber, client, lines = subscribe(members, 3), members.connect(at=at), lines_of(form, form)
    with queueing(members):
        send_and_leave(client, *lines)
        work(members, 200)
    assert [client.receive() for _ in lines][-1] == SHED
    assert heard(members, subscriber) == []
    assert members.connect().ask("GET a") is None


def test_without_a_leader_only_plain_messages_are_published(make_cluster):
    cluster = make_cluster(voters=3, at=2)
    subscriber, client = subscribe(cluster, 2), cluster.connect()
    client.ask("PUBLISH c first")
    cluster.kill(1, 3)
    cluster.advance(3000)
    *_, executed, written, published = client.pipeline(*lines_of(TRANSACTION, PLAIN))
    assert (type(executed), type(written), published) == (Error, Error, 1)
    member_3_is_down = b"slave 127.0.0.1:7003 127.0.0.1 7003 @ mymaster 127.0.0.1 7001"
    assert heard(cluster, subscriber) == [b"first", member_3_is_down, b"1"]


def test_a_client_can_log_in_and_write_without_reading(cluster, client):
    assert client.ask("ACL SETUSER app on >secret ~* +@all") == OK
    post_without_reading(cluster.connect(), "AUTH app secret; CLIENT REPLY OFF; INCR a")
    cluster.advance(100)
    assert client.ask("GET a") == b"1"
