"""A member that thaws does not revert values with the writes of clients that have retried elsewhere."""

import socket

import pytest

from tests.integration.cluster import Cluster, ReplyError
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.processes]


@pytest.mark.parametrize("at_leader", [True, False], ids=["leader", "follower"])
def test_old_writes_revert_nothing(tmp_path, at_leader):
    with Cluster(tmp_path, 3) as cluster:
        leader = cluster.wait_leader()
        frozen = next(member for member in cluster if (member is leader) == at_leader)
        other = next(member for member in cluster if member is not frozen)
        with frozen.client() as old, other.client() as retrying:
            old("SET", "order", "new")
            frozen.pause()
            with frozen.client(timeout_s=2) as new:
                old.send("SET", "order", "pending")
                with pytest.raises(TimeoutError):
                    new("SET", "order", "pending")
            old.sock.shutdown(socket.SHUT_WR)
            cluster.wait_leader([member for member in cluster if member is not frozen])
            retrying("SET", "order", "paid")
            frozen.resume()
            with pytest.raises(ReplyError, match="not executed"):
                old.receive()
            with frozen.client() as client:
                wait_until("both writes are shed", lambda: b"commands_shed:2" in client("INFO", "stats"))
            assert retrying("GET", "order") == b"paid"
