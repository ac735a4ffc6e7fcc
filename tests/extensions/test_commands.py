"""Commands and types of extensions work like built-in ones. Each test ends by comparing all members and a replay."""

from ast import literal_eval

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK, Simple
from raftkv.redis.extensions import database
from raftkv.redis.rdb.payload import FOOTER_BYTES, with_footer
from tests.support.extensions import BLOOM, PROBE, STOCK


@pytest.fixture
def cluster(make_cluster):
    cluster = make_cluster(voters=3, at=2, extension=f"{STOCK},{BLOOM},{PROBE}", redis_default_extensions="no")
    yield cluster
    cluster.advance(200, 100)
    replicas = [*cluster.replicas.values(), cluster.replayed(1)]
    assert len({each.machine.state_hash() for each in replicas}) == 1


@pytest.fixture
def client(cluster):
    return cluster.connect()


def test_stock_is_never_oversold(client):
    assert client.pipeline("HSET shop apples 5", "STOCK.RESERVE shop apples 2") == [1, 3]
    assert client.ask("stock.reserve shop apples 4").text == "SOLDOUT only 3 left"
    assert client.ask("Stock.Reserve shop apples -1").text == "ERR count must be positive"
    assert "not an integer" in client.ask("STOCK.RESERVE shop apples many").text
    assert "wrong number of arguments" in client.ask("STOCK.RESERVE shop").text
    assert client.ask("HGET shop apples") == b"3"


def test_a_bloom_filter_has_few_false_positives_and_no_false_negatives(client):
    assert client.ask("BLOOM.RESERVE seen 20000") == OK
    assert client.ask("BLOOM.RESERVE seen 1").text.startswith("BUSYKEY")
    assert client.pipeline(*(f"BLOOM.ADD seen {number}" for number in range(200))) == [1] * 200
    assert client.pipeline(*(f"BLOOM.EXISTS seen {number}" for number in range(400))) == [1] * 200 + [0] * 200


def test_a_value_is_an_ordinary_key(cluster, client):
    assert client.pipeline("PROBE.NOTE a x TIMES 2", "TYPE a") == [[b"x", b"x"], Simple("probe.notes")]
    assert client.pipeline("SET s 1", "SCAN 0 TYPE probe.notes") == [OK, [b"0", [b"a"]]]
    for line in ("GET a", "LLEN a", "SORT a", "BLOOM.ADD a x", "PROBE.NOTE s x", "STOCK.RESERVE a x 1"):
        assert client.ask(line).text.startswith("WRONGTYPE")
    assert client.pipeline("COPY a b", "RENAME b c", "PEXPIRE a 500", "PROBE.NOTE a y")[-1] == [b"x", b"x", b"y"]
    cluster.advance(700, 100)
    assert client.pipeline("PROBE.COUNT a b c", "PROBE.NOTE c z") == [1, [b"x", b"x", b"z"]]
    assert client.pipeline("FLUSHALL", "EXISTS c") == [OK, 0]


def test_memory_usage_counts_the_chunks(client):
    client.ask("BLOOM.ADD k x")
    assert 8192 < client.ask("MEMORY USAGE k") < 9000
    assert 8192 < client.ask("EVAL return(redis.call('memory','usage','k')) 0") < 9000


def test_multi_and_watch(cluster, client):
    for replies in (NULL_ARRAY, [1, 1]):  # the second BLOOM.ADD changes nothing
        client.ask("WATCH k")
        cluster.connect().ask("BLOOM.ADD k a")
        assert client.pipeline("MULTI", "BLOOM.ADD k b", "BLOOM.EXISTS k b", "EXEC")[-1] == replies


def test_scripts(client):
    assert client.ask("EVAL return{redis.call('bloom.add','k','a'),redis.call('bloom.exists','k','a')} 0") == [1, 1]
    assert "read-only" in client.ask("EVAL_RO redis.call('bloom.add','k','b') 0").text
    client.ask("CONFIG SET script-steps-max 20000")
    assert "was ended" in client.call(b"EVAL", b"while true do redis.pcall('probe.note', 'n', 'x') end", b"0").text


