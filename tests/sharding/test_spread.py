"""Plain clients of a sharded database. Members 1 to 3 are group 1, and 4 to 6 group 2, which has the upper half of the
slots of database 0. Keys with {b} are in group 1 and those with {a} in group 2; {c} and {d} are other slots of them."""

import re
from itertools import cycle, islice, pairwise
from random import Random

import pytest

from raftkv.commands.failures import EARLIER_FAILED, NO_LEADER
from raftkv.commands.keys import hash_slot, slots_of_keys
from raftkv.commands.refusals import CROSS_SLOT
from raftkv.commands.replies import NULL_ARRAY, OK, Error, Push
from raftkv.sharding.moves.entries import Take
from raftkv.sharding.placement import Placement
from raftkv.sharding.routing import Routing
from tests.redis_machine.test_keys_of_commands import FILLING, random_command
from tests.support.cluster import Cluster
from tests.support.moving import SPREAD, Moving
from tests.support.replies import says
from tests.support.two_groups import EVERYWHERE

DEEP = [pytest.mark.long, pytest.mark.deep]
KEYS = [b"key:%d" % number for number in range(40)]


@pytest.fixture
def whole(make_cluster) -> Cluster:
    cluster = make_cluster(voters=3)
    cluster.add_group(2, [4, 5, 6])
    return cluster


@pytest.fixture
def spread(whole) -> Cluster:
    assert whole.connect().ask(SPREAD) == OK
    return whole


def fill(client) -> None:
    assert client.pipeline(*(f"SET {key.decode()} 1" for key in KEYS)) == [OK] * len(KEYS)


def test_each_key_is_in_the_group_of_its_slot(spread) -> None:
    for count, at in enumerate((1, 2, 4, 5), 1):
        client = spread.connect(at=at)
        assert client.pipeline("INCR a", "incr b", "InCr {a}x", "GET b") == [count] * 3 + [b"%d" % count]
        for line in ("GET a", "GET b", "DIRTYGET a", "DIRTYGET b MAXLAG 1000"):
            assert client.ask(line) == b"%d" % count
        assert client.pipeline("EXISTS a {a}x", "OBJECT ENCODING a", "OBJECT ENCODING b") == [2, b"int", b"int"]
        assert client.pipeline("DIRTYGET a", "DIRTYGET b") == [b"%d" % count] * 2
    assert (spread.keys_at(3, 0), spread.keys_at(6, 0)) == ([b"b"], [b"a", b"{a}x"])


def test_bless_scan_finds_the_protected_keys_of_all_groups(spread) -> None:
    client, cursor, found = spread.connect(at=5), None, []
    fill(client)
    assert client.pipeline(*(f"BLESS SET {key.decode()} NO-EVICT" for key in KEYS[:30])) == [1] * 30
    while cursor != b"0":
        cursor, keys = client.ask(f"BLESS SCAN {int(cursor or 0)} NO-EVICT COUNT 3")
        found += keys
    assert sorted(found) == sorted(KEYS[:30])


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
    expected = spread.connect(at=1, db=1).pipeline(*lines)
    for at in (1, 2, 4, 5):
        assert spread.connect(at=at).pipeline(*lines) == expected


@pytest.mark.long
def test_a_numbered_command_with_several_slots_is_refused_even_in_one_group(spread) -> None:
    client = spread.connect(at=2)
    session = client.ask("RAFT.SESSION OPEN")
    for number, line in enumerate(("MSET b 1 c 2", "MSETNX b 1 c 2", "BLPOP a b 0"), 1):
        assert client.pipeline("DEL a", f"RAFT.ONCE {session} {number} {line}", "DBSIZE") == [0, CROSS_SLOT, 0], line


@pytest.mark.parametrize("first", [b"{a}", b"x{a}y", b"{}{a}", b"{a", b"}{a}", b"{{a}}"])
@pytest.mark.parametrize("last", [b"{a}x", b"a", b"{b}", b"{}{a}x", b"{ab", b"{{a}x"])
def test_the_slots_of_many_keys(first, last) -> None:
    assert slots_of_keys([first] * 20 + [last]) == {hash_slot(first), hash_slot(last)}


