"""Waiting for a condition. Tests that share a processor with others must not depend on how long anything takes."""

import time
from collections.abc import Awaitable, Callable
from inspect import isawaitable
from typing import Any

import trio

TIMEOUT_S = 60.0
"""Only a test that fails waits so long. On two busy cores, `raftkv dev` alone needs 10 s and more to start."""

PAUSE_S_MIN, PAUSE_S_MAX = 0.01, 0.05


def _pause_s(waited_s: float) -> float:
    """A probe that asks three members takes 5 ms of processor time. So a long wait probes less often."""
    return min(max(waited_s / 10, PAUSE_S_MIN), PAUSE_S_MAX)


def wait_until[T](what: str, probe: Callable[..., T | None], timeout_s: float = TIMEOUT_S) -> T:
    """Call `probe` without arguments until it returns something true, and return that.

    A probe may have parameters with defaults: in a loop, a lambda binds the variables of the loop with them.
    """
    began = time.monotonic()
    while True:
        value = probe()
        if value:
            return value
        waited_s = time.monotonic() - began
        if waited_s > timeout_s:
            raise AssertionError(f"waited {timeout_s} s in vain until {what}")
        time.sleep(_pause_s(waited_s))


async def let_run_until(what: str, probe: Callable[[], object | Awaitable[object]]) -> Any:
    """The same for tests with trio, whose other tasks run meanwhile. The probe may be async."""
    began = trio.current_time()
    with trio.move_on_after(TIMEOUT_S):
        while True:
            value = probe()
            if value := await value if isawaitable(value) else value:
                return value
            await trio.sleep(_pause_s(trio.current_time() - began))
    raise AssertionError(f"waited {TIMEOUT_S} s in vain until {what}")
