"""What INFO, SLOWLOG and LATENCY tell, also beside a real redis-server."""

import re
import shlex
from collections.abc import Callable, Iterator
from itertools import count
from typing import Any

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.frontend.parts.latency import SEARCHED_MAX
from raftkv.machine.meter import COMMIT, DISK_SYNC
from raftkv.redis.lookups import FREQUENT
from tests.frontend.test_commands_info import info
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection, start_redis_server

LINES = """
set a 1
get a
get missing
GET a
gEt a
hset h f v
hget h f
hget h missing
hget missing f
hgetall h
hgetall missing
hmget missing a b
lrange missing 0 -1
lrange a 0 -1
mget a h missing other
exists a missing
ttl missing
type missing
strlen missing
setnx a 1
incr a
incr h
lpush a x
set a
nonsense a b
object encoding a
config get port
config nonsense
smembers missing
zrange missing 0 -1
sinter missing a2
getrange a 5 9
multi
get a
get missing
lpush a x
exec
eval "return redis.call('nonsense')" 0
del a
"""


@pytest.fixture(scope="module")
def redis() -> Iterator[RespConnection]:
    with start_redis_server() as port, RespConnection(port) as connection:
        yield connection


def figures(text: bytes) -> dict[str, Any]:
    """The figures that do not depend on time."""
    found: dict[str, Any] = {}
    for line in text.decode().splitlines():
        name, _, value = line.partition(":")
        if name.startswith("cmdstat_"):
            numbers = dict(pair.split("=") for pair in value.split(","))
            found[name] = [numbers[each] for each in ("calls", "rejected_calls", "failed_calls")]
        elif name.startswith("errorstat_") or name in ("keyspace_hits", "keyspace_misses", "total_error_replies"):
            found[name] = value
    return found


@pytest.mark.redis
def test_the_same_commands_give_the_same_figures_as_in_redis(
    make_cluster: Callable[..., Cluster], redis: RespConnection
) -> None:
    client = make_cluster().connect()
    for each in (client.call, redis.call):
        each(b"CONFIG", b"RESETSTAT")
    for line in LINES.split("\n"):
        if line:
            args = [arg.encode() for arg in shlex.split(line)]
            client.call(*args)
            redis.call(*args)
    ours, theirs = (figures(each(b"INFO", b"everything")) for each in (client.call, redis.call))
    assert ours == theirs


def test_empty_replies_to_frequent_reads_mean_a_missing_key(client: Client) -> None:
    for name in FREQUENT:
        arity = client.ask(f"command info {name}")[0][1]
        reply = client.ask(" ".join([name, "missing", *"12345"[: abs(arity) - 2]]))
        assert not isinstance(reply, Error), name
        assert not reply, name
    shown = info(client)
    assert (shown["keyspace_hits"], shown["keyspace_misses"]) == ("0", str(len(FREQUENT)))


def test_resetstat_begins_anew(cluster: Cluster, client: Client) -> None:
    client.ask("get a")
    client.ask("nonsense")
    cluster.advance(1000)
    before = info(client, "everything")
    assert int(before["total_net_input_bytes"]) > 20 < int(before["total_net_output_bytes"])
    assert before["keyspace_misses"] == "1"
    assert client.ask("config resetstat") == OK
    after = info(client, "everything")
    assert "cmdstat_get" in before.keys() - after.keys()
    assert (after["keyspace_misses"], after["total_error_replies"]) == ("0", "0")
    assert int(after["total_net_input_bytes"]) < 50


def test_rates_are_those_of_the_last_seconds(cluster: Cluster, client: Client) -> None:
    assert info(client)["instantaneous_ops_per_sec"] == "0"
    for _ in range(100):
        client.ask("set a 1")
        cluster.advance(20)
    shown = info(client)
    assert 45 <= int(shown["instantaneous_ops_per_sec"]) <= 55
    assert 1 < float(shown["instantaneous_input_kbps"]) < 2
    cluster.advance(5000)
    assert info(client)["instantaneous_ops_per_sec"] == "0"