@pytest.mark.long
def test_clients_of_one_pass_go_as_one_request_to_each_group(spread, monkeypatch) -> None:
    clients, sent, send = [spread.connect(at=2) for _ in range(8)], [], Routing._send
    for client in clients:
        client.ask("GET a")
    monkeypatch.setattr(Routing, "_send", lambda *given: (sent.append(given[2].clients), send(*given)))
    for client, key in zip(clients, b"abababa", strict=False):
        client.post([b"INCR", bytes([key])])
    clients[-1].post([b"INCR", b"c"], [b"INCR", b"d"])
    spread.run()
    assert sorted(client.receive() for client in clients) == [1, 1, 1, 2, 2, 3, 3, 4]
    assert sent == [4, 1, 1]


def test_a_pipeline_keeps_its_order(spread) -> None:
    client = spread.connect(at=1)
    spread.cut_off = {5, 6}
    client.send([b"SET", b"a", b"1"], [b"SET", b"b", b"1"])
    spread.advance(100)
    assert spread.keys_at(1, 0) == []
    spread.cut_off = set()
    assert [client.wait(), client.wait()] == [OK, OK]


@pytest.mark.long
def test_the_work_for_a_pipeline_is_linear(spread, monkeypatch) -> None:
    looked, routes_of = [], Placement.routes_of
    monkeypatch.setattr(Placement, "routes_of", lambda *given: (looked.extend(given[1]), routes_of(*given))[1])
    assert spread.connect(at=2).pipeline(*["INCR a", "INCR b"] * 100)[-2:] == [100, 100]
    assert len(looked) <= 8 * 200


def test_transactions_and_waiting_clients(spread) -> None:
    other = spread.connect(at=3)
    for at in (1, 2, 4, 5):
        client = spread.connect(at=at)
        for key in "ab":
            assert client.pipeline(f"WATCH {key}", "MULTI", f"SET {{{key}}}x 1", "PING", "EXEC")[-1][0] == OK
            assert [client.ask(f"WATCH {key}"), other.ask(f"SET {key} 1")] == [OK, OK]
            assert client.pipeline("MULTI", f"DEL {key}", "EXEC")[-1] == NULL_ARRAY
            client.send(f"BLPOP {{{key}}}p {{{key}}}q 0".encode().split())
            assert [other.ask(f"RPUSH {{{key}}}q job"), client.wait()[1]] == [1, b"job"]
            client.send(f"XREAD BLOCK 0 STREAMS {{{key}}}s $".encode().split())
            spread.advance(20)
            entry_id = other.ask(f"XADD {{{key}}}s * f v")
            assert client.wait()[0][1] == [[entry_id, [b"f", b"v"]]]


