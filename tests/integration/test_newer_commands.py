"""The methods that redis-py and valkey-py have for commands that are newer than Redis 7.0."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import redis
import valkey
from redis.commands.core import DataPersistOptions, HashDataPersistOptions, HotkeysMetricsTypes

from raftkv.commands.replies import OK
from tests.integration.cluster import Cluster, Member
from tests.support.redis_server import RespConnection

pytestmark = [pytest.mark.processes, pytest.mark.long]

FAR = 4_000_000_000
"""A Unix time in the year 2096."""


@pytest.fixture(params=[2, 3], ids=["RESP2", "RESP3"])
def redis_py(follower: Member, request: pytest.FixtureRequest) -> Iterator[Any]:
    with redis.Redis(port=follower.port, protocol=request.param, decode_responses=True) as client:
        client.flushall()
        yield client


@pytest.fixture
def valkey_py(follower: Member) -> Iterator[Any]:
    with valkey.Valkey(port=follower.port, decode_responses=True) as client:
        client.flushall()
        yield client


def test_redis_py_sets_and_reads_the_deadlines_of_fields(redis_py: Any) -> None:
    redis_py.hset("h", mapping={"a": 1, "b": 2, "c": 3, "d": 4})
    assert redis_py.hexpire("h", timedelta(hours=1), "a", "x", nx=True) == [1, -2]
    assert redis_py.hpexpire("h", 3_600_000, "b", gt=True) == [0]
    assert redis_py.hexpireat("h", datetime.fromtimestamp(FAR, UTC), "c") == [1]
    assert redis_py.hpexpireat("h", 1, "d") == [2]
    assert 0 < redis_py.httl("h", "a")[0] <= 3600
    assert redis_py.hpttl("h", "b", "d") == [-1, -2]
    assert redis_py.hexpiretime("h", "c") == [FAR]
    assert redis_py.hpexpiretime("h", "c") == [FAR * 1000]
    assert redis_py.info("keyspace")["db0"]["subexpiry"] == 1
    assert redis_py.hpersist("h", "a", "b") == [1, -1]


def test_redis_py_reads_and_writes_fields_with_their_deadlines(redis_py: Any) -> None:
    assert redis_py.hsetex("h", mapping={"a": 1, "b": 2}, ex=3600) == 1
    assert redis_py.hsetex("h", "a", 5, data_persist_option=HashDataPersistOptions.FNX) == 0
    assert redis_py.hgetex("h", "a", "x", exat=FAR) == ["1", None]
    assert redis_py.hgetex("h", "b", persist=True) == ["2"]
    assert redis_py.hexpiretime("h", "a", "b") == [FAR, -1]
    assert redis_py.hgetdel("h", "a", "b") == ["1", "2"]


def test_valkey_py_writes_fields_with_their_deadlines(valkey_py: Any) -> None:
    """HSETEX is the only one of these commands for which valkey-py 6.2 has a method."""
    assert valkey_py.hsetex("h", "a", 1, xx=True) == 0
    assert valkey_py.hsetex("h", mapping={"a": 1, "b": 2}, nx=True, exat=FAR) == 1
    assert valkey_py.hsetex("h", "a", 3, fxx=True, exat=FAR) == 1
    assert valkey_py.hgetall("h") == {"a": "3", "b": "2"}
    assert valkey_py.execute_command("HEXPIRETIME", "h", "FIELDS", 1, "a") == [FAR]


@pytest.mark.filterwarnings("ignore:.*experimental")
def test_redis_py_compares_before_it_sets_or_deletes(redis_py: Any) -> None:
    assert redis_py.set("k", "a", ifne="a") is True
    assert redis_py.set("k", "b", ifeq="x") is None
    assert redis_py.set("k", "b", ifeq="a", get=True, ex=3600) == "a"
    assert redis_py.digest("k") == redis_py.digest_local("b")
    assert redis_py.set("k", "c", ifdne=redis_py.digest("k")) is None
    assert redis_py.set("k", "c", ifdeq=redis_py.digest("k")) is True
    assert [redis_py.delex("k", ifne="c"), redis_py.delex("k", ifdeq=redis_py.digest_local("c"))] == [0, 1]


def test_redis_py_sets_and_counts_with_a_time_to_live(redis_py: Any) -> None:
    assert redis_py.msetex({"a": 1, "b": 2}, data_persist_option=DataPersistOptions.NX, exat=FAR) == 1
    assert redis_py.increx("a", byint=9, ubound=5, saturate=True, ex=60, enx=True) == [5, 4]
    assert list(map(float, redis_py.increx("b", byfloat=0.5, persist=True))) == [2.5, 0.5]
    assert [redis_py.expiretime("a"), redis_py.expiretime("b")] == [FAR, -1]


def test_redis_py_moves_and_counts_members(redis_py: Any) -> None:
    redis_py.rpush("l", 1, 2, 3, 4)
    assert redis_py.lmovem("l", "m", "LEFT", "LEFT", count=2, ordering="OBO") == ["2", "1"]
    assert redis_py.blmovem("l", "m", 0.01, count=3, mode="EXACTLY", ordering="BULK") is None
    assert redis_py.blmovem("l", "m", 0, count=3, ordering="BULK") == ["3", "4"]
    redis_py.sadd("s", 1, 2, 3)
    redis_py.sadd("t", 3, 4)
    assert [redis_py.sunioncard(2, ["s", "t"], approx=True), redis_py.sdiffcard(2, ["s", "t"], limit=5)] == [4, 2]
    assert redis_py.zunionstore("z", ["s", "t"], aggregate="COUNT") == 4
    assert redis_py.zrevrank("z", 3, withscore=True) == [0, 2]
    redis_py.mset({"x": "c", "y": "a"})
    assert (redis_py.bitop("DIFF", "d", "x", "y"), redis_py.get("d")) == (1, "\x02")
    redis_py.hset("h", "a", 1)
    assert redis_py.hscan("h", no_values=True) == (0, ["a"])


def test_valkey_py_asks_for_scores_and_for_fields_alone(valkey_py: Any) -> None:
    """valkey-py 6.2 has no methods for the other commands and options on these types."""
    valkey_py.zadd("z", {"a": 1, "b": 2.5})
    ranks = valkey_py.zrank("z", "b", withscore=True), valkey_py.zrevrank("z", "b", withscore=True)
    assert [(rank, float(score)) for rank, score in ranks] == [(1, 2.5), (0, 2.5)]
    valkey_py.hset("h", "a", 1)
    assert list(valkey_py.hscan_iter("h", no_values=True)) == ["a"]


@pytest.mark.parametrize("release", ["DELEX {} IFEQ {}", "DELIFEQ {} {}"])
def test_the_session_locks_of_phpredis(valkey_py: Any, release: str) -> None:
    """It looks at the bytes of the reply: a lock is released only if they are `:1`."""
    lock, mine, other = "PHPREDIS_SESSION:5f2b_LOCK", "0f" * 16, "a1" * 16
    with RespConnection(valkey_py.get_connection_kwargs()["port"]) as connection:
        lines = [f"SET {lock} {mine} NX PX 30000", f"SET {lock} {other} NX PX 30000", release.format(lock, other)]
        lines += [f"GET {lock}", release.format(lock, mine), release.format(lock, mine)]
        assert connection.pipeline([line.encode().split() for line in lines]) == [OK, None, 0, mine.encode(), 1, 0]


def test_the_native_map_cache_of_redisson(valkey_py: Any) -> None:
    """It sets the ends of fields from scripts, where `fields` is in lower case and its count is a number of Lua."""

    def expire(name: str, *words: object) -> Any:
        script = (
            "for _, word in ipairs({'fields', 1, 'f'}) do ARGV[#ARGV + 1] = word end return redis.call(unpack(ARGV))"
        )
        return valkey_py.eval(script, 0, name, "cache", *words)

    valkey_py.config_set("notify-keyspace-events", "Eh")
    valkey_py.hset("cache", "f", "v")
    assert [expire("hpexpire", 3_600_000), expire("hpexpire", 5000, "NX")] == [[1], [0]]
    assert [expire("hpexpireat", FAR * 1000, "GT"), expire("hpexpire", 7_200_000, "LT")] == [[1], [1]]
    left_ms, missing = valkey_py.execute_command("HPTTL", "cache", "FIELDS", 2, "f", "g")
    assert (3_600_000 < left_ms <= 7_200_000, missing) == (True, -2)
    assert valkey_py.execute_command("HSETEX", "cache", "KEEPTTL", "FIELDS", 1, "f", "w") == 1
    assert valkey_py.execute_command("HPERSIST", "cache", "FIELDS", 1, "f") == [1]
    with valkey_py.pubsub() as listener:
        listener.psubscribe("__keyevent@*:hexpired")
        assert listener.get_message(timeout=30)["type"] == "psubscribe"
        assert expire("hpexpire", 1) == [1]
        assert listener.get_message(timeout=30)["data"] == "cache"
    valkey_py.config_set("notify-keyspace-events", "")


def test_both_libraries_wait_for_disks_and_filter_clients(redis_py: Any, valkey_py: Any) -> None:
    for client in (redis_py, valkey_py):
        assert client.info("server")["redis_version"] == "7.4.0"
        client.set("a", 1)
        assert client.waitaof(1, 2, 0) == [1, 2]
        assert client.client_kill_filter(maxage=1_000_000) == 0
        assert client.client_info()["watch"] in (0, "0")


def test_redis_py_finds_hot_keys(redis_py: Any) -> None:
    assert redis_py.hotkeys_start([HotkeysMetricsTypes.CPU, HotkeysMetricsTypes.NET], count=1, duration=60)
    redis_py.get("hot")
    assert redis_py.hotkeys_stop()
    [shown] = redis_py.hotkeys_get()
    assert shown["by-net-bytes"][0] == "hot"
    assert redis_py.hotkeys_reset()


def test_valkey_py_finds_one_shard(redirecting: Cluster) -> None:
    with valkey.ValkeyCluster("127.0.0.1", redirecting.wait_leader().port) as client:
        assert len(set(client.cluster_myshardid(target_nodes=client.ALL_NODES).values())) == 1


def test_redis_py_works_off_a_stream(redis_py: Any) -> None:
    first = redis_py.xadd("s", {"job": 1}, idmp=("producer", b"1"))
    assert redis_py.xadd("s", {"job": 1}, idmp=("producer", b"1")) == first
    assert redis_py.xcfgset("s", idmp_duration=60, idmp_maxsize=10)
    second = redis_py.xadd("s", {"job": 2}, idmpauto="producer", maxlen=9, ref_policy="ACKED")
    assert redis_py.xinfo_stream("s")["iids-duplicates"] == 1
    assert second in str(redis_py.xread({"s": "+"}))
    assert second not in str(redis_py.xread({"s": 0}, max_count=1, max_size=1000))
    redis_py.xgroup_create("s", "g", 0)
    redis_py.xreadgroup("g", "ann", {"s": ">"}, max_count=2)
    assert redis_py.xnack("s", "g", "FAIL", second, retrycount=3) == 1
    assert second in str(redis_py.xreadgroup("g", "bob", {"s": ">"}, claim_min_idle_time=60_000))
    assert first in str(redis_py.xreadgroup("g", "bob", {"s": ">"}, count=1, block=0, claim_min_idle_time=200))
    assert redis_py.xtrim("s", maxlen=0, approximate=False, ref_policy="ACKED") == 0
    assert redis_py.xackdel("s", "g", first, ref_policy="ACKED") == [1]
    assert redis_py.xdelex("s", first, second, ref_policy="DELREF") == [-1, 1]
    assert redis_py.xpending("s", "g")["pending"] == 0


def test_valkey_py_reads_the_newest_entry(valkey_py: Any) -> None:
    """valkey-py 6.2 has no method for the newer commands of streams."""
    valkey_py.xadd("s", {"job": 1})
    newest = valkey_py.xadd("s", {"job": 2})
    assert valkey_py.xread({"s": "+"}) == [["s", [(newest, {"job": "2"})]]]
