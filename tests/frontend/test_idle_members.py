"""An idle member ticks rarely, so nothing that a client waits for may depend on the next tick."""

import pytest

from raftkv.commands.replies import OK
from raftkv.redis.engine.versions import NEWEST
from raftkv.runtime.driver import IDLE_TICK_INTERVAL_MS


def test_the_test_cluster_idles_with_the_newest_version(make_cluster, monkeypatch) -> None:
    cluster, ticks = make_cluster(voters=3), []
    assert {replica.system_machine.version for replica in cluster.replicas.values()} == {NEWEST}
    monkeypatch.setattr(cluster.frontend.pause, "on_tick", ticks.append)
    cluster.advance(10 * IDLE_TICK_INTERVAL_MS)
    assert 5 <= len(ticks) <= 10


@pytest.mark.parametrize("at", [1, 2])
def test_ordinary_commands_wait_for_no_tick(make_cluster, at) -> None:
    cluster = make_cluster(voters=3, at=at)
    client = cluster.connect()
    cluster.advance(1000)
    before_ms = cluster.now_ms
    assert [client.ask(line) for line in ("SET a 1", "GET a", "EVAL return(7) 0", "WATCH a")] == [OK, b"1", 7, OK]
    assert client.pipeline("MULTI", "INCR a", "EXEC")[-1] == [2]
    assert cluster.now_ms == before_ms
