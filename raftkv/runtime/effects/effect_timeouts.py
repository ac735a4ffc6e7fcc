"""The timeout of an effect's attempt, which leaves out the wait for a thread's gradual start.

On a busy leader, that wait can take longer than the timeout, although the receiver is healthy. So each call starts with
the time that was left when it began to wait. The waits of concurrent calls overlap, and are not added up.
"""

import math
from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

import msgspec
import trio

from raftkv.runtime import clock


class _Timeout(msgspec.Struct):
    """The timeout of one attempt. Its scope has the deadline only while no call is waiting."""

    scope: trio.CancelScope
    deadline_s: float
    waiting_calls: int = 0


_current: Final[ContextVar[_Timeout | None]] = ContextVar("effect_timeout", default=None)


def effect_timeout(deadline_s: float) -> trio.CancelScope:
    """Return the cancel scope for the attempt that the calling task runs."""
    scope = trio.CancelScope(deadline=deadline_s)
    _current.set(_Timeout(scope, deadline_s))
    return scope


@contextmanager
def timeout_suspended() -> Iterator[None]:
    """Do not count this block towards the timeout of the calling effect, if there is one. It can still be cancelled."""
    timeout = _current.get()
    if timeout is None or (left_s := timeout.deadline_s - clock.task_s()) <= 0:
        yield
        return
    timeout.waiting_calls += 1
    timeout.scope.deadline = math.inf
    try:
        yield
    finally:
        timeout.waiting_calls -= 1
        timeout.deadline_s = max(timeout.deadline_s, clock.task_s() + left_s)
        if not timeout.waiting_calls:
            timeout.scope.deadline = timeout.deadline_s