@pytest.mark.long
def test_nothing_reaches_out_of_its_slot(spread) -> None:
    client = spread.connect(at=5)
    assert client.pipeline("RPUSH b 1", "SET {b}w1 x", "SORT b BY nosort GET {b}w* GET #") == [1, OK, [b"x", b"1"]]
    assert client.pipeline("COPY b {b}2 DB 0", "EVAL redis.call('SELECT',0);return(redis.call('DEL','{b}2')) 1 b") == [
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
        assert says(client.ask(line), "CROSSSLOT"), line
    all_keys = ("KEYS *", "SCAN 0", "DBSIZE", "RANDOMKEY", "FLUSHDB")
    for lines in (
        *(["MOVE b 1"], ["COPY b b DB 1"], ["SWAPDB 0 1"], ["SWAPDB 1 0"], ["EVAL redis.call('SELECT',1) 0"]),
        *(["MULTI", line, "EXEC"] for line in all_keys),
        *(["EVAL redis.call('" + line.replace(" ", "','") + "') 1 b"] for line in all_keys),
        ["RAFT.ONCE 1 1 FLUSHDB"],
        ["MULTI", "DEL b", "SELECT 1", "DEL b", "EXEC"],
        *(["SELECT 1", line] for line in ("MOVE b 0", "COPY b b DB 0", "EVAL redis.call('SELECT',0) 0")),
    ):
        assert says(client.pipeline("SELECT 0", *lines)[-1], "database 0 is spread"), lines
    for lines in (["EVAL redis.call('FLUSHALL') 0"], ["MULTI", "FLUSHALL", "EXEC"], ["RAFT.ONCE 1 1 FLUSHALL"]):
        assert says(client.pipeline(*lines)[-1], "groups 1 and 2")
    assert spread.keys_at(1, 0) == [b"b", b"{b}w1"]


def scanned(send) -> list[bytes]:
    cursor, found = None, []
    while cursor != b"0":
        cursor, keys = send(f"SCAN {int(cursor or 0)} COUNT 3")
        found += keys
    return sorted(found)


@pytest.mark.long
@pytest.mark.parametrize(("at", "resp3"), [(1, False), (5, True)])
def test_commands_about_all_keys_ask_all_groups(spread, at, resp3) -> None:
    client = spread.connect(at=at, resp3=resp3)
    assert client.pipeline("RANDOMKEY", "KEYS *", "SCAN 0", "SET a 1", "RANDOMKEY") == [None, [], [b"0", []], OK, b"a"]
    for flush in ("FLUSHDB", "FLUSHALL"):
        assert client.pipeline(flush, "DBSIZE") == [OK, 0]
        fill(client)
        assert sorted(client.ask("KEYS *")) == scanned(client.ask) == sorted(KEYS)
        assert {hash_slot(client.ask("RANDOMKEY")) // 8192 for _ in range(30)} == {0, 1}
    spread.kill(*((4, 5, 6) if at == 1 else (1, 2, 3)))
    spread.advance(5000)
    for line in ("DBSIZE", "FLUSHDB"):
        assert says(client.ask(line), "CLUSTERDOWN", "not carried out")


@pytest.mark.long
def test_scripts_and_sessions_work_in_all_groups(spread) -> None:
    client = spread.connect(at=5)
    sha = client.ask("SCRIPT LOAD return(redis.call('INCR',KEYS[1]))").decode()
    assert client.pipeline(f"SCRIPT EXISTS {sha}", f"EVALSHA {sha} 1 a", f"EVALSHA {sha} 1 b") == [[1], 1, 1]
    assert client.ask("EVAL return(7) 1 b") == 7
    [evaled] = spread.replicas[1].machine.keyspace.scripts.evaled
    exists = f"SCRIPT EXISTS {evaled.decode()} {sha}"
    assert client.pipeline(exists, "EVAL return(7) 1 a", exists) == [[1, 1], 7, [1, 1]]
    session = client.ask("RAFT.SESSION OPEN")
    assert client.pipeline(*[f"RAFT.ONCE {session} 1 INCR a", f"RAFT.ONCE {session} 2 INCR b"] * 2) == [2] * 4


@pytest.mark.long
def test_a_group_without_a_whole_database_loses_its_events(spread) -> None:
    client = spread.connect(at=1)
    client.send([b"CONFIG", b"SET", b"notify-stream", b"a *"])
    assert [client.wait(), *client.pipeline("SET d 1", "XADD a * f v", "FLUSHDB")][-1] == OK
    assert spread.keys_at(4, 0) == spread.keys_at(1, 0) == []
    assert spread.replicas[6].machine.keyspace.stream_setting.lost == 3


def test_with_redirect_each_group_answers_for_itself(make_cluster) -> None:
    cluster = make_cluster(client_routing="redirect")
    cluster.add_group(2, [2])
    first, second = cluster.connect(at=1), cluster.connect(at=2)
    assert [first.ask(SPREAD), first.ask("SET b 1"), second.ask("SET a 1")] == [OK] * 3
    assert second.pipeline("KEYS *", "SCAN 0", "FLUSHDB", "DBSIZE") == [[b"a"], [b"0", [b"a"]], OK, 0]
    assert first.pipeline("DBSIZE", "RANDOMKEY") == [1, b"b"]


# ---- moves


@pytest.mark.long
def test_a_client_goes_on_waiting_when_its_keys_move_apart(whole) -> None:
    lines = ("BLPOP b a 0", "XREAD BLOCK 0 STREAMS c d $ $")
    clients = [(whole.connect(at=at), line) for at in (1, 2, 5) for line in lines]
    for client, line in clients:
        client.send(line.encode().split())
    assert whole.connect().ask(SPREAD) == OK
    assert whole.connect().pipeline("RPUSH a x x x", "XADD d 1 f v") == [3, b"1-0"]
    assert [client.wait() for client, _ in clients] == [[b"a", b"x"], [[b"d", [[b"1-0", [b"f", b"v"]]]]]] * 3


@pytest.mark.long
def test_waiting_clients_watches_caches_and_sessions_follow_their_slot(whole) -> None:
    writer = whole.connect(at=3)
    once = f"RAFT.ONCE {writer.ask('RAFT.SESSION OPEN')} 1 INCR {{a}}n"
    assert writer.ask(once) == 1
    for move in (SPREAD, "RAFT.GROUP MOVE 0 1 SLOTS 15000 16383"):
        members = [[whole.connect(at=at, resp3=True) for _ in range(4)] for at in (1, 2, 4, 5)]
        for popper, reader, watcher, cache in members:
            popper.send(b"BLPOP {a}q 0".split())
            reader.send(b"XREAD BLOCK 0 STREAMS {a}s $".split())
            assert [watcher.ask("WATCH a"), *cache.pipeline("CLIENT TRACKING on", "EXISTS a")[:1]] == [OK, OK]
        assert writer.pipeline(move, once) == [OK, 1]
        for *_, cache in members:
            while not cache.is_silent:
                assert cache.receive() == Push([b"invalidate", None])
            cache.ask("GET a")
        entry_id, *_ = writer.pipeline("XADD {a}s * f v", "RPUSH {a}q 1 1 1 1", "SET a 1")
        for popper, reader, watcher, cache in members:
            assert [popper.wait(), reader.wait()] == [[b"{a}q", b"1"], {b"{a}s": [[entry_id, [b"f", b"v"]]]}]
            assert cache.wait() == Push([b"invalidate", [b"a"]])
            assert watcher.pipeline("MULTI", "DEL a", "EXEC")[-1] is None


@pytest.mark.long
def test_notifications_come_from_each_group_and_none_from_a_move(whole) -> None:
    client, listeners = whole.connect(at=3), [whole.connect(at=at) for at in (1, 2, 4, 5)]
    assert client.pipeline("SET a 0", "CONFIG SET notify-keyspace-events KA") == [OK, OK]
    for listener in listeners:
        assert listener.ask("PSUBSCRIBE *")[2] == 1
    assert client.pipeline(SPREAD, "SET a 1", "SET b 1") == [OK] * 3
    whole.advance(100)
    for listener in listeners:
        assert sorted(listener.receive()[2] for _ in "ab") == [b"__keyspace@0__:a", b"__keyspace@0__:b"]
        assert listener.is_silent


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=DEEP) for each in range(1, 20))])
def test_no_key_is_missed_or_counted_twice_while_slots_move(whole, seed) -> None:
    clients, names = [whole.connect(at=at) for at in (1, 2, 4, 5)], [key.decode() for key in KEYS]
    fill(clients[0])
    moving = Moving(whole, seed)

    def send(*lines: str) -> list:
        return moving.pipeline(moving.chance.choice(clients), *lines)

    while moving.moves < 8:
        some = moving.chance.sample(names, 3)
        assert send(*(f"{line} {name}" for line in ("INCR", "DECR") for name in some)) == [2, 2, 2, 1, 1, 1]
        assert [send("DBSIZE")[0], sorted(send("KEYS *")[0])] == [len(KEYS), sorted(KEYS)]
        assert scanned(lambda line: send(line)[0]) == sorted(KEYS)


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=DEEP) for each in range(1, 20))])
def test_no_key_outlives_a_flush_while_slots_move(whole, seed) -> None:
    clients, moving = [whole.connect(at=at) for at in (1, 2, 4, 5)], Moving(whole, seed)
    by_slot = sorted(KEYS[:16], key=hash_slot)
    for flush in islice(cycle(["FLUSHDB", "FLUSHALL"]), 40):
        writer, flusher = moving.chance.choices(clients, k=2)
        assert moving.pipeline(writer, *(f"INCR {key.decode()}" for key in by_slot)) == [1] * len(by_slot)
        for _ in range(moving.chance.randrange(30)):
            moving.step()
        assert moving.pipeline(flusher, flush) == [OK]
    assert moving.moves >= 4


