"""Which queued requests an overloaded leader refuses. Member 1 leads, 2 follows, and 4 is in another shard."""

import socket

import pytest

from raftkv.commands.failures import OVERLOADED, SHED
from raftkv.commands.replies import OK
from raftkv.frontend.health_watch import own_report
from raftkv.raft.messages import Append, AppendReply
from raftkv.wire.peer import Forward
from tests.support.overload import queueing, send_and_leave, work


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(voters=3, client_turn_commands_max="3")


@pytest.mark.parametrize("at", [1, 2, 4])
def test_a_client_that_has_left_loses_its_waiting_request_and_all_later_ones(cluster, at):
    if at == 4:
        cluster.add_group(2, [4])
    leaving, staying = cluster.connect(at=at), cluster.connect(at=at)
    with queueing(cluster):
        send_and_leave(leaving, *["INCR n"] * 5)
        staying.send([b"INCR", b"n"])
        work(cluster, 200)
    assert [leaving.receive() for _ in range(5)] == [SHED] * 5
    assert (staying.receive(), staying.ask("GET n")) == (1, b"1")
    assert "commands_shed:5" in str(staying.ask("INFO stats"))
    assert own_report(staying.connection.frontend).resources.last_shed_age_s == 0


@pytest.mark.parametrize("lines", [["INCR n"], ["MULTI", "INCR n", "EXEC"]], ids=["commands", "transactions"])
def test_a_batch_of_several_clients_is_split(cluster, lines):
    leaving, staying = clients = cluster.connect(), cluster.connect()
    for client in clients:
        client.ask("GET n")
    with queueing(cluster):
        staying.post(*(line.encode().split() for line in lines))
        send_and_leave(leaving, *lines)
        assert [each.clients for each in cluster.replicas[1].replica_context.pending.writes] == [2]
        work(cluster, 200)
    assert [leaving.receive() for _ in lines][-1] == SHED
    assert [staying.receive() for _ in lines][-1] in (1, [1])


def test_a_batched_blocking_pop_of_a_client_that_has_left_takes_no_job(cluster):
    leaving, served, blocked = clients = [cluster.connect() for _ in range(3)]
    served.ask("RPUSH q first")
    for client in clients:
        client.ask("LLEN q")
    with queueing(cluster):
        for client in clients:
            client.post([b"BLPOP", b"q", b"0"])
        cluster.run()
        leaving._socket.shutdown(socket.SHUT_WR)
        assert [each.clients for each in cluster.replicas[1].replica_context.pending.writes] == [3]
        work(cluster, 200)
    assert leaving.receive() == SHED
    cluster.connect().ask("RPUSH q second")
    assert sorted([served.receive(), blocked.receive()]) == [[b"q", b"first"], [b"q", b"second"]]


@pytest.mark.parametrize("at", [1, 2])
def test_neither_earlier_work_nor_idle_waiting_counts(cluster, at):
    client = cluster.connect(at=at)
    work(cluster, 1000)
    with queueing(cluster):
        send_and_leave(client, "SET a 1")
        work(cluster, 199)
    assert client.receive() == OK


@pytest.mark.parametrize("last", ["PING", "CLIENT REPLY ON"])
def test_a_client_without_replies_loses_nothing(cluster, last):
    with queueing(cluster):
        send_and_leave(cluster.connect(), "CLIENT REPLY OFF", "SET a 1", last)
        work(cluster, 1000)
    assert cluster.connect().ask("GET a") == b"1"


def test_work_during_an_election_does_not_count(cluster):
    client = cluster.connect()
    with queueing(cluster):
        send_and_leave(client, "SET a 1")
        cluster.replicas[1].trigger_election()
        work(cluster, 1000)
    assert client.receive() == OK


@pytest.mark.parametrize("at", [1, 2])
def test_a_request_in_the_log_is_answered(cluster, monkeypatch, at):
    def tells_sync(message):
        return type(message) is AppendReply or (type(message) is Append and message.synced)

    client, deliver = cluster.connect(at=at), cluster.deliver
    with monkeypatch.context() as patch:
        patch.setattr(cluster, "deliver", lambda at, sends: deliver(at, [s for s in sends if not tells_sync(s[1])]))
        send_and_leave(client, "SET a 1")
        work(cluster, 1000)
        cluster.advance(400)
        assert client.is_silent
    cluster.advance(400)
    assert client.receive() == OK


@pytest.mark.parametrize(("scripts", "reply"), [(1, OK), (3, OVERLOADED)])
def test_a_forwarded_request_outlasts_one_long_script_but_not_many(cluster, scripts, reply):
    client = cluster.connect(at=2)
    with queueing(cluster):
        client.send([b"SET", b"a", b"1"])
        for _ in range(scripts):
            work(cluster, 60_000)
    assert client.receive() == reply


def test_slow_forwarded_commands_count_as_work_and_shorten_the_next_entries(cluster, monkeypatch):
    leader, clients = cluster.replicas[1], [cluster.connect(at=2) for _ in range(4)]

    def entries_for_one_write_each():
        before = leader.applied
        with queueing(cluster):
            for client in clients:
                client.send([b"SET", b"a", b"1"])
        assert [client.receive() for client in clients] == [OK] * 4
        return leader.applied - before

    with monkeypatch.context() as patch:
        patch.setattr(leader.meter, "taken_ns", lambda _began_ns: 250_000_000)
        assert entries_for_one_write_each() == 1
    assert leader.meter.work_ns >= 250_000_000
    assert [entries_for_one_write_each() for _ in range(2)] == [2, 1]


def test_after_a_slow_entry_a_follower_forwards_a_batch_in_parts(cluster, monkeypatch):
    clients = [cluster.connect(at=2) for _ in range(4)]
    for client in clients:
        client.ask("GET a")
    forwards = cluster.noted(1, Forward)
    monkeypatch.setattr(cluster.replicas[2].meter, "taken_ns", lambda _began_ns: 250_000_000)
    for _ in range(2):
        for client in clients:
            client.post([b"SET", b"a", b"1"])
        cluster.advance(100)
        assert [client.receive() for client in clients] == [OK] * 4
    assert [len(each.commands) for each in forwards] == [4, 3, 1]
