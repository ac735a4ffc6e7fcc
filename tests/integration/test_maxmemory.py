"""The resident memory of a real member follows maxmemory while the size of values changes."""

import os

import pytest

from raftkv.health.report import read_info
from tests.integration.cluster import Client, Cluster, ReplyError, wait_until
from tests.support.containers import peak_bytes

pytestmark = [pytest.mark.long, pytest.mark.processes, pytest.mark.timed]

MB = 1024 * 1024
LIMIT_BYTES = 160 * MB
SMALL, LARGE = 100, 100_000
KEYS = {SMALL: 600_000, LARGE: 3000}
"""Size of a value -> more keys than fit. The large values also make a snapshot due."""

FRAGMENTED_BYTES_MIN = 2 * MB
"""A few small objects keep Python's arenas resident. Nine tenths of the room for data are then withheld
(`WITHHELD_SHARE_MAX`), and without eviction the log takes a part of the rest."""

SNAPSHOT_BYTES = 12 * MB
"""What a snapshot adds to a full cache: 4 MB of unwritten slices, and the values evicted before writes slow down."""


@pytest.fixture
def member(tmp_path):
    with Cluster(tmp_path, 1, "--redis-memory-bytes-max", str(LIMIT_BYTES)) as cluster:
        yield cluster.wait_leader()


def assert_peak_is_near_the_limit(member, extra_bytes: int = 0) -> None:
    """This is stricter than the sizing rule, because a leader slows writes down for its own snapshots. With eviction,
    fragmented memory settles at about 190 MB: RESIDENT_RATIO times the limit, 16 MB of cached log, and the 8 MB of
    excess at which most memory is withheld."""
    print(f"peak RSS: {peak_bytes(member) // MB} MB")
    assert 0.9 * LIMIT_BYTES < peak_bytes(member) <= 1.25 * LIMIT_BYTES + extra_bytes


def used_bytes(client: Client) -> int:
    """Used memory without the log cache, which swings between 8 and 16 MB whatever happens to the data."""
    info = read_info(client("INFO", "memory").decode())
    return int(info["used_memory"]) - int(info["mem_replication_backlog"])


def log_bytes(client: Client) -> int:
    return int(read_info(client("INFO", "memory").decode())["mem_replication_backlog"])


def write(client: Client, prefix: int, size: int, count: int) -> list[bytes]:
    """Write `count` values, or fewer if the member answers -OOM. Return their keys."""
    value, step = os.urandom(size), min(2000, MB // size)
    keys = [b"%d:%d" % (prefix, number) for number in range(count)]
    for first in range(0, count, step):
        try:
            client("MSET", *(word for key in keys[first : first + step] for word in (key, value)))
        except ReplyError as error:
            if not str(error).startswith("OOM"):
                raise
            return keys[:first]
    return keys


def delete(client: Client, keys: list[bytes]) -> None:
    for first in range(0, len(keys), 2000):
        client("DEL", *keys[first : first + 2000])


@pytest.mark.parametrize("fragments", [False, True])
def test_alternating_sizes_without_eviction(member, fragments) -> None:
    """`fragments`: one key in 200 stays, so the memory of the small values cannot be returned to the system."""
    with member.client() as client:
        empty_bytes = used_bytes(client)
        room_bytes = LIMIT_BYTES - empty_bytes
        for phase, size in enumerate([SMALL, LARGE] * 2):
            keys = write(client, phase, size, KEYS[size])
            assert_peak_is_near_the_limit(member)
            if fragments:
                assert len(keys) * size > (FRAGMENTED_BYTES_MIN if size == LARGE else 10 * MB)
                del keys[::200]
                delete(client, keys)
            else:
                # A small value takes twice its size. Large ones lose room to the arenas that small ones have left.
                assert len(keys) * size > 0.45 * (room_bytes - log_bytes(client))
                client("FLUSHALL")
            wait_until("the memory is free", lambda: used_bytes(client) - empty_bytes < room_bytes // 8)
            wait_until("writes are accepted", lambda: write(client, -1, SMALL, 1))


@pytest.mark.deep
@pytest.mark.parametrize("policy", ["allkeys-lru", "allkeys-random"])
def test_alternating_sizes_with_eviction(member, policy) -> None:
    with member.client() as client:
        client("CONFIG", "SET", "maxmemory-policy", policy)
        for phase, size in enumerate([SMALL, LARGE] * 2):
            written = len(write(client, phase, size, KEYS[size]))
            assert_peak_is_near_the_limit(member, SNAPSHOT_BYTES)
            assert written == KEYS[size]
            assert client("DBSIZE") * size > (FRAGMENTED_BYTES_MIN if size == LARGE else 20 * MB)


def test_used_memory_falls_by_the_size_of_deleted_values(tmp_path) -> None:
    """A running snapshot keeps deleted values until it has written them, so none may become due."""
    flags = "--redis-memory-bytes-max", "0", "--snapshot-log-bytes-max", str(1024 * MB)
    with Cluster(tmp_path, 1, *flags) as cluster, cluster.wait_leader().client() as client:
        write(client, 0, 10, 200_000)
        keys = write(client, 1, 3000, 30_000)
        before = used_bytes(client)
        delete(client, keys[::2])
        assert before - used_bytes(client) == pytest.approx(15_000 * 3000, rel=0.25)
