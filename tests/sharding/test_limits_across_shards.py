"""No limit splits a cross-shard transaction. Keys with {b} are in shard 1, and those with {a} in shard 2."""

import pytest

from raftkv.commands.replies import OK
from tests.support.limits import lower_transaction_limits
from tests.support.moving import SPREAD
from tests.support.replies import says

pytestmark = pytest.mark.long

NUMBERS = " ".join(map(str, range(1000)))
MOVE_JOB = "return(redis.call('RPUSH',KEYS[2],redis.call('LPOP',KEYS[1])))"


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster()
    cluster.add_group(2, [4])
    assert cluster.connect().ask(SPREAD) == OK
    return cluster


@pytest.fixture
def client(cluster):
    return cluster.connect(at=1)


def execute(client, *lines):
    return client.pipeline("MULTI", *lines, "EXEC")[-1]


# ---- work


@pytest.mark.parametrize(
    ("first", "repeated", "reply"),
    [
        (f"SADD a {NUMBERS}", "SUNIONSTORE {a}copy a", 1000),
        ("COPY {b}set a", "SUNIONSTORE {a}copy a", 1000),
        ("RENAME {a}long a", "DELEX a IFDEQ 0123456789abcdef", 0),
    ],
    ids=["own data", "effects", "option"],
)
def test_work_is_admitted_in_all_shards_or_none(client, monkeypatch, first, repeated, reply):
    lower_transaction_limits(monkeypatch)
    client.pipeline(f"SADD {{b}}set {NUMBERS}", "SETRANGE {a}long 500000 x")
    assert says(execute(client, "INCR b", first, *[repeated] * 150), "transaction is too much work")
    assert client.ask("DBSIZE") == 2
    assert execute(client, "INCR b", first, *[repeated] * 50)[2:] == [reply] * 50


@pytest.mark.parametrize(
    "filling",
    [f"SADD a {NUMBERS}", f"EVAL redis.call('SADD','a',unpack(ARGV)) 1 a {NUMBERS}"],
    ids=["command", "script"],
)
def test_admission_sees_the_data_of_an_earlier_transaction_in_the_round(cluster, monkeypatch, filling):
    lower_transaction_limits(monkeypatch)
    first, second = cluster.connect(at=1), cluster.connect(at=1)
    second.pipeline("MULTI", "INCR b", *["SUNIONSTORE {a}copy a"] * 150)
    first.pipeline("MULTI", "INCR b", filling)
    first.post([b"EXEC"])
    second.post([b"EXEC"])
    assert first.wait()[0] == 1
    assert says(second.wait(), "transaction is too much work")


def test_transactions_on_copies_that_are_too_much_work_together_take_turns(cluster, client, monkeypatch):
    lower_transaction_limits(monkeypatch)
    client.ask(f"SADD b {NUMBERS}")
    clients = [cluster.connect(at=1) for _ in range(3)]
    for number, each in enumerate(clients):
        each.pipeline("MULTI", f"COPY b {{a}}{number}", *[f"SINTERCARD 1 {{a}}{number}"] * 60)
    for each in clients:
        each.post([b"EXEC"])
    assert [each.wait() for each in clients] == [[1, *[1000] * 60]] * 3


@pytest.mark.parametrize("counter", ["b", "a"], ids=["across shards", "in another shard"])
@pytest.mark.parametrize("line", ["SUNIONSTORE {{a}}copy {{a}}{}", "LREM {{a}}list 1 {}"])
def test_linear_work_is_admitted(client, monkeypatch, counter, line):
    lower_transaction_limits(monkeypatch)
    client.pipeline(f"SADD {{a}}set {NUMBERS}", *[f"RPUSH {{a}}list {NUMBERS}"] * 10)
    client.pipeline(*[f"COPY {{a}}set {{a}}{number}" for number in range(150)])
    assert set(execute(client, f"INCR {counter}", *map(line.format, range(150)))) <= {1, 1000}


# ---- undeclared keys


@pytest.mark.parametrize(
    "line",
    [
        "EVAL redis.call('DECR','a')redis.call('INCR','{a}credit') 1 a",
        "EVAL redis.call('DECR','a')redis.pcall('INCR','{a}credit') 1 a",
        "SORT {a}jobs BY {a}* STORE {a}sorted",
    ],
)
def test_a_later_command_on_copies_does_not_halve_an_earlier_one(client, line):
    client.ask("RPUSH b job")
    reply = execute(client, line, "LMOVE b {a}jobs LEFT LEFT")
    assert client.ask("KEYS *") == [b"b"]
    assert says(reply, "EXECABORT")
    assert says(reply, "undeclared key '{a}")


# ---- memory


def test_a_full_shard_gets_no_data(cluster, client):
    client.pipeline("RPUSH b 1 2", "SADD {b}set 1")
    cluster.replicas[4].admission.memory_is_full = True
    renaming = "EVAL redis.call('RENAME','b','a') 2 b a"
    for line in ("RENAME b a", "RENAMENX b a", "COPY b a", "SMOVE {b}set a 1", "RPOPLPUSH b a", renaming):
        assert says(client.ask(line), "OOM"), line
    assert says(execute(client, "DEL {b}set", f"EVAL {MOVE_JOB} 2 b a"), "OOM")
    assert client.pipeline("DBSIZE", "LLEN b") == [2, 2]
    client.send([b"EVAL", b"#!lua flags=allow-oom\n" + MOVE_JOB.encode(), b"2", b"b", b"a"])
    assert client.wait() == 1


def test_data_can_leave_a_full_shard(cluster, client):
    client.ask("RPUSH a 1 2 3 4")
    cluster.replicas[4].admission.memory_is_full = True
    assert client.pipeline(f"EVAL {MOVE_JOB} 2 a b", "RPOPLPUSH a b", "COPY a {b}copy") == [1, b"4", 1]
    assert says(execute(client, "RPOPLPUSH a b", "SET {a}other 1"), "OOM")
    assert client.ask("RENAME a b") == OK
