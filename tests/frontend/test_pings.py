"""PING and ECHO skip the dispatcher, and nobody can tell (`frontend/pings.py`)."""

from random import Random

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.frontend import fast_path, table
from raftkv.frontend.dispatcher import Dispatcher
from raftkv.frontend.ping_replies import BatchWithoutPings, count_pings
from raftkv.frontend.pings import PONG
from raftkv.replica.request import apart
from tests.simulation.text_mutants import put_back
from tests.support.moving import SPREAD

PINGS = ["PING", "ping", "PING hello", "ECHO {key}", "echo x"]
UNUSUAL = ["PING a b", "ECHO", "Ping", "PUBLISH news 1", "SELECT 1", "SELECT 0", "PING" + " x" * 1100]
OTHERS = ["INCR {key}", "GET {key}", "GET {key}", "DIRTYGET {key}:none", "EVAL return(7) 1 {key}", "EXPIRE {key} 9999"]
PLACES = ["leader", "follower", "no quorum", "redirecting follower", "shards", "redirecting shards"]


def idle_clients(cluster, count, **options):
    clients = [cluster.connect(**options) for _ in range(count)]
    assert [client.ask("PING") for client in clients] == [PONG] * count
    cluster.run()
    return clients


def exchange(clients, pipelines):
    """All clients send in the same pass."""
    for client, lines in zip(clients, pipelines, strict=True):
        client.post(*(line.encode().split() for line in lines))
    return [[client.wait() for _ in lines] for client, lines in zip(clients, pipelines, strict=True)]


def random_pipeline(chance, key):
    choices = chance.choice([PINGS, OTHERS, PINGS + OTHERS, PINGS + OTHERS, PINGS + OTHERS + UNUSUAL])
    lines = [line.format(key=key) for line in chance.choices(choices, k=chance.randint(1, 5))]
    if chance.random() < 0.1:
        lines.append("ECHO " + "x" * 5000)  # too long for the fast path
    return ["MULTI", *lines, "EXEC"] if chance.random() < 0.1 else lines


def history(make_cluster, place, seed):
    """Return the replies to random pipelines, and the statistics."""
    cluster, chance = (
        make_cluster(voters=3, client_routing="redirect" if "redirect" in place else "forward"),
        Random(seed),
    )
    assert cluster.connect().ask("ACL SETUSER app on nopass ~* &* +@all -echo") == OK
    assert cluster.connect().ask("EVAL return(7) 0") == 7  # a script that has never run would end its pipeline
    if "shards" in place:
        cluster.add_group(2, [4, 5, 6])
        assert cluster.connect().ask(SPREAD) == OK
    at = 2 if "follower" in place else 1
    clients = [*idle_clients(cluster, 5, at=at), *idle_clients(cluster, 2, at=at, db=1)]
    clients += idle_clients(cluster, 2, at=at, resp3=True)
    assert clients[0].ask("AUTH app any") == OK
    if place == "no quorum":
        cluster.cut_off_only({1})
        cluster.advance(5000)
    replies = []
    for _ in range(4 if place == "no quorum" else 25):
        replies += exchange(clients, [random_pipeline(chance, f"key:{number}") for number in range(len(clients))])
        replies.append([client.connection.last_command for client in clients])
        cluster.run()
    frontend = clients[0].connection.frontend
    counts = {name: (each.calls, each.failed, each.rejected) for name, each in frontend.meter.commands.items()}
    totals = frontend.stats.commands, frontend.stats.commands_not_done, frontend.meter.errors
    return replies, counts["ping"], counts["echo"], totals


def compare_with_the_dispatcher(make_cluster, monkeypatch, place, seed):
    got = history(make_cluster, place, seed)
    monkeypatch.setattr(table, "PING_NAMES", frozenset())
    for ours, expected in zip(got, history(make_cluster, place, seed), strict=True):
        assert ours == expected


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))])
@pytest.mark.parametrize("place", PLACES)
def test_replies_and_statistics_are_those_of_the_dispatcher(make_cluster, monkeypatch, place, seed):
    compare_with_the_dispatcher(make_cluster, monkeypatch, place, seed)


@pytest.mark.long
@pytest.mark.parametrize(
    ("place", "function", "right", "wrong"),
    [
        ("leader", count_pings, "len(pings.commands)", "0"),
        ("leader", BatchWithoutPings.on_replies, "self.pings.replies", "self.pings.replies[::-1]"),
        ("no quorum", BatchWithoutPings.each, "is not None", "is False"),
    ],
)
def test_the_comparison_finds_a_bug(make_cluster, monkeypatch, place, function, right, wrong):
    put_back(monkeypatch, function, right, wrong)
    with pytest.raises(AssertionError):
        compare_with_the_dispatcher(make_cluster, monkeypatch, place, 1)


def test_they_need_no_dispatcher_and_stay_out_of_the_log(cluster, monkeypatch):
    clients, submitted, submit = idle_clients(cluster, 4), [], cluster.frontend.replica.submit
    monkeypatch.delattr(Dispatcher, "take")
    monkeypatch.setattr(
        cluster.frontend.replica, "submit", lambda each: (submitted.append(each.commands), submit(each))
    )
    long = "x" * fast_path.RECEIVE_BYTES
    pipelines = [["PING", "ECHO a"], ["PING", "INCR a", "PING b"], ["INCR b"], ["INCR c", f"ECHO {long}"]]
    assert exchange(clients, pipelines) == [[PONG, b"a"], [PONG, 1, b"b"], [1], [1, long.encode()]]
    assert submitted == [[[b"INCR", b"a"], [b"INCR", b"b"]], [[b"INCR", b"c"]]]
    clients[0]._socket.sendall(b"PING\r\n")
    assert clients[0].wait() == PONG


def test_the_commands_behind_an_inline_ping_are_executed(cluster):
    sender, reader = idle_clients(cluster, 2)
    sender._socket.sendall(b"PING\r\nINCR a\r\n")
    assert sender.wait() == PONG
    assert reader.ask("GET a") == b"1"
    assert sender.wait() == 1


@pytest.mark.parametrize("outcome", ["replies", "encoded", "each alone"])
def test_a_request_that_was_split_by_client(cluster, monkeypatch, outcome):
    clients, submitted = idle_clients(cluster, 2), []
    monkeypatch.setattr(cluster.frontend.replica, "submit", submitted.append)
    clients[0].post([b"PING"], [b"INCR", b"a"])
    clients[1].send([b"INCR", b"b"], [b"ECHO", b"x"])
    [request], error = submitted, Error("TRYAGAIN later")
    first, second = apart(request)
    if outcome == "replies":
        request.responder.on_replies([0, 1, error], 1, 3)
    elif outcome == "encoded":
        request.responder.on_encoded([b":1\r\n", b"-TRYAGAIN later\r\n"])
    else:
        first.responder.on_replies([1], 0, 1)
        second.responder.on_not_done(error)
    assert [[client.wait(), client.wait()] for client in clients] == [[PONG, 1], [error, b"x"]]
    assert exchange(clients, [["ECHO y"], ["PING"]]) == [[b"y"], [PONG]]


def test_subscribers_and_monitors(cluster):
    client, subscriber, monitor = idle_clients(cluster, 3)
    subscriber.ask("SUBSCRIBE news")
    assert subscriber.ask("PING") == [b"pong", b""]
    assert monitor.ask("MONITOR") == OK
    assert client.ask("ECHO seen") == b"seen"
    assert monitor.wait().text.endswith('"ECHO" "seen"')
