"""A follower that is stopped for 0.6 of every 0.7 seconds delays no subscriber of the other members."""

import time
from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from raftkv.commands.replies import Push
from tests.integration.groups import GroupedCluster
from tests.support.redis_server import RespConnection

pytestmark = [pytest.mark.processes, pytest.mark.long, pytest.mark.timed]

SECONDS = 4


def stall(member, is_over):
    while not is_over.wait(0.1):
        member.pause()
        is_over.wait(0.6)
        member.resume()


@pytest.mark.parametrize("sizes", [(3,), (3, 1)], ids=["one shard", "two shards"])
def test_a_subscription_and_a_read_take_under_100_ms_and_no_message_is_missed(tmp_path, sizes):
    with GroupedCluster(tmp_path, sizes) as cluster, ThreadPoolExecutor(1) as pool:
        leader = cluster.groups[1].wait_leader()
        slow, *_, healthy = (member for member in cluster if member is not leader)
        is_over, durations_s = Event(), []
        with RespConnection(healthy.port, protocol=3) as client, leader.client() as near, slow.client() as far:
            stalling = pool.submit(stall, slow, is_over)
            try:
                end_s = time.monotonic() + SECONDS
                while (began_s := time.monotonic()) < end_s:
                    channel = b"%d" % len(durations_s)
                    client.send([b"SUBSCRIBE", channel], [b"GET", b"k"])
                    assert [client.receive().items[:2], client.receive()] == [[b"subscribe", channel], None]
                    durations_s.append(time.monotonic() - began_s)
                    publisher = far if len(durations_s) % 20 == 0 else near
                    publisher("PUBLISH", channel, "m")
                    assert client.receive() == Push([b"message", channel, b"m"])
            finally:
                is_over.set()
                stalling.result()
    print(f"{len(durations_s)} subscriptions, the slowest in {max(durations_s) * 1000:.0f} ms")
    assert max(durations_s) < 0.1
