"""Clients that wait for a key: time limits, CLIENT UNBLOCK, closed connections, and pipelined commands after the
waiting one.

tests/redis_machine/test_waiting.py compares with a redis-server which client is served, and what it gets.
"""

import socket
from collections.abc import Callable

import pytest

from raftkv.commands.failures import OUTCOME_UNKNOWN
from raftkv.commands.refusals import WRONG_TYPE
from raftkv.commands.replies import NULL_ARRAY, OK, Error, NullArray, Simple
from raftkv.frontend.parts.blocking import clients as waiting_clients
from raftkv.frontend.parts.stopping import HOLD_MS
from raftkv.replica.events import ClientServed, WaitLost
from raftkv.replica.request import ErrorResponder
from tests.support.cluster import Client, Cluster
from tests.support.moving import SPREAD

NULL = NullArray()
Make = Callable[..., Cluster]


@pytest.fixture(params=[pytest.param(1, marks=pytest.mark.long), 2], ids=["leader", "follower"])
def cluster(make_cluster: Make, request: pytest.FixtureRequest) -> Cluster:
    """Three members. Clients talk to the leader, or to a follower."""
    return make_cluster(voters=3, at=request.param)


def begin(client: Client, line: str) -> None:
    """Send a command that has to wait."""
    client.send(line.encode().split())
    assert client.is_silent


def test_an_element_that_is_there_is_taken_at_once(cluster: Cluster) -> None:
    client = cluster.connect()
    client.ask("RPUSH q a b c d")
    assert client.ask("BLPOP none q 0") == [b"q", b"a"]
    assert client.ask("BLMOVE q other RIGHT LEFT 0") == b"d"
    assert client.ask("BLMPOP 0 1 q LEFT COUNT 5") == [b"q", [b"b", b"c"]]


def send_before_a_string_is_applied(cluster: Cluster, line: str) -> Client:
    """The leader acknowledges a SET. Member 2 gets the command before it has applied that."""
    writer, client = cluster.connect(at=1), cluster.connect(at=2)
    writer.post([b"SET", b"q", b"text"])
    cluster.event_loop._pass(0.0)
    for member in (1, 3) * 3:
        cluster.turn(member, quiet=True)
    assert writer.receive() == OK
    assert not cluster.keys_at(2, 0)
    client.post(line.encode().split())
    return client


@pytest.mark.parametrize(
    "line", ["BLPOP q 0", "BZPOPMIN none q 0", "BLMOVE q other LEFT LEFT 0", "BZMOVE q other MIN 0"]
)
def test_a_follower_that_is_behind_reports_a_wrong_type(make_cluster: Make, line: str) -> None:
    cluster = make_cluster(voters=3)
    assert send_before_a_string_is_applied(cluster, line).wait(500) == WRONG_TYPE


@pytest.mark.slow
def test_a_client_blocks_if_the_wrong_type_is_gone_when_its_member_checks(make_cluster: Make) -> None:
    replies = []
    for steps in range(8):
        cluster = make_cluster(voters=3)
        other, client = cluster.connect(), send_before_a_string_is_applied(cluster, "BLPOP q 0")
        for _ in range(steps):
            cluster.step()
        assert other.pipeline("DEL q", "RPUSH q a") == [1, 1]
        replies.append(client.wait(500))
        assert (replies[-1], other.ask("LLEN q")) in [(WRONG_TYPE, 1), ([b"q", b"a"], 0)]
    assert replies[0] != replies[-1]


def test_a_wrong_type_that_is_confirmed_after_a_leader_change_loses_no_job(make_cluster: Make, monkeypatch) -> None:
    late_replies = []
    monkeypatch.setattr(
        "raftkv.replica.parts.blocking.clients.ErrorResponder",
        lambda on_end: ErrorResponder(lambda error: late_replies.append((on_end, error))),
    )
    cluster = make_cluster(voters=3)
    other, client = cluster.connect(), send_before_a_string_is_applied(cluster, "BLPOP q 0")
    cluster.advance(100)
    [(deliver, error)] = late_replies
    assert error == WRONG_TYPE

    other.ask("DEL q")
    cluster.replicas[1].node.transfer_leadership(3)
    cluster.advance(500)
    assert cluster.replicas[3].leads
    deliver(error)
    other.ask("RPUSH q a")
    assert (client.wait(500), other.ask("LLEN q")) in [(WRONG_TYPE, 1), ([b"q", b"a"], 0)]


