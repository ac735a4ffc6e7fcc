"""Deletions when memory is full, on whole clusters. The gauges of these members show what their data would take."""

from collections.abc import Callable

import pytest

from raftkv.commands.replies import OK, Error
from raftkv.machine.internal_commands import EVICT
from raftkv.redis.machine import RedisMachine
from raftkv.replica.parts import eviction
from raftkv.replica.replica import Replica
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS
from raftkv.runtime.memory import MemoryGauge
from raftkv.wire.peer import KeysRead, MemoryExcess
from tests.support.cluster import Cluster

LIMIT_BYTES = 1_000_000_000
DATA_BYTES_MAX = 100_000
OOM = Error("OOM command not allowed when used memory > 'maxmemory'.")


@pytest.fixture(autouse=True)
def only_data_count(monkeypatch: pytest.MonkeyPatch) -> None:
    """The log of these members is larger than their data."""
    monkeypatch.setattr(eviction.Eviction, "uncounted_bytes", 0)
    monkeypatch.setattr(eviction, "GROWTH_BYTES_MIN", 0)


def machine_of(replica: Replica) -> RedisMachine:
    assert isinstance(replica.machine, RedisMachine)
    return replica.machine


def data_bytes(replica: Replica) -> int:
    database = machine_of(replica).keyspace.databases[0]
    return sum(database.size_bytes(key, 0) for key in database.values)


class DataGauge(MemoryGauge):
    """Shows the memory of the data, and `other_bytes`."""

    def __init__(self, replica: Replica) -> None:
        super().__init__()
        self.replica = replica
        self.other_bytes = 0

    def look(self, limit_bytes: int, now_ms: int) -> bool:
        self.excess_bytes = data_bytes(self.replica) + self.other_bytes - DATA_BYTES_MAX if limit_bytes else 0
        return True


def cache(make_cluster: Callable[..., Cluster], policy: str = "allkeys-lru", **arguments: int) -> Cluster:
    cluster = make_cluster(**arguments)
    cluster.frontend.memory = DataGauge(cluster.frontend.replica)
    own = cluster.frontend.replica.eviction
    on_measured = own.on_measured
    own.on_measured = lambda excess_bytes, *_: on_measured(excess_bytes, DATA_BYTES_MAX)  # type: ignore[method-assign]
    client = cluster.connect()
    assert client.ask(f"CONFIG SET maxmemory {LIMIT_BYTES} maxmemory-policy {policy}") == OK
    for replica in cluster.replicas.values():  # only the one with a server follows CONFIG SET by itself
        replica.follow_settings(cluster.frontend.replica.replica_context.settings)
        replica.eviction.on_measured(-DATA_BYTES_MAX, DATA_BYTES_MAX)
    return cluster


def fill(cluster: Cluster, keys: int = 1000) -> None:
    client = cluster.connect()
    for first in range(0, keys, 50):
        batch = [[b"SET", b"key:%d" % number, b"x" * 300] for number in range(first, first + 50)]
        client.send(*batch)
        assert [client.receive() for _ in batch] == [OK] * 50
        cluster.advance(10)


def digests(cluster: Cluster) -> set[bytes]:
    return {replica.machine.state_hash() for replica in cluster.replicas.values()}


@pytest.mark.slow
def test_a_full_cache_goes_on_taking_writes(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster, voters=3)
    fill(cluster)
    cluster.advance(200)
    assert 0.9 * DATA_BYTES_MAX < data_bytes(cluster.replicas[1]) <= DATA_BYTES_MAX
    assert len(digests(cluster)) == 1
    client = cluster.connect()
    assert client.ask("GET key:999") is not None
    assert client.ask("GET key:0") is None
    evicted = 1000 - client.ask("DBSIZE")
    assert b"evicted_keys:%d\r\n" % evicted in client.ask("INFO stats")


def test_deletions_ride_with_the_writes(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster)
    fill(cluster, 300)
    last, client = cluster.replicas[1].node.log.last_index, cluster.connect()
    for number in range(20):
        assert client.ask(f"SET other:{number} {'x' * 600}") == OK
    assert cluster.replicas[1].node.log.last_index == last + 20
    assert data_bytes(cluster.replicas[1]) <= DATA_BYTES_MAX


def test_a_lower_limit_deletes_keys_although_nobody_writes(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster)
    fill(cluster, 200)
    gauge = cluster.frontend.memory
    assert isinstance(gauge, DataGauge)
    gauge.other_bytes = 15_000
    cluster.advance(500)
    assert 75_000 < data_bytes(cluster.replicas[1]) <= 85_000


@pytest.mark.slow
def test_memory_that_does_not_fall_does_not_cost_all_data(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster)
    fill(cluster, 200)
    gauge = cluster.frontend.memory
    assert isinstance(gauge, DataGauge)
    gauge.other_bytes = 38_000
    cluster.advance(5_000, step_ms=100)
    fill(cluster)  # clients can go on writing
    cluster.advance(200)
    assert 0.69 * DATA_BYTES_MAX < data_bytes(cluster.replicas[1]) < 0.8 * DATA_BYTES_MAX
    gauge.other_bytes = LIMIT_BYTES
    cluster.advance(100)
    client = cluster.connect()
    assert client.ask("SET a 1") == OOM
    assert data_bytes(cluster.replicas[1]) > 0.69 * DATA_BYTES_MAX
    gauge.other_bytes = 0
    cluster.advance(100)
    assert client.ask("SET a 1") == OK


