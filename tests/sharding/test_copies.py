"""Commands whose keys are in several shards. Keys with {b} and {c} are in shard 1, and those with {a} in shard 2."""

from contextlib import closing
from itertools import product

import pytest

from raftkv.commands.replies import NULL_ARRAY, OK
from raftkv.sharding.transactions import limits
from tests.support.cluster import Cluster
from tests.support.moving import SPREAD
from tests.support.replies import says

pytestmark = pytest.mark.slow

LISTS = "RPUSH X 1 2 3 4 5 6 7|RPUSH Y a b c"
SETS = "SADD X 1 2 3|SADD Y 3 4|HSET Z f v"
DATED = "SADDEX X EXAT 9999999999 MEMBERS 3 1 2 3|SADD Y 3 4|SEXPIREAT Y 9999999998 MEMBERS 1 4"
ZSETS = "ZADD X 1 a 2.5 b 3 c inf d -inf e|ZADD Y 1 b"
STREAMS = "XADD X 1 f v|XADD X 2 f w|XADD Y 1 g v|XGROUP CREATE X g 0"
COPY = "return{redis.call('SET',KEYS[2],redis.call('GET',KEYS[1])),2}"

SEQUENCES = [
    "SET X 1|HSET Y f v|RENAMENX X Y|RENAME X Y|RENAME X Y|COPY Y Z|COPY Y Z|COPY Z X REPLACE",
    "JSON.SET X $ 1|JSON.SET Y $ 2|COPY X Y|COPY X Y REPLACE|SET Z 1|RENAME Z Y|SMOVE Y X 1|LMOVE X Z LEFT LEFT",
    "MSETNX X 1 Y 2|MSETNX Z 1 Y 3|MSETEX 2 X 4 Z 5 XX|MSETEX 2 X 4 Y 5 KEEPTTL|BITOP XOR Z X Y|LCS X Y",
    f"{LISTS}|LMOVE X Y LEFT RIGHT|RPOPLPUSH Y Z|BLMOVE Z X RIGHT LEFT 1|LMOVE Z X LEFT LEFT|LMOVE X Y UP LEFT",
    f"{LISTS}|LMOVEM X Y LEFT LEFT COUNT 2 OBO|LMOVEM X Z RIGHT RIGHT COUNT 2 BULK|LMOVEM X Y LEFT LEFT EXACTLY 9 OBO",
    f"{LISTS}|BLPOP Z X Y 1|BRPOP Y X 1|LMPOP 3 Z Y X RIGHT COUNT 9|BLMPOP 1 2 Y X LEFT COUNT 2|SORT X DESC STORE Z",
    f"{LISTS}|SET Z 1|LMOVE X Z LEFT LEFT|BLPOP Z X 1|BLPOP X Z 1",
    f"{LISTS}|MULTI|LPUSH X 0|LLEN Y|LMOVE X Y LEFT LEFT|LLEN Y|RENAME Y Z|RPUSH Z last|EXISTS Y Z|EXEC",
    f"{SETS}|SMOVE X Y 1|SMOVE X Y 3|SMOVE X Y 9|SMOVE X Z 2|SINTERSTORE Z X Y|SUNIONSTORE Z X Y|SMOVE X Y 2",
    f"{DATED}|SMOVE X Y 1|SMOVE X Z 2|SMOVE Y X 3|SMOVE X Y 3|SPEXPIRETIME Y MEMBERS 3 1 3 4|SMOVE Z X 2|SMOVE X Z 9",
    f"{DATED}|SUNIONSTORE Z X Y|SPEXPIRETIME Z MEMBERS 4 1 2 3 4|SINTERSTORE Z X Y|COPY X Y REPLACE|SDIFFSTORE X Y Z",
    f"{SETS}|SEXPIRE X 900 MEMBERS 1 1|SMOVE X Y 1|STTL Y MEMBERS 1 1|SPERSIST Y MEMBERS 1 1",
    f"{SETS}|SUNION X Y|SDIFF X Y|SINTERCARD 2 X Y|SINTER X Z|MULTI|SADD Y 1|SINTER X Y|SREM X 1|SINTER X Y|EXEC",
    f"{ZSETS}|BZPOPMIN Z X 1|BZPOPMAX X Y 1|ZMPOP 2 Z X MAX COUNT 2|BZMPOP 1 2 Y X MIN|ZMPOP 2 Y Z MIN",
    f"{ZSETS}|ZMOVE X Y MAX|BZMOVE X Z MIN 1 COUNT 2|ZMOVE Z Y BYSCORE 0 1|ZMOVE X Y BYSCORE -inf 2.5 COUNT 9",
    f"{ZSETS}|ZMOVEMEMBER X Y NX MEMBERS 2 b c|ZMOVEMEMBER X Y XX MEMBERS 2 a b|ZMOVEMEMBER Y Z MEMBERS 3 b c f",
    f"{ZSETS}|ZADD X 4 f 5 g 6 h 7 i|MULTI|ZMOVEMEMBER X Y MEMBERS 2 e a|ZMOVE X Y MIN|ZMOVE Y X MAX|EXEC",
    f"{ZSETS}|SET Z 1|ZMOVE X Z MIN|BZMOVE Z X MIN 1|ZMOVE X Y UP|ZMOVEMEMBER X Z MEMBERS 1 a",
    f"{ZSETS}|ZUNIONSTORE Z 2 X Y WEIGHTS 1 2|ZDIFF 2 X Y WITHSCORES|ZINTERSTORE X 2 X Y|ZRANGESTORE Y Z 1 2",
    "GEOADD X 1 1 p|GEOSEARCHSTORE Y X FROMMEMBER p BYRADIUS 1 km|GEORADIUS X 1 1 1 km STORE Y STORE Z",
    "SET X 1|MULTI|SET Y 2|EXEC IFEQ X 1 NX Z|MULTI|DEL Y|EXEC XX X XX Z|MULTI|INCR X|SET Z 3|EXEC IFNE Y 1 IFEQ X 1",
    "SADD X 1|MULTI|SET Y 2|EXEC IFEQ X 1|MULTI|GET Y|EXEC XX X NX Z|MULTI|EXEC XX X XX Y|MULTI|RENAME X Y|EXEC NX Z",
    "MULTI|MSET X 1 Y 1|EXEC|MULTI|INCR Z|INCR X|EXEC IFEQ Y 1 IFEQ X 1|MULTI|INCR Z|EXEC IFEQ X 1",
    "SET X 1|BLESS SET X NO-EVICT|COPY X Y|RENAME Y Z|BLESS GET Z|SET Y 2|RENAME Y X|BLESS GET X|BLESS GET Y",
    f"{SETS}|BLESS SET Z NO-EVICT|SUNIONSTORE Z X Y|BLESS GET Z|SMOVE Z X 4|BLESS GET Z|BLESS GET X",
    "SADD X 1|SET Y 1|MULTI|BLESS SET X NO-EVICT|RENAME X Y|BLESS GET Y|COPY Y Z|BLESS CLEAR Y NO-EVICT|EXEC",
    "PFADD X a b|PFADD Y b c|PFCOUNT X Y|PFMERGE Z X Y",
    f"{STREAMS}|XREAD STREAMS Y Z X 0 0 1|XREAD STREAMS X Y $ $|XREAD MAXCOUNT 2 STREAMS Y X 0 0|XREAD STREAMS X Y 0 ?",
    (
        f"{STREAMS}|XREADGROUP GROUP g c STREAMS X Y > >|XPENDING X g|XGROUP CREATE Y g 0"
        "|XREADGROUP GROUP g c COUNT 1 STREAMS Y X > >|XREADGROUP GROUP g c MAXCOUNT 1 STREAMS Y X > >"
        "|XREADGROUP GROUP g c STREAMS X Y 0 0|RENAME X Z|XPENDING Z g|DEL Y Z"
    ),
    f"SET X 1|EVAL {COPY} 2 X Y|EVAL {COPY} 2 Z Y|EVAL_RO {COPY} 2 X Y|EVAL_RO return(redis.call('GET',KEYS[2])) 2 X Y",
]