def test_a_numbered_command_reports_a_wrong_type_unless_it_is_a_retry(cluster: Cluster) -> None:
    client = cluster.connect()
    session, _ = client.pipeline("RAFT.SESSION OPEN", "RPUSH q a")
    assert client.ask(f"RAFT.ONCE {session} 1 BLPOP q 0") == [b"q", b"a"]
    client.ask("SET q text")
    assert client.ask(f"RAFT.ONCE {session} 1 BLPOP q 0") == [b"q", b"a"]
    assert client.ask(f"RAFT.ONCE {session} 2 BLPOP q 0") == WRONG_TYPE


def test_a_push_serves_the_client_that_has_waited_longest(cluster: Cluster) -> None:
    first, second, other = cluster.connect(), cluster.connect(), cluster.connect()
    begin(first, "BLPOP q 0")
    begin(second, "BRPOP q 0")
    assert other.ask("RPUSH q a") == 1
    assert first.receive() == [b"q", b"a"]
    assert second.is_silent
    assert other.ask("RPUSH q b c") == 2
    assert second.receive() == [b"q", b"c"]
    assert other.ask("LRANGE q 0 -1") == [b"b"]


def test_a_client_with_several_keys_does_not_overtake_an_older_one(cluster: Cluster) -> None:
    failing, older, younger, other = (cluster.connect() for _ in range(4))
    other.ask("SET text 1")
    begin(failing, "BLMOVE q text LEFT LEFT 0")
    begin(older, "BLPOP q 0")
    begin(younger, "BLPOP r q 0")
    other.send([b"MULTI"], [b"RPUSH", b"q", b"a"], [b"RPUSH", b"r", b"b"], [b"EXEC"])
    assert failing.receive().text.startswith("WRONGTYPE")
    assert [younger.receive(), older.receive()] == [[b"r", b"b"], [b"q", b"a"]]


def test_without_an_element_the_reply_is_null_after_the_time_limit(cluster: Cluster) -> None:
    client, resp3 = cluster.connect(), cluster.connect(resp3=True)
    begin(client, "BLPOP q 0.5")
    begin(resp3, "BLMOVE q other LEFT LEFT 0.5")
    cluster.advance(450)
    assert client.is_silent
    cluster.advance(100)
    assert client.receive() == NULL
    assert resp3.receive() is None
    assert client.ask("RPUSH q a") == 1, "nobody waits any longer"


def test_the_shortest_time_limit(cluster: Cluster) -> None:
    client = cluster.connect()
    begin(client, "BLPOP q 0.001")
    cluster.advance(10)
    assert client.receive() == NULL


@pytest.mark.slow
def test_a_client_may_wait_without_a_time_limit(cluster: Cluster) -> None:
    client = cluster.connect()
    begin(client, "BLPOP q 0")
    cluster.advance(60_000, step_ms=500)
    assert client.is_silent
    cluster.connect().ask("RPUSH q a")
    assert client.receive() == [b"q", b"a"]


def test_later_commands_of_the_pipeline_wait_too(cluster: Cluster) -> None:
    client, other = cluster.connect(), cluster.connect()
    client.send([b"SET", b"a", b"1"], [b"BLPOP", b"q", b"0"], [b"INCR", b"a"], [b"BLPOP", b"q", b"0"], [b"PING"])
    assert client.receive() == OK
    assert client.is_silent
    assert other.ask("GET a") == b"1"
    other.ask("RPUSH q x")
    assert [client.receive(), client.receive()] == [[b"q", b"x"], 2]
    assert client.is_silent
    other.ask("RPUSH q y")
    assert [client.receive(), client.receive()] == [[b"q", b"y"], Simple("PONG")]


