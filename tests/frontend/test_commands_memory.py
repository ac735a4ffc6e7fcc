"""MEMORY STATS and MEMORY DOCTOR, which this member answers, and MEMORY USAGE, which the machine answers."""

from collections.abc import Callable

import pytest

from raftkv.commands.replies import OK, Error, Simple, Verbatim
from raftkv.frontend.handlers import memory
from raftkv.frontend.handlers.memory import findings
from tests.support.cluster import Client, Cluster
from tests.support.redis_server import RespConnection, start_redis_server

MB = 1 << 20
HEALTHY = {
    "used_memory": 500 * MB,
    "used_memory_rss": 520 * MB,
    "maxmemory_configured": 1000 * MB,
    "total_system_memory": 4000 * MB,
    "mem_clients_normal": 2 * MB,
    "mem_not_counted_for_evict": 16 * MB,
}


@pytest.fixture
def healthy(monkeypatch) -> None:
    """The real figures are those of the test process, which earlier tests may have fragmented."""
    sizes = memory._sizes
    monkeypatch.setattr(memory, "_sizes", lambda frontend: sizes(frontend) | HEALTHY)


@pytest.mark.redis
def test_stats_has_the_fields_of_redis(cluster: Cluster) -> None:
    client = cluster.connect(resp3=True)
    with start_redis_server() as port, RespConnection(port, protocol=3) as redis:
        for ask in (client.call, redis.call):
            ask(b"SET", b"a", b"1")
            ask(b"SETEX", b"b", b"100", b"1")
        expected, found = redis.call(b"MEMORY", b"STATS"), client.call(b"MEMORY", b"STATS")
    assert list(found) == list(expected)
    assert list(found[b"db.0"]) == list(expected[b"db.0"])
    assert {name: type(each) for name, each in found.items()} == {name: type(each) for name, each in expected.items()}


def test_stats_adds_up(make_cluster: Callable[..., Cluster]) -> None:
    client = make_cluster().connect()
    client.ask("setex a 100 1")
    client.ask("script load return(1)")
    flat = client.ask("memory stats")
    told = dict(zip(flat[::2], flat[1::2], strict=True))
    assert (told[b"keys.count"], told[b"lua.caches"]) == (1, len("return(1)"))
    assert told[b"startup.allocated"] < told[b"total.allocated"] <= told[b"peak.allocated"]
    assert told[b"overhead.total"] + told[b"dataset.bytes"] == told[b"total.allocated"]


@pytest.mark.usefixtures("healthy")
def test_each_half_of_memory_answers(client: Client) -> None:
    """USAGE goes to the machine, also in a transaction and beside the others."""
    client.ask("set a 1")
    usage = client.ask("memory usage a")
    assert usage > 50
    assert client.ask("Memory Usage missing") is None
    for line in ("multi", "memory usage a", "memory doctor", "memory usage a"):
        client.ask(line)
    first, doctor, second = client.ask("exec")
    assert first == second == usage
    assert b"Nothing is wrong" in doctor
    assert {Simple("DOCTOR"), Simple("STATS"), Simple("USAGE key [SAMPLES count]")} <= set(client.ask("memory help"))
    assert client.ask("memory foo") == Error("ERR unknown subcommand 'foo'. Try MEMORY HELP.")
    assert client.ask("command getkeys memory usage a") == [b"a"]


@pytest.mark.usefixtures("healthy")
def test_a_follower_tells_of_its_own_memory(make_cluster: Callable[..., Cluster]) -> None:
    cluster = make_cluster(voters=3, at=2)
    cluster.cut_off = {2}
    assert b"Nothing is wrong" in cluster.connect().ask("memory doctor")


def test_the_doctor_explains_a_full_memory(cluster: Cluster) -> None:
    client = cluster.connect(resp3=True)
    assert client.ask("config set maxmemory 1mb") == OK
    told = client.ask("memory doctor")
    assert isinstance(told, Verbatim)
    assert b"of the limit (maxmemory, 1.00M)" in told.text
    assert b"OOM" in told.text


@pytest.mark.parametrize(
    ("changed", "words"),
    [
        ({}, []),
        ({"maxmemory_configured": 0}, []),
        ({"mem_withheld_for_fragmentation": 50 * MB}, ["Fragmentation keeps 50.00M"]),
        ({"used_memory": 950 * MB, "used_memory_rss": 960 * MB}, ["95 % of the limit"]),
        ({"maxmemory_configured": 0, "used_memory": 3500 * MB, "used_memory_rss": 3500 * MB}, ["only 3.91G"]),
        ({"maxmemory_configured": 8000 * MB}, ["only 3.91G"]),
        ({"mem_clients_normal": 200 * MB}, ["Clients take up 200.00M"]),
        ({"mem_not_counted_for_evict": 200 * MB}, ["take up 200.00M"]),
        ({"used_memory_rss": 900 * MB}, ["400.00M more are free"]),
    ],
)
def test_findings(changed: dict[str, int], words: list[str]) -> None:
    found = [finding for finding, _ in findings(HEALTHY | changed, evicts=False)]
    assert len(found) == len(words)
    assert all(word in finding for word, finding in zip(words, found, strict=True))


def test_purge_is_accepted(client: Client) -> None:
    assert client.ask("memory purge") == OK
