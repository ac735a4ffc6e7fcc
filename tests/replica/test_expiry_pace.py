"""Expired keys are removed as fast as clients create them."""

from raftkv.redis.engine.database import SWEEP_KEYS_MAX
from raftkv.replica.expiry_entries import ExpiryEntries


def test_large_entries_do_not_outrun_the_removal(cluster, client, monkeypatch) -> None:
    monkeypatch.setattr(ExpiryEntries, "advance_time_if_due", lambda _: None)  # as if writes were always waiting
    database, keys = cluster.replicas[1].machine.keyspace.databases[0], 3 * SWEEP_KEYS_MAX
    for batch in range(4):
        writes = (f"SET {batch}:{number} v PX 1" for number in range(keys))
        assert len(client.pipeline("MULTI", *writes, "EXEC")[-1]) == keys
        cluster.advance(10)
    assert len(database.values) < 2 * keys