def test_raft_once(client):
    line = f"RAFT.ONCE {client.ask('RAFT.SESSION OPEN')} 1 PROBE.NOTE k a"
    assert client.pipeline(line, line) == [[b"a"], [b"a"]]


def test_permissions(client):
    assert client.pipeline("ACL SETUSER ann on nopass ~a:* %R~r +@bloom +eval", "AUTH ann x") == [OK, OK]
    assert client.pipeline("BLOOM.RESERVE a:1 9", "BLOOM.EXISTS r x") == [OK, 0]
    for line in ("BLOOM.ADD r x", "BLOOM.EXISTS b x", "PROBE.NOTE a:2 x"):
        assert client.ask(line).text.startswith("NOPERM")
    assert client.ask("EVAL return(redis.call('bloom.add','a:1','x')) 0") == 1
    assert "can't run" in client.ask("EVAL redis.call('probe.note','a:2','x') 0").text


def test_notifications_and_the_change_stream(cluster, client):
    client.pipeline("HSET shop a 5", "CONFIG SET notify-keyspace-events EA")
    assert client.call(b"CONFIG", b"SET", b"notify-stream", b"changes *") == OK
    listener = cluster.connect()
    listener.ask("SUBSCRIBE __keyevent@0__:hset")
    listener.ask("SUBSCRIBE __keyevent@0__:bloom.add")
    client.pipeline("STOCK.RESERVE shop a 1", "BLOOM.ADD k a", "BLOOM.ADD k a")
    assert [listener.receive()[2] for _ in range(2)] == [b"shop", b"k"]
    assert listener.is_silent
    assert client.ask("XLEN changes") == 2


def test_a_call_serves_a_blocked_client(cluster, client):
    waiting = cluster.connect()
    waiting.send([b"BLPOP", b"jobs", b"0"])
    client.ask("PROBE.WRITE jobs RPUSH jobs a")
    assert waiting.receive() == [b"jobs", b"a"]


def test_full_memory_refuses_only_writes_that_use_it(cluster, client):
    client.ask("BLOOM.ADD k a")
    cluster.replicas[1].admission.memory_is_full = True
    assert client.ask("BLOOM.ADD k b").text.startswith("OOM")
    assert client.pipeline("BLOOM.EXISTS k a", "PROBE.FREE k DEL k") == [1, b"1"]


def test_values_are_evicted_by_their_size(make_cluster):
    cluster = make_cluster(extension=BLOOM, redis_eviction_policy="allkeys-lru")
    client = cluster.connect()
    client.pipeline(*(f"BLOOM.ADD {number} a" for number in range(100)))
    eviction = cluster.replicas[1].eviction
    eviction.on_measured(excess_bytes=eviction.uncounted_bytes + 50 * 8192, room_bytes=50 * 8192)
    client.ask("DEL other")  # the next entry has the deletions
    assert 30 < client.ask("DBSIZE") < 70


def test_introspection(cluster):
    client = cluster.connect(resp3=True)
    modules = client.ask("MODULE LIST")
    assert [(each[b"name"], each[b"ver"]) for each in modules] == [(b"bloom", 1), (b"probe", 1), (b"stock", 1)]
    assert client.ask("HELLO 3")[b"modules"] == modules
    assert client.ask("COMMAND LIST FILTERBY MODULE stock") == client.ask("ACL CAT stock") == [b"stock.reserve"]
    assert client.ask("COMMAND GETKEYS PROBE.DRAW a b") == [b"a", b"b"]
    docs = client.ask("COMMAND DOCS stock.reserve")[b"stock.reserve"]
    assert docs[b"summary"] == b"Takes items out of stock, and returns how many are left"
    assert [each[b"type"] for each in docs[b"arguments"]] == [b"key", b"string", b"integer"]