def test_a_key_of_the_wrong_type_is_an_error_only_before_the_client_waits(make_cluster: Make) -> None:
    cluster = make_cluster()
    client, other = cluster.connect(), cluster.connect()
    other.ask("SET q text")
    assert client.ask("BLPOP none q 0") == Error("WRONGTYPE Operation against a key holding the wrong kind of value")
    other.ask("DEL q")
    begin(client, "BLPOP none q 0")
    other.ask("SET q text")
    assert client.is_silent
    other.pipeline("DEL q", "RPUSH q a")
    assert client.receive() == [b"q", b"a"]


def test_inside_a_transaction_nothing_waits(cluster: Cluster) -> None:
    client = cluster.connect()
    assert client.pipeline("MULTI", "BLPOP q 0", "BLMOVE q r LEFT LEFT 0", "RPUSH q a", "BLPOP q 0", "EXEC")[-1] == [
        NULL,
        None,
        1,
        [b"q", b"a"],
    ]


# CLIENT UNBLOCK, CLIENT LIST, INFO


def test_another_client_can_end_the_waiting(cluster: Cluster) -> None:
    client, other = cluster.connect(), cluster.connect()
    number = client.ask("CLIENT ID")
    assert other.ask(f"CLIENT UNBLOCK {number}") == 0
    begin(client, "BLPOP q 0")
    assert other.ask(f"CLIENT UNBLOCK {number}") == 1
    assert client.receive() == NULL
    begin(client, "BLPOP q 0")
    assert other.ask(f"CLIENT UNBLOCK {number} error") == 1
    assert client.receive() == Error("UNBLOCKED client unblocked via CLIENT UNBLOCK")
    begin(client, "BLPOP q 0")
    assert other.pipeline("MULTI", f"CLIENT UNBLOCK {number}", "EXEC")[-1] == [1]
    assert client.receive() == NULL


def test_a_client_that_only_reads_can_be_unblocked(make_cluster: Make) -> None:
    cluster = make_cluster()
    client, other = cluster.connect(), cluster.connect()
    begin(client, "XREAD BLOCK 0 STREAMS s $")
    assert other.pipeline(f"CLIENT UNBLOCK {client.connection.id}", "PING") == [1, Simple("PONG")]
    assert client.receive() == NULL


def test_wait_can_be_ended_too(make_cluster: Make) -> None:
    cluster = make_cluster()
    client, other = cluster.connect(), cluster.connect()
    number = client.ask("CLIENT ID")
    begin(client, "WAIT 5 0")
    assert other.ask(f"CLIENT UNBLOCK {number}") == 1
    assert client.receive() == 0


def test_blocked_clients_are_shown(cluster: Cluster) -> None:
    client, other = cluster.connect(), cluster.connect()
    begin(client, "BLPOP q 0")
    assert b"blocked_clients:1\r\n" in other.ask("INFO clients")
    assert b" flags=b " in other.ask(f"CLIENT LIST ID {client.connection.id}")
    other.ask("RPUSH q a")
    client.receive()
    assert b"blocked_clients:0\r\n" in other.ask("INFO clients")


# Clients that are gone


def test_a_closed_client_gets_no_element(cluster: Cluster) -> None:
    client, other = cluster.connect(), cluster.connect()
    begin(client, "BLPOP q 0")
    client.close()
    cluster.run()
    assert client.connection.closed
    assert other.ask("RPUSH q a") == 1
    assert other.ask("LRANGE q 0 -1") == [b"a"]


@pytest.mark.slow
@pytest.mark.parametrize("before", [[], [[b"SET", b"a", b"1"]]], ids=["alone", "behind a write"])
def test_a_waiting_client_that_stops_sending_is_closed(cluster: Cluster, before: list[list[bytes]]) -> None:
    client = cluster.connect()
    client.post(*before, [b"BLPOP", b"q", b"0"])
    client._socket.shutdown(socket.SHUT_WR)
    cluster.run()
    assert [client.receive() for _ in before] == [OK] * len(before)
    assert client.is_closed