def test_a_limit_that_the_program_alone_exceeds_costs_no_data(make_cluster: Callable[..., Cluster]) -> None:
    """redis-server deletes everything, and then refuses writes, too."""
    client = make_cluster().connect()
    assert client.pipeline("SET a 1", "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru") == [OK, OK]
    assert client.pipeline("SET b 1", "GET a") == [OOM, b"1"]


def test_without_keys_that_may_go_writes_are_refused(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster, "volatile-lru")
    client = cluster.connect()
    assert client.call(b"SET", b"permanent", b"x" * DATA_BYTES_MAX) == OK
    assert client.ask("SET a 1") == OOM
    assert client.ask("EXPIRE permanent 100") == 1
    assert client.pipeline("SET a 1", "DBSIZE") == [OK, 1]


@pytest.mark.slow
def test_the_member_with_the_least_room_counts(make_cluster: Callable[..., Cluster]) -> None:
    """Clients talk to member 2, which follows. Only its memory is full."""
    cluster = cache(make_cluster, voters=3, at=2)
    excesses = cluster.noted(1, MemoryExcess)
    fill(cluster)
    cluster.advance(200 + IDLE_TICK_INTERVAL_MS)
    assert excesses
    assert 0.8 * DATA_BYTES_MAX < data_bytes(cluster.replicas[1]) <= DATA_BYTES_MAX
    assert len(digests(cluster)) == 1


def test_a_member_that_lags_does_not_cause_more_deletions(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster, voters=3)
    fill(cluster, 200)
    leader, keys = cluster.replicas[1], len(machine_of(cluster.replicas[1]).keyspace.databases[0].values)
    report = MemoryExcess(applied=leader.applied, excess_bytes=2_000)
    for _ in range(10):
        leader.on_message(3, report)
        cluster.advance(100)
    assert keys - 10 < len(machine_of(leader).keyspace.databases[0].values) < keys


def test_members_tell_each_other_which_keys_are_read(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster, voters=3, at=2)
    client = cluster.connect()
    assert client.pipeline("SET a 1", "SET b 1") == [OK, OK]
    told = cluster.noted(1, KeysRead)
    cluster.advance(10_000, step_ms=100)
    assert client.ask("GET a") == b"1"
    cluster.advance(1000)
    assert [len(each.hashes) for each in told] == [1]
    use = machine_of(cluster.replicas[1]).keyspace.use
    assert use is not None
    assert use.rank(b"a") > use.rank(b"b")


def test_clients_cannot_send_the_command(make_cluster: Callable[..., Cluster]) -> None:
    assert make_cluster().connect().call(EVICT, b"x").text.startswith("ERR unknown command")


def test_clients_hear_of_deleted_keys(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster)
    listener = cluster.connect()
    assert listener.ask("CONFIG SET notify-keyspace-events Ee") == OK
    listener.ask("SUBSCRIBE __keyevent@0__:evicted")
    fill(cluster, 300)
    assert listener.receive() == [b"message", b"__keyevent@0__:evicted", b"key:0"]


def test_no_more_keys_are_deleted_once_there_is_no_limit(make_cluster: Callable[..., Cluster]) -> None:
    cluster = cache(make_cluster)
    fill(cluster, 200)
    gauge = cluster.frontend.memory
    assert isinstance(gauge, DataGauge)
    gauge.other_bytes = 30_000
    cluster.frontend.look_at_memory()
    assert cluster.frontend.replica.eviction.next_deletion
    client = cluster.connect()
    keys = client.ask("DBSIZE")
    assert client.ask("CONFIG SET maxmemory 0") == OK
    cluster.advance(200)
    assert client.ask("DBSIZE") > keys - 50
    assert not cluster.frontend.replica.eviction.next_deletion


def test_large_writes_wait_for_the_deletion_of_small_keys(make_cluster, monkeypatch) -> None:
    monkeypatch.setattr("raftkv.redis.eviction.KEYS_MAX", 2)
    monkeypatch.setattr(eviction, "OWED_BYTES_MAX", 1000)
    monkeypatch.setattr(eviction, "SIZED_AGAIN_BYTES_MIN", 0)
    cluster = cache(make_cluster, voters=3)
    fill(cluster, 200)
    client = cluster.connect()
    for number in range(15):
        assert client.call(b"SET", b"large:%d" % number, b"x" * 5000) == OK
        assert data_bytes(cluster.replicas[1]) < DATA_BYTES_MAX + 10_000


def test_fragmentation_evicts_nothing_while_a_snapshot_would_keep_the_values(make_cluster, monkeypatch) -> None:
    cluster = cache(make_cluster)
    fill(cluster, 200)
    own, withheld_bytes = cluster.replicas[1].eviction, DATA_BYTES_MAX // 2
    for held_bytes in (DATA_BYTES_MAX // 10, 0):
        monkeypatch.setattr(eviction.Eviction, "held_bytes", held_bytes)
        eviction.Eviction.on_measured(own, withheld_bytes // 2, DATA_BYTES_MAX - withheld_bytes, withheld_bytes)
        assert (own.next_deletion is None) is bool(held_bytes)
