"""A member whose own shard has no leader."""

import pytest

from raftkv.commands.replies import OK
from tests.support.replies import says

pytestmark = pytest.mark.slow


def test_commands_wait_for_a_failover_but_not_for_a_shard_that_is_down(make_cluster) -> None:
    cluster = make_cluster(voters=1)
    cluster.add_group(2, [4, 5, 6])
    assert cluster.connect().ask("RAFT.GROUP MOVE 1 2") == OK
    client = cluster.connect(at=6, db=1)
    cluster.kill(4)
    assert client.ask("INCR n") == 1
    cluster.kill(5)
    cluster.advance(6000, step_ms=50)
    for name in (b"GET", b"INCR"):
        client.send([name, b"n"])
        assert says(client.wait(ms=30), "CLUSTERDOWN", "not carried out")
    assert cluster.connect(at=6).ask("INCR n") == 1
    cluster.revive(4, 5)
    assert client.ask("INCR n") == 2
