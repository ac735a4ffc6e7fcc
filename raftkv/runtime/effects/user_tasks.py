"""Tasks that run user code, which may block the thread, raise anything, or ignore its cancellation."""

import contextvars
import types
from collections.abc import Awaitable, Callable, Generator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Final

import trio

from raftkv.runtime import clock

CLEANUP_S: Final = 0.5
"""How long cancelled tasks may take before they are abandoned."""

_detached: Final = trio.lowlevel.RunVar[int]("detached", default=0)


async def run_detached(work: Callable[[], Awaitable[None]]) -> None:
    """Like `await work()`, but a cancellation takes at most CLEANUP_S. A nursery would wait for a task in
    `trio.to_thread.run_sync`, so the member could neither stop nor restart."""
    scope, ended = trio.CancelScope(), trio.Event()
    failures: list[BaseException] = []

    async def run() -> None:
        try:
            with scope:
                await work()
        except BaseException as error:  # in a system task, it would end the whole trio run
            failures.append(error)
        _detached.set(_detached.get() - 1)
        ended.set()

    _detached.set(_detached.get() + 1)
    trio.lowlevel.spawn_system_task(run, context=contextvars.copy_context())
    try:
        await ended.wait()
    finally:
        scope.cancel()
        with trio.move_on_after(CLEANUP_S, shield=True):
            await ended.wait()
    if failures:
        raise failures.pop()


def has_detached_tasks() -> bool:
    """`trio.run` does not return while there are any."""
    return _detached.get() > 0


def run_alone[R](call: Callable[[], Awaitable[R]], timeout_ms: int) -> R:
    """Await a call without a member. The caller's thread may already run trio."""

    async def run() -> R:
        with trio.fail_after(timeout_ms / 1000):
            return await call()

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(trio.run, run).result()


def raise_interruptions(error: BaseException) -> None:
    """Raise the part of `error` that is not the user code's own failure, if there is one."""
    kinds = (trio.Cancelled, KeyboardInterrupt)
    if isinstance(error, kinds):
        raise error
    if isinstance(error, BaseExceptionGroup) and (group := error.subgroup(kinds)) is not None:
        raise group from None


@types.coroutine
def timing_steps(awaitable: Awaitable[Any], on_step: Callable[[float], None]) -> Generator[Any, Any, Any]:
    """Await `awaitable`. Whenever it releases the thread, `on_step` gets the time at which it took the thread."""
    coroutine = awaitable if isinstance(awaitable, types.CoroutineType) else _awaiting(awaitable)
    resume: Callable[[Any], Any] = coroutine.send
    value = None
    while True:
        began_s = clock.task_s()
        try:
            request = resume(value)
        except StopIteration as stop:
            return stop.value
        finally:
            on_step(began_s)
        try:
            resume, value = coroutine.send, (yield request)
        except Exception as error:
            resume, value = coroutine.throw, error


async def _awaiting(awaitable: Awaitable[Any]) -> Any:
    return await awaitable