@pytest.mark.long
@pytest.mark.parametrize(
    ("blocking", "push", "look", "left"),
    [
        ("BLPOP q 0", "RPUSH q a b c", "LRANGE q 0 -1", [b"a", b"b", b"c"]),
        ("BRPOP q 0", "RPUSH q a b c", "LRANGE q 0 -1", [b"a", b"b", b"c"]),
        ("BLMPOP 0 1 q LEFT COUNT 2", "RPUSH q a b c", "LRANGE q 0 -1", [b"a", b"b", b"c"]),
        ("BLMPOP 0 1 q RIGHT COUNT 2", "RPUSH q a b c", "LRANGE q 0 -1", [b"a", b"b", b"c"]),
        ("BZPOPMIN q 0", "ZADD q 1.5 a 2 b", "ZRANGE q 0 -1 WITHSCORES", [b"a", b"1.5", b"b", b"2"]),
        ("BZMPOP 0 1 q MAX COUNT 2", "ZADD q 1.5 a inf b", "ZRANGE q 0 -1 WITHSCORES", [b"a", b"1.5", b"b", b"inf"]),
        ("BLMOVE q r LEFT LEFT 0", "RPUSH q a", "LRANGE r 0 -1", [b"a"]),
    ],
)
def test_elements_for_a_client_that_has_gone_are_put_back(
    cluster: Cluster, blocking: str, push: str, look: str, left: list[bytes]
) -> None:
    client, other = cluster.connect(), cluster.connect()
    begin(client, blocking)
    other.post(push.encode().split())
    cluster.step()  # the entry that serves this client is not committed yet
    client.connection.close("test")
    cluster.run()
    other.receive()
    assert other.ask(look) == left


# Members


def test_clients_go_on_waiting_when_the_leader_changes(make_cluster: Make) -> None:
    cluster = make_cluster(voters=3, at=2)
    client, other = cluster.connect(), cluster.connect()
    begin(client, "BLPOP q 0")
    cluster.replicas[1].node.transfer_leadership(3)
    cluster.run()
    cluster.advance(1000)
    assert cluster.replicas[3].leads
    other.ask("RPUSH q a")
    assert client.receive() == [b"q", b"a"]


def test_a_member_that_stops_closes_waiting_clients(cluster: Cluster) -> None:
    client = cluster.connect()
    begin(client, "BLPOP q 0")
    cluster.frontend.begin_stopping()
    cluster.advance(HOLD_MS + 100)
    assert client.is_closed


def test_a_follower_that_redirects_clients_does_not_let_them_wait(make_cluster: Make) -> None:
    cluster = make_cluster(voters=3, at=2, client_routing="redirect")
    assert cluster.connect().ask("BLPOP q 0").text.startswith("MOVED ")


def test_a_full_memory_refuses_only_commands_that_store(make_cluster: Make) -> None:
    cluster = make_cluster()
    client = cluster.connect()
    cluster.replicas[1].admission.memory_is_full = True
    assert client.ask("BLMOVE q r LEFT LEFT 0").text.startswith("OOM ")
    begin(client, "BLPOP q 0")


def test_a_numbered_command_gets_the_same_element_again(cluster: Cluster) -> None:
    client, other = cluster.connect(), cluster.connect()
    session = client.ask("RAFT.SESSION OPEN")
    begin(client, f"RAFT.ONCE {session} 1 BLPOP q 0")
    assert other.ask("RPUSH q a b") == 2
    assert client.receive() == [b"q", b"a"]
    assert other.ask(f"RAFT.ONCE {session} 1 BLPOP q 0") == [b"q", b"a"], "the first client may have lost the reply"
    assert other.ask(f"RAFT.ONCE {session} 2 BLPOP q 0") == [b"q", b"b"]


