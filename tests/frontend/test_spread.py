"""Plain clients of a spread database. Members 1 to 3 are group 1, and 4 to 6 group 2, which has the upper half of the
slots of database 0. Keys with {b} are in group 1 and those with {a} in group 2; {c} and {d} are other slots of them."""

from __future__ import annotations

import pytest

from raftkv.commands.keys import hash_slot
from raftkv.commands.refusals import CROSS_SLOT
from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.group.sharding.placement import Placement
from raftkv.group.sharding.routing import Routing
from tests.frontend.test_groups import ask, connect, keys_at, kill, pipeline, says, wait
from tests.support.cluster import Cluster

SPREAD = "RAFT.GROUP MOVE 0 2 SLOTS 8192 16383"
KEYS = [b"key:%d" % number for number in range(40)]


@pytest.fixture
def whole(make_cluster) -> Cluster:
    cluster = make_cluster(voters=3, newest=True)
    cluster.add_group(2, [4, 5, 6])
    return cluster


@pytest.fixture
def spread(whole) -> Cluster:
    assert ask(whole.connect(), SPREAD) == OK
    return whole


def fill(client) -> None:
    assert pipeline(client, *(f"SET {key.decode()} 1" for key in KEYS)) == [OK] * len(KEYS)


def test_each_key_is_in_the_group_of_its_slot(spread) -> None:
    for count, at in enumerate((1, 2, 4, 5), 1):
        client = connect(spread, at, 0)
        assert pipeline(client, "INCR a", "incr b", "InCr {a}x", "GET b") == [count] * 3 + [b"%d" % count]
        for line in ("GET a", "GET b", "DIRTYGET a", "DIRTYGET b MAXLAG 1000"):
            assert ask(client, line) == b"%d" % count
        assert pipeline(client, "EXISTS a {a}x", "OBJECT ENCODING a", "OBJECT ENCODING b") == [2, b"int", b"int"]
        assert pipeline(client, "DIRTYGET a", "DIRTYGET b") == [b"%d" % count] * 2
    assert (keys_at(spread, 3, 0), keys_at(spread, 6, 0)) == ([b"b"], [b"a", b"{a}x"])


def test_commands_without_keys_get_their_usual_replies(spread) -> None:
    lines = [
        "GET",
        "MSET a",
        "OBJECT",
        "OBJECT HELP",
        "OBJECT what a",
        "EVAL return(1) 0",
        "EVAL return(1) 5 a",
        "KEYS",
    ]
    lines += [
        "ZUNION x a",
        "XREAD COUNT 1 STREAMS a",
        "FUNCTION LIST",
        "SCAN x",
        "FLUSHDB x",
        "SWAPDB a b",
        "SCRIPT EXISTS",
    ]
    expected = pipeline(connect(spread, 1, 1), *lines)
    for at in (1, 2, 4, 5):
        assert pipeline(connect(spread, at, 0), *lines) == expected


def test_several_slots_are_refused_even_in_one_group(spread) -> None:
    client = connect(spread, 2, 0)
    session = ask(client, "RAFT.SESSION OPEN")
    for line in (
        *("MSET b 1 c 2", "MGET a b", "RENAME a d", "EVAL return(1) 2 b c", "ZUNIONSTORE b 1 c", "WATCH b c"),
        *("BLPOP b c 0", "XREAD BLOCK 0 STREAMS b c $ $", "SORT b STORE c", "SORT b STORE get STORE c"),
        *(
            "GEORADIUS b 1 1 1 km STORE b STORE c",
            f"RAFT.ONCE {session} 1 DEL a b",
            f"RAFT.ONCE {session} 2 BLPOP a b 0",
        ),
    ):
        assert pipeline(client, "DEL a", line, "DEL b") == [0, CROSS_SLOT, 0], line
    assert pipeline(client, "MULTI", "SET b 1", "SET c 1", "EXEC")[-1] == CROSS_SLOT
    assert pipeline(client, "WATCH b", "MULTI", "SET c 1", "PING", "EXEC")[-1] == CROSS_SLOT
    assert ask(client, "DBSIZE") == 0


