"""Old writes of clients that have left must not revert newer ones. With two shards, `a` is in shard 2, and `b` in 1."""

import socket

import pytest

from raftkv.commands.failures import EARLIER_FAILED, SHED_AS_OLD
from raftkv.commands.replies import OK
from raftkv.frontend.health_watch import own_report
from raftkv.redis.engine import database
from raftkv.replica.abandoned import AFTER_PAUSE_MS, OLD_MS
from raftkv.runtime.driver import PAUSE_MS_MIN
from tests.support.overload import send_and_leave


@pytest.fixture
def cluster(make_cluster):
    return make_cluster(voters=3, client_turn_commands_max="5")


@pytest.fixture
def shards(cluster):
    cluster.add_group(2, [4])
    assert cluster.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
    cluster.advance(500)
    return cluster


def pause(cluster, at):
    """Time passes, in which this member uses no CPU time."""
    cluster.now_ms += PAUSE_MS_MIN
    driver = cluster._driver_of(at)
    driver._clock.computed_ms = lambda: driver._cpu_ms


def test_after_a_pause_only_clients_that_have_left_lose_their_writes(cluster):
    leaving, staying = cluster.connect(at=2), cluster.connect(at=2)
    leaving.post(*[[b"INCR", b"n"]] * 7)
    leaving._socket.shutdown(socket.SHUT_WR)
    staying.post([b"INCR", b"n"])
    pause(cluster, 2)
    assert [leaving.wait() for _ in range(7)] == [SHED_AS_OLD] * 7
    assert staying.wait() == 1
    assert "commands_shed:7" in str(staying.ask("INFO stats"))
    assert own_report(staying.connection.frontend).resources.last_shed_age_s is None, "it is no overload"


def leave_at_once(client, *lines):
    """Unlike with `send_and_leave`, the member finds the end of the input together with the commands."""
    client.post(*(line.encode().split() for line in lines))
    client._socket.shutdown(socket.SHUT_WR)
    return client


@pytest.mark.parametrize("before", ["nothing", "a long command", "an earlier pause"])
def test_a_healthy_cluster_executes_what_a_client_sends_before_it_closes(shards, before):
    if before == "a long command":
        shards.now_ms += PAUSE_MS_MIN
    elif before == "an earlier pause":
        pause(shards, 2)
        shards.advance(AFTER_PAUSE_MS + 10)
    client = leave_at_once(shards.connect(at=2), "SET a 1", "SET b 1", "MSET a 2 b 2")
    assert [client.wait() for _ in range(3)] == [OK] * 3


@pytest.mark.parametrize(
    "lines",
    [
        ["SET b 1"],
        ["SET a 1", "SET b 1"],
        ["MSET a 1 b 1"],
        ["CLIENT ID", "SET b 1"],
        ["MULTI", "SET b 1", "EXEC"],
        ["EVAL redis.call('set',KEYS[1],1) 1 b"],
        ["GET b"] * 6 + ["SET b 1"],
    ],
    ids=", ".join,
)
@pytest.mark.slow
@pytest.mark.parametrize("topology", ["cluster", "shards"])
def test_writes_do_not_age_during_their_own_clients_long_command(request, monkeypatch, topology, lines):
    cluster = request.getfixturevalue(topology)
    state = cluster.replicas[2].state
    apply, began_ms = state.apply, cluster.now_ms

    def apply_slowly(entry, batch, *args, **options):
        if "slow" in str(batch.commands):
            cluster.now_ms += OLD_MS + 1
        return apply(entry, batch, *args, **options)

    monkeypatch.setattr(database, "ENTRY_COST_MAX", 1000)
    monkeypatch.setattr(state, "apply", apply_slowly)
    monkeypatch.setattr(state.time, "read_clock", lambda: cluster.now_ms)
    client = cluster.connect(at=2)
    client.post([b"EVAL", b"for i = 1, 2000 do end return redis.call('incr', KEYS[1])", b"1", b"{b}slow"])
    leave_at_once(client, *lines)
    assert client.wait() == 1
    assert SHED_AS_OLD not in [client.wait() for _ in lines]
    assert cluster.connect().ask("GET b") == b"1"
    assert cluster.now_ms > began_ms + OLD_MS


def test_a_slow_start_counts_as_a_pause(cluster):
    cluster.restart(2)
    cluster.now_ms += PAUSE_MS_MIN
    assert leave_at_once(cluster.connect(at=2), "SET a 1").wait() == SHED_AS_OLD


def test_a_client_without_replies_loses_nothing(cluster):
    leave_at_once(cluster.connect(at=2), "CLIENT REPLY OFF", "SET a 1")
    pause(cluster, 2)
    cluster.advance(100)
    assert cluster.connect().ask("GET a") == b"1"