@pytest.fixture
def held_up(whole, monkeypatch):
    """The upper half of the slots is given up, and not taken. Returns a function that lets the move go on."""
    fill(whole.connect(at=1))
    held, submit = [], Routing.submit_change
    monkeypatch.setattr(
        Routing, "submit_change", lambda *given: held.append(given) if isinstance(given[2], Take) else submit(*given)
    )
    whole.connect().send(SPREAD.encode().split())
    while not held:
        whole.advance(10)

    def go_on() -> None:
        monkeypatch.setattr(Routing, "submit_change", submit)
        submit(*held[0])
        whole.run()

    return go_on


@pytest.mark.long
@EVERYWHERE
def test_pauses_grow_and_end_when_the_keys_have_arrived(whole, held_up, at) -> None:
    client, popper, other = (whole.connect(at=at) for _ in range(3))
    attempts, groups = [], whole.replicas[at].groups
    again, groups.requeue = groups.requeue, lambda request: (attempts.append(whole.now_ms), again(request))
    client.send([b"INCR", b"b"], [b"RPUSH", b"a", b"job"], [b"INCR", b"b"])
    popper.send([b"BLPOP", b"a", b"0"])
    whole.advance(400, step_ms=1)
    pauses = [later - earlier for earlier, later in pairwise(sorted({*attempts}))]
    assert (pauses[0], pauses[-1], other.ask("GET b")) == (5, 50, b"1")
    held_up()
    assert not client.is_silent
    assert not popper.is_silent
    assert [client.receive() for _ in range(3)] == [1, 1, 2]


