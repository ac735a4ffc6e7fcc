"""After CLIENT PAUSE WRITE, the data of real members stands still under load, as that of Redis does."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from tests.integration.cluster import Client, wait_until
from tests.integration.groups import GroupedCluster
from tests.support.redis_server import start_redis_server

pytestmark = [pytest.mark.processes, pytest.mark.long]

KEYS = ("a", "b")
"""They are in different shards."""


def changes_during_pauses(ports):
    """Return how many of 20 pauses have seen the data change after their OK."""
    is_over, changes = Event(), 0

    def count_up(port, key):
        with Client(port, timeout_s=60) as client:
            while not is_over.is_set():
                client("INCR", key)

    with Client(ports[0]) as operator, ThreadPoolExecutor(6) as pool:
        writers = [pool.submit(count_up, ports[number % len(ports)], KEYS[number % 2]) for number in range(6)]
        try:
            values = [None, None]
            for _ in range(20):
                wait_until("the writers write", lambda old=values: operator("MGET", *KEYS) != old)
                operator.send_all([("CLIENT", "PAUSE", 60_000, "WRITE"), ("MGET", *KEYS)])
                _, values = operator.receive(), operator.receive()
                wait_until("all are paused", lambda: operator("CLIENT", "LIST").count(b" flags=b ") == len(writers))
                changes += operator("MGET", *KEYS) != values
                operator("CLIENT", "UNPAUSE")
        finally:
            is_over.set()
            operator("CLIENT", "UNPAUSE")
        for writer in writers:
            writer.result()
    return changes


@pytest.mark.parametrize("sizes", [(3,), (2, 1)], ids=["one shard", "two shards"])
def test_no_write_follows_the_reply(tmp_path, sizes):
    with GroupedCluster(tmp_path, sizes) as cluster:
        if len(sizes) > 1:
            cluster.move_slots(2, 8192, 16383)
        assert changes_during_pauses([member.port for member in cluster]) == 0


def test_nor_does_it_in_redis():
    with start_redis_server() as port:
        assert changes_during_pauses([port]) == 0