def spread_cluster(cluster: Cluster) -> Cluster:
    cluster.add_group(2, [4, 5])
    assert cluster.connect().ask(SPREAD) == OK
    return cluster


@pytest.fixture(scope="module")
def shared():
    with closing(Cluster(voters=3)) as cluster:
        yield spread_cluster(cluster)


@pytest.fixture
def spread(make_cluster) -> Cluster:
    return spread_cluster(make_cluster(voters=3))


def outcome(cluster: Cluster, database: int, sequence: str, keys: list[str], *, resp3: bool):
    """Return the replies, the data, and the events of each key."""
    client, listener = cluster.connect(resp3, 5), cluster.connect(at=4)
    client.pipeline(f"SELECT {database}", "FLUSHDB", "CONFIG SET notify-keyspace-events KAnoc")
    listener.ask(f"PSUBSCRIBE __keyspace@{database}__:*")
    cluster.advance(10)
    names = dict(zip("XYZ", keys, strict=True))
    lines = [" ".join(names.get(word, word) for word in line.split()) for line in sequence.split("|")]
    replies = client.pipeline(*lines, *(f"DUMP {key}" for key in keys))
    cluster.advance(10)
    events = {}
    while not listener.is_silent:
        *_, channel, event = listener.receive()
        events.setdefault(channel.partition(b":")[2], []).append(event)
    listener.ask("PUNSUBSCRIBE")
    assert events
    return replies, events


