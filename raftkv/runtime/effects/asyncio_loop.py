"""The asyncio loop of `raftkv.offload`. There is one for each process, because a connection pool works only on the
loop that has filled it. It starts at its first use, and never ends. All its threads are daemons, so it delays no exit.
"""

import asyncio
import os
import threading
from collections.abc import Awaitable, Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from queue import SimpleQueue
from typing import Any, Final

import trio

WORKERS_MAX: Final = 32
"""For `asyncio.to_thread` and DNS lookups, as in asyncio's own executor."""

_loops: Final[dict[int, asyncio.AbstractEventLoop]] = {}
"""By process ID, because a forked child lacks the thread of its parent's loop."""


async def run_in_asyncio[R](function: Callable[[], Awaitable[R]]) -> R:
    """A cancellation is passed on, and does not wait for the function's cleanup."""
    token, has_ended = trio.lowlevel.current_trio_token(), trio.Event()

    async def run() -> R:
        return await function()

    def on_done(_future: Future[R]) -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(has_ended.set)

    await trio.lowlevel.checkpoint_if_cancelled()
    future = asyncio.run_coroutine_threadsafe(run(), _loop())
    future.add_done_callback(on_done)
    try:
        await has_ended.wait()
        return future.result()
    finally:
        future.cancel()
        del future  # its exception refers to this frame, which would make a reference cycle


def _loop() -> asyncio.AbstractEventLoop:
    process = os.getpid()
    if process not in _loops:
        loop = asyncio.SelectorEventLoop()
        if _loops.setdefault(process, loop) is loop:
            threading.Thread(target=_serve, args=(loop,), name="raftkv asyncio", daemon=True).start()
        else:  # another thread was faster
            loop.close()
    return _loops[process]


def _serve(loop: asyncio.AbstractEventLoop) -> None:
    asyncio.set_event_loop(loop)
    loop.set_default_executor(_DaemonExecutor())
    while True:
        with suppress(SystemExit, KeyboardInterrupt):  # the task that has raised it has it as its result, too
            loop.run_forever()


class _DaemonExecutor(ThreadPoolExecutor):
    """Python waits at exit for the calls of a `ThreadPoolExecutor`, but asyncio accepts only its subclasses."""

    def __init__(self) -> None:
        super().__init__()
        self._calls: SimpleQueue[tuple[Future[Any], Callable[[], Any]]] = SimpleQueue()
        self._workers = 0

    def submit[R](self, function: Callable[..., R], /, *arguments: Any, **options: Any) -> Future[R]:
        if self._workers < WORKERS_MAX:
            threading.Thread(target=self._work, name="raftkv asyncio worker", daemon=True).start()
            self._workers += 1
        future = Future[R]()
        self._calls.put((future, partial(function, *arguments, **options)))
        return future

    def _work(self) -> None:
        while True:
            _complete(*self._calls.get())


def _complete[R](future: Future[R], call: Callable[[], R]) -> None:
    if future.set_running_or_notify_cancel():
        try:
            future.set_result(call())
        except BaseException as error:
            future.set_exception(error)
            del future  # as in `run_in_asyncio`
