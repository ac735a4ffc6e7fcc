"""The client under asyncio, against scripted members that run in a trio thread."""

import asyncio
import threading

import pytest
import trio

import raftkv
from raftkv.client import dialler
from raftkv.commands.failures import NO_LEADER
from raftkv.commands.replies import Error
from raftkv.errors import CommandError, NotDone, OutcomeUnknown
from tests.client.fake import CLOSE, SILENCE, in_turn
from tests.support.under_asyncio import under_asyncio, until


@under_asyncio
async def test_tasks_share_a_connection(member):
    member.answer = lambda argv: argv[1]
    async with raftkv.connect([member.address]) as client:
        assert isinstance(client, raftkv.Client)
        replies = await asyncio.gather(*(client.call("GET", number) for number in range(100)))
        assert client.leader == member.address
    assert replies == [b"%d" % number for number in range(100)]
    assert member.connections == 1


@under_asyncio
async def test_concurrent_calls_share_a_packet_and_end_on_their_own(member):
    member.answer = lambda argv: SILENCE if argv[0] == b"BLPOP" else 1
    async with raftkv.connect([member.address]) as client:
        await client.call("INCR", "a")
        member.packets = 0
        blocked = asyncio.create_task(client.call("BLPOP", "q", 0))
        await asyncio.gather(*(client.call("INCR", "a") for _ in range(50)))
        assert member.packets < 10  # with the blocking call, and checks of the leader on a busy machine
        assert blocked.cancel()


@under_asyncio
async def test_errors_keep_their_classes(member):
    member.answer = in_turn(Error("WRONGTYPE no"), CLOSE, NO_LEADER, b"retried")
    async with raftkv.connect([member.address]) as client:
        with pytest.raises(CommandError, match="WRONGTYPE"):
            await client.call("INCR", "a")
        with pytest.raises(OutcomeUnknown):
            await client.call("INCR", "a")
        assert await client.call("INCR", "a") == b"retried"
        with pytest.raises(ValueError, match="changes the connection"):
            await client.call("MULTI")


@under_asyncio
async def test_errors_of_the_start_and_the_body_are_not_wrapped(member):
    with pytest.raises(ValueError, match="nonsense"):
        async with raftkv.connect(["nonsense"]):
            pass
    with pytest.raises(TimeoutError, match="mine"):
        async with raftkv.connect([member.address]):
            raise TimeoutError("mine")


@under_asyncio
async def test_a_timeout_ends_the_retries(member):
    member.answer = lambda argv: NO_LEADER if argv[0] == b"INCR" else b"read"
    async with raftkv.connect([member.address], retry_for_ms=3_600_000) as client:
        await client.call("GET", "a")
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.03):
                await client.call("INCR", "a")
        assert await client.call("GET", "a") == b"read"


@under_asyncio
async def test_closing_fails_pending_and_later_calls(member):
    member.answer = lambda argv: SILENCE
    async with raftkv.connect([member.address]) as client:
        pending = asyncio.create_task(client.call("INCR", "a"))
        await until("the call is in flight", lambda: member.asked)
    with pytest.raises(OutcomeUnknown):
        await pending
    [outcome] = await client.call_many([("INCR", "a")])
    assert repr(outcome) == "NotDone('the client is closed')"
    await client.close()


@pytest.mark.parametrize("steps", range(1, 5))
@under_asyncio
async def test_repeated_cancellation_leaves_no_thread(member, steps):
    async def use():
        async with raftkv.connect([member.address]):
            await asyncio.Event().wait()

    before = set(threading.enumerate())
    task = asyncio.create_task(use())
    for _ in range(steps):
        await asyncio.sleep(0)
    while task.cancel():
        await asyncio.sleep(0)
    assert task.cancelled()
    assert set(threading.enumerate()) <= before


async def test_a_call_that_is_connecting_while_the_client_closes_is_not_done(member, monkeypatch):
    connected, closed = trio.Event(), trio.Event()
    open_connection = dialler.open_connection

    async def open_slowly(*arguments, **options):
        connection = await open_connection(*arguments, **options)
        connected.set()
        with trio.CancelScope(shield=True):
            await closed.wait()
        return connection

    async def call(client):
        with pytest.raises(NotDone):
            await client.call("INCR", "a")

    monkeypatch.setattr(dialler, "open_connection", open_slowly)
    async with trio.open_nursery() as nursery, raftkv.connect([member.address]) as client:
        nursery.start_soon(call, client)
        await connected.wait()
        await client.close()
        closed.set()
