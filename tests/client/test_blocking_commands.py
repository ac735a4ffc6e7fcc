"""Blocking commands through the client library."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

import raftkv
from examples.jobs import Jobs
from raftkv.addresses import split_address
from raftkv.client import client as client_module
from raftkv.client.session import NUMBERS_MAX
from raftkv.commands.replies import Error
from raftkv.errors import OutcomeUnknown
from raftkv.testing import EmbeddedCluster
from tests.client.fake import CLOSE, SILENCE, FakeCluster, in_turn
from tests.integration.cluster import Client
from tests.support.waiting import let_run_until, wait_until

BLPOP = ("BLPOP", "q", 1)


@pytest.fixture
async def member(nursery):
    cluster = FakeCluster()
    await cluster.start(nursery)
    return cluster.members[0]


def names(member):
    return [argv[0].decode() for argv in member.asked]


async def test_other_writes_go_on_and_a_cancellation_closes_the_connection(member):
    member.answer = lambda argv: SILENCE if b"BLPOP" in argv else 1
    async with raftkv.connect([member.address], exactly_once=True) as client:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(client.call, *BLPOP)
            await let_run_until("it blocks", lambda: "RAFT.ONCE" in names(member))
            assert set(await client.call_many([("INCR", "a")] * (2 * NUMBERS_MAX))) == {1}
            assert member.open_connections == 2
            nursery.cancel_scope.cancel()
        await let_run_until("it is closed", lambda: member.open_connections == 1)


async def test_connection_and_session_are_reused_and_closed(member):
    member.answer = lambda argv: None if b"BLPOP" in argv else 1
    async with raftkv.connect([member.address], exactly_once=True) as client:
        assert [await client.call(*BLPOP) for _ in range(2)] == [None, None]
    assert member.connections == 2
    assert names(member) == ["RAFT.SESSION", "RAFT.ONCE", "RAFT.ONCE", "RAFT.SESSION"]


@pytest.mark.long
async def test_it_waits_as_long_as_the_member_answers_pings(member):
    member.answer = in_turn(SILENCE, Error("NOAUTH but alive"), SILENCE)
    async with raftkv.connect([member.address], silence_ms_max=1000) as client:
        with pytest.raises(OutcomeUnknown, match="did not answer a PING"):
            await client.call(*BLPOP)
    assert names(member) == ["BLPOP", "PING", "PING"]


@pytest.mark.parametrize("outcome", [None, [b"q", b"job"]])
async def test_a_timeout_after_a_lost_attempt_is_confirmed(member, outcome):
    member.answer = in_turn(7, CLOSE, None, b"OK", outcome)
    async with raftkv.connect([member.address], exactly_once=True) as client:
        assert await client.call(*BLPOP) == outcome
        once = b"RAFT.ONCE 7 1 BLPOP q 1".split()
        assert member.asked[1:] == [once, once, [b"RAFT.NOWAIT"], once]
        await let_run_until("that connection is not reused", lambda: member.open_connections == 1)


async def test_a_timeout_that_cannot_be_confirmed_is_unknown(member):
    member.answer = in_turn(7, CLOSE, None, Error("ERR unknown command"))
    async with raftkv.connect([member.address], exactly_once=True) as client:
        with pytest.raises(OutcomeUnknown):
            await client.call(*BLPOP)


async def test_each_failure_of_a_long_wait_is_retried(member, monkeypatch):
    monkeypatch.setattr(client_module, "BLOCKED_S_MIN", 0)
    monkeypatch.setattr(client_module, "PAUSE_MS_MIN", 50)
    member.answer = in_turn(7, CLOSE, CLOSE, b"job")
    async with raftkv.connect([member.address], exactly_once=True, retry_for_ms=20) as client:
        assert await client.call(*BLPOP) == b"job"


@pytest.mark.long
def test_workers_of_all_kinds_wait_through_a_failover():
    async def take():
        async with raftkv.connect(cluster.addresses, exactly_once=True, retry_for_ms=60_000) as client:
            return await client.invoke(Jobs.take, "worker", timeout_ms=0)

    def count_blocked():
        with Client(split_address(cluster.addresses[0])[1]) as client:
            return client("CLIENT", "LIST").count(b"flags=b")

    with ThreadPoolExecutor() as pool, EmbeddedCluster(Jobs) as cluster:
        assert cluster.client.invoke(Jobs.take, "worker", timeout_ms=1) is None
        workers = [
            pool.submit(trio.run, take),
            pool.submit(asyncio.run, take()),
            pool.submit(cluster.client.invoke, Jobs.take, "worker", timeout_ms=0),
        ]
        wait_until("all block", lambda: count_blocked() == 3)
        cluster.kill(cluster.leader())
        for task in "abcd":
            cluster.client.invoke(Jobs.add, task)
        assert sorted(worker.result(timeout=60) for worker in workers) == [[1, b"a"], [2, b"b"], [3, b"c"]]
        assert cluster.client.invoke(Jobs.count) == {"waiting": 1, "taken": 3}