def test_snapshots(cluster, client):
    cluster.does_jobs = True
    client.pipeline("BLOOM.ADD k a", "PROBE.NOTE n a", "RAFT.SNAPSHOT NOW", "BLOOM.ADD k b")
    cluster.restart(2)
    cluster.advance(300, 100)
    assert cluster.connect(at=2).pipeline("BLOOM.EXISTS k a", "PROBE.NOTE n b") == [1, [b"a", b"b"]]


def test_dump_and_restore(client, make_cluster):
    payload = client.pipeline("PROBE.NOTE k a", "DUMP k")[1]
    assert client.call(b"RESTORE", b"copy", b"0", payload) == OK
    assert client.ask("PROBE.NOTE copy b") == [b"a", b"b"]
    assert "'probe.notes' needs version 1" in make_cluster().connect().call(b"RESTORE", b"k", b"0", payload).text
    for end in range(1, len(payload) - FOOTER_BYTES - 2):
        assert (
            client.call(b"RESTORE", b"cut", b"0", with_footer(payload[:end] + b"\xff" * 30)).text
            == "ERR Bad data format"
        )


def test_time_and_random_numbers_are_the_same_on_all_members(client):
    client.pipeline("SADD s " + " ".join(map(str, range(100))), "SRANDMEMBER s")
    assert client.pipeline(*["PROBE.DRAW s drawn"] * 5) == [OK] * 5
    assert len(set(client.ask("LRANGE drawn 0 -1")[1::3])) == 5


@pytest.mark.parametrize(
    ("write", "read", "expected"),
    [
        ("HSET k a 1", "HGETALL k", {b"a": b"1"}),
        ("SADD k a", "smembers k", [b"a"]),
        ("ZADD k 1.5 a", "ZRange k 0 -1 WITHSCORES", [[b"a", 1.5]]),
        ("XADD k 1-1 a b", "XREAD BLOCK 0 STREAMS k 0", {b"k": [[b"1-1", [b"a", b"b"]]]}),
        ("SET k a", "TYPE k", b"string"),
        ("DEL k", "BLPOP k 0", None),
        pytest.param("RPUSH k" + " a" * 2000, "LRANGE k 0 -1", [b"a"] * 2000, id="lazy"),
    ],
)
def test_replies_are_plain_values(client, write, read, expected):
    assert literal_eval(client.pipeline(write, f"PROBE.WRITE k {read}")[1].decode()) == expected


@pytest.mark.long
def test_a_command_stays_within_its_declaration(client):
    for line, error in {
        "PROBE.WRITE k SET other 1": "undeclared key 'other'",
        "PROBE.WRITE k MSET k 1 other 1": "undeclared key 'other'",
        "PROBE.WRITE k ZUNIONSTORE k 1 other": "undeclared key 'other'",
        "PROBE.WRITE k GEORADIUS k 0 0 1 km STORE k STORE other": "cannot call",
        "PROBE.WRITE k FLUSHALL": "cannot call",
        "PROBE.WRITE k SORT k GET *": "cannot call",
        "PROBE.WRITE k EVAL return 1 k": "cannot call",
        "PROBE.WRITE k GET": "wrong number of arguments for 'get'",
        "PROBE.COUNT": "wrong number of arguments for 'probe.count'",
        "PROBE.READ k SET k 1": "declared as a read",
        "PROBE.FAILREAD k field": "declared as a read",
        f"PROBE.NOTE k {'x' * 2**15} TIMES {database.VALUE_BYTES_MAX >> 15}": "more than 32 MiB",
    }.items():
        assert error in client.ask(line).text
    assert client.ask("DBSIZE") == 0


@pytest.mark.long
@pytest.mark.parametrize("how", ["bug", "recursion", "memory", "exit", "field", "reply"])
@pytest.mark.internal_errors("write probe.fail", "asked='read'")
def test_an_exception_stops_no_member(client, how):
    write, read, after = client.pipeline(f"PROBE.FAIL k {how}", f"PROBE.FAILREAD k {how}", "INCR k")
    assert "probe.fail" in write.text
    assert read.text.startswith("ERR")
    assert after == 1
    assert client.ask(f"PROBE.FAILREAD k {how}").text.startswith("ERR")