def history_during(cluster: Cluster, client: Client, line: str) -> list[list[int]]:
    """Send a command ten times a second. Returns (commands per second, write and read latency) of two intervals."""
    for _ in range(70):
        client.ask(line)
        cluster.advance(100, 100)
    return [sample[1:4] for sample in client.ask("raft.history")[-2:]]


@pytest.mark.slow
@pytest.mark.parametrize("at", [1, 2])
def test_the_history_has_only_the_work_of_its_interval(make_cluster: Callable[..., Cluster], at: int) -> None:
    cluster = make_cluster(voters=3, at=at)
    cluster.frontend.meter._clock_ns = count(step=10_000).__next__
    client = cluster.connect()
    for rate, write_us, read_us in history_during(cluster, client, "set a 1"):
        assert (rate, write_us > 0, read_us) == (10, at == 1, 0)
    for rate, write_us, read_us in history_during(cluster, client, "get a"):
        assert (rate, write_us, read_us > 0) == (10, 0, True)
    assert history_during(cluster, client, "raft.status") == [[0, 0, 0]] * 2


def test_an_entry_without_a_request_has_no_commit_latency(cluster: Cluster, client: Client) -> None:
    commits = cluster.frontend.meter.events[COMMIT]
    client.ask("set a 1 px 10")
    cluster.advance(1000)
    assert (info(client)["expired_keys"], commits.count) == ("1", 1)


def test_expired_keys_are_counted(cluster: Cluster, client: Client) -> None:
    client.ask("set a 1 px 10")
    cluster.advance(100)
    assert client.ask("get a") is None
    assert info(client)["expired_keys"] == "1"


@pytest.mark.slow
def test_members_count_what_they_execute_for_clients(make_cluster: Callable[..., Cluster]) -> None:
    three = make_cluster(voters=3)
    leader, follower = three.connect(), three.connect(at=2)
    follower.ask("set a 1")
    leader.ask("set a 1")
    assert info(leader, "commandstats")["cmdstat_set"].startswith("calls=1,")
    assert info(follower, "commandstats")["cmdstat_set"].startswith("calls=1,")


# SLOWLOG


def test_slowlog(client: Client) -> None:
    assert client.ask("slowlog get") == []
    client.ask("client setname me")
    client.ask("config set slowlog-log-slower-than 0")
    client.ask("slowlog reset")
    client.ask("set a 1")
    [entry, *_] = client.ask("slowlog get 1")
    assert entry[3:] == [[b"set", b"a", b"1"], client.connection.address.encode(), b"me"]
    client.ask("config set slowlog-max-len 2")
    assert client.ask("slowlog len") == 2
    client.ask("config set slowlog-log-slower-than -1")
    client.ask("slowlog reset")
    client.ask("get a")
    assert client.ask("slowlog get -1") == []