@pytest.mark.long
@pytest.mark.parametrize("sequence", SEQUENCES)
def test_each_placement_has_the_outcome_of_a_whole_database(shared, sequence) -> None:
    for number, tags in enumerate(product("b", "ac", "ab")):
        keys = [f"{{{tag}}}{at}" for at, tag in enumerate(tags)]
        sharded, whole = (outcome(shared, database, sequence, keys, resp3=number % 2 == 1) for database in (0, 1))
        assert sharded == whole, tags


# ---- the size limit


@pytest.fixture
def large(spread, monkeypatch):
    monkeypatch.setattr(limits, "COPY_BYTES_MAX", 3000)
    client, numbers = spread.connect(at=2), " ".join(map(str, range(200)))
    for tag in ("{a}", "{b}"):
        client.pipeline(f"RPUSH {tag}list {numbers}", f"SADD {tag}set {numbers}", f"ZADD {tag}zset {numbers}")
        client.pipeline(f"XADD {tag}stream 1 f {'v' * 4000}", f"XGROUP CREATE {tag}stream g 0")
    return client


def test_pops_moves_and_overwritten_targets_copy_no_collection(large) -> None:
    assert large.ask("LMOVE {a}list {b}list RIGHT LEFT") == b"199"
    assert large.ask("BLPOP a {b}list {a}list 0") == [b"{b}list", b"199"]
    assert large.ask("ZMPOP 2 b {a}zset MAX") == [b"{a}zset", [[b"199", b"198"]]]
    assert large.ask("BZMOVE {a}zset {b}zset MIN 0") == [[b"1", b"0"]]
    assert large.ask("ZMOVE {a}zset {b}zset BYSCORE -inf 3 COUNT 2") == [[b"3", b"2"]]
    assert large.ask("ZMOVEMEMBER {a}zset {b}zset XX MEMBERS 1 99") == [[b"99", b"98"]]
    assert large.ask("SMOVE {a}set {b}set 7") == 1
    lines = ("MULTI", "RPOPLPUSH {a}list {b}list", "RPUSH {b}list x", "SADD {a}set y", "EXEC")
    assert large.pipeline(*lines)[-1] == [b"198", 202, 1]
    assert len(large.ask("XREAD STREAMS {a}stream {b}stream 0 0")) == 2
    assert len(large.ask("XREADGROUP GROUP g c STREAMS {a}stream {b}stream > >")) == 2
    assert large.pipeline("SADD b 1", "SINTERSTORE {a}set b", "RENAME b {a}list") == [1, 1, OK]


def test_past_the_limit_nothing_is_done(large) -> None:
    for lines, key in (
        (["RENAME {a}list b"], "{a}list"),
        (["SUNION b {a}set"], "{a}set"),
        (["LMPOP 2 b {a}list LEFT COUNT 9999999999"], "{a}list"),
        (["MULTI", "SET c 1", "MSETNX a 1 b 1", "COPY {b}zset d", "EXEC"], "{b}zset"),
        (["EVAL redis.call('SET','a',1)redis.call('SETRANGE','b',400000000,1) 2 a b"], "b"),
    ):
        reply = large.pipeline(*lines)[-1]
        assert all(says(reply, text) for text in (f"'{key}'", "not carried out", "--prefix")), reply
        assert large.pipeline("DBSIZE", "LLEN {a}list") == [8, 200]


@pytest.mark.long
def test_a_large_command_fails_alone(spread, large) -> None:
    clients = [spread.connect(at=2) for _ in range(3)]
    lines = ("RPOPLPUSH {a}list b", "RENAME {a}list c", "RPOPLPUSH {a}list b")
    for client, line in zip(clients, lines, strict=True):
        client.post(line.encode().split())
    first, refused, last = (client.wait() for client in clients)
    assert ({first, last}, says(refused, "--prefix"), large.ask("LLEN b")) == ({b"199", b"198"}, True, 2)


# ---- together with other features


def test_ttls_follow_their_values_and_do_not_drift(spread) -> None:
    client = spread.connect(at=5)
    client.pipeline("HSET a f 1 n 0", "HEXPIRE a 50 FIELDS 1 f", "EXPIRE a 100")
    times = ("PEXPIRETIME a", "HPEXPIRETIME a FIELDS 1 f")
    before = client.pipeline(*times)
    for count in range(1, 4):
        spread.advance(7)
        assert client.ask("EVAL return(redis.call('HINCRBY','a','n',1)) 2 a b") == count
    assert client.pipeline(*times) == before
    assert client.pipeline("RENAME a b", "TTL b", "HTTL b FIELDS 2 f n") == [OK, 100, [50, -1]]


