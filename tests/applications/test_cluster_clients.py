"""Cluster clients send some commands to every node, and merge the replies. They get the same as from Redis Cluster."""

import asyncio

import pytest
from glide import ClusterScanCursor, GlideClusterClient, GlideClusterClientConfiguration, NodeAddress, Script
from redis.cluster import RedisCluster

from tests.applications.failover import PATIENCE_S
from tests.applications.test_node import SCRIPTS, execute
from tests.integration.cluster import Client
from tests.integration.groups import GroupedCluster
from tests.support.cluster_nodes import LIBRARY
from tests.support.node import install
from tests.support.redis_cluster import HALVES, start_redis_cluster

pytestmark = [pytest.mark.processes, pytest.mark.own_cluster]

SCRIPT = "return redis.call('INCR', KEYS[1])"
KEYS = sorted(f"{prefix}:{number}" for prefix in ("cache", "queue") for number in range(20))
EXPECTED = {"counts": [2] * len(KEYS), "scanned": KEYS, "size": len(KEYS), "subscribers": 1, "left": 0}


@pytest.fixture(scope="module", params=["redis", "spread", "prefix"])
def port(request, tmp_path_factory):
    if request.param == "redis":
        with start_redis_cluster() as ports:
            yield ports[0]
        return
    with GroupedCluster(tmp_path_factory.mktemp("cluster"), (2, 2), "--client-routing", "redirect") as cluster:
        cluster.move_slots(2, *HALVES[1], "cache:" if request.param == "prefix" else "")
        yield cluster.members[1].port


def test_redis_py(port):
    with RedisCluster("127.0.0.1", port, decode_responses=True) as client, Client(port) as subscriber:
        sha = client.script_load(SCRIPT)
        assert client.script_exists(sha) == [True]
        client.function_load(LIBRARY)
        for key in KEYS:
            client.evalsha(sha, 1, key)
        counts = [client.fcall("bump", 1, key) for key in KEYS]
        client.function_delete("shop")
        scanned, size = sorted(client.scan_iter()), client.dbsize(target_nodes=client.PRIMARIES)
        subscriber("SUBSCRIBE", "redis-py")
        [(_, subscribers)] = client.pubsub_numsub("redis-py", target_nodes=client.ALL_NODES)
        client.flushall()
        left = client.dbsize(target_nodes=client.PRIMARIES)
    assert {"counts": counts, "scanned": scanned, "size": size, "subscribers": subscribers, "left": left} == EXPECTED


def test_ioredis(port, tmp_path):
    scripts = install(SCRIPTS, tmp_path / "node")
    assert execute(scripts, "cluster_client.mjs", port, SCRIPT, LIBRARY, *KEYS) == EXPECTED | {"errors": {}}


async def work_with_glide(port):
    addresses = [NodeAddress("127.0.0.1", port)]
    client = await GlideClusterClient.create(
        GlideClusterClientConfiguration(addresses, request_timeout=PATIENCE_S * 1000)
    )
    try:
        await client.script_flush()
        await client.function_load(LIBRARY)
        script = Script(SCRIPT)
        for key in KEYS:
            await client.invoke_script(script, [key])
        counts = [await client.fcall("bump", [key]) for key in KEYS]
        await client.function_delete("shop")
        cursor, scanned = ClusterScanCursor(), []
        while not cursor.is_finished():
            cursor, page = await client.scan(cursor)
            scanned += map(bytes.decode, page)
        size = await client.dbsize()
        [subscribers] = (await client.pubsub_numsub(["glide"])).values()
        await client.flushall()
        left = await client.dbsize()
        return {"counts": counts, "scanned": sorted(scanned), "size": size, "subscribers": subscribers, "left": left}
    finally:
        await client.close()


def test_glide(port):
    with Client(port) as subscriber:
        subscriber("SUBSCRIBE", "glide")
        assert asyncio.run(work_with_glide(port)) == EXPECTED
