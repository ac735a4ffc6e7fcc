"""The client library leaves a real leader that is frozen or partitioned, and executes each write at most once.

The client's timeouts are an hour, so they do not help. `-s` prints how long the calls have paused.
"""

import asyncio
import socket
import time
from contextlib import contextmanager, suppress
from functools import partial

import pytest
import trio

import raftkv
from raftkv.errors import OutcomeUnknown
from tests.integration.cluster import Cluster
from tests.integration.groups import GroupedCluster
from tests.support.proxy import Proxy
from tests.support.waiting import TIMEOUT_S, let_run_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

PATIENT = {"silence_ms_max": 3_600_000, "retry_for_ms": 3_600_000}
WALK_AND_PUSH = """
for _, id in ipairs(redis.call('LRANGE', 'backlog', 0, -1)) do
    for _ = 1, 120 do local name = 'job:' .. id end
end
redis.call('RPUSH', 'jobs', 'job')
"""


def freeze(shard, leader):
    leader.pause()


def partition(shard, leader):
    shard.partitions.split([leader.id], [member.id for member in shard if member is not leader])


def addresses_of(members):
    return [f"127.0.0.1:{member.port}" for member in members]


@contextmanager
def printing_pause():
    began_s = time.monotonic()
    yield
    print(f"resumed after {time.monotonic() - began_s:.2f} s")


async def count_and_pop_through(client, fail, *, until_switched=lambda: None):
    """Call `fail` while writes and a blocking call are in flight. All must succeed, and each write must run once."""
    counts, has_failed = dict.fromkeys("abcd", 0), False

    async def count(key):
        is_last = False
        while not is_last:
            is_last = has_failed
            counts[key] += 1
            assert await client.call("INCR", key) == counts[key]

    async def pop():
        assert await client.call("BLPOP", "jobs", 0) == [b"jobs", b"first"]

    with trio.fail_after(2 * TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(pop)
            for key in counts:
                nursery.start_soon(count, key)
            await let_run_until("all count", lambda: min(counts.values()) > 20)
            fail()
            has_failed = True
            await trio.to_thread.run_sync(until_switched)
            with printing_pause():
                await client.call("RPUSH", "jobs", "first", "second")
                await let_run_until("all calls have ended", lambda: not nursery.child_tasks)
        assert await client.call("LRANGE", "jobs", 0, -1) == [b"second"]


@pytest.mark.parametrize("fail", [freeze, pytest.param(partition, marks=pytest.mark.deep)])
async def test_with_tls_and_a_password(tmp_path, ca, fail):
    flags = [arg for name, value in ca.flags("optional").items() for arg in (f"--{name.replace('_', '-')}", value)]
    with Cluster(tmp_path, 3, *flags, partitions=True) as cluster:
        with raftkv.connect_sync(addresses_of([cluster.wait_leader()]), **PATIENT) as admin:
            admin.call("ACL", "SETUSER", "ann", "on", ">secret", "~*", "+@all", "-@admin")
        cluster.wait_linked()
        cluster.wait_equal()
        login = {"tls": ca.client_context(), "user": "ann", "password": "secret"}
        async with raftkv.connect(addresses_of(cluster), exactly_once=True, **login, **PATIENT) as client:
            await client.call("GET", "a")
            await count_and_pop_through(client, partial(fail, cluster, cluster.wait_leader()))


@pytest.mark.deep
@pytest.mark.parametrize(("fail", "number"), [(freeze, 1), (freeze, 2), (partition, 1)])
async def test_with_two_shards(tmp_path, fail, number):
    with GroupedCluster(tmp_path, partitions=True) as cluster:
        cluster.move_slots(2, 8192, 16383)
        shard = cluster.groups[number]
        async with raftkv.connect(addresses_of(cluster.groups[1]), exactly_once=True, **PATIENT) as client:
            await count_and_pop_through(client, partial(fail, shard, shard.wait_leader()))


@pytest.mark.deep
@pytest.mark.parametrize("fail", [freeze, partition])
async def test_behind_the_proxy(tmp_path, fail):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        cluster = Cluster(tmp_path, 3, "--client-advertise", f"127.0.0.1:{silent.getsockname()[1]}", partitions=True)
        proxy = Proxy(tmp_path, cluster)
        with cluster, proxy:
            proxy.wait_all_up()
            leader = proxy.member_of("127.0.0.1")
            if cluster.wait_leader() is not leader:
                with cluster.wait_leader().client() as admin:
                    admin("RAFT.TRANSFER_LEADER", leader.id)
            async with raftkv.connect(addresses_of([proxy]), exactly_once=True, **PATIENT) as client:
                until_switched = partial(proxy.wait_for, leader, "DOWN")
                await count_and_pop_through(client, partial(fail, cluster, leader), until_switched=until_switched)


@pytest.mark.deep
@pytest.mark.parametrize("fail", [freeze, partition])
def test_without_exactly_once_under_asyncio_and_in_threads(tmp_path, fail):
    async def main(cluster, sync_client):
        async with raftkv.connect(addresses_of(cluster), **PATIENT) as client, asyncio.timeout(TIMEOUT_S):
            assert (await client.call("INCR", "a"), sync_client.call("INCR", "a")) == (1, 2)
            fail(cluster, leader := cluster.wait_leader())
            sent = asyncio.create_task(client.call("INCR", "b"))
            with printing_pause():
                reads = client.call("GET", "a"), asyncio.to_thread(sync_client.call, "GET", "a")
                assert await asyncio.gather(*reads) == [b"2", b"2"]
                assert (await client.call("INCR", "a"), sync_client.call("INCR", "a")) == (3, 4)
            leader.resume()
            cluster.partitions.heal()
            with suppress(OutcomeUnknown):
                assert await sent == 1
            assert await client.call("GET", "b") in (None, b"1")

    with Cluster(tmp_path, partitions=True) as cluster, raftkv.connect_sync(addresses_of(cluster), **PATIENT) as client:
        cluster.wait_leader()
        cluster.wait_linked()
        asyncio.run(main(cluster, client))


@pytest.mark.deep
@pytest.mark.parametrize("exactly_once", [False, True])
async def test_a_script_of_four_seconds_fails_no_call(tmp_path, exactly_once):
    async def expect(reply, *command):
        await trio.sleep(0.1)  # behind the script
        assert await client.call(*command) == reply

    with Cluster(tmp_path) as cluster:
        leader = cluster.wait_leader()
        cluster.wait_linked()
        async with raftkv.connect(addresses_of(cluster), exactly_once=exactly_once) as client:
            runs, script_s = 0, 0
            while script_s < 4:
                runs += 1
                await client.call("RPUSH", "backlog", *range(20_000 * runs))
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(expect, runs, "INCR", "a")
                    nursery.start_soon(expect, None, "GET", "b")
                    nursery.start_soon(expect, [b"jobs", b"job"], "BLPOP", "jobs", 0)
                    began_s = time.monotonic()
                    await client.call("EVAL", WALK_AND_PUSH, 0)
                    script_s = time.monotonic() - began_s
            assert [client.leader] == addresses_of([leader])
