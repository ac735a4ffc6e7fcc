"""The stream of changes on real members."""

from __future__ import annotations

import pytest

from tests.integration.change_stream import account_for
from tests.integration.cluster import Cluster, Member
from tests.integration.jobs import KillOnce

pytestmark = [pytest.mark.processes]


def test_the_stream_has_each_change_once_when_the_leader_dies(cluster: Cluster, leader: Member) -> None:
    kill_once = KillOnce(cluster, leader)
    try:
        account_for(cluster, 2000, kill_once)
    finally:  # other tests share these members
        with cluster.wait_leader().client() as client:
            client("CONFIG", "SET", "notify-stream", "")
    assert kill_once.killed