def test_only_changed_keys_fail_a_watch(spread) -> None:
    writer, watchers = spread.connect(at=1), {key: spread.connect(at=5) for key in "ab"}
    writer.ask("SET a 1")
    for key, client in watchers.items():
        client.ask(f"WATCH {key}")
    assert writer.ask("COPY a b") == 1
    replies = [client.pipeline("MULTI", "RENAME a c", "EXEC")[-1] for client in watchers.values()]
    assert replies == [[OK], NULL_ARRAY]


def test_scripts_are_cached_publish_and_keep_their_permissions(spread) -> None:
    client, listener = spread.connect(at=5), spread.connect(at=2)
    listener.ask("SUBSCRIBE news")
    script = "redis.call('PUBLISH','news',redis.call('INCR',KEYS[2]))return(redis.sha1hex(ARGV[1]))"
    sha = client.ask(f"EVAL {script} 2 b a {script}")
    assert client.ask(f"EVALSHA {sha.decode()} 2 b a {script}") == sha
    assert [listener.wait()[-1] for _ in range(2)] == [b"1", b"2"]
    assert says(client.ask("EVAL redis.call('GET','{a}x') 2 a b"), "undeclared key '{a}x'")
    library = b"#!lua name=l\nredis.register_function('f', function(keys) return redis.call('INCR', keys[2]) end)"
    client.send([b"FUNCTION", b"LOAD", library])
    assert (client.wait(), client.ask("FCALL f 2 b a")) == (b"l", 3)
    assert client.pipeline("ACL SETUSER ann on >pw ~* +@all -incr", "AUTH ann pw") == [OK, OK]
    assert says(client.ask("FCALL f 2 b a"), "user")
    assert client.ask("GET a") == b"3"


# ---- blocked clients


def blocked(cluster: Cluster, line: str, *, resp3: bool = False):
    client = cluster.connect(resp3, 2)
    client.send(line.encode().split())
    cluster.advance(50)
    assert client.is_silent
    return client


@pytest.mark.long
def test_blocked_clients_are_served_oldest_first_and_do_not_poll(spread) -> None:
    clients, writer = [blocked(spread, "BLMOVE a b LEFT RIGHT 0") for _ in range(3)], spread.connect(at=4)
    spread.advance(3000)
    applied = spread.replicas[4].applied
    spread.advance(1000)
    assert spread.replicas[4].applied == applied
    writer.ask("RPUSH a 1")
    assert clients[0].wait() == b"1"
    writer.ask("RPUSH a 2 3 4")
    assert [client.wait() for client in clients[1:]] == [b"2", b"3"]
    assert writer.pipeline("LRANGE a 0 -1", "LRANGE b 0 -1") == [[b"4"], [b"1", b"2", b"3"]]


@pytest.mark.long
@pytest.mark.parametrize("resp3", [False, True])
@pytest.mark.parametrize(
    ("line", "write"),
    [
        ("BZPOPMIN b a 0", "ZADD a 1.5 m"),
        ("BLMPOP 0 2 a b LEFT COUNT 2", "RPUSH b 1 2 3"),
        ("BLMOVEM a b LEFT LEFT 0 EXACTLY 2 BULK", "RPUSH a 1 2"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS c d > >", "XADD d 1 f v"),
        ("XREAD BLOCK 0 STREAMS d c 0 $", "XADD d 1 f v"),
    ],
)
def test_a_blocked_client_gets_the_usual_reply(shared, line, write, resp3) -> None:
    writer = shared.connect(resp3, 4)
    setup = ("FLUSHDB", "XGROUP CREATE c g 0 MKSTREAM", "XGROUP CREATE d g 0 MKSTREAM")
    expected = writer.pipeline("SELECT 1", *setup, write, line)[-1]
    writer.pipeline("SELECT 0", *setup)
    client = blocked(shared, line, resp3=resp3)
    writer.ask(write)
    assert client.wait() == expected


def test_a_client_that_has_timed_out_takes_nothing(spread) -> None:
    client = blocked(spread, "BLPOP a b 0.2")
    assert client.wait() == NULL_ARRAY
    client.ask("RPUSH a 1")
    spread.advance(100)
    assert client.ask("LLEN a") == 1
    assert not any(replica._queue.clients for replica in spread.replicas.values())


def test_a_client_goes_on_waiting_when_its_keys_come_together(spread) -> None:
    client, operator = blocked(spread, "BZPOPMAX b a 0"), spread.connect()
    assert operator.pipeline("RAFT.GROUP MOVE 0 2", "ZADD b 1.5 m") == [OK, 1]
    assert client.wait() == [b"b", b"m", b"1.5"]
