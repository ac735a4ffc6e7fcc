"""SLOWLOG in a cluster, where members also execute the commands of other members' clients."""

import re

import pytest

from tests.integration.cluster import Cluster

pytestmark = pytest.mark.processes


def test_every_entry_has_host_and_port(tmp_path) -> None:
    with Cluster(tmp_path, 3, "--log-slow-us-min=0") as cluster:
        cluster.wait_leader()
        for member in cluster:
            with member.client() as client:
                for line in ("SET k v", "EVAL return 0", "WATCH k", "MULTI", "SET k w", "EXEC"):
                    client(*line.split())
        addresses = set()
        for member in cluster:
            with member.client() as client:
                entries = client("SLOWLOG", "GET", -1) + client("COMMANDLOG", "GET", -1, "SLOW")
                addresses.update(entry[4] for entry in entries)
    assert [each for each in addresses if not re.fullmatch(rb"[\d.]+:\d+", each)] == []
    assert b"0.0.0.0:0" in addresses