def test_clients_of_one_pass_go_as_one_request_to_each_group(spread, monkeypatch) -> None:
    clients, sent, send = [connect(spread, 2, 0) for _ in range(8)], [], Routing._send
    for client in clients:
        ask(client, "GET a")
    monkeypatch.setattr(Routing, "_send", lambda *given: (sent.append(given[2].clients), send(*given)))
    for client, key in zip(clients, b"abababa", strict=False):
        client.post([b"INCR", bytes([key])])
    clients[-1].post([b"INCR", b"c"], [b"INCR", b"d"])
    spread.run()
    assert sorted(client.receive() for client in clients) == [1, 1, 1, 2, 2, 3, 3, 4]
    assert sent == [4, 1, 1]


def test_a_pipeline_keeps_its_order(spread) -> None:
    client = connect(spread, 1, 0)
    spread.cut_off = {5, 6}
    client.send([b"SET", b"a", b"1"], [b"SET", b"b", b"1"])
    spread.advance(100)
    assert keys_at(spread, 1, 0) == []
    spread.cut_off = set()
    assert [wait(client), wait(client)] == [OK, OK]


def test_the_work_for_a_pipeline_is_linear(spread, monkeypatch) -> None:
    looked, groups_of = [], Placement.groups_of
    monkeypatch.setattr(Placement, "groups_of", lambda *given: (looked.extend(given[1]), groups_of(*given))[1])
    assert pipeline(connect(spread, 2, 0), *["INCR a", "INCR b"] * 100)[-2:] == [100, 100]
    assert len(looked) <= 8 * 200


def test_transactions_and_waiting_clients(spread) -> None:
    other = connect(spread, 3, 0)
    for at in (1, 2, 4, 5):
        client = connect(spread, at, 0)
        for key in "ab":
            assert pipeline(client, f"WATCH {key}", "MULTI", f"SET {{{key}}}x 1", "PING", "EXEC")[-1][0] == OK
            assert [ask(client, f"WATCH {key}"), ask(other, f"SET {key} 1")] == [OK, OK]
            assert pipeline(client, "MULTI", f"DEL {key}", "EXEC")[-1] == NULL_ARRAY
            client.send(f"BLPOP {{{key}}}p {{{key}}}q 0".encode().split())
            assert [ask(other, f"RPUSH {{{key}}}q job"), wait(client)[1]] == [1, b"job"]
            client.send(f"XREAD BLOCK 0 STREAMS {{{key}}}s $".encode().split())
            spread.advance(20)
            entry_id = ask(other, f"XADD {{{key}}}s * f v")
            assert wait(client)[0][1] == [[entry_id, [b"f", b"v"]]]


