"""An in-memory cluster that clients see as the Redis Cluster of `redis_cluster.py`."""

import shlex

from raftkv.commands.replies import OK
from tests.support.cluster import Client, Cluster

LIBRARY = """#!lua name=shop
redis.register_function('bump', function(keys) return redis.call('INCR', keys[1]) end)
redis.register_function{function_name='names', flags={'no-writes'},
    callback=function() return redis.call('KEYS', '*') end}"""


def two_shards(make_cluster, prefix: str = "") -> Cluster:
    """Member 1 leads member 2, and has the keys b and c. Member 3 leads member 4, and has a and d."""
    cluster = make_cluster(voters=2, client_routing="redirect")
    cluster.add_group(2, [3, 4])
    for member in cluster.replicas:
        cluster.open(member)
    cluster.frontend.links.client_addresses |= {member: f"127.0.0.1:{7000 + member}" for member in (3, 4)}
    part = f"PREFIX {prefix}" if prefix else ""
    assert call(cluster.connect(), f"RAFT.GROUP MOVE 0 2 {part} SLOTS 8192 16383") == OK
    cluster.advance(1000)
    return cluster


def words_of(line: str) -> list[bytes]:
    return [word.encode() for word in shlex.split(line)]


def call(client: Client, line: str, *more: bytes):
    client.send([*words_of(line), *more])
    return client.wait()


def call_all(client: Client, *lines: str):
    client.send(*map(words_of, lines))
    return [client.wait() for _ in lines]
