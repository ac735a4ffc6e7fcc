"""Blocking calls whose exceptions a member survives."""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

import trio

T = TypeVar("T")


async def in_thread(
    work: Callable[..., T], *args: object, limiter: trio.CapacityLimiter | None = None, abandon_on_cancel: bool = False
) -> T:
    """Like `trio.to_thread.run_sync`, but an exception leaves no reference cycle (`server/collector.py`).

    trio would keep the exception in a frame that its traceback refers to. So a list carries it instead."""
    results: list[T] = []
    failures: list[Exception] = []

    def run() -> None:
        try:
            results.append(work(*args))
        except Exception as error:
            failures.append(error)

    await trio.to_thread.run_sync(run, limiter=limiter, abandon_on_cancel=abandon_on_cancel)
    if failures:
        raise failures.pop()
    return results.pop()
