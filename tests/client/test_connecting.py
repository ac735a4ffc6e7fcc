"""Callers share the outcome of connecting, and wait for no address that leads nowhere. Time is simulated."""

import pickle
import socket

import pytest
import trio
import trio.testing

import raftkv
from raftkv.client.connection import open_connection
from raftkv.client.dialler import CONNECT_S_MAX
from raftkv.client.protocol import Lost
from raftkv.commands.replies import Error
from raftkv.errors import NoLeaderFound, NotDone
from tests.client.fake import CLOSE, FakeCluster, in_turn
from tests.support.waiting import let_run_until

pytestmark = pytest.mark.slow

GET, INCR, BLPOP = ("GET", "a"), ("INCR", "a"), ("BLPOP", "q", 0)


@pytest.fixture
async def proxy(members, nursery):
    """It leads to the second member. Nobody answers at the addresses that the members advertise."""
    outside = FakeCluster()
    await outside.start(nursery, 4)
    proxy, *silent = outside.members
    proxy.target = members[1]
    for member, nowhere in zip(members, silent, strict=True):
        nowhere.freeze()
        member.address = nowhere.address
    return proxy


def count_tasks():
    return trio.lowlevel.current_statistics().tasks_living


async def test_a_login_outlasts_the_timeouts_of_its_callers(idle_clock, members):
    members[0].login_delay_s = 0.5
    replies = []
    async with raftkv.connect([members[0].address]) as client:
        for _ in range(3):
            with trio.move_on_after(0.2):
                replies.append(await client.call(*GET))
    assert (replies, members[0].connections) == ([1], 1)


async def test_callers_that_time_out_open_one_session(idle_clock, members):
    async with raftkv.connect([members[0].address], exactly_once=True) as client:
        await client.call(*GET)
        members[0].freeze()
        for _ in range(3):
            with trio.move_on_after(0.1):
                await client.call(*INCR)
        members[0].thawed.set()
        await client.call(*INCR)
        assert [argv[0] for argv in members[0].asked] == [b"GET", b"RAFT.SESSION", b"RAFT.ONCE"]


async def test_callers_fail_together_with_an_exception_each(idle_clock, members):
    errors = set()

    async def call():
        errors.update(await client.call_many([GET]))

    members[0].freeze()
    async with raftkv.connect([members[0].address], retry_for_ms=0) as client, trio.open_nursery() as callers:
        for _ in range(5):
            callers.start_soon(call)
    assert [type(error) for error in errors] == [NoLeaderFound] * 5
    assert trio.current_time() == pytest.approx(CONNECT_S_MAX)


@pytest.mark.long
@pytest.mark.parametrize("gives_all", [False, True])
async def test_behind_a_firewall_no_call_takes_a_second(idle_clock, members, three, proxy, gives_all):
    given = [proxy.address, *three.addresses] if gives_all else [proxy.address]
    async with raftkv.connect(given, exactly_once=True) as client:
        for pause_s in (0.1, 0.1, 3, 25, 0.1, 25):
            for command in (GET, INCR):
                with trio.fail_after(1):
                    assert await client.call(*command) == 2
            await trio.sleep(pause_s)
            members[1].answer = in_turn(CLOSE, 2)


async def test_calls_wait_only_for_the_first_dial_to_a_silent_leader(idle_clock, proxy):
    async with raftkv.connect([proxy.address]) as client:
        await client.call(*GET)
        await trio.sleep(60)
        with trio.fail_after(0.01):
            assert await client.call(*GET) == 2


async def test_a_restarted_proxy_is_used_before_the_other_dials_time_out(idle_clock, members, proxy):
    async with raftkv.connect([proxy.address]) as client:
        await client.call(*GET)
        members[1].answer, proxy.refusal = in_turn(CLOSE, 2), Error("ERR max number of clients reached")
        with trio.move_on_after(0.1):
            await client.call(*GET)
        proxy.refusal = None
        with trio.fail_after(0.5):
            assert await client.call(*GET) == 2


@pytest.mark.parametrize(("redirects", "exactly_once"), [(False, False), (True, False), (True, True)])
async def test_a_slow_leader_is_found(idle_clock, members, redirects, exactly_once):
    leader, follower, _ = members
    leader.login_delay_s = 1.5
    if redirects:
        follower.answer = in_turn(Error(f"MOVED 1 {leader.address}"))
    async with raftkv.connect([follower.address], retry_for_ms=0, exactly_once=exactly_once) as client:
        assert await client.call(*INCR) == (1 if redirects else 2)
        await trio.sleep(1.5)
        assert (await client.call(*INCR), client.leader) == (1, leader.address)


async def test_a_cancelled_status_request_keeps_the_new_connection(idle_clock, members):
    """A failover, or the end of the dial to the leader, can come at any step of that request. Each step is tried many
    times, because trio's scheduler is random."""
    async with raftkv.connect([members[0].address]) as client:
        pool = client._pool
        for checkpoints in [0, 1, 2, 3] * 10:
            new = await client._dialler.open(members[0].address)
            pool.on_failure(await pool.connection())
            pool._connecting.start()
            for _ in range(checkpoints):
                await trio.lowlevel.checkpoint()
            pool.fail_over(*new)
            await trio.testing.wait_all_tasks_blocked()
            assert await pool.connection() is new.connection


async def test_the_pool_grows_to_its_size(idle_clock, members):
    async with raftkv.connect([members[1].address], pool_size=3) as client:
        for _ in range(4):
            await client.call(*GET)
            await trio.sleep(0.01)
        assert [member.open_connections for member in members] == [3, 0, 0]


@pytest.mark.parametrize("dial", ["first", "to the leader", "dedicated"])
async def test_closing_ends_a_dial_and_all_tasks(idle_clock, members, dial):
    async def call():
        with pytest.raises(NotDone):
            await client.call(*BLPOP)

    await trio.testing.wait_all_tasks_blocked()
    tasks = count_tasks()
    async with raftkv.connect([members[dial == "to the leader"].address]) as client:
        if dial == "dedicated":
            await client.call(*GET)
        members[0].freeze()
        with trio.fail_after(0.2):
            async with trio.open_nursery() as callers:
                callers.start_soon(call)
                await trio.sleep(0.1)
                await client.close()
            members[0].thawed.set()
            await let_run_until("all tasks have ended", lambda: count_tasks() == tasks)
        assert not any(member.open_connections for member in members)


@pytest.mark.long
async def test_a_failover_ends_the_dial_to_the_old_leader(idle_clock, members, three):
    old, follower, new = members
    old.freeze()
    async with raftkv.connect([follower.address]) as client:
        assert await client.call(*GET) == 2
        follower.freeze()
        three.elect(new)
        assert await client.call(*GET) == 3
        assert trio.current_time() < CONNECT_S_MAX
        old.thawed.set()
        follower.thawed.set()
        await trio.sleep(0.01)
        assert [member.open_connections for member in members] == [0, 0, 1]


async def test_each_connection_has_tcp_keepalives(one):
    connection = await open_connection(one.addresses[0], silence_ms_max=1000, calls_max=1)
    has_keepalives = connection._socket.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
    connection.close("the test is over")
    assert has_keepalives


def test_the_error_of_a_connection_can_be_pickled():
    error = pickle.loads(pickle.dumps(Lost("a:1", "closed", [1])))
    assert (type(error), str(error), error.replies) == (Lost, "a:1: closed", [1])
