"""What applications commonly send stays on the fast path, and has the same outcome there as in the dispatcher."""

import pytest

from raftkv.acl.rights import Rights
from raftkv.commands.failures import OUTCOME_UNKNOWN
from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.frontend import dispatcher, fast_path, preparation
from raftkv.frontend.connection import ClientConnection
from raftkv.frontend.transaction import QUEUED
from raftkv.redis.scripting.host import sha_of
from raftkv.replica.proposer import Proposer
from raftkv.replica.request import apart
from raftkv.wire.resp_encode import WEIGHT_MAX
from tests.frontend.test_fast_path import idle, pipeline
from tests.frontend.test_provisional_watches import add_shard, elect
from tests.support.moving import SPREAD
from tests.support.observing import statistics

SCRIPT = "return(redis.call(unpack(ARGV)))"
EVALSHA = f"EVALSHA {sha_of(SCRIPT.encode()).decode()}"
USERS = {"all": "~* &* +@all", "prefix": "~k* &k* +@all -@dangerous", "database": "~k* &k* +@all -@dangerous db=0,1"}

# Each line is a round trip, with "|" between its commands. "#" stands for the number of the client.
COMMON = [
    "GET k#",
    f"SET k# {'x' * 1024} EX 3600",
    "SET k# 1 NX PX 30000",
    "DEL k#",
    f"{EVALSHA} 1 k# INCR k#",
    f"{EVALSHA} 1 k# INCR k#|{EVALSHA} 1 k# GET k#",
    "MULTI|INCR k#|EXPIRE k# 60|EXEC",
    "multi|get k#|getrange k# 0 1|exec",
    f"MULTI|{EVALSHA} 1 k# INCR k#|ZREMRANGEBYSCORE kz# 0 1|EXEC",
    "WATCH kh#",
    "HGETALL kh#",
    "MULTI|HSET kh# balance 1|EXEC",
]
UNUSUAL = [
    "MULTI|INCR kh#|INCR k#|EXEC",
    "MULTI|INCR k#|GET|EXEC",
    "MULTI|INCR k#|GET other|EXEC",
    "MULTI|INCR k#|PING|EXEC",
    "MULTI|INCR k#|EXEC|GET k#",
    "MULTI x|INCR k#|EXEC",
    "MULTI|EXEC",
    f"{EVALSHA} 1 other GET k#",
    f"{EVALSHA} 0 GET other",
    f"{EVALSHA} 9 k#",
    f"MULTI|{EVALSHA} 1 k# GET other|EXEC",
    "PUBLISH other x",
    "WATCH",
    "WATCH k# other",
    "WATCH k0",
    "WATCH k0",
    "MULTI|INCR k0|EXEC",
    "SELECT 1",
    "WATCH k#",
    "MULTI|GET k#|EXEC",
    "MULTI|INCR k#|EXEC",
    "GET k#",
]


def logged_in(cluster, rules=USERS["all"]):
    admin = cluster.connect()
    assert admin.ask(f"ACL SETUSER app on nopass {rules}") == OK
    admin.ask(f"SCRIPT LOAD {SCRIPT}")
    admin.ask(f"{EVALSHA} 1 k DEL k")  # a script counts as long until it has run
    cluster.advance(100)
    clients = idle(cluster, 3)
    assert round_trip(cluster, clients, "AUTH app any") == [[OK]] * 3
    return clients


def post(cluster, clients, line):
    cluster.run()
    for number, client in enumerate(clients):
        pipeline(client, *line.replace("#", str(number)).split("|"))
    cluster.run()


