"""The event loop shares its thread with trio's other tasks, with trio's descriptor and without it."""

from contextlib import asynccontextmanager, closing

import pytest
import trio

from raftkv.net.event_loop import EventLoop, Waker
from raftkv.portable import IS_LINUX
from raftkv.portable.polling import trio_epoll_fd

PATIENCE_S = 20


class Driver:
    """It wants no tick in time, so a task that the event loop overlooks is late."""

    pause_ms = 2000 * PATIENCE_S
    awaits_quiet = has_more = False
    quiet_turns = 0

    def read_clock(self):
        return 0

    def turn(self, quiet):
        self.quiet_turns += quiet
        return self.has_more


@pytest.fixture(params=["own epoll", "fallback"])
def event_loop(request, monkeypatch):
    monkeypatch.setattr("raftkv.net.trio_tasks.GAP_S_MAX", 2 * PATIENCE_S)
    if request.param == "fallback":
        monkeypatch.setattr("raftkv.net.event_loop.trio_epoll_fd", lambda: None)
    with closing(EventLoop()) as event_loop:
        yield event_loop


@asynccontextmanager
async def running(event_loop):
    driver, began_s = Driver(), trio.current_time()
    with trio.fail_after(PATIENCE_S):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(event_loop.run, driver, trio.current_time)
            yield driver
            nursery.cancel_scope.cancel()
    assert trio.current_time() - began_s < PATIENCE_S


async def reach_a_deadline(_event_loop):
    with trio.move_on_after(0.002):
        await trio.sleep_forever()


async def wait_for_a_thread(_event_loop):
    await trio.to_thread.run_sync(sum, range(50_000))


async def wait_for_a_pass(event_loop):
    done = trio.Event()
    with closing(Waker(event_loop, done.set)) as waker:
        waker.wake()
        await done.wait()


async def test_linux_has_the_descriptor_of_trio():
    assert (trio_epoll_fd() is not None) == IS_LINUX


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize("wait", [reach_a_deadline, wait_for_a_thread, wait_for_a_pass])
async def test_a_task_gets_the_thread(event_loop, wait, is_busy):
    async with running(event_loop) as driver:
        driver.has_more = is_busy
        for _ in range(10):
            await wait(event_loop)
        assert is_busy or event_loop.passes < 100, "the event loop spins"
        assert not driver.quiet_turns


async def test_a_task_that_is_always_runnable_prevents_no_quiet_turn(event_loop):
    async with running(event_loop) as driver:
        driver.awaits_quiet = True
        began_s = trio.current_time()
        while not driver.quiet_turns:
            await trio.lowlevel.checkpoint()
        assert trio.current_time() - began_s >= 0.001
