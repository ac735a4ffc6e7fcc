"""`raftkv.offload` runs blocking functions in threads, and coroutines on one asyncio loop."""

import asyncio
import contextvars
import sys
import threading
from functools import partial

import pytest
import trio

import raftkv
from tests.support.couriers import Courier
from tests.support.cycles import cycles_left_by

TRACE = contextvars.ContextVar("trace")


def blocking(first, *, function):
    return first + function, TRACE.get(), threading.current_thread()


async def with_asyncio(first, *, function):
    return await asyncio.to_thread(blocking, first, function=function)


async def running_loop():
    return asyncio.get_running_loop()


@pytest.mark.parametrize("function", [blocking, with_asyncio, lambda first, **more: with_asyncio(first, **more)])
async def test_arguments_context_and_exceptions_pass(function):
    TRACE.set("span")
    total, trace, thread = await raftkv.offload(function, 1, function=2)
    assert (total, trace, thread.daemon) == (3, "span", True)
    assert thread is not threading.current_thread()
    with pytest.raises(TypeError, match="unsupported operand"):
        await raftkv.offload(function, 1, function="2")


def test_all_trio_runs_share_one_loop_which_survives_an_exit():
    async def leave():
        asyncio.get_running_loop().call_soon(asyncio.get_running_loop().stop)
        sys.exit()

    loop = trio.run(raftkv.offload, running_loop)
    with pytest.raises(SystemExit):
        trio.run(raftkv.offload, leave)
    assert trio.run(raftkv.offload, running_loop) is loop


async def test_a_cancellation_reaches_a_coroutine():
    has_begun, has_ended = threading.Event(), threading.Event()

    async def hang():
        has_begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            has_ended.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(raftkv.offload, hang)
        assert await raftkv.offload(has_begun.wait, 60)
        nursery.cancel_scope.cancel()
    assert has_ended.wait(60)


@pytest.mark.slow
async def test_abandoned_calls_leave_threads_for_others():
    all_have_begun, may_end = threading.Barrier(71, timeout=60), threading.Event()
    async with trio.open_nursery() as nursery:
        for _ in range(70):
            nursery.start_soon(raftkv.offload, lambda: (all_have_begun.wait(), may_end.wait(60)))
        await raftkv.offload(all_have_begun.wait)
        nursery.cancel_scope.cancel()
    assert trio.to_thread.current_default_thread_limiter().borrowed_tokens == 0
    await raftkv.offload(may_end.set)


@pytest.mark.parametrize("wrap", [lambda method: method, partial])
async def test_a_method_of_a_machine_is_refused(wrap):
    with pytest.raises(TypeError, match="no method of a Machine"):
        await raftkv.offload(wrap(Courier().count))


@pytest.mark.parametrize("function", [blocking, with_asyncio])
async def test_an_exception_leaves_no_reference_cycle(function):
    """Collecting the cycles of a few thousand failed calls stops a leader on a busy host for an election timeout."""
    assert not await cycles_left_by(partial(raftkv.offload, function, 1, function="2"), TypeError)