def round_trip(cluster, clients, line):
    post(cluster, clients, line)
    cluster.advance(20)
    return [[client.receive() for _ in line.split("|")] for client in clients]


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
@pytest.mark.parametrize("user", USERS)
def test_common_commands_of_many_clients_are_one_request(make_cluster, monkeypatch, user, at):
    cluster = make_cluster(voters=3, at=at)
    clients = logged_in(cluster, USERS[user])
    replica, waiting = cluster.frontend.replica, []
    submit = replica.submit

    def noted(request):
        waiting.append(request.clients)
        submit(request)

    monkeypatch.setattr(replica, "submit", noted)
    monkeypatch.setattr(ClientConnection, "finish", lambda _, data: pytest.fail(f"{data} took the slow path"))
    for line in COMMON:
        waiting.clear()
        round_trip(cluster, clients, line)
        assert waiting == [3], line
    assert not cluster.frontend.meter.errors


def outcome(cluster, rules):
    clients, frontend = logged_in(cluster, rules), cluster.frontend
    connection, stats, seen = clients[0].connection, frontend.stats, []
    for line in COMMON + UNUSUAL:
        replies = round_trip(cluster, clients, line)
        counters = stats.commands, stats.reads, stats.traffic.received_bytes, stats.traffic.sent_bytes
        seen.append((line, replies, counters, connection.last_command.lower(), [*connection.watched]))
    round_trip(cluster, clients, "RESET")
    assert not frontend.watch_recovery.watches._local
    infos = [cluster.connect(resp3=True, at=member).ask("INFO everything") for member in cluster.replicas]
    return [*seen, statistics(infos), stats.denials]


@pytest.mark.parametrize(
    ("where", "rules"),
    [
        ("leader", USERS["prefix"]),
        pytest.param("leader", "~* +@all -multi -watch", marks=pytest.mark.long),
        pytest.param("leader", "~* +@all -exec -evalsha", marks=pytest.mark.long),
        pytest.param("follower", USERS["all"], marks=pytest.mark.long),
        pytest.param("shards", USERS["database"], marks=pytest.mark.long),
        pytest.param("redirect", USERS["prefix"], marks=pytest.mark.long),
    ],
)
def test_the_dispatcher_has_the_same_outcome(make_cluster, monkeypatch, where, rules):
    def new_cluster():
        routing = "redirect" if where == "redirect" else "forward"
        cluster = make_cluster(voters=3, at=2 if where == "follower" else 1, client_routing=routing)
        if where in ("shards", "redirect"):
            cluster.add_group(2, [4])
            cluster.connect().send(SPREAD.encode().split())
            cluster.advance(1000)
        return cluster

    fast = outcome(new_cluster(), rules)
    monkeypatch.setattr(fast_path, "whole_commands", lambda _: None)
    monkeypatch.setattr(dispatcher, "whole_transaction", lambda *_: None)
    monkeypatch.setattr(Rights, "allows", lambda *_: False)
    monkeypatch.setattr(ClientConnection, "_run", ClientConnection._dispatch)
    assert fast == outcome(new_cluster(), rules)


def test_a_failover_aborts_only_the_transaction_whose_key_has_changed(make_cluster):
    cluster = make_cluster(voters=3, at=3)
    clients = logged_in(cluster)
    round_trip(cluster, clients, "WATCH k#")
    elect(cluster)
    round_trip(cluster, clients[:1], "SET k1 5")
    replies = round_trip(cluster, clients, "MULTI|INCR k#|EXEC")
    assert replies == [[OK, QUEUED, each] for each in ([1], NULL_ARRAY, [1])]


def test_the_slow_log_names_a_client_on_the_fast_path(make_cluster):
    cluster = make_cluster()
    clients = logged_in(cluster, USERS["prefix"])
    frontend = cluster.frontend
    frontend.meter.slow_ns_min = 0
    frontend.meter.on_slow = lambda argv, _: frontend.latency.on_slow(argv, 10**9)
    round_trip(cluster, clients[1:2], f"{EVALSHA} 1 k INCR k")
    [entry] = cluster.connect().ask("SLOWLOG GET 1")
    assert entry[4].decode() == clients[1].connection.address


def held_requests(cluster, monkeypatch, clients, line):
    requests = []
    with monkeypatch.context() as patch:
        patch.setattr(cluster.frontend.replica, "submit", requests.append)
        post(cluster, clients, line)
    return requests


