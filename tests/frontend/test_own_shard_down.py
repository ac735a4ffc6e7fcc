"""A member whose own shard has no leader."""

import pytest

from raftkv.commands.replies import OK
from tests.frontend.test_groups import ask, connect, revive, says, wait
from tests.support.cluster import kill

pytestmark = pytest.mark.slow


def test_commands_wait_for_a_failover_but_not_for_a_shard_that_is_down(make_cluster) -> None:
    cluster = make_cluster(voters=1, newest=True)
    cluster.add_group(2, [4, 5, 6])
    assert ask(cluster.connect(), "RAFT.GROUP MOVE 1 2") == OK
    client = connect(cluster, 6)
    kill(cluster, 4)
    assert ask(client, "INCR n") == 1
    kill(cluster, 5)
    cluster.advance(6000, step_ms=50)
    for name in (b"GET", b"INCR"):
        client.send([name, b"n"])
        assert says(wait(client, ms=30), "CLUSTERDOWN", "not carried out")
    assert ask(connect(cluster, 6, db=0), "INCR n") == 1
    revive(cluster, 4, 5)
    assert ask(client, "INCR n") == 2