@pytest.mark.parametrize(
    "lines",
    [
        ["SET a 1"],
        ["MSET a 1 b 1"],
        ["SET a 1", "SET b 1"],
        ["GET a", "SET b 1"],
        ["SET a 1", "SET b 1"] * 2,
        ["MULTI", "SET a 1", "SET b 1", "EXEC"],
        ["EVAL redis.call('set',KEYS[1],1) 1 a"],
        ["EVAL redis.call('set',KEYS[1],1);redis.call('publish','c',1) 1 a"],
    ],
    ids=", ".join,
)
@pytest.mark.parametrize("at", [1, 2])
def test_writes_for_other_shards_are_shed(shards, lines, at):
    client = leave_at_once(shards.connect(at=at), *lines)
    pause(shards, at)
    assert [client.wait() for _ in lines][-1] in (SHED_AS_OLD, EARLIER_FAILED)
    assert shards.connect().ask("EXISTS a b") == 0


@pytest.mark.parametrize("line", ["SET b {0}", "SET a {0}", "MSET a {0} b {0}"])
def test_a_pause_between_reading_and_forwarding_counts(shards, line):
    staying, leaving = clients = shards.connect(at=2), shards.connect(at=2)
    for client in clients:
        client.ask("GET a")
    for client, value in zip(clients, ("staying", "leaving"), strict=True):
        client.post(line.format(value).encode().split())
    shards.event_loop._pass(0.0)
    leaving._socket.shutdown(socket.SHUT_WR)
    shards.now_ms += OLD_MS + 1
    shards.turn(2)
    assert (staying.wait(), leaving.wait()) == (OK, SHED_AS_OLD)
    assert {*staying.ask("MGET a b")} - {None} == {b"staying"}
    assert leaving.is_closed


@pytest.mark.parametrize("at", [1, 2], ids=["leader", "follower"])
def test_a_write_that_was_lost_in_a_partition_is_not_sent_again(cluster, at):
    leaving = cluster.connect(at=at)
    cluster.cut_off_only({at})
    send_and_leave(leaving, "SET order pending")
    cluster.advance(OLD_MS)
    other = cluster.connect(at=3)
    assert other.ask("SET order paid") == OK
    cluster.advance(10)
    cluster.cut_off_only(set())
    assert (leaving.wait(), other.ask("GET order")) == (SHED_AS_OLD, b"paid")


@pytest.mark.parametrize("at", [2, 3], ids=["next leader", "follower"])
@pytest.mark.parametrize(("waited_ms", "reply"), [(100, OK), (OLD_MS + 10, SHED_AS_OLD)])
def test_a_write_outlasts_only_a_short_election(cluster, at, waited_ms, reply):
    client = cluster.connect(at=at)
    cluster.kill(1)
    cluster.cut_off_only({1, 2})
    send_and_leave(client, "SET a 1")
    cluster.advance(waited_ms)
    cluster.cut_off_only({1})
    cluster.replicas[2].trigger_election()
    assert client.wait() == reply


def test_a_pop_in_the_log_is_executed_and_its_put_back_is_not_shed(cluster):
    other, worker = cluster.connect(), cluster.connect(at=2)
    other.ask("RPUSH q job")
    cluster.advance(100)
    worker.post([b"BLPOP", b"q", b"0"])
    cluster.step()
    cluster.cut_off_only({2})
    worker.close()
    cluster.advance(100)
    assert other.ask("LLEN q") == 0
    pause(cluster, 2)
    cluster.cut_off_only(set())
    cluster.advance(1000)
    assert other.ask("LRANGE q 0 -1") == [b"job"]


@pytest.mark.parametrize("at", [1, 2], ids=["sequencer", "follower"])
@pytest.mark.parametrize("form", ["{}", "MULTI,{},EXEC"])
def test_a_lost_cross_shard_batch_is_sent_again_without_those_who_have_left(shards, at, form):
    leaving, staying = clients = shards.connect(at=at), shards.connect(at=at)
    for client in clients:
        client.ask("GET a")
    shards.cut_off_only({at})
    for client, command in zip(clients, ["MSET a 1 b 1", "MSET {a}2 1 {b}2 1"], strict=True):
        client.post(*(line.encode().split() for line in form.format(command).split(",")))
    shards.advance(2000)
    send_and_leave(leaving)
    shards.cut_off_only(set())
    assert [leaving.wait() for _ in form.split(",")][-1] == SHED_AS_OLD
    assert [staying.wait() for _ in form.split(",")][-1] in (OK, [OK])
    assert staying.ask("MGET a b {a}2") == [None, None, b"1"]
