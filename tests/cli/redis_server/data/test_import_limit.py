"""The memory limit of the first import, compared with the member that finally serves."""

from contextlib import closing
from itertools import count
from random import Random

import pytest

from raftkv.health.report import read_info
from raftkv.machine.eviction import KEPT_FREE
from raftkv.redis.engine.key_use import LastUses, UseCounts, table_bytes
from raftkv.settings import MIB
from tests.cli.redis_server.data.volume import Volume
from tests.support.tiers import deep

SHAPES = {
    "strings with TTLs": "for n = 1, 100000 do redis.call('SET', n, string.rep('x', 300), 'EX', 99999) end",
    "small keys": "for n = 1, 600000 do redis.call('SET', n, n) end",
    "a large hash": "for n = 1, 200000 do redis.call('HSET', 'hash', n, string.rep('x', 100)) end",
}


def start(volume, policy, limit_bytes, env):
    return volume.server("--maxmemory-policy", policy, "--redis-memory-bytes-max", limit_bytes, env=env)


def memory_of(server):
    """Return the used memory after a write, and the part of it that the program takes."""
    assert server("SET", "one", "more") == b"OK"
    info = read_info(server("INFO", "memory").decode())
    return int(info["used_memory"]), int(info["used_memory_startup"])


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.redis
@pytest.mark.parametrize(
    ("shape", "policy", "env"),
    [
        ("strings with TTLs", "volatile-lru", {}),
        deep("strings with TTLs", "allkeys-lru", {}),
        deep("strings with TTLs", "noeviction", {"RAFTKV_PURE": "1"}),
        deep("small keys", "allkeys-lru", {}),
        ("a large hash", "noeviction", {}),
    ],
)
def test_the_limit_from_both_sides(volume, tmp_path, shape, policy, env):
    redis = volume.redis().ready()
    redis("EVAL", SHAPES[shape], 0)
    redis("SAVE")
    keys, dump = redis("DBSIZE"), (volume / "dump.rdb").read_bytes()
    redis.kill()
    unlimited = start(volume, policy, 1 << 40, env).ready()
    needed_bytes, program_bytes = memory_of(unlimited)
    unlimited.kill()
    if policy != "noeviction":
        needed_bytes += (needed_bytes - program_bytes) // KEPT_FREE

    with closing(Volume(tmp_path / "too small")) as other:
        (other / "dump.rdb").write_bytes(dump)
        server = start(other, policy, needed_bytes - MIB, env)
        assert "but its limit is" in server.refusal()
        assert other.names() == ["dump.rdb"]

    with closing(Volume(tmp_path / "enough")) as other:
        (other / "dump.rdb").write_bytes(dump)
        server = start(other, policy, needed_bytes + 20 * MIB, env).ready()
        assert memory_of(server)[0] < needed_bytes + 20 * MIB
        assert server("DBSIZE") == keys + 1
        assert not server.events("import_exceeds_maxmemory")


LIST = "for n = 1, 5000 do redis.call('RPUSH', KEYS[1], 'e' .. n) end"
CACHE = "--maxmemory", "24mb", "--maxmemory-policy", "allkeys-lru"


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.redis
def test_a_cache_that_fitted_in_redis_loses_no_key(volume):
    redis = volume.redis(*CACHE).ready()
    for number in range(400):
        redis("EVAL", LIST, 1, number)
    assert redis("DBSIZE") == 400
    redis.stop()
    refused = volume.server(*CACHE)
    assert "To keep all keys, start with --maxmemory" in refused.refusal()
    refused.follow_remedy()
    assert volume.server(*CACHE).ready()("DBSIZE") == 0


@pytest.mark.long
@pytest.mark.processes
@pytest.mark.redis
@pytest.mark.parametrize(
    "flags",
    [(), pytest.param(("--appendonly", "yes", "--appendfsync", "no", "--save", ""), marks=pytest.mark.deep)],
    ids=["dump", "append-only"],
)
def test_a_cache_that_was_full_in_redis_starts(volume, flags):
    redis = volume.redis(*CACHE, *flags).ready()
    for number in count():
        redis("RPUSH", number, *(f"e{each}" for each in range(5000)))
        if redis("DBSIZE") < number - 5:
            break
    redis.stop()
    server = volume.server(*CACHE, *flags).ready()
    assert server.events("import_exceeds_maxmemory")
    assert server("DBSIZE") > 0


@pytest.mark.parametrize("keys", [0, 1 << 15, (1 << 15) + 1, 300_000])
def test_the_estimate_of_an_eviction_policys_table_is_its_size(keys):
    for policy, use in (("volatile-lru", LastUses(0)), ("allkeys-lfu", UseCounts(0, Random(), 10, 1))):
        use.on_tick(keys)
        assert table_bytes(policy, keys) == memoryview(use._table).nbytes
    assert table_bytes("allkeys-random", keys) == 0
