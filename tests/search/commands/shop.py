"""redis-py on a cluster in memory, and five products in a hash index and in a JSON index."""

import contextlib
import json
import select
import shlex
import struct

import redis

import raftkv.extensions.search.engine.view  # noqa: F401 (virtual time would outrun the import in a thread)
from raftkv.commands.replies import OK
from tests.support.cluster import Cluster
from tests.support.moving import SPREAD

NAMES = ("title", "kind", "price", "place", "colors")
PRODUCTS = {
    "a": ("green tea", "drink", 4, "13.4,52.5", "green"),
    "b": ("black tea with tea leaves", "drink", 10, "2.35,48.85", "black, green"),
    "c": ("running shoes", "wear", 80.5, "13.5,52.5", "red,black"),
    "d": ("tea towel", "home", 9, "-74,40.7", "red"),
    "e": ("gift card", "home"),
}
SCHEMA = {
    "title": "TEXT WEIGHT 2 SORTABLE",
    "kind": "TAG",
    "price": "NUMERIC",
    "place": "GEO",
    "v": "VECTOR HNSW 8 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 M 8",
}


class _Connection(redis.Connection):
    def __init__(self, cluster, at, **options):
        super().__init__(**options)
        self._cluster, self._at = cluster, at

    def _connect(self):
        return self._cluster.connect(at=self._at)._socket.dup()

    def send_packed_command(self, command, check_health=True):
        super().send_packed_command(command, check_health)
        self._cluster.run()
        for _ in range(1000):
            if select.select([self._sock], [], [], 0)[0]:
                return
            self._cluster.advance(10)


def connect(cluster, protocol=2, at=1, **options):
    options |= {"protocol": protocol, "decode_responses": True, "encoding_errors": "replace", "legacy_responses": False}
    quiet = redis.maint_notifications.MaintNotificationsConfig(enabled=False)
    pool = redis.ConnectionPool(_Connection, cluster=cluster, at=at, maint_notifications_config=quiet, **options)
    return redis.Redis.from_pool(pool)


def send(client, line):
    """Return the reply without redis-py's conversions."""
    connection = client.connection_pool.get_connection()
    try:
        connection.send_command(*shlex.split(line))
        return connection.read_response()
    finally:
        client.connection_pool.release(connection)


def vector(x):
    return struct.pack("<2f", x, 0)


@contextlib.contextmanager
def open_shop(shards):
    with contextlib.closing(Cluster()) as cluster:
        if shards == 2:
            cluster.add_group(2, [2])
            assert cluster.connect().ask(SPREAD) == OK
        with connect(cluster) as client:
            for command in shop_commands():
                client.execute_command(*command)
            client.ft("j").search("*")  # waits until the index is built
        assert all(len(each.machine.keyspace.databases[0].values) >= 4 for each in cluster.replicas.values())
        yield cluster


def shop_commands():
    """One index is created before its documents, and one after them."""
    fields = " ".join(f"{name} {kind}" for name, kind in SCHEMA.items())
    yield f"FT.CREATE h PREFIX 1 h: SCHEMA {fields}".split()
    for x, (key, values) in enumerate(PRODUCTS.items()):
        product = dict(zip(NAMES, values, strict=False))
        yield ["HSET", f"h:{key}", *(word for pair in product.items() for word in pair), "v", vector(x)]
        yield ["JSON.SET", f"j:{key}", "$", json.dumps({**product, "v": [x, 0]})]
    paths = " ".join(f"$.{name} AS {name} {kind}" for name, kind in SCHEMA.items())
    yield f"FT.CREATE j ON JSON PREFIX 1 j: SCHEMA {paths}".split()