def test_a_numbered_command_whose_client_is_gone_keeps_its_element(cluster: Cluster) -> None:
    client, other = cluster.connect(), cluster.connect()
    session = other.ask("RAFT.SESSION OPEN")
    begin(client, f"RAFT.ONCE {session} 1 BLPOP q 0")
    other.post([b"RPUSH", b"q", b"a"])
    client.connection.close("test")
    cluster.run()
    assert other.receive() == 1
    assert other.ask(f"RAFT.ONCE {session} 1 BLPOP q 0") == [b"q", b"a"]


def test_a_numbered_command_uses_up_its_number_only_when_it_gets_something(cluster: Cluster) -> None:
    client = cluster.connect()
    session = client.ask("RAFT.SESSION OPEN")
    begin(client, f"RAFT.ONCE {session} 1 BLPOP q 0.5")
    cluster.advance(600)
    assert client.receive() == NULL
    client.ask("RPUSH q a")
    assert client.ask(f"RAFT.ONCE {session} 1 BLPOP q 0.5") == [b"q", b"a"]
    assert client.ask(f"RAFT.ONCE {session} 2 BLPOP q x") == Error("ERR timeout is not a float or out of range")


def test_when_the_leader_is_lost_waiting_clients_can_be_disconnected(make_cluster: Make) -> None:
    """`client.failover_reply` chooses between an error reply and a closed connection."""
    cluster = make_cluster()
    told, cut_off = cluster.connect(), cluster.connect()
    begin(told, "BLPOP q 0")
    lose(cluster, told)
    assert told.receive() == OUTCOME_UNKNOWN
    assert told.ask("CONFIG SET client-failover-reply disconnect") == OK
    begin(cut_off, "BLPOP q 0")
    lose(cluster, cut_off)
    assert cut_off.is_closed


def test_a_member_keeps_few_long_commands_of_lost_clients(make_cluster: Make, monkeypatch: pytest.MonkeyPatch) -> None:
    """It keeps them to put back an element, if it turns out that such a client was served."""
    monkeypatch.setattr(waiting_clients, "LOST_BYTES_MAX", 25_000)
    cluster = make_cluster()
    tickets = []
    for _ in range(5):
        client = cluster.connect()
        begin(client, f"BLPOP {'q' * 10_000} 0")
        assert client.connection.waiting is not None
        tickets.append(client.connection.waiting.ticket)
        lose(cluster, client)
    kept = cluster.frontend.waiting._lost
    assert list(kept) == tickets[-2:]
    cluster.frontend.on_event(ClientServed(tickets[-1], [b"q", b"a"]))
    assert list(kept) == tickets[-2:-1]


def lose(cluster: Cluster, client: Client) -> None:
    """Tell the member that nobody knows whether the client was served."""
    assert client.connection.waiting is not None
    cluster.frontend.on_event(WaitLost(client.connection.waiting.ticket, OUTCOME_UNKNOWN))
    cluster.run()


