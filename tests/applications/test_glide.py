"""Valkey GLIDE checks the role of its server. A load balancer, such as the chart's Service, picks any member."""

import asyncio
from itertools import cycle, islice

import pytest
from glide import ClosingError, GlideClient, GlideClientConfiguration, NodeAddress
from redis.sentinel import Sentinel

from tests.integration.cluster import Cluster, Member

pytestmark = pytest.mark.processes


async def connect_and_count(member: Member) -> int:
    address = NodeAddress("127.0.0.1", member.port)
    client = await GlideClient.create(GlideClientConfiguration([address], request_timeout=15_000))
    try:
        return await client.incr("connections")
    finally:
        await client.close()


def test_glide_and_sentinel_clients_share_members_that_report_master(tmp_path, report) -> None:
    with Cluster(tmp_path, 3, "--client-reported-role=master") as cluster:
        cluster.wait_leader()
        counts = [asyncio.run(connect_and_count(member)) for member in islice(cycle(cluster), 30)]
        assert counts == list(range(1, 31))
        report(f"{counts[-1]} of 30 connections")
        sentinel = Sentinel([("127.0.0.1", member.port) for member in cluster])
        assert sentinel.master_for("mymaster").incr("connections") == 31
        assert sentinel.slave_for("mymaster").get("connections") == b"31"


def test_glide_refuses_a_member_that_reports_replica(tmp_path) -> None:
    with Cluster(tmp_path, 3) as cluster:
        leader = cluster.wait_leader()
        follower = next(member for member in cluster if member is not leader)
        with pytest.raises(ClosingError, match="No primary node found"):
            asyncio.run(connect_and_count(follower))