def test_nothing_reaches_out_of_its_slot(spread) -> None:
    client = connect(spread, 5, 0)
    assert pipeline(client, "RPUSH b 1", "SET {b}w1 x", "SORT b BY nosort GET {b}w* GET #") == [1, OK, [b"x", b"1"]]
    assert pipeline(client, "COPY b {b}2 DB 0", "EVAL redis.call('SELECT',0);return(redis.call('DEL','{b}2')) 1 b") == [
        1,
        1,
    ]
    for line in (
        *(
            "EVAL redis.call('SET','c',1) 1 b",
            "EVAL redis.call('SET','b',1) 0",
            "EVAL_RO redis.call('mget','b','c') 1 b",
        ),
        *(
            "EVAL redis.call('MEMORY','USAGE','c') 1 b",
            "SORT b BY w*",
            "SORT_RO b GET {c}*",
            "SORT b GET {*}",
            "SORT b GET {}*",
        ),
    ):
        assert says(ask(client, line), "CROSSSLOT"), line
    all_keys = ("KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB")
    for lines in (
        *(["MOVE b 1"], ["COPY b b DB 1"], ["SWAPDB 0 1"], ["SWAPDB 1 0"], ["EVAL redis.call('SELECT',1) 0"]),
        *(["MULTI", line, "EXEC"] for line in all_keys),
        *(["EVAL redis.call('" + line.replace(" ", "','") + "') 1 b"] for line in all_keys),
        ["RAFT.ONCE 1 1 FLUSHDB"],
        ["MULTI", "DEL b", "SELECT 1", "DEL b", "EXEC"],
        *(["SELECT 1", line] for line in ("MOVE b 0", "COPY b b DB 0", "EVAL redis.call('SELECT',0) 0")),
    ):
        assert says(pipeline(client, "SELECT 0", *lines)[-1], "database 0 is spread"), lines
    for lines in (["EVAL redis.call('FLUSHALL') 0"], ["MULTI", "FLUSHALL", "EXEC"], ["RAFT.ONCE 1 1 FLUSHALL"]):
        assert says(pipeline(client, *lines)[-1], "groups 1 and 2")
    assert keys_at(spread, 1, 0) == [b"b", b"{b}w1"]


def scanned(client, between=lambda: None) -> list[bytes]:
    cursor, found = None, []
    while cursor != b"0":
        cursor, keys = ask(client, f"SCAN {int(cursor or 0)} COUNT 3")
        found += keys
        between()
    return sorted(found)


@pytest.mark.parametrize(("at", "resp3"), [(1, False), (5, True)])
def test_commands_about_all_keys_ask_all_groups(spread, at, resp3) -> None:
    client = connect(spread, at, 0, resp3)
    assert pipeline(client, "RANDOMKEY", "KEYS *", "SCAN 0", "SET a 1", "RANDOMKEY") == [None, [], [b"0", []], OK, b"a"]
    for flush in ("FLUSHDB", "FLUSHALL"):
        assert pipeline(client, flush, "DBSIZE") == [OK, 0]
        fill(client)
        assert sorted(ask(client, "KEYS *")) == scanned(client) == sorted(KEYS)
        assert {hash_slot(ask(client, "RANDOMKEY")) // 8192 for _ in range(30)} == {0, 1}
    kill(spread, *((4, 5, 6) if at == 1 else (1, 2, 3)))
    spread.advance(5000)
    for line in ("DBSIZE", "FLUSHDB"):
        assert says(ask(client, line), "CLUSTERDOWN", "not carried out")


def test_scripts_and_sessions_work_in_all_groups(spread) -> None:
    client = connect(spread, 5, 0)
    sha = ask(client, "SCRIPT LOAD return(redis.call('INCR',KEYS[1]))").decode()
    assert pipeline(client, f"SCRIPT EXISTS {sha}", f"EVALSHA {sha} 1 a", f"EVALSHA {sha} 1 b") == [[1], 1, 1]
    assert ask(client, "EVAL return(7) 1 b") == 7
    [evaled] = spread.replicas[1].machine.keyspace.scripts.evaled
    exists = f"SCRIPT EXISTS {evaled.decode()} {sha}"
    assert pipeline(client, exists, "EVAL return(7) 1 a", exists) == [[0, 1], 7, [1, 1]]
    session = ask(client, "RAFT.SESSION OPEN")
    assert pipeline(client, *[f"RAFT.ONCE {session} 1 INCR a", f"RAFT.ONCE {session} 2 INCR b"] * 2) == [2] * 4


def test_a_group_without_a_whole_database_loses_its_events(spread) -> None:
    client = connect(spread, 1, 0)
    client.send([b"CONFIG", b"SET", b"notify-stream", b"a *"])
    assert [wait(client), *pipeline(client, "SET d 1", "XADD a * f v", "FLUSHDB")][-1] == OK
    assert keys_at(spread, 4, 0) == keys_at(spread, 1, 0) == []
    assert spread.replicas[6].machine.keyspace.stream_setting.lost == 3