@pytest.mark.long
def test_clients_with_very_many_keys_take_turns(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """No turn of the leader takes in or serves all of them, and it does not look at a client once for each key."""
    leader, asked = cluster.replicas[1], []
    can_serve = leader.system_machine.can_serve
    monkeypatch.setattr(leader.system_machine, "can_serve", lambda waiter: asked.append(waiter) or can_serve(waiter))
    clients, other = [cluster.connect() for _ in range(4)], cluster.connect()
    for number, client in enumerate(clients):
        client.post([b"BLPOP", *(b"%d:%d" % (number, key) for key in range(2100)), b"0"])
    counts, reporter = set(), cluster.frontend.replica
    turn = reporter.turn  # a step has several
    monkeypatch.setattr(reporter, "turn", lambda: counts.add(len(leader._queue.clients)) or turn())
    for _ in range(50):
        cluster.step()
        counts.add(len(leader._queue.clients))
    assert counts >= {1, 2, 3, 4}
    cluster.run()
    assert other.ask("SWAPDB 1 2") == OK
    assert len(asked) == 2 * len(clients)
    before = leader.applied
    assert other.pipeline(*(f"RPUSH {number}:2000 x" for number in range(3))) == [1] * 3
    assert other.call(b"EVAL", b"return redis.call('RPUSH', '3:7', 'x')", b"0") == 1
    assert [client.receive()[0] for client in clients] == [b"0:2000", b"1:2000", b"2:2000", b"3:7"]
    assert leader.applied - before >= 5


@pytest.mark.parametrize("db", [0, 3])
@pytest.mark.parametrize(
    ("waiting", "call", "reply"),
    [
        ("BLPOP missing q 0", "'RPUSH','q','job'", "job"),
        ("BLPOP q 0", "'RENAME','full','q'", "job"),
        ("BLPOP q 0", "'SORT','full','ALPHA','STORE','q'", "job"),
        ("BLPOP q 0", "'SWAPDB',3,0", "job"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "'XGROUP','DESTROY','s','g'", "NOGROUP"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "'FLUSHALL'", "NOGROUP"),
        ("BZPOPMIN q 0", "'ZADD','q',1,'job'", "job"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "'XADD','s','*','job',1", "job"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >", "'DEL','s'", "NOGROUP"),
    ],
)
def test_a_script_unblocks_through_an_undeclared_key(
    cluster: Cluster, db: int, waiting: str, call: str, reply: str
) -> None:
    worker, client = cluster.connect(db=db), cluster.connect(db=db)
    client.pipeline("XGROUP CREATE s g $ MKSTREAM", "RPUSH full job")
    cluster.connect(db=3 - db).ask("RPUSH q job")
    machine = cluster.replicas[1].machine
    machine.restore(iter([*machine.snapshot()]))  # the report must outlive a keyspace
    worker.send(waiting.encode().split())
    assert worker.is_silent
    client.ask(f"EVAL redis.call({call}) 0")
    assert reply in str(worker.wait())


@pytest.mark.parametrize("at", [1, 4])
def test_a_script_checks_no_idle_queue(cluster: Cluster, monkeypatch: pytest.MonkeyPatch, at: int) -> None:
    if at == 4:
        cluster.add_group(2, [4])
        assert cluster.connect().ask(SPREAD) == OK
    *workers, client = (cluster.connect(at=at) for _ in range(3))
    client.ask("XGROUP CREATE {b}s g $ MKSTREAM")
    workers[0].send(b"BLPOP {b}q 0".split())
    workers[1].send(b"XREADGROUP GROUP g c BLOCK 0 STREAMS {b}s >".split())
    cluster.advance(500)
    leader, asked = cluster.replicas[1], []
    assert len(leader._queue.clients) == 2
    with monkeypatch.context() as patch:
        patch.setattr(leader.system_machine, "can_serve", asked.append)
        client.ask("EVAL redis.call('SET','b',1)redis.call('PUBLISH','c',1) 1 b")
        cluster.advance(100)
    assert not asked
    client.ask("EVAL redis.call('RPUSH','{b}q','job') 1 b")
    assert workers[0].wait() == [b"{b}q", b"job"]


def test_a_member_that_bzmove_has_moved_serves_the_next_client(make_cluster) -> None:
    cluster = make_cluster(voters=3, at=2)
    client, first, second = cluster.connect(), cluster.connect(), cluster.connect(resp3=True)
    begin(second, "BZMOVE taken done MAX 0")
    begin(first, "BZMOVE jobs taken MIN 0 COUNT 2")
    assert client.ask("BZMOVE jobs jobs MIN 0") == NULL_ARRAY
    client.ask("ZADD jobs 1 a 2 b 3 c")
    assert (first.wait(), second.wait()) == ([[b"a", b"1"], [b"b", b"2"]], [[b"b", 2.0]])
    assert client.pipeline(*(f"ZRANGE {key} 0 -1" for key in ("jobs", "taken", "done"))) == [[b"c"], [b"a"], [b"b"]]
