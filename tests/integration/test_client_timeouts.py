"""Tasks with random timeouts write while a real leader is frozen, or cut from its peers.

Each task appends 0, 1, 2 and so on to its own list, so the list shows what was executed, and in which order.
"""

import random
from contextlib import AsyncExitStack

import pytest
import trio

import raftkv
from raftkv.errors import NotDone, OutcomeUnknown
from raftkv.replica.abandoned import OLD_MS
from tests.integration.cluster import Cluster
from tests.support.waiting import let_run_until

pytestmark = [pytest.mark.processes, pytest.mark.long]

CLIENTS = [{}, {"exactly_once": True}, {"pool_size": 3, "retry_for_ms": 0}, {"exactly_once": True, "retry_for_ms": 0}]
TASKS_PER_CLIENT = 4
PUSH = "return redis.call('RPUSH', KEYS[1], ARGV[1])"


class Writer:
    def __init__(self, client, key, seed):
        self.client, self.key = client, key
        self.outcomes = []
        self.is_working = True
        self._random = random.Random(f"{seed} {key}")

    async def run(self):
        while self.is_working:
            self.outcomes.append(await self._write(len(self.outcomes)))
            await trio.sleep(self._random.uniform(0, 0.05))

    async def _write(self, number):
        command = ("EVAL", PUSH, 1) if self._random.random() < 0.2 else ("RPUSH",)  # a script is never repeated
        with trio.move_on_after(self._random.choice([0.005, 0.3, 2]) * self._random.random()):
            try:
                await self.client.call(*command, self.key, number)
            except NotDone:
                return "not done"
            except OutcomeUnknown:
                return "unknown"
            return "done"
        return "cancelled"

    def numbers(self, outcome):
        return {number for number, each in enumerate(self.outcomes) if each == outcome}

    def check(self, executed):
        assert len(set(executed)) == len(executed)
        assert self.numbers("done") <= set(executed)
        assert not self.numbers("not done") & set(executed)
        acknowledged = -1
        for number in executed:
            if self.outcomes[number] != "unknown":
                assert number > acknowledged, f"{self.key}: a {self.outcomes[number]} write was executed late"
            if self.outcomes[number] == "done":
                acknowledged = number


async def all_write_again(writers):
    begun = {writer: len(writer.outcomes) + 1 for writer in writers}
    await let_run_until("all write", lambda: all("done" in each.outcomes[begun[each] :] for each in writers))


async def outlast_the_window(writers):
    """A member sheds a write only if it is old, and its connection has ended ("Cancelled calls" in guarantees.md)."""
    await all_write_again(writers)
    await trio.sleep(OLD_MS / 1000)


async def stall(cluster, leader, writers):
    leader.pause()
    await trio.sleep(0.2)
    leader.resume()


async def freeze(cluster, leader, writers):
    leader.pause()
    await outlast_the_window(writers)
    leader.resume()


async def cut(cluster, leader, writers):
    cluster.partitions.split([leader.id], [member.id for member in cluster if member is not leader])
    await outlast_the_window(writers)
    cluster.partitions.heal()


async def write_through(cluster, faults, seed):
    addresses = [f"127.0.0.1:{member.port}" for member in cluster]
    cluster.wait_leader()
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(raftkv.connect(addresses, **options)) for options in CLIENTS]
        writers = [Writer(client, f"list:{n}", seed) for n, client in enumerate(clients * TASKS_PER_CLIENT)]
        async with trio.open_nursery() as nursery:
            for writer in writers:
                nursery.start_soon(writer.run)
            for fault in faults:
                await all_write_again(writers)
                await fault(cluster, await trio.to_thread.run_sync(cluster.wait_leader), writers)
                await trio.to_thread.run_sync(cluster.wait_linked)
            for writer in writers:
                writer.is_working = False
        for member in cluster:
            with member.client() as direct:
                direct("INCR", "behind all that this member forwards")
        for writer in writers:
            writer.check([int(number) for number in await clients[0].call("LRANGE", writer.key, 0, -1)])
    return writers


@pytest.mark.parametrize("seed", [0, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(1, 6))])
async def test_no_write_is_executed_twice_or_late(tmp_path, seed):
    faults = [stall, freeze, cut] * (3 if seed else 1)
    random.Random(seed).shuffle(faults)
    with Cluster(tmp_path, partitions=True) as cluster:
        writers = await write_through(cluster, faults, seed)
    assert any(writer.numbers("cancelled") for writer in writers)