@pytest.mark.parametrize("is_split", [False, True])
def test_transactions_whose_clients_leave_send_more_or_get_a_huge_reply(cluster, monkeypatch, is_split):
    leaving, sending, reading = clients = idle(cluster, 3)
    [request] = held_requests(cluster, monkeypatch, clients, "MULTI|INCR k#|EXEC")
    if is_split:  # the slow log of a sharded cluster does this only to find a client
        apart(request)
    leaving.connection.close("test")
    sending.send([b"ECHO", b"more"])
    request.responder.on_replies([[1], [2], [b"x"] * 2 * WEIGHT_MAX], 0, 3)
    huge = b"+OK\r\n+QUEUED\r\n*%d\r\n" % (2 * WEIGHT_MAX) + b"$1\r\nx\r\n" * 2 * WEIGHT_MAX
    assert reading.receive_bytes(len(huge)) == huge
    assert [sending.receive() for _ in range(4)] == [OK, QUEUED, [2], b"more"]
    assert round_trip(cluster, clients[1:], "GET k#") == [[None], [None]]


def test_transactions_that_fail_together(cluster, monkeypatch):
    clients = idle(cluster, 2)
    [request] = held_requests(cluster, monkeypatch, clients, "MULTI|INCR k#|EXEC")
    request.responder.on_unknown(OUTCOME_UNKNOWN)
    assert [client.receive() for client in clients for _ in range(3)] == [OK, QUEUED, OUTCOME_UNKNOWN] * 2
    assert cluster.frontend.stats.commands_unknown == 2


@pytest.mark.parametrize(
    ("module", "limit"),
    [
        (fast_path, "BATCH_BYTES_MAX"),
        (fast_path, "COST_MAX"),
        (fast_path, "PIPELINE_COST_MAX"),
        (fast_path, "WATCHED_BYTES_TOGETHER_MAX"),
        (preparation, "PERMISSIONS_BYTES_MAX"),
    ],
)
def test_a_transaction_beyond_a_limit_goes_alone(make_cluster, monkeypatch, module, limit):
    cluster = make_cluster()
    clients = logged_in(cluster, USERS["prefix"])
    round_trip(cluster, clients, "WATCH k#")
    monkeypatch.setattr(module, limit, -1)
    requests = held_requests(cluster, monkeypatch, clients, f"MULTI|{EVALSHA} 1 k# INCR k#|EXEC")
    assert [request.clients for request in requests] == [1, 1, 1]


@pytest.fixture
def sharded(make_cluster):
    """The other shard has the hash tag {a}."""
    cluster = make_cluster(voters=3)
    add_shard(cluster)
    return cluster


def test_scripts_that_only_another_shard_runs_share_an_entry(sharded):
    clients, log = logged_in(sharded), sharded.replicas[4].node.log
    script = "EVAL return(redis.call('INCR',KEYS[1])) 1 k{a}#"
    round_trip(sharded, clients, script)
    before = log.last_index
    assert round_trip(sharded, clients, "|".join([script] * 3)) == [[2, 3, 4]] * 3
    assert log.last_index == before + 1


@pytest.mark.long
@pytest.mark.parametrize("line", ["EVAL return(1) 1 k{a}", "MULTI|EVAL return(1) 1 k{a}|EXEC"])
def test_the_shard_that_runs_a_new_script_takes_it_for_long(sharded, monkeypatch, line):
    clients, costs = logged_in(sharded, USERS["prefix"]), []
    monkeypatch.setattr(Proposer, "propose_requests", lambda _, requests: costs.extend(each.cost for each in requests))
    post(sharded, clients[:1], line)
    sharded.advance(20)
    assert max(costs) > fast_path.COST_MAX


def test_transactions_for_one_shard_stay_together(sharded, monkeypatch):
    clients = logged_in(sharded)
    monkeypatch.setattr(ClientConnection, "finish", lambda _, data: pytest.fail(f"{data} took the slow path"))
    assert round_trip(sharded, clients, "MULTI|INCR k#|EXEC") == [[OK, QUEUED, [1]]] * 3
