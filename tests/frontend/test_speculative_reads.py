"""Scripts that write nothing, and WATCHes, take no log entry."""

from itertools import count

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.redis.scripting.host import sha_of

GET = "return redis.call('GET',KEYS[1])"


@pytest.fixture(params=["leader", *(pytest.param(at, marks=pytest.mark.long) for at in ("follower", "other shard"))])
def cluster(request, make_cluster):
    cluster = make_cluster(voters=3, at=1 if request.param == "leader" else 2)
    cluster.owner = cluster.replicas[1]
    if request.param == "other shard":
        cluster.add_group(2, [4])
        assert cluster.connect().ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK  # with the key a
        cluster.advance(1000)
        cluster.owner = cluster.replicas[4]
    return cluster


@pytest.fixture
def client(cluster):
    client = cluster.connect()
    assert client.ask("SET a 1") == OK
    return client


def load(client, script: str) -> str:
    return f"EVALSHA {client.call(b'SCRIPT', b'LOAD', script.encode()).decode()} 1 a"


def test_read_only_scripts_add_no_entry(cluster, client) -> None:
    call = load(client, GET)
    library = b"#!lua name=l\nredis.register_function('f', function(k) return redis.call('GET', k[1]) end)"
    assert client.call(b"FUNCTION", b"LOAD", library) == b"l"
    before = cluster.owner.applied, cluster.owner.machine.state_hash()
    assert [client.ask(call) for _ in range(100)] == [b"1"] * 100
    assert client.call(b"EVAL", GET.encode(), b"1", b"a") == b"1"
    assert client.pipeline("GET a", call, "FCALL f 1 a") == [b"1"] * 3
    assert (cluster.owner.applied, cluster.owner.machine.state_hash()) == before
    assert cluster.owner.meter.calls_of(["evalsha"]) == 101


@pytest.mark.long
@pytest.mark.parametrize(
    "write",
    [
        "redis.pcall('INCR',KEYS[1])",
        "pcall(redis.call,'INCR',KEYS[1])",
        "xpcall(function() redis.call('INCR',KEYS[1]) end, function() end)",
        "coroutine.resume(coroutine.create(function() redis.call('INCR',KEYS[1]) end))",
    ],
)
def test_a_script_cannot_catch_the_end_of_its_attempt(client, write) -> None:
    read, increment = load(client, GET), load(client, f"{write} {GET}")
    assert client.ask(increment) == b"2"
    assert client.pipeline(read, read, increment, read) == [b"2", b"2", b"3", b"3"]


def test_a_script_that_writes_is_rarely_tried_until_it_stops(cluster, client, monkeypatch) -> None:
    call = load(client, "if ARGV[1] then return redis.call('INCR',KEYS[1]) end")
    speculation, attempts = cluster.owner.machine.inspection_part.speculation, []
    read = speculation.read
    monkeypatch.setattr(speculation, "read", lambda *arguments: attempts.append(1) or read(*arguments))
    assert [client.ask(f"{call} write") for _ in range(60)] == list(range(2, 62))
    assert len(attempts) == 6
    before = cluster.owner.applied
    assert [client.ask(call) for _ in range(20)] == [None] * 20
    assert cluster.owner.applied - before == 3


def test_a_message_is_published_once(cluster, client) -> None:
    subscriber = cluster.connect()
    subscriber.ask("SUBSCRIBE news")
    client.ask(load(client, "redis.call('PUBLISH','news','x')"))
    assert subscriber.receive() == [b"message", b"news", b"x"]
    assert subscriber.is_silent


def test_permissions_and_random_numbers_need_no_entry(cluster, client) -> None:
    forbidden, draw = load(client, "return redis.call('GET','{a}secret')"), load(client, "return math.random(1e9)")
    assert client.pipeline("ACL SETUSER app on >pw ~a +@all", "AUTH app pw") == [OK, OK]
    before = cluster.owner.applied
    assert "can't access" in client.ask(forbidden).text
    assert len({client.ask(draw) for _ in range(3)}) > 1
    assert cluster.owner.applied == before


