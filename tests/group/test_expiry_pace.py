"""Expired keys are removed as fast as clients create them."""

from __future__ import annotations

from raftkv.redis.engine.database import SWEEP_KEYS_MAX


def test_long_pipelines_do_not_outrun_the_removal(cluster, client) -> None:
    database, keys = cluster.replicas[1].machine.keyspace.databases[0], 3 * SWEEP_KEYS_MAX
    for batch in range(8):
        client.pipeline(*(f"SET {batch}:{number} v PX 1" for number in range(keys)))
        cluster.now_ms += 1  # without a tick, because a busy leader has no time of its own for removals
    assert len(database.values) < 2 * keys
