"""`offload`: calls a blocking or an asyncio library from an effect, outside the thread of the event loop."""

import inspect
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final, overload

from raftkv.machine.declared.machine import Machine
from raftkv.net.thread_limits import ThreadLimit
from raftkv.net.threads import in_thread
from raftkv.runtime.effects.effect_timeouts import timeout_suspended

SPARE_THREADS: Final = 1000
"""Beyond one for each effect that may run. An abandoned call keeps its thread until it returns."""

STARTS_PER_ROUND: Final = 1
"""How many threads start in one round of trio's scheduler. Dozens of threads that compute at once keep the interpreter
lock from the event loop, until the followers elect another leader. On a crowded host, four are too many."""

_threads: Final = ThreadLimit(SPARE_THREADS)
_starts: Final = ThreadLimit(STARTS_PER_ROUND)


@overload
async def offload[**P, R](function: Callable[P, Awaitable[R]], /, *arguments: P.args, **options: P.kwargs) -> R: ...
@overload
async def offload[**P, R](function: Callable[P, R], /, *arguments: P.args, **options: P.kwargs) -> R: ...
async def offload(function: Callable[..., Any], /, *arguments: Any, **options: Any) -> Any:
    """Call a library from an effect, and return its result: ``await raftkv.offload(client.post, url, json=body)``.

    A blocking function runs in a thread, which a timeout abandons. A coroutine function, or the coroutine that a
    function returns, runs on one long-lived asyncio loop, where a timeout cancels it. Context variables reach both.

    The function runs in another thread, so it must not touch the state. Raises TypeError for a method of a `Machine`.
    """
    call = partial(function, *arguments, **options)
    if isinstance(getattr(call.func, "__self__", None), Machine):
        raise TypeError(
            "offload() takes no method of a Machine, because another thread must not touch the state. Nothing was"
            " called: pass a plain function, and the values that it needs"
        )
    if inspect.iscoroutinefunction(call):
        return await _in_asyncio(call)
    with timeout_suspended():
        async with _starts.limiter:  # acquiring takes one round
            pass
    result = await in_thread(call, limiter=_threads.limiter, abandon_on_cancel=True)
    return await _in_asyncio(lambda: result) if inspect.isawaitable(result) else result


async def _in_asyncio[R](function: Callable[[], Awaitable[R]]) -> R:
    from raftkv.runtime.effects.asyncio_loop import run_in_asyncio  # most members never import asyncio

    return await run_in_asyncio(function)


def allow_offloading(effects: int) -> None:
    """This many effects may run at once in the present trio run."""
    limiter = _threads.limiter
    limiter.total_tokens = max(limiter.total_tokens, effects + SPARE_THREADS)