def test_a_script_sees_no_expired_key(cluster, client) -> None:
    call = load(client, GET)
    client.ask("PEXPIRE a 5")
    cluster.now_ms += 20
    cluster.owner.on_clock(cluster.now_ms)
    assert client.ask(call) is None


def test_a_deposed_leader_drops_its_replies(make_cluster) -> None:
    cluster = make_cluster(voters=3)
    client, writer = cluster.connect(), cluster.connect(at=2)
    call = load(client, GET)
    cluster.cut_off = {1}
    cluster.replicas[2].trigger_election()
    assert writer.ask("SET a new") == OK
    assert cluster.replicas[1].leads
    client.send(call.encode().split())
    assert client.is_silent
    cluster.cut_off = set()
    for peer in (2, 3):
        cluster.relink(1, peer)
    cluster.advance(500)
    assert client.receive() == b"new"


def test_a_long_script_gets_all_its_steps(client) -> None:
    assert client.ask(load(client, f"for i = 1, 300000 do end {GET}")) == b"1"


def test_a_script_in_use_stays_cached(make_cluster, monkeypatch) -> None:
    monkeypatch.setattr("raftkv.redis.engine.script_store.EVALED_MAX", 6)
    client = make_cluster().connect()
    client.call(b"EVAL", b"return -1", b"0")
    for number in range(20):
        client.call(b"EVAL", b"return %d" % number, b"0")
        assert client.call(b"EVALSHA", sha_of(b"return -1"), b"0") == -1


def test_only_declared_read_only_scripts_run_during_a_write_pause(cluster, client) -> None:
    declared, undeclared = load(client, f"#!lua flags=no-writes\n{GET}"), load(client, GET)
    assert cluster.open_all().connect().ask("CLIENT PAUSE 10000 WRITE") == OK
    assert client.ask(declared) == b"1"
    client.send(undeclared.encode().split())
    assert client.is_silent


# ---- WATCH


def commit(client):
    return client.pipeline("MULTI", "INCR a", "EXEC")[-1]


def increment(client, times: int) -> None:
    for _ in range(times):
        assert client.ask("WATCH a {a}b") == OK
        assert [int(client.ask("GET a")) + 1] == commit(client)


def test_a_repeated_watch_sees_only_later_changes(cluster, client) -> None:
    other = cluster.connect()
    increment(client, 3)
    other.ask("SET a 7")
    increment(client, 1)
    client.ask("WATCH a")
    other.ask("SET a 8")  # the value that it has
    assert commit(client) == NULL_ARRAY


def test_a_repeated_watch_survives_a_failover(make_cluster) -> None:
    cluster = make_cluster(voters=3, at=2)
    client = cluster.connect()
    client.ask("SET a 0")
    increment(client, 3)
    client.ask("WATCH a")
    cluster.cut_off = {1}
    cluster.advance(5000, 50)
    assert commit(client) == [4]


def test_a_watch_loop_follows_its_keys_to_another_shard(make_cluster) -> None:
    cluster = make_cluster(voters=3, at=2)
    cluster.add_group(2, [4])
    client = cluster.connect()
    for number in range(1, 9):
        if number == 5:
            assert client.ask("RAFT.GROUP MOVE 0 2 SLOTS 8192 16383") == OK
        assert client.ask("WATCH a b") == OK
        assert commit(client) == [number]


def test_a_slow_script_is_in_one_slow_log(cluster, client) -> None:
    call = load(client, GET)
    members = [cluster.connect(at=member) for member in cluster.replicas]
    cluster.owner.meter._clock_ns = count(0, 11_000_000).__next__
    assert client.ask(call) == b"1"
    cluster.advance(500)
    logged = [entry[3] for member in members for entry in member.ask("SLOWLOG GET")]
    assert logged.count(call.encode().split()) == 1