def test_slowlog_shows_no_hashes_and_no_session_numbers(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(log_slow_us_min=0)
    client = cluster.connect()
    assert client.ask("acl setuser v on >hunter2") == OK
    assert client.ask("config set requirepass hunter2") == OK
    session = client.ask("raft.session open")
    assert client.ask(f"raft.once {session} 1 incr a") == 1
    client.pipeline(*(f"raft.session {name} {session}" for name in ("keepalive", "info", "close")))
    entries = [entry[3] for entry in client.ask("slowlog get -1")]
    assert [b"raft.once", b"(redacted)", b"1", b"incr", b"a"] in entries
    assert not re.search(f"hunter2|[0-9a-f]{{32}}|{session}", repr(entries))
    internal = [args for args in entries if args[0] in (b"RAFT.USERS", b"RAFT.SETTINGS", b"RAFT.SESSIONKEY")]
    assert internal == []


def test_slowlog_shows_no_passwords_and_no_long_arguments(client: Client) -> None:
    client.ask("config set slowlog-log-slower-than 0")
    client.ask("auth my-password")
    client.ask("hello 3 auth default my-password")
    client.ask("config set requirepass my-password")
    client.call(b"MSET", *[b"x" * 200] * 40)
    args = client.ask("slowlog get")[0][3]
    assert b"my-password" not in repr(client.ask("slowlog get -1")).encode()
    assert len(args) == 32
    assert args[1] == b"x" * 128 + b"... (72 more bytes)"
    assert args[-1] == b"... (10 more arguments)"


# LATENCY


@pytest.fixture
def slow_disk(client: Client) -> Client:
    """A client of a member whose disk has been slow twice."""
    for duration_ms in (99, 250, 120):
        client.connection.frontend.meter.note_duration(DISK_SYNC, duration_ms * 1_000_000)
    return client


def test_latency_tells_what_took_long(slow_disk: Client) -> None:
    [[event, unix_s, latest_ms, longest_ms]] = slow_disk.ask("latency latest")
    assert (event, latest_ms, longest_ms) == (b"disk-sync", 250, 250)  # the longest of each second
    assert slow_disk.ask("latency history disk-sync") == [[unix_s, 250]]
    assert b"disk-sync - high 250 ms, low 250 ms (all time high 250 ms)" in slow_disk.ask("latency graph disk-sync")
    assert b"1. disk-sync: 1 time, 250 ms" in slow_disk.ask("latency doctor")
    assert slow_disk.ask("latency reset other") == 0
    assert slow_disk.ask("latency reset") == 1
    assert slow_disk.ask("latency latest") == []
    assert slow_disk.ask("latency graph disk-sync") == Error("ERR No samples available for event 'disk-sync'")


def test_latency_can_be_switched_off(client: Client) -> None:
    client.ask("config set latency-monitor-threshold 0")
    client.connection.frontend.meter.note_duration(DISK_SYNC, 10**10)
    assert client.ask("latency latest") == []
    assert b"CONFIG SET latency-monitor-threshold" in client.ask("latency doctor")


def test_the_graph_rises_with_the_durations(cluster: Cluster, client: Client) -> None:
    server = client.connection.frontend
    for second, duration_ms in enumerate((100, 200, 300, 400)):
        server.date_us = lambda second=second: second * 1_000_000  # type: ignore[method-assign, misc]
        server.meter.note_duration(DISK_SYNC, duration_ms * 1_000_000)
    lines = client.ask("latency graph disk-sync").decode().splitlines()
    assert lines[2:] == ["   #", "  #|", " o||", "_|||", "    ", "3210", "ssss"]


def test_histograms_have_the_limits_of_redis(client: Client) -> None:
    durations = client.connection.frontend.meter.figures_of([b"get"]).durations
    for duration_us in (0, 20, 30_000):
        durations.add(duration_us * 1000)
    assert client.ask("latency histogram get nonsense") == [
        b"get",
        [b"calls", 3, b"histogram_usec", [1, 1, 33, 2, 33816, 3]],
    ]


@pytest.mark.redis
@pytest.mark.parametrize(
    "line",
    [
        *("slowlog", "slowlog x", "slowlog get -2", "slowlog get x", "slowlog get 1 2", "slowlog reset x"),
        *("latency", "latency x", "latency latest", "latency history x", "latency graph x", "latency reset x y"),
        *("latency histogram nonsense", "latency history", "latency reset"),
    ],
)
def test_replies_are_those_of_redis(client: Client, redis: RespConnection, line: str) -> None:
    args = [arg.encode() for arg in line.split()]
    assert re.sub(r"'.*?'", "", repr(client.call(*args))) == re.sub(r"'.*?'", "", repr(redis.call(*args)))


@pytest.mark.slow
def test_the_search_for_the_clients_of_slow_commands_ends(cluster: Cluster) -> None:
    """A pipeline of slow commands was once compared with itself, which took half a minute."""
    looks = 0

    class Pipeline(list[list[bytes]]):
        def __iter__(self) -> Iterator[list[bytes]]:
            nonlocal looks
            looks += 1
            return super().__iter__()

    client = cluster.connect()
    client.connection.pipeline = Pipeline([b"GET", b"a"] for _ in range(SEARCHED_MAX // 10))
    assert cluster.frontend.latency._client_of(client.connection.pipeline[5]) is client.connection
    for _ in range(100):
        cluster.frontend.latency._client_of([b"GET", b"of another member"])
    assert looks <= 11