@pytest.mark.long
@pytest.mark.usefixtures("held_up")
def test_a_request_for_keys_that_are_held_up_ends_with_a_clear_error(whole) -> None:
    sent = [(whole.connect(at=at), line) for at in (1, 2, 4, 5) for line in ("SET a 1", "GET a", "DBSIZE")]
    for client, line in sent:
        client.send(line.encode().split(), [b"SET", b"b", b"1"])
    for client, line in sent:
        assert says(client.wait(), "TRYAGAIN", "from group 1 to group 2", "not carried out"), line
        assert client.wait() == (EARLIER_FAILED if line.startswith("SET") else OK)
    assert says(client.ask("FLUSHALL"), "TRYAGAIN", "from group 1 to group 2", "not carried out")
    assert client.ask("GET b") == b"1"


# ---- random commands

NOT_REPEATABLE = re.compile(r"rand|spop|expire|ttl|etex$|^b[lrz]|object|memory|dump|xinfo|pending|claim|move$|increx")
ABOUT_TIME = {b"*", b"ex", b"px", b"block", b"db"}


@pytest.mark.long
@pytest.mark.parametrize("seed", [0, *(pytest.param(each, marks=DEEP) for each in range(1, 30))])
def test_random_commands_get_the_replies_of_a_whole_database(spread, seed) -> None:
    chance, reference = Random(seed), spread.connect(at=1, db=1)
    clients = [spread.connect(at=at) for at in (1, 2, 4, 5)]
    filling = [line.encode().split() for line in FILLING.replace("\n", "|").split("|") if line.strip()]
    for _ in range(4):
        drawn = (random_command(chance) for _ in range(300))
        usable = [argv for spec, argv in drawn if not NOT_REPEATABLE.search(spec.name) and ABOUT_TIME.isdisjoint(argv)]
        for argv in [[b"FLUSHDB"], *filling, *usable]:
            reply = chance.choice(clients).call(*argv)
            assert says(reply, "CROSSSLOT") or reply == reference.call(*argv), argv
        halves = [spread.keys_at(member, 0) for member in (1, 4)]
        assert halves == [[key for key in spread.keys_at(1, 1) if hash_slot(key) // 8192 == half] for half in (0, 1)]


@pytest.mark.long
@pytest.mark.parametrize("code", ["UNKNOWN", "TRYAGAIN", "CLUSTERDOWN"])
def test_the_error_of_a_script_does_not_end_its_pipeline(spread, code: str) -> None:
    script = f"return redis.error_reply('{code} user')".encode()
    for at in (1, 2, 4, 5):
        client = spread.connect(at=at)
        client.send([b"EVAL", script, b"1", b"b"], [b"SET", b"a", b"1"])
        assert [client.wait(), client.wait()] == [Error(f"{code} user"), OK]


@pytest.mark.long
@pytest.mark.parametrize("at", [1, 2])
def test_a_shard_that_is_down_fails_only_its_own_reads_and_at_once(spread, at: int) -> None:
    client, down = spread.connect(at=at), NO_LEADER.in_group(2)
    spread.kill(4, 5, 6)
    client.send([b"GET", b"a"])
    spread.advance(2000)
    assert client.is_silent, "it may be a failover"
    assert client.wait() == down
    began_ms = spread.now_ms
    assert client.pipeline("GET a", "SET b 1", "GET a", "GET b") == [down, OK, down, b"1"]
    assert client.pipeline("SET a 1", "SET b 2") == [down, EARLIER_FAILED]
    assert spread.now_ms - began_ms < 100
