"""Blocking calls whose exceptions a member survives."""

from collections import deque
from collections.abc import Callable
from typing import Final

import trio

from raftkv.net.thread_limits import ThreadLimit

_THREADS: Final = ThreadLimit()


async def in_thread[T](
    work: Callable[..., T], *args: object, limiter: trio.CapacityLimiter | None = None, abandon_on_cancel: bool = False
) -> T:
    """Like `trio.to_thread.run_sync`, but an exception leaves no reference cycle (`server/collector.py`).

    trio would keep the exception in a frame that its traceback refers to. So a queue carries it instead."""
    results: list[T] = []
    failures: deque[BaseException] = deque()

    def run() -> None:
        try:
            results.append(work(*args))
        except (Exception, trio.Cancelled) as error:  # the latter comes from `check_cancelled`
            failures.append(error)

    try:
        await trio.to_thread.run_sync(run, limiter=limiter or _THREADS.limiter, abandon_on_cancel=abandon_on_cancel)
    except trio.Cancelled:
        failures = deque(maxlen=0)  # discards the exception of an abandoned thread
        raise
    if failures:
        raise failures.pop()
    return results.pop()
