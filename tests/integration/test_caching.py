"""Client-side caching as redis-py does it, on three members, across a failover."""

from itertools import cycle
from pathlib import Path

import pytest
import redis
from redis.backoff import ConstantBackoff
from redis.cache import CacheConfig
from redis.retry import Retry

from tests.integration.cluster import Cluster, wait_until

pytestmark = pytest.mark.processes


def test_caches_at_every_member_follow_all_changes(tmp_path: Path) -> None:
    with Cluster(tmp_path) as cluster:
        leader = cluster.wait_leader()
        members = list(cluster)
        retry = Retry(ConstantBackoff(0.1), 50)
        readers = [redis.Redis(port=each.port, protocol=3, cache_config=CacheConfig(), retry=retry) for each in members]
        writers = cycle([redis.Redis(port=each.port, retry=retry) for each in members if each is not leader])

        def write_and_compare(value: bytes) -> None:
            next(writers).set("a", value)
            for reader in readers:
                wait_until("the new value", lambda reader=reader: reader.get("a") == value)

        for number in range(10):
            write_and_compare(b"%d" % number)
        sent = readers[0].info("stats")["total_commands_processed"]
        assert [readers[0].get("a") for _ in range(100)] == [b"9"] * 100
        assert readers[0].info("stats")["total_commands_processed"] - sent < 10, "the cache answers"

        del readers[members.index(leader)]
        leader.kill()
        for number in range(10, 20):
            write_and_compare(b"%d" % number)
